"""The results of `Client.explain` and its siblings, which say why a job, execution or queue is not running."""

from datetime import datetime
from enum import StrEnum

from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import explain_pb2


class ExplainReason(StrEnum):
    """The stable, machine-readable reason of an explanation. A reason from a newer release reads as UNSPECIFIED.

    explain.proto describes the reasons. The less obvious ones are:

    * CLOCK_AHEAD: the replicated clock is ahead of the nodes' clocks, and stands still.
    * NODE_OVERLOADED: a node cannot keep up with its workers, so more workers would not help.
    * LIMIT_FULL: the concurrency limit of a queue, tenant or handler is reached.
    * SUSPECTED: workers crashed while they had leased the execution, so it waits for a worker that runs little else.
    * IDLE: the queue has no ready or running executions.
    * FAILED: the execution became a dead letter.
    * FIRE_BACKLOG: the job is due, and the cluster has not fired it yet.
    * CATCHING_UP: missed occurrences are running, one `catch_up_interval` apart.
    * AWAITING_TICKS: the leader has not computed the job's next tick yet.
    * NOT_SCHEDULED, EXCLUDED: the schedule does not include the time in question, or an `exclude` expression covers it.
    * CLOCK_CHANGE: that local time did not exist, because the clocks went forward.
    * NO_RECORD: no record of that time is kept, or the search did not reach it.
    """

    UNSPECIFIED = "UNSPECIFIED"
    NO_QUORUM = "NO_QUORUM"
    DISKS_FULL = "DISKS_FULL"
    CLOCK_AHEAD = "CLOCK_AHEAD"
    NODE_OVERLOADED = "NODE_OVERLOADED"
    QUEUE_PAUSED = "QUEUE_PAUSED"
    NO_WORKER = "NO_WORKER"
    NO_HANDLER = "NO_HANDLER"
    WORKERS_DRAINING = "WORKERS_DRAINING"
    LIMIT_FULL = "LIMIT_FULL"
    RATE_LIMITED = "RATE_LIMITED"
    CONCURRENCY_KEY_TAKEN = "CONCURRENCY_KEY_TAKEN"
    SUSPECTED = "SUSPECTED"
    HIGHER_PRIORITY_FIRST = "HIGHER_PRIORITY_FIRST"
    WORKERS_BUSY = "WORKERS_BUSY"
    IDLE = "IDLE"
    RUNNING = "RUNNING"
    BACKOFF = "BACKOFF"
    SNOOZED = "SNOOZED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"
    WAITS_FOR_CHILDREN = "WAITS_FOR_CHILDREN"
    WAITS_FOR_SIGNAL = "WAITS_FOR_SIGNAL"
    WAITS_FOR_KEY = "WAITS_FOR_KEY"
    MERGED = "MERGED"
    NOT_DUE = "NOT_DUE"
    JITTER = "JITTER"
    FIRE_BACKLOG = "FIRE_BACKLOG"
    CATCHING_UP = "CATCHING_UP"
    AWAITING_TICKS = "AWAITING_TICKS"
    JOB_PAUSED = "JOB_PAUSED"
    COMPLETED = "COMPLETED"
    UPSTREAM_UNFINISHED = "UPSTREAM_UNFINISHED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    NOT_NEEDED = "NOT_NEEDED"
    OVERLAP = "OVERLAP"
    MISSED = "MISSED"
    START_DEADLINE = "START_DEADLINE"
    SCHEDULE_CHANGED = "SCHEDULE_CHANGED"
    NOT_SCHEDULED = "NOT_SCHEDULED"
    CALENDAR_MOVED = "CALENDAR_MOVED"
    CALENDAR_EXCLUDED = "CALENDAR_EXCLUDED"
    EXCLUDED = "EXCLUDED"
    CLOCK_CHANGE = "CLOCK_CHANGE"
    NOT_CREATED_YET = "NOT_CREATED_YET"
    NO_RECORD = "NO_RECORD"


@frozen(kw_only=True)
class Explanation:
    """Why something is not running, or how it ended. Programs should use `reason`, because the texts may change."""

    reason: ExplainReason
    summary: str
    # A sentence on how to resolve the situation; may be empty.
    remedy: str
    # A command line that applies the remedy or shows more detail; may be empty.
    command: str
    job_id: int | None
    execution_id: int | None
    queue: str
    # When the wait will end without intervention, if that is known.
    until: datetime | None
    # Up to 10 jobs that cause the wait. `blocking_execution_ids` lists executions in the same way.
    blocking_job_ids: tuple[int, ...]
    blocking_execution_ids: tuple[int, ...]
    error: str
    error_class: str
    # Further explanations that also apply, the most important first.
    also: tuple["Explanation", ...]

    def __str__(self) -> str:
        return f"{self.summary} {self.remedy}".rstrip()


def explanation_value(message: explain_pb2.Explanation, also: tuple[Explanation, ...] = ()) -> Explanation:
    return from_message(Explanation, message, also=also)
