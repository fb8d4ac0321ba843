"""Checks limits and queue pauses at every lease, with independent counters and token buckets."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.limits import key_slot, slots_of, tenant_slot
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.jobs import key_holders
from raftsched.store.queues import limit_rows
from tests.sim.world.timeline import Violation

_LEASED = (ExecutionState.LEASED, ExecutionState.RUNNING)


def _is_release(old: bytes, new: bytes) -> bool:
    """Whether an unstarted execution has become ready again, without a failure or a lost lease."""
    statuses = (old[rows.EXECUTION_STATUS], new[rows.EXECUTION_STATUS])
    counts = (rows.EXECUTION_FAILURES, rows.EXECUTION_LOST_LEASES)
    return statuses == (ExecutionState.LEASED, ExecutionState.PENDING) and all(old[one] == new[one] for one in counts)


def _ancestors(context: ApplyContext, job: int) -> Iterator[int]:
    while siblings := families.range_of(context.writer, job):
        yield (job := families.get(context.writer, siblings.family).job)


@dataclass(slots=True)
class Bucket:
    """A token bucket. `level` is in millionths of an execution.

    `rate` is in executions per 1,000 s, which equals millionths per millisecond.
    """

    rate: int
    burst: int
    level: int
    at_ms: int
    # A tenant that gets or loses a limit of its own changes buckets, even if it keeps the default's rate.
    is_default: bool


@dataclass(slots=True)
class LimitWatch:
    """Checks every lease. Raises Violation."""

    # The number of leased executions for each limit slot: a queue, handler, tenant or concurrency key.
    leased: Counter[int] = field(default_factory=Counter)
    _slots: dict[int, tuple[int, ...]] = field(default_factory=dict)
    # The ancestors' jobs of each leased execution.
    _ancestors: dict[int, set[int]] = field(default_factory=dict)
    _buckets: dict[int, Bucket] = field(default_factory=dict)

    def changed(self, context: ApplyContext, execution: int, old: bytes | None, value: bytes) -> None:
        """Checks an execution's row that is about to be written."""
        is_leased = value[rows.EXECUTION_STATUS] in _LEASED
        if is_leased == (execution in self._slots):
            return
        if not is_leased:
            self.leased.subtract(slots := self._slots.pop(execution))
            del self._ancestors[execution]
            if old is not None and _is_release(old, value):
                # `_take` caps the refund at the burst.
                for slot in self._buckets.keys() & slots:
                    self._buckets[slot].level += 1_000_000
            return
        profile = context.catalog.profile(value[rows.EXECUTION_PROFILE])
        if context.writer.get(context.tables.queue_pauses, profile.message.queue.encode()):
            raise Violation(f"execution {execution} was leased from a paused queue")
        slots = self._slots[execution] = slots_of(profile)
        self.leased.update(slots)
        job = rows.number_at(value, rows.EXECUTION_JOB)
        self._ancestors[execution] = set(_ancestors(context, job))
        for slot in slots:
            limit = context.limits.find(slot)
            if limit is None and slot == tenant_slot(profile.tenant) and profile.message.tenant:
                limit = context.limits.default
            elif slot == key_slot(profile.concurrency_key) and (rate := profile.message.concurrency_rate):
                # The simulated jobs of one key all have the same rate.
                limit = limit_rows.LimitRow(0, rate, max(1, rate // 1000), 1, 0, 0, 0)
            if limit is None:
                self._buckets.pop(slot, None)
                continue
            if 0 < limit.concurrency < self.leased[slot] and not self._may_borrow(context, job, slot):
                raise Violation(f"{self.leased[slot]} are leased under a limit of {limit.concurrency}: {execution}")
            if limit.rate:
                self._take(slot, limit, context.now_ms)
        most, slot = profile.message.concurrency_limit, key_slot(profile.concurrency_key)
        if profile.concurrency_key and self.leased[slot] > most:
            raise Violation(f"more than {most} are leased under a concurrency key: {execution}")

    def _may_borrow(self, context: ApplyContext, job: int, slot: int) -> bool:
        descendants = (execution for execution, ancestors in self._ancestors.items() if job in ancestors)
        stopping = (context.executions.get(keys.pack_id(one.execution)) for one in key_holders.handlers(context.writer))
        if any(
            slot in slots_of(context.catalog.profile(row[rows.EXECUTION_PROFILE]))
            and job in _ancestors(context, rows.number_at(row, rows.EXECUTION_JOB))
            for row in filter(None, stopping)
        ):
            return True
        return any(slot in self._slots[one] for one in descendants)

    def rewound(self, by_ms: int) -> None:
        for bucket in self._buckets.values():
            bucket.at_ms -= by_ms

    def _take(self, slot: int, limit: limit_rows.LimitRow, now_ms: int) -> None:
        bucket = self._buckets.get(slot)
        full = limit.burst * 1_000_000
        settings = limit.rate, limit.burst, limit.is_default
        if bucket is None or (bucket.rate, bucket.burst, bucket.is_default) != settings:
            # A changed limit starts with a full bucket, so usage under the old limit does not count.
            bucket = self._buckets[slot] = Bucket(limit.rate, limit.burst, full, now_ms, limit.is_default)
        bucket.level = min(full, bucket.level + bucket.rate * (now_ms - bucket.at_ms)) - 1_000_000
        bucket.at_ms = now_ms
        if bucket.level < 0:
            raise Violation(f"a rate of {limit.rate} in 1,000 s, {limit.burst} at once, is exceeded")
