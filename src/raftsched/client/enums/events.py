# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class EventType(StrEnum):
    """The change that an event reports.

    * EXECUTION_PENDING: The execution has entered the ExecutionState of the same name and number.
    * EXECUTION_RUNNING: Only runs that last longer than half a second are recorded as running.
    * EXECUTION_REPLAYED: A dead letter was replayed or discarded.
    * JOB_UPDATED: The job's settings or its time were changed.
    * JOB_COMPLETED: A recurring job's schedule has ended, or the job has run max_runs times.
    * JOB_DELETED: A caller deleted the job, or retention removed it.
    * JOB_SKIPPED: One or more occurrences of the job were skipped.
    * JOB_BLOCKED: An UPSTREAM_FAILED job waits for its upstreams again.
    * ALERT_RAISED: An alert or a cluster alarm was raised, or resolved.
    """

    __module__ = "raftsched.client.types.events"

    UNSPECIFIED = "UNSPECIFIED"
    EXECUTION_PENDING = "EXECUTION_PENDING"
    EXECUTION_LEASED = "EXECUTION_LEASED"
    EXECUTION_RUNNING = "EXECUTION_RUNNING"
    EXECUTION_SUCCEEDED = "EXECUTION_SUCCEEDED"
    EXECUTION_FAILED = "EXECUTION_FAILED"
    EXECUTION_DEAD_LETTER = "EXECUTION_DEAD_LETTER"
    EXECUTION_CANCELLED = "EXECUTION_CANCELLED"
    EXECUTION_SNOOZED = "EXECUTION_SNOOZED"
    EXECUTION_REPLAYED = "EXECUTION_REPLAYED"
    EXECUTION_DISCARDED = "EXECUTION_DISCARDED"
    JOB_CREATED = "JOB_CREATED"
    JOB_UPDATED = "JOB_UPDATED"
    JOB_PAUSED = "JOB_PAUSED"
    JOB_RESUMED = "JOB_RESUMED"
    JOB_CANCELLED = "JOB_CANCELLED"
    JOB_COMPLETED = "JOB_COMPLETED"
    JOB_DELETED = "JOB_DELETED"
    JOB_SKIPPED = "JOB_SKIPPED"
    JOB_UPSTREAM_FAILED = "JOB_UPSTREAM_FAILED"
    JOB_BLOCKED = "JOB_BLOCKED"
    JOB_NOT_NEEDED = "JOB_NOT_NEEDED"
    ALERT_RAISED = "ALERT_RAISED"
    ALERT_RESOLVED = "ALERT_RESOLVED"
