# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class WorkflowState(StrEnum):
    """The state of a workflow.

    * SCHEDULED: A root step waits for its scheduled time.
    * ACTIVE: No further run will begin, and the last run is in progress.
    * COMPLETED: No further run will begin, and the last run has ended.
    """

    __module__ = "raftsched.client.types.workflow_values"

    UNSPECIFIED = "UNSPECIFIED"
    SCHEDULED = "SCHEDULED"
    ACTIVE = "ACTIVE"
    PAUSED = "PAUSED"
    COMPLETED = "COMPLETED"
    CANCELLED = "CANCELLED"


class RunState(StrEnum):
    """The state of a run, or of a step in it. A finished run is SUCCEEDED only if every step is known to have
    succeeded. Otherwise its state is the first of FAILED, CANCELLED, SKIPPED and NO_RECORD that any step has;
    UPSTREAM_FAILED counts as SKIPPED.

    * WAITING: The step waits for its scheduled time, for its upstreams, or in the overlap queue.
    * PENDING: The execution waits for a worker.
    * RETRYING: The execution waits for its next attempt.
    * FAILED: The execution is a dead letter.
    * UPSTREAM_FAILED: The step's rule cannot be met.
    * PAUSED: The step would be WAITING, but is paused.
    * NO_RECORD: The run never reached the step, or the record has been removed.
    * NOT_NEEDED: The step has the rule ANY_FAILED, and no upstream failed. The run can still succeed.
    """

    __module__ = "raftsched.client.types.workflow_values"

    UNSPECIFIED = "UNSPECIFIED"
    WAITING = "WAITING"
    PENDING = "PENDING"
    RUNNING = "RUNNING"
    RETRYING = "RETRYING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    SKIPPED = "SKIPPED"
    CANCELLED = "CANCELLED"
    PAUSED = "PAUSED"
    NO_RECORD = "NO_RECORD"
    NOT_NEEDED = "NOT_NEEDED"
