# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class JobState(StrEnum):
    """The state of a job. SUCCEEDED and DEAD_LETTER apply only to one-off jobs, and mirror their execution.

    * SCHEDULED: Waits for its next occurrence.
    * ACTIVE: A one-off whose execution is pending, leased, running or backing off.
    * COMPLETED: A recurring job whose schedule has ended, or that has run max_runs times. Also a named schedule with
      `run_at`, once that time has passed and no execution of it is kept.
    * PAUSED: The job does not fire until it is resumed.
    * BLOCKED: Waits for the jobs it depends on.
    * UPSTREAM_FAILED: The job's rule cannot be met any more, unless an upstream's dead letter is replayed.
    * NOT_NEEDED: The job has the rule ANY_FAILED, and its upstreams have ended without a failure for it to handle.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    SCHEDULED = "SCHEDULED"
    ACTIVE = "ACTIVE"
    SUCCEEDED = "SUCCEEDED"
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    COMPLETED = "COMPLETED"
    PAUSED = "PAUSED"
    BLOCKED = "BLOCKED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    NOT_NEEDED = "NOT_NEEDED"


class ExecutionState(StrEnum):
    """The state of an execution.

    * FAILED: The last attempt, or a step's last try, failed and the next one waits for its backoff.
    * SNOOZED: The handler has snoozed the execution until retry_time, without using an attempt. With attempt 0, its job
      key or overlap policy defers it instead: until retry_time, or if that is unset, until the work ahead ends.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    LEASED = "LEASED"
    RUNNING = "RUNNING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    SNOOZED = "SNOOZED"


class AttemptOutcome(StrEnum):
    """How an attempt ended.

    * UNSPECIFIED: The attempt has not ended.
    * SNOOZED: The handler asked to run again later. This uses no attempt.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    LEASE_LOST = "LEASE_LOST"
    TIMED_OUT = "TIMED_OUT"
    SNOOZED = "SNOOZED"


class ExecutionCause(StrEnum):
    """The event that started an execution.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    SCHEDULE = "SCHEDULE"
    TRIGGER = "TRIGGER"
    BACKFILL = "BACKFILL"
    REPLAY = "REPLAY"
    DEPENDENCY = "DEPENDENCY"


class SkipReason(StrEnum):
    """Why an occurrence did not run.

    * OVERLAP: The job's overlap policy skipped the occurrence.
    * CATCH_UP: The job's catch-up policy skipped the occurrence.
    * CANCELLED: The job was cancelled.
    * PAUSED: The job was paused.
    * START_DEADLINE: The occurrence did not start within the job's start_deadline.
    * CALENDAR: A calendar excluded the occurrence.
    * UPDATED: The schedule was changed before the occurrence came due.
    * UPSTREAM: The job's dependency rule could not be met, or an upstream had no execution for that time.
    * NOT_NEEDED: The job has the rule ANY_FAILED, and no upstream failed for that time.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    OVERLAP = "OVERLAP"
    CATCH_UP = "CATCH_UP"
    CANCELLED = "CANCELLED"
    PAUSED = "PAUSED"
    START_DEADLINE = "START_DEADLINE"
    CALENDAR = "CALENDAR"
    UPDATED = "UPDATED"
    UPSTREAM = "UPSTREAM"
    NOT_NEEDED = "NOT_NEEDED"


class UpstreamState(StrEnum):
    """The way in which an upstream ended, at the time of the lease.

    * FAILED: The upstream's execution became a dead letter.
    * UPSTREAM_FAILED: The upstream never ran, because its own rule could not be met.
    * SKIPPED: The upstream was cancelled, deleted or skipped.
    * UNFINISHED: The upstream has not ended, which the rules ANY_SUCCESS and ANY_FAILED allow.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    SKIPPED = "SKIPPED"
    UNFINISHED = "UNFINISHED"


class LimitScope(StrEnum):
    """What a limit applies to.
    """

    __module__ = "raftsched.client.types.values"

    UNSPECIFIED = "UNSPECIFIED"
    QUEUE = "QUEUE"
    TENANT = "TENANT"
    HANDLER = "HANDLER"
