"""Examines executions for Reclaim: removes those that can go, and puts the others back into the expiry index.

An execution that is blocked by its job's next older execution (ordered_removal.py) waits for that one.
"""

from bisect import bisect_left
from collections import defaultdict
from heapq import heappop, heappush

from raftsched.model.limits import SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention.ages import Defaults, end_ms
from raftsched.state.rules.retention.candidates import Candidates
from raftsched.state.rules.retention.expired_jobs import check_awaited_downstream
from raftsched.state.rules.retention.max_executions import cutoff_for
from raftsched.state.rules.retention.ordered_removal import OrderedRemoval, takes_job
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Mask
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.records.expiry_rows import Awaited, Check, Timing, waiters_of


def examine(context: ApplyContext, defaults: Defaults, found: ExecutionBatch, limit: int) -> int:
    """Examines these ascending executions, and up to `limit` more that they blocked. Returns the number removed."""
    return _Examination(context, defaults, Candidates(context, found), limit).run() if found else 0


class _Examination:
    """Decides about the plain candidates (candidates.py) as arrays, and about the others one at a time."""

    def __init__(self, context: ApplyContext, defaults: Defaults, candidates: Candidates, limit: int) -> None:
        self._context, self._defaults, self._candidates = context, defaults, candidates
        self._limit = len(candidates.batch) + limit
        self._removal = OrderedRemoval(context, candidates)
        self._readers = ResultReaders(context, 2 * limit)
        # The timing and the time of the check that each execution is to get.
        self._later: dict[int, tuple[Timing, int]] = {}
        # The rows of the executions that are examined one at a time, by key.
        self._rows: dict[bytes, bytes] = {}
        # The keys in `_rows` that have yet to be examined. They form a heap because `_removal` needs ascending ids.
        self._heap: list[bytes] = []

    def run(self) -> int:
        context, batch = self._context, self._candidates.batch
        is_decided = self._decide_plain()
        decided, self._rows = batch.ids[is_decided].tolist(), dict(batch.where(~is_decided).items())
        self._heap = list(self._rows)
        undone = decided[self._examine_others(decided) :]
        expiry.check_now(context, Check.EXECUTIONS, sorted([*undone, *map(keys.unpack_id, self._heap)]))
        for execution in undone:
            self._later.pop(execution, None)
        self._add_checks()
        return self._removal.finish(undone[0] if undone else keys.MAX_ID)

    def _decide_plain(self) -> Mask:
        """Collects the plain candidates that can go, and the checks of the unexpired ones. Returns both kinds."""
        context, defaults, candidates = self._context, self._defaults, self._candidates
        ids, ends_ms, profiles = candidates.batch.ids, candidates.ends_ms, candidates.profiles
        ages_ms = profiles.each(lambda traits: traits.retention_age_ms or defaults.age_ms)
        is_kept = candidates.is_plain & ((ages_ms == 0) | (ends_ms + ages_ms > context.now_ms))
        keeps = profiles.each(lambda traits: traits.retention_executions or defaults.executions)
        if len(limited := (is_kept & (keeps != 0)).nonzero()[0]):
            limits = [*zip(arrays.as_keys(candidates.jobs[limited]), keeps[limited].tolist(), strict=True)]
            cutoffs = {one: cutoff_for(context, *one) for one in dict.fromkeys(limits)}
            is_kept[limited] = ids[limited] >= arrays.ints([*map(cutoffs.__getitem__, limits)])
        own_ages_ms = profiles.each(lambda traits: traits.retention_age_ms)
        checks = map(expiry.at_age, own_ages_ms[is_kept].tolist(), ends_ms[is_kept].tolist())
        self._later.update(zip(ids[is_kept].tolist(), checks, strict=True))
        is_expired = candidates.is_plain & ~is_kept
        is_decided: Mask = is_kept | self._removal.remove_oldest(is_expired & ~candidates.may_be_read(is_expired))
        return is_decided

    def _examine_others(self, decided: list[int]) -> int:
        """Works off the heap. Returns how many of the `decided` executions come before the point where it stopped.

        Those count towards the limit as if each had been examined in its turn.
        """
        left = self._limit
        while self._heap and (passed := bisect_left(decided, keys.unpack_id(self._heap[0]))) < left:
            execution_key, left = heappop(self._heap), left - 1
            execution_row = self._rows[execution_key]
            if (job_row := job_table.get(self._context.writer, execution_row[rows.EXECUTION_JOB])) is not None:
                self._examine(execution_key, execution_row, job_row)
            if self._readers.is_spent:
                return passed
        return left

    def _add_checks(self) -> None:
        """Writes the checks of `_later`. Those of one timing and second share a row."""
        groups: defaultdict[tuple[Timing, int], list[tuple[int, int]]] = defaultdict(list)
        for execution, (timing, time_ms) in sorted(self._later.items()):
            groups[timing, time_ms // SECOND_MS].append((time_ms, execution))
        for (timing, _), checks in groups.items():
            times_ms, executions = zip(*checks, strict=True)
            expiry.add_check(self._context, timing, min(times_ms), Check.EXECUTIONS, executions)

    def _examine(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> None:
        context, execution = self._context, keys.unpack_id(execution_key)
        job, previous = keys.unpack_id(execution_row[rows.EXECUTION_JOB]), execution_row[rows.EXECUTION_PREVIOUS]
        if execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            self._await_own_run(job, execution, execution_row)
            return
        if self._awaits_expiry(execution_key, execution_row, job_row):
            return
        if family := self._candidates.keepers.get(job):
            expiry.add_waiter(context, Awaited.PARENT, family.job, family.id, execution)
            return
        if self._removal.is_blocked(job, execution_row):
            expiry.add_waiter(context, Awaited.OLDER, job, keys.unpack_id(previous), execution)
            return
        if self._awaits_release(job, execution_key, execution_row, job_row):
            self._removal.step_over(job, execution_key)
        else:
            self._removal.remove(job, execution_key, execution_row)
        if job in self._candidates.jobs_with_waiters:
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
        self._later[execution] = expiry.at_age(profile.retention_age_ms, since_ms)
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
            if obstacle.runs:
                check_awaited_downstream(context, obstacle.runs[0][0])
            else:
                self._later[execution] = Timing.AT, context.now_ms + obstacle.retry_ms
            return True
        if not takes_job(execution_key, job_row):
            return False
        # The job must exist as long as any of its executions does.
        older = self._removal.survivor_before(execution_row)
        if older == keys.NO_EXECUTION:
            return False
        if self._removal.is_gone(older):
            self._later[execution] = Timing.NOW, context.now_ms
        else:
            expiry.add_waiter(context, Awaited.OLDER, job, keys.unpack_id(older), execution)
        return True

    def _await_own_run(self, job: int, execution: int, execution_row: bytes) -> None:
        scheduled_for_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        expiry.add_waiter(self._context, Awaited.RUN, job, scheduled_for_ms, execution)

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
