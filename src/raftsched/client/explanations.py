"""The client's calls that say why something does not run, with their values."""

from dataclasses import dataclass
from datetime import date, datetime
from enum import StrEnum

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, enum_value, optional_time, set_time
from raftsched.client.messages.names import key_fields
from raftsched.v1 import explain_pb2


class ExplainReason(StrEnum):
    """The stable code of an explanation. A reason that only newer nodes know is UNSPECIFIED."""

    UNSPECIFIED = "UNSPECIFIED"
    NO_QUORUM = "NO_QUORUM"
    DISKS_FULL = "DISKS_FULL"
    CLOCK_AHEAD = "CLOCK_AHEAD"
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
    NOT_DUE = "NOT_DUE"
    JITTER = "JITTER"
    FIRE_BACKLOG = "FIRE_BACKLOG"
    CATCHING_UP = "CATCHING_UP"
    AWAITING_TICKS = "AWAITING_TICKS"
    JOB_PAUSED = "JOB_PAUSED"
    COMPLETED = "COMPLETED"
    UPSTREAM_UNFINISHED = "UPSTREAM_UNFINISHED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """The answer to a why. Programs switch on `reason`; the sentences may change between releases."""

    reason: ExplainReason
    summary: str
    # A sentence on what would change it, and a command line that does so or shows more. Either may be empty.
    remedy: str
    command: str
    job_id: int | None
    execution_id: int | None
    queue: str
    # The time at which the wait ends by itself.
    until: datetime | None
    # Up to 10 jobs and executions that are in the way.
    blocking_job_ids: tuple[int, ...]
    blocking_execution_ids: tuple[int, ...]
    error: str
    error_class: str
    # Further facts, the most important first.
    also: tuple["Explanation", ...]

    def __str__(self) -> str:
        return f"{self.summary} {self.remedy}".rstrip()


class ExplainCalls(ClientPart):
    """A part of Client."""

    async def explain(
        self,
        job: int | str,
        *,
        when: datetime | date | str | None = None,
        time_zone: str = "",
        namespace: str = "",
        linearizable: bool = False,
    ) -> Explanation:
        """Says why a job does not run, or why its last run failed. Works without a quorum. Raises JobNotFound.

        Args:
            job: The job's id, or its name in `namespace`.
            when: Asks about the minute from a datetime on, or about a day: a date, "yesterday" or "sunday".
            time_zone: The zone of that day and of the times in sentences. Default: the job's own, or else UTC.
        """
        request = build(explain_pb2.ExplainRequest, **key_fields(job, namespace or self.namespace, "job_"))
        if isinstance(when, datetime):
            set_time(request.time, when, "when")
        elif when is not None:
            assign(request, "day", when.isoformat() if isinstance(when, date) else when)
        return await self._explain(request, time_zone, linearizable)

    async def explain_execution(
        self, execution_id: int, *, time_zone: str = "", linearizable: bool = False
    ) -> Explanation:
        """Says why an execution waits, or how it ended. Raises ExecutionNotFound."""
        request = build(explain_pb2.ExplainRequest, execution_id=execution_id)
        return await self._explain(request, time_zone, linearizable)

    async def explain_queue(self, name: str, *, time_zone: str = "", linearizable: bool = False) -> Explanation:
        """Says why the executions of a queue wait. Raises QueueNotFound."""
        return await self._explain(build(explain_pb2.ExplainRequest, queue=name), time_zone, linearizable)

    async def _explain(self, request: explain_pb2.ExplainRequest, time_zone: str, linearizable: bool) -> Explanation:
        assign(request, "time_zone", time_zone)
        request.read.CopyFrom(self._read(linearizable))
        answer: explain_pb2.ExplainResponse = await self._call(lambda stubs: stubs.explain.Explain, request)
        return _explanation(answer.explanation, tuple(map(_explanation, answer.also)))


def _explanation(message: explain_pb2.Explanation, also: tuple[Explanation, ...] = ()) -> Explanation:
    return Explanation(
        reason=enum_value(ExplainReason, explain_pb2.ExplainReason.Name, message.reason, "EXPLAIN_REASON_"),
        summary=message.summary,
        remedy=message.remedy,
        command=message.command,
        job_id=message.job_id or None,
        execution_id=message.execution_id or None,
        queue=message.queue,
        until=optional_time(message, "until"),
        blocking_job_ids=tuple(message.blocking_job_ids),
        blocking_execution_ids=tuple(message.blocking_execution_ids),
        error=message.error,
        error_class=message.error_class,
        also=also,
    )
