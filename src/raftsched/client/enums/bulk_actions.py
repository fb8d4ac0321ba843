# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class BulkKind(StrEnum):
    """The operation of a bulk action. Each kind selects only the items that it can change, which its description lists.

    * REPLAY_DEAD_LETTERS: This kind and DISCARD_DEAD_LETTERS select the dead letters that were neither replayed nor
      discarded.
    * CANCEL_EXECUTIONS: Unfinished executions, and the runs of due jobs that have not fired yet. Workers are asked to
      stop the executions that they have leased.
    * PAUSE_JOBS: SCHEDULED, BLOCKED and UPSTREAM_FAILED jobs, and COMPLETED jobs with a queued run or a backfill.
    * RESUME_JOBS: PAUSED jobs.
    * CANCEL_JOBS: Unfinished jobs. A job is refused while one of its executions is leased or running.
    * DELETE_JOBS: All jobs, with their descendants. A job is refused while one of its executions is leased or running.
    """

    __module__ = "raftsched.client.types.bulk_actions"

    UNSPECIFIED = "UNSPECIFIED"
    REPLAY_DEAD_LETTERS = "REPLAY_DEAD_LETTERS"
    DISCARD_DEAD_LETTERS = "DISCARD_DEAD_LETTERS"
    CANCEL_EXECUTIONS = "CANCEL_EXECUTIONS"
    PAUSE_JOBS = "PAUSE_JOBS"
    RESUME_JOBS = "RESUME_JOBS"
    CANCEL_JOBS = "CANCEL_JOBS"
    DELETE_JOBS = "DELETE_JOBS"


class BulkState(StrEnum):
    """The state of a bulk action.
    """

    __module__ = "raftsched.client.types.bulk_actions"

    UNSPECIFIED = "UNSPECIFIED"
    RUNNING = "RUNNING"
    DONE = "DONE"
    CANCELLED = "CANCELLED"
