"""Examines executions for Reclaim: removes those that can go, and puts the others back into the expiry index.

An execution that is blocked by its job's next older execution (ordered_removal.py) waits for that one.
"""

from collections import defaultdict
from collections.abc import Iterable
from heapq import heappop, heappush

from raftsched.model.limits import SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.retention.ages import Defaults, end_ms
from raftsched.state.rules.retention.max_executions import cutoff_for
from raftsched.state.rules.retention.ordered_removal import OrderedRemoval, takes_job
from raftsched.store import keys, rows
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.records.expiry_rows import Awaited, Check, Timing, waiters_of


def examine(context: ApplyContext, defaults: Defaults, found: Iterable[tuple[bytes, bytes]], limit: int) -> int:
    """Examines these executions, and up to `limit` more whose removal they blocked. Returns the number removed."""
    execution_rows = dict(found)
    return _Examination(context, defaults, execution_rows, limit).run() if execution_rows else 0


class _Examination:
    def __init__(
        self, context: ApplyContext, defaults: Defaults, execution_rows: dict[bytes, bytes], limit: int
    ) -> None:
        self._context, self._defaults, self._limit = context, defaults, len(execution_rows) + limit
        self._rows = execution_rows
        # The keys in `_rows` that have yet to be examined. They form a heap because `_removal` needs ascending ids.
        self._heap = sorted(execution_rows)
        self._removal = OrderedRemoval(context, execution_rows.values())
        self._keepers = kept_children.keepers(context, sorted(self._removal.job_ids))
        self._readers = ResultReaders(context, 2 * limit)
        # The new checks as (time, execution), by timing and second. Those of one second share a row.
        self._later: defaultdict[tuple[Timing, int], list[tuple[int, int]]] = defaultdict(list)

    def run(self) -> int:
        for _ in range(self._limit):
            if not self._heap or self._readers.is_spent:
                break
            execution_key = heappop(self._heap)
            execution_row = self._rows[execution_key]
            if (job_row := self._removal.jobs.get(execution_row[rows.EXECUTION_JOB])) is not None:
                self._examine(execution_key, execution_row, job_row)
        expiry.check_now(self._context, Check.EXECUTIONS, sorted(map(keys.unpack_id, self._heap)))
        for (timing, _), checks in self._later.items():
            times_ms, executions = zip(*checks, strict=True)
            expiry.add_check(self._context, timing, min(times_ms), Check.EXECUTIONS, executions)
        return self._removal.finish()

    def _examine(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> None:
        context, execution = self._context, keys.unpack_id(execution_key)
        job, previous = keys.unpack_id(execution_row[rows.EXECUTION_JOB]), execution_row[rows.EXECUTION_PREVIOUS]
        if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            self._await_own_run(job, execution, execution_row)
            return
        if self._awaits_expiry(execution_key, execution_row, job_row):
            return
        if family := self._keepers.get(job):
            expiry.add_waiter(context, Awaited.PARENT, family.job, family.id, execution)
            return
        if self._removal.is_blocked(job, execution_row):
            expiry.add_waiter(context, Awaited.OLDER, job, keys.unpack_id(previous), execution)
            return
        if self._awaits_release(job, execution_key, execution_row, job_row):
            self._removal.step_over(job, execution_key)
        else:
            self._removal.remove(job, execution_key, execution_row)
        if job in self._removal.jobs_with_waiters:
            self._take_waiters(job, execution)

    def _awaits_expiry(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> bool:
        """Whether the execution is within its job's current retention. If so, adds a check for when it expires."""
        context, execution = self._context, keys.unpack_id(execution_key)
        profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
        since_ms = end_ms(context, execution_key, execution_row)
        if 0 < (profile.retention_age_ms or self._defaults.age_ms) <= context.now_ms - since_ms:
            return False
        keep = profile.retention_executions or self._defaults.executions
        if execution < cutoff_for(context, execution_row[rows.EXECUTION_JOB], keep):
            return False
        self._check_later(*expiry.at_age(profile.retention_age_ms, since_ms), execution)
        return True

    def _awaits_release(self, job: int, execution_key: bytes, execution_row: bytes, job_row: bytes) -> bool:
        """Whether this expired execution is still needed. If so, adds a waiter or a later check for it.

        It is needed if it is an unresolved dead letter, if a downstream may read its result, or if its job would be
        removed with it while older executions remain.
        """
        context, execution = self._context, keys.unpack_id(execution_key)
        if not is_finished(execution_row):
            self._await_own_run(job, execution, execution_row)
            return True
        if self._readers.need(execution_key, execution_row):
            obstacle = self._readers.obstacle
            for packed_job, instance in obstacle.runs:
                expiry.add_waiter(context, Awaited.RUN, keys.unpack_id(packed_job), keys.unpack_id(instance), execution)
            if not obstacle.runs:
                self._check_later(Timing.AT, context.now_ms + obstacle.retry_ms, execution)
            return True
        if not takes_job(execution_key, job_row):
            return False
        # The job must exist as long as any of its executions does.
        older = self._removal.survivor_before(execution_row)
        if older == keys.NO_EXECUTION:
            return False
        if self._removal.is_gone(older):
            self._check_later(Timing.NOW, context.now_ms, execution)
        else:
            expiry.add_waiter(context, Awaited.OLDER, job, keys.unpack_id(older), execution)
        return True

    def _await_own_run(self, job: int, execution: int, execution_row: bytes) -> None:
        scheduled_for_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        expiry.add_waiter(self._context, Awaited.RUN, job, scheduled_for_ms, execution)

    def _check_later(self, timing: Timing, time_ms: int, execution: int) -> None:
        self._later[timing, time_ms // SECOND_MS].append((time_ms, execution))

    def _take_waiters(self, job: int, execution: int) -> None:
        """Adds the executions whose removal this one has blocked to the current examination.

        Those are the job's next newer execution and, if the job will be removed together with its newest execution,
        that newest one.
        """
        writer, table = self._context.writer, self._context.tables.expiry
        for key, _ in list(with_prefix(writer, table, waiters_of(Awaited.OLDER, job, execution))):
            writer.delete(table, key)
            waiter = key[-keys.ID_BYTES :]
            if waiter not in self._rows and (execution_row := self._context.executions.get(waiter)) is not None:
                self._rows[waiter] = execution_row
                heappush(self._heap, waiter)
