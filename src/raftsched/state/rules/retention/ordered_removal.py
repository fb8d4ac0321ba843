"""Removes executions from their jobs' histories, in an order that keeps those searchable.

A job's executions form a linked list from newest to oldest. A search for unfinished executions follows that list up to
the first missing one, so an execution may go only if all older ones are terminal. It is enough to look at the
*predecessor*, the job's next older execution. The predecessor must be gone, or be flagged as STEPPED_OVER: it has
passed this test itself, but is still needed, for example as a dead letter.
"""

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies import past_ticks
from raftsched.state.rules.executions.gaps import Gaps
from raftsched.state.rules.retention.ages import is_closed
from raftsched.state.rules.retention.candidates import Candidates
from raftsched.state.rules.retention.removal import remove_closed_jobs, remove_executions
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.records import tombstones
from raftsched.store.records.expiry_rows import WAITER_KEY, Awaited, Check


class OrderedRemoval:
    """Collects executions of the candidates' jobs, and removes them as one batch.

    Call `remove_oldest` first, and then the methods for single executions in ascending order of id.
    """

    def __init__(self, context: ApplyContext, candidates: Candidates) -> None:
        self._context, self._candidates = context, candidates
        self._gaps = Gaps(context)
        # The candidates that `remove_oldest` has collected, and the rows that `remove` has, by key.
        self._oldest = np.zeros(len(candidates.batch), np.bool_)
        self._others: dict[bytes, bytes] = {}

    def remove_oldest(self, is_removable: Mask) -> Mask:
        """Collects those of these plain candidates that leave no older execution of their job behind, and returns them.

        Such an execution is not blocked, and needs no gap row.
        """
        candidates, batch = self._candidates, self._candidates.batch
        previous, order = batch["previous"], arrays.stable_order(candidates.jobs)
        # A *chain* is a run of candidates of which each is the predecessor of the next. In `order`, they are adjacent.
        is_first = np.ones(len(batch), np.bool_)
        is_first[order[1:]] = previous[order[1:]] != batch.ids[order[:-1]]
        must_look = is_removable & is_first & (previous != 0)
        stays = ~is_removable | candidates.have_extra(must_look, keys.EXTRA_GAP, previous)
        if True in must_look.tobytes():
            stays[must_look] |= self._context.executions.statuses(previous[must_look]) != 0
        # An execution goes if its chain begins after the latest one that stays.
        places = arrays.id_range(1, len(batch))
        chain_starts, latest_staying = (np.maximum.accumulate(places * mask[order]) for mask in (is_first, stays))
        self._oldest[order] = chain_starts > latest_staying
        # The methods for single executions must know about the jobs that they will see.
        is_shared = self._oldest & candidates.are_of(candidates.jobs[~self._oldest].tolist())
        self._gaps.remove_oldest(arrays.as_keys(batch.ids[is_shared]))
        return self._oldest

    def is_gone(self, execution_key: bytes) -> bool:
        return execution_key in self._gaps or self._context.executions.get(execution_key) is None

    def is_stepped_over(self, job: int, execution_key: bytes) -> bool:
        return self._context.writer.get(self._context.tables.expiry, _flag(job, execution_key)) is not None

    def is_blocked(self, job: int, execution_row: bytes) -> bool:
        """Whether the execution must stay because of its predecessor."""
        previous = execution_row[rows.EXECUTION_PREVIOUS]
        return previous != keys.NO_EXECUTION and not self.is_gone(previous) and not self.is_stepped_over(job, previous)

    def survivor_before(self, execution_row: bytes) -> bytes:
        """See `Gaps.survivor_before`."""
        is_first = execution_row[rows.EXECUTION_PREVIOUS] == keys.NO_EXECUTION
        return keys.NO_EXECUTION if is_first else self._gaps.survivor_before(execution_row)

    def step_over(self, job: int, execution_key: bytes) -> None:
        """Flags a terminal execution that is not blocked, but stays."""
        self._context.writer.put(self._context.tables.expiry, _flag(job, execution_key), b"")

    def remove(self, job: int, execution_key: bytes, execution_row: bytes) -> None:
        self._others[execution_key] = execution_row
        self._gaps.remove(execution_key, execution_row)
        if job in self._candidates.jobs_with_flags:
            self._context.writer.delete(self._context.tables.expiry, _flag(job, execution_key))

    def finish(self, end: int) -> int:
        """Deletes the collected executions, and the jobs that go with them. Returns the number of executions.

        `end` is the id at which the caller has stopped. The executions from there on stay.
        """
        context, candidates = self._context, self._candidates
        others = ExecutionBatch.of_rows(list(self._others), list(self._others.values()))
        gone = ExecutionBatch.joined([candidates.batch.where(self._oldest & (candidates.batch.ids < end)), others])
        if not gone:
            return 0
        gone = gone.take(arrays.stable_order(gone.ids))
        # A waiter may not be a candidate, but it shares its job with one. These are positions of such candidates.
        order = arrays.stable_order(candidates.jobs)
        siblings = order[candidates.jobs[order].searchsorted(gone["job"])]
        self._gaps.write()
        self._leave_tombstones(gone, siblings)
        past_ticks.on_executions_removed(context, gone)
        remove_executions(context, gone, sweeps=False)
        is_last = (candidates.newest[siblings] == gone.ids) & candidates.is_closed[siblings]
        self._remove_jobs(gone.where(is_last))
        has_failed = candidates.job_states[siblings] == rows.JOB_UPSTREAM_FAILED
        expiry.check_now(context, Check.JOBS, arrays.distinct(gone["job"][has_failed]).tolist())
        return len(gone)

    def _remove_jobs(self, last: ExecutionBatch) -> None:
        """Removes the closed jobs of these executions."""
        context, candidates, packed_jobs = self._context, self._candidates, last.packed_jobs()
        closed = dict(zip(packed_jobs, job_table.get_all(context.writer, packed_jobs), strict=True))
        is_saved = candidates.have_extra(candidates.is_closed, keys.EXTRA_SCHEDULE_RECORD)
        saved = set(arrays.as_keys(candidates.jobs[is_saved]))
        for packed_job in filter(saved.__contains__, packed_jobs):
            job_row = closed[packed_job]
            if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME and schedule_records.get(context.writer, packed_job):
                # A named schedule with a single date stays until it is removed, or saving it would run it again.
                completed = rows.changed_job(closed.pop(packed_job), state=rows.JOB_COMPLETED)
                job_table.put(context.writer, packed_job, completed)
        remove_closed_jobs(context, closed, dict(last.items()), sweeps=False)

    def _leave_tombstones(self, gone: ExecutionBatch, siblings: Ints) -> None:
        context, candidates = self._context, self._candidates
        has_succeeded = gone["status"] == ExecutionState.SUCCEEDED
        if True not in has_succeeded.tobytes():
            return
        ids, siblings = gone.ids[has_succeeded], siblings[has_succeeded]
        # Each of the distinct traits has two tombstones: without a result, and with one.
        sources = [traits.source for traits in candidates.profiles.counts]
        kinds = [tombstones.Tombstone(one.namespace, one.handler, bool(had)) for one in sources for had in (0, 1)]
        codes = 2 * candidates.profiles.positions()[siblings] + context.executions.result_summaries(ids)["has_value"]
        is_job = (candidates.job_states[siblings] == rows.JOB_FIRED) & (candidates.newest[siblings] == ids)
        for kind, numbers, its_codes, texts in (
            (tombstones.EXECUTION, ids, codes, [one._replace(handler="").pack() for one in kinds]),
            (tombstones.JOB, candidates.jobs[siblings[is_job]], codes[is_job], [one.pack() for one in kinds]),
        ):
            by_id = dict(zip(numbers.tolist(), map(texts.__getitem__, its_codes.tolist()), strict=True))
            tombstones.put(context.writer, kind, by_id, context.now_ms)


def takes_job(execution_key: bytes, job_row: bytes) -> bool:
    """Whether the job is removed together with this execution."""
    return job_row[rows.JOB_LAST_EXECUTION] == execution_key and is_closed(job_row)


def _flag(job: int, execution_key: bytes) -> bytes:
    execution = keys.unpack_id(execution_key)
    return WAITER_KEY.pack(Awaited.STEPPED_OVER, job, execution, execution)
