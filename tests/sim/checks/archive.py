"""Checks every row that retention removes, and keeps a copy of it for the final accounting."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftsched.model.retention import RetentionSettings
from raftsched.model.size_budget import LARGE_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2
from tests.sim.world.timeline import Violation

_CLOSED = (rows.JOB_FIRED, rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED)
_OVER = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


@dataclass(slots=True)
class Archive:
    """Removed rows, as they were at their removal. Raises Violation for a row that retention had to keep."""

    settings: RetentionSettings = field(default_factory=RetentionSettings)
    jobs: dict[int, rows.JobRow] = field(default_factory=dict)
    payloads: dict[int, str] = field(default_factory=dict)
    executions: dict[int, rows.ExecutionRow] = field(default_factory=dict)
    removed_ms: dict[int, int] = field(default_factory=dict)
    # Each item has the job id, the first skipped time and the row.
    skips: list[tuple[int, int, rows.SkippedRow]] = field(default_factory=list)
    # By job id: the executions that still exist, and all executions that ever existed.
    _kept: dict[int, set[int]] = field(default_factory=dict)
    _began: dict[int, list[int]] = field(default_factory=dict)

    def began(self, job: int, execution: int) -> None:
        self._kept.setdefault(job, set()).add(execution)
        self._began.setdefault(job, []).append(execution)

    def reclaimed(self, context: ApplyContext, table: object, numbers: Sequence[bytes], *, is_eviction: bool) -> None:
        """Checks and archives the rows that retention is about to remove."""
        tables, writer = context.tables, context.writer
        if table is tables.executions:
            for number, value in context.executions.get_many(numbers):
                self._execution(context, keys.unpack_id(number), rows.ExecutionRow.unpack(value), is_eviction)
            return
        if table is tables.jobs:
            for number, value in job_table.get_many(writer, numbers):
                payload = writer.get(tables.payloads, number) or b""
                self._job(keys.unpack_id(number), rows.JobRow.unpack(value), payload.decode())
        elif table is tables.skipped:
            for key, value in writer.get_many(tables.skipped, numbers):
                self._skipped(context, *keys.unpack_pair(key), rows.SkippedRow.unpack(value))

    def deleted(self, executions: Mapping[bytes, bytes]) -> None:
        """Forgets executions that are removed because their job was deleted."""
        for number, value in executions.items():
            self._kept[keys.unpack_id(value[rows.EXECUTION_JOB])].discard(keys.unpack_id(number))

    def is_superseded(self, execution: int, row: rows.ExecutionRow, others: Mapping[int, rows.ExecutionRow]) -> bool:
        """Whether a backfill ran the execution's tick again, because retention had removed the execution."""
        removed_ms = self.removed_ms.get(execution)
        return removed_ms is not None and any(
            other.scheduled_for_ms == row.scheduled_for_ms
            and other.cause == execution_pb2.EXECUTION_CAUSE_BACKFILL
            and other.fired_ms >= removed_ms
            and number > execution
            for number, other in others.items()
        )

    # --- what retention may remove ----------------------------------------------------------------------------------

    def check_removed_result(self, execution: int, confirmed: str | None) -> None:
        """Only the size budget removes a result without its execution, and only a large one."""
        if self.settings.max_size is None or (confirmed is not None and len(confirmed) < LARGE_BYTES):
            raise Violation(f"execution {execution} has lost its result {confirmed!r}")

    def _execution(self, context: ApplyContext, number: int, row: rows.ExecutionRow, is_eviction: bool) -> None:
        now_ms, kept = context.now_ms, self._kept[row.job]
        if row.status not in _OVER:
            raise Violation(f"execution {number} is {row.status}, and was removed")
        if row.status == ExecutionState.DEAD_LETTER and not row.replayed_as:
            raise Violation(f"execution {number} is a dead letter that waits for its replay, and was removed")
        may_go = row.status == ExecutionState.SUCCEEDED or row.flags & rows.HANDED_OVER
        if is_eviction and (not may_go or self.settings.max_size is None):
            raise Violation(f"execution {number} is {row.status}, and was evicted for {self.settings.max_size}")
        age_ms, most = (self.settings.min_age_ms, 0) if is_eviction else self._retention_of(context, row.job)
        # The worker reports the end time, so the lease time is the only safe lower bound. A time in the future predates
        # a clock rewind, and counts as the time of the rewind.
        began_ms = max(context.rewind.to_ms if at_ms > now_ms else at_ms for at_ms in (row.fired_ms, row.leased_ms))
        is_old = bool(age_ms) and began_ms + age_ms <= now_ms
        # Newer executions count even if retention has already removed them for their age.
        newer = sum(1 for other in self._began[row.job] if other > number)
        if not is_old and not 0 < most <= newer:
            ago_ms = now_ms - max(row.fired_ms, row.leased_ms)
            raise Violation(f"execution {number} began {ago_ms} ms ago, {newer} are newer, and it was removed")
        kept.discard(number)
        self.executions[number], self.removed_ms[number] = row, now_ms

    def _job(self, number: int, row: rows.JobRow, payload: str) -> None:
        if row.state not in _CLOSED or self._kept.get(number):
            raise Violation(f"job {number} is {row.state} with {self._kept.get(number)}, and was removed")
        self.jobs[number], self.payloads[number] = row, payload

    def _skipped(self, context: ApplyContext, job: int, first_ms: int, row: rows.SkippedRow) -> None:
        if job_table.get(context.writer, keys.pack_id(job)) is not None:
            age_ms, most = self._retention_of(context, job)
            is_old = bool(age_ms) and row.last_scheduled_for_ms + age_ms <= context.now_ms
            if not is_old and not self._reaches_past(context, job, most, row.last_scheduled_for_ms):
                raise Violation(f"what job {job} skipped until {row.last_scheduled_for_ms} was removed")
        self.skips.append((job, first_ms, row))

    def _reaches_past(self, context: ApplyContext, job: int, most: int, time_ms: int) -> bool:
        """Whether an execution at or before the cutoff of the newest `most` is scheduled later than `time_ms`."""
        oldest = sorted(self._began.get(job, ()))[: 1 - most or None] if most else []
        found = context.executions.get_many([keys.pack_id(number) for number in oldest])
        return any(keys.unpack_id(row[rows.EXECUTION_SCHEDULED_FOR]) > time_ms for _, row in found)

    def _retention_of(self, context: ApplyContext, job: int) -> tuple[int, int]:
        """Returns the job's retention: the maximum age in milliseconds, and the number of executions to keep."""
        value = job_table.get(context.writer, keys.pack_id(job))
        if value is None:
            return self.settings.age_ms, self.settings.executions
        message = context.catalog.profile(value[rows.JOB_PROFILE]).message
        return (
            message.retention_age_ms or self.settings.age_ms,
            message.retention_executions or self.settings.executions,
        )

    def summary(self) -> dict[str, int]:
        """Returns the numbers of removed rows, for the seed's summary line."""
        return dict(Counter(executions=len(self.executions), jobs=len(self.jobs), skips=len(self.skips)))
