"""Decides which successes Evict removes (commands/evict.py).

Whatever keeps an expired execution also keeps it here (expired_executions.py). In addition, a success stays for a
minimum age, so that its caller can fetch the result, and while it is the latest run of a job that may run again.
The steps of a one-off workflow count that age from the end of the last one (open_workflows.py).
A success also stays while it shows that its job has recovered (recoveries.py).

The stages for large values remove a large result, cut long output to its tail, and keep the execution. A one-off with a
large payload goes as a whole, since a job is read, compared and triggered with its payload. So does a child with a
large result. These stages also cut the output of dead letters and cancelled executions, which are never removed here.
"""

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.size_budget import LARGE_BYTES
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.profile_columns import Traits
from raftsched.state.memory.profiles import Profile
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.executions import outputs
from raftsched.state.rules.retention.ages import corrected_fired_ms, end_ms, is_closed
from raftsched.state.rules.retention.candidates import Candidates
from raftsched.state.rules.retention.open_workflows import OpenWorkflows
from raftsched.state.rules.retention.ordered_removal import OrderedRemoval
from raftsched.state.rules.retention.recoveries import Recoveries
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.cursors import ids_with_rows
from raftsched.store.executions import families, output_rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.store.records.expiry_rows import Awaited
from raftsched.v1 import execution_pb2

# A cursor reads the statuses of up to this many windows of ids, so it passes a backlog without reading its records.
_WINDOWS, _WINDOW_IDS = 8, 4_096
_TERMINAL = sorted(map(int, TERMINAL))
_SUCCEEDED = int(ExecutionState.SUCCEEDED)
_REPLAY, _BACKFILL = execution_pb2.EXECUTION_CAUSE_REPLAY, execution_pb2.EXECUTION_CAUSE_BACKFILL


class Eviction:
    """The removals of one command, within its quotas of executions and of bytes."""

    def __init__(self, context: ApplyContext, command: command_pb2.Evict, limit: int) -> None:
        self._context, self._command, self._limit = context, command, limit
        self._old_until_ms = context.now_ms - command.min_age_ms
        self._workflows = OpenWorkflows(context, self._old_until_ms)
        self.removed = self.removed_bytes = self.latest_fired_ms = 0
        # The executions that lose only their results, at the end of `advance`.
        self._losing_results: list[int] = []

    @property
    def _is_satisfied(self) -> bool:
        return self.removed >= self._command.executions or self.removed_bytes >= self._command.value_bytes

    def advance(self, start: int, end: int) -> tuple[int, bool]:
        """Examines some of the executions from the id `start` to before `end`.

        Returns the id at which to continue, and whether the rest of the range has nothing that is old enough.
        """
        if self._is_satisfied:
            return start, False
        ids, following = self._find_terminal(start, end)
        is_young = False
        if ids and (found := self._candidates(arrays.ints(ids))):
            stopped_at, is_young = self._examine_all(Candidates(self._context, found))
            following = stopped_at or following
        if self._losing_results:
            self._context.executions.remove_results(arrays.ints(self._losing_results))
            self._losing_results.clear()
        return following, is_young or following >= end

    def _examine_all(self, candidates: Candidates) -> tuple[int, bool]:
        """Returns the id at which it has stopped, or 0, and whether the last execution that it saw was too young."""
        context, batch = self._context, candidates.batch
        removal, readers = OrderedRemoval(context, candidates), ResultReaders(context, 2 * self._limit)
        recoveries, stopped_at, is_young = Recoveries(context), 0, False
        # The plain candidates (candidates.py) are decided as arrays. The loop only counts them against the quotas.
        stays = candidates.is_plain & (self._are_spared(candidates) | candidates.is_newest & ~candidates.is_closed)
        goes = removal.remove_oldest(self._find_removable(candidates, candidates.is_plain & ~stays))
        columns = (candidates.jobs, candidates.newest, batch["fired_ms"], self._sizes_bytes(candidates, goes))
        are_young = (corrected_fired_ms(context, batch) > self._old_until_ms).tolist()
        each = zip(batch.ids.tolist(), stays.tolist(), *(column.tolist() for column in columns), strict=True)
        for at, (execution, is_staying, job, newest, fired_ms, size_bytes) in enumerate(each):
            if (is_young := are_young[at]) or self._is_satisfied or recoveries.is_spent:
                stopped_at = execution
                break
            if size_bytes:
                self._count(fired_ms, size_bytes)
                if newest != execution:
                    recoveries.note_newest_succeeded(job, newest)
            elif not is_staying and job not in candidates.keepers:
                self._examine(candidates, removal, readers, recoveries, keys.pack_id(execution), batch.row(at))
                if readers.is_spent:
                    stopped_at = execution
                    break
        removal.finish(stopped_at or keys.MAX_ID)
        return stopped_at, is_young

    def _are_spared(self, candidates: Candidates) -> Mask:
        spares = self._command.spares_own_retention
        found: Mask = candidates.profiles.each(lambda traits: spares and _has_own_retention(traits)) != 0
        return found

    def _find_removable(self, candidates: Candidates, among: Mask) -> Mask:
        """Returns those of these plain candidates that `_examine` would certainly remove, if they are not blocked."""
        batch, executions = candidates.batch, self._context.executions
        if self._command.large_only:
            return np.zeros(len(batch), np.bool_)
        found: Mask = among & (candidates.statuses == _SUCCEEDED) & (candidates.ends_ms <= self._old_until_ms)
        found &= ~candidates.may_be_read(found)
        found &= ~candidates.have_extra(found & candidates.is_closed, keys.EXTRA_WORKFLOW)
        # A job whose newest execution is a fresh success needs no older one to show that it has recovered.
        if len(older := (found & ~candidates.is_newest).nonzero()[0]):
            newest = executions.records(arrays.distinct(candidates.newest[older]))
            is_fresh = (newest["status"] == _SUCCEEDED) & (newest.causes & rows.CAUSE_BITS != _REPLAY)
            is_needless = ~np.isin(batch.causes[older] & rows.CAUSE_BITS, (_REPLAY, _BACKFILL))
            found[older] = is_needless & np.isin(candidates.newest[older], newest.ids[is_fresh])
        return found

    def _sizes_bytes(self, candidates: Candidates, goes: Mask) -> Ints:
        """Like `_size_bytes` for each candidate that goes, and 0 for the others."""
        context, batch, sizes = self._context, candidates.batch, np.zeros(len(goes), np.int64)
        if True not in goes.tobytes():
            return sizes
        sizes[goes] = rows.EXECUTION_BYTES + context.executions.result_summaries(batch.ids[goes])["size_bytes"]
        sizes[goes] += self._outputs_bytes(batch.ids[goes])
        takes_job = goes & candidates.is_newest
        job_rows = job_table.get_all(context.writer, arrays.as_keys(candidates.jobs[takes_job]))
        sizes[takes_job] += arrays.lengths(job_rows)
        sizes += batch.payload_bytes * (takes_job | goes & (batch.causes & rows.OWN_PAYLOAD != 0))
        return sizes

    def _candidates(self, ids: Ints) -> ExecutionBatch:
        """Returns the executions to examine, without tails. They include the young ones, at which the cursor stops."""
        batch = self._context.executions.records(ids)
        if not self._command.large_only:
            return batch
        results = self._context.executions.result_summaries(ids)
        results_bytes = results["size_bytes"] * results["is_apart"]
        sizes = np.maximum.reduce((results_bytes, batch.payload_bytes, self._outputs_bytes(ids)))
        return batch.where((sizes >= LARGE_BYTES) | (batch["fired_ms"] > self._old_until_ms))

    def _outputs_bytes(self, ids: Ints) -> Ints:
        """Like `_output_bytes`, for ascending executions."""
        writer, sizes = self._context.writer, np.zeros(len(ids), np.int64)
        with_output = arrays.ints([*ids_with_rows(writer.cursor(writer.tables.outputs), b"", ids.tolist())])
        sizes[ids.searchsorted(with_output)] = [*map(self._output_bytes, arrays.as_keys(with_output))]
        return sizes

    def _output_bytes(self, execution_key: bytes) -> int:
        writer = self._context.writer
        return output_rows.trimmable_bytes(writer, execution_key) if writer.has_rows(writer.tables.outputs) else 0

    def _find_terminal(self, start: int, end: int) -> tuple[list[int], int]:
        """Returns the first terminal executions in the range, and the id up to which that list is complete."""
        executions = self._context.executions
        found: list[int] = []
        for _ in range(_WINDOWS):
            start = next((keys.unpack_id(key) for key, _ in executions.scan(keys.pack_id(start))), end)
            if start >= end:
                return found, end
            ids = arrays.id_range(start, min(_WINDOW_IDS, end - start))
            found += ids[np.isin(executions.statuses(ids), _TERMINAL)].tolist()
            if len(found) > self._limit:
                return found[: self._limit], found[self._limit]
            start += len(ids)
        return found, start

    def _examine(
        self,
        candidates: Candidates,
        removal: OrderedRemoval,
        readers: ResultReaders,
        recoveries: Recoveries,
        execution_key: bytes,
        execution_row: bytes,
    ) -> None:
        context, job = self._context, rows.number_at(execution_row, rows.EXECUTION_JOB)
        job_row = job_table.get(context.writer, execution_row[rows.EXECUTION_JOB])
        if job_row is None or self._is_spared(job_row):
            return
        is_newest = job_row[rows.JOB_LAST_EXECUTION] == execution_key
        if is_newest and not is_closed(job_row):
            return
        if self._command.large_only and execution_row[rows.EXECUTION_STATUS] != ExecutionState.SUCCEEDED:
            self._trim_unsuccessful(execution_key, execution_row)
        record_stays = removal.is_blocked(job, execution_row) or (
            is_newest and removal.survivor_before(execution_row) != keys.NO_EXECUTION
        )
        result_bytes = output_bytes = 0
        if self._command.large_only:
            is_child = families.range_of(context.writer, job) is not None
            is_large = is_child or rows.number_at(execution_row, rows.EXECUTION_PAYLOAD_BYTES) >= LARGE_BYTES
            output_bytes = self._output_bytes(execution_key)
            if is_child and output_bytes >= LARGE_BYTES:
                # Long output is no reason to remove a child.
                payload_bytes = rows.number_at(execution_row, rows.EXECUTION_PAYLOAD_BYTES)
                is_large = max(payload_bytes, context.executions.result_bytes(execution_key)) >= LARGE_BYTES
            record_stays |= not (is_newest and is_large)
            result_bytes = 0 if is_child else context.executions.result_bytes(execution_key)
        if record_stays and max(result_bytes, output_bytes) < LARGE_BYTES:
            return
        if job_row[rows.JOB_STATE] == rows.JOB_FIRED and self._workflows.need(execution_row[rows.EXECUTION_JOB]):
            return
        # In an outage, every retry of a Celery task leaves an execution that was handed over.
        is_handed_over = execution_row[rows.EXECUTION_CAUSE] & rows.HANDED_OVER
        if (
            (execution_row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED or is_handed_over)
            and end_ms(context, execution_key, execution_row) <= self._old_until_ms
            and (is_newest or not recoveries.need(execution_key, execution_row, job_row))
            and not readers.need(execution_key, execution_row)
        ):
            fired_ms = _fired_ms(execution_row)
            if record_stays:
                self._count(fired_ms, self._remove_large_values(execution_key, result_bytes, output_bytes))
                return
            self._count(fired_ms, self._size_bytes(execution_key, execution_row, job_row if is_newest else b""))
            removal.remove(job, execution_key, execution_row)
        elif record_stays or is_newest or removal.is_stepped_over(job, execution_key):
            return
        else:
            removal.step_over(job, execution_key)
        if job in candidates.jobs_with_waiters:
            expiry.wake(context, job, keys.unpack_id(execution_key), Awaited.OLDER)

    def _trim_unsuccessful(self, execution_key: bytes, execution_row: bytes) -> None:
        output_bytes = self._output_bytes(execution_key)
        if output_bytes >= LARGE_BYTES and end_ms(self._context, execution_key, execution_row) <= self._old_until_ms:
            self._count(_fired_ms(execution_row), self._remove_large_values(execution_key, 0, output_bytes))

    def _remove_large_values(self, execution_key: bytes, result_bytes: int, output_bytes: int) -> int:
        """Removes the result and trims the output, each only if it is large. Returns the bytes that this frees."""
        if result_bytes >= LARGE_BYTES:
            self._losing_results.append(keys.unpack_id(execution_key))
        if output_bytes >= LARGE_BYTES:
            outputs.trim(self._context, execution_key, keep_bytes=0)
        return sum(one for one in (result_bytes, output_bytes) if one >= LARGE_BYTES)

    def _is_spared(self, job_row: bytes) -> bool:
        if not self._command.spares_own_retention:
            return False
        return _has_own_retention(self._context.catalog.profile(job_row[rows.JOB_PROFILE]))

    def _count(self, fired_ms: int, size_bytes: int) -> None:
        self.removed += 1
        self.removed_bytes += size_bytes
        self.latest_fired_ms = max(self.latest_fired_ms, fired_ms)

    def _size_bytes(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> int:
        """`job_row` is empty if the job stays."""
        size_bytes = len(execution_row) + len(job_row) + self._context.executions.result_bytes(execution_key)
        size_bytes += self._output_bytes(execution_key)
        if job_row or execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
            size_bytes += int.from_bytes(execution_row[rows.EXECUTION_PAYLOAD_BYTES])
        return size_bytes


def _has_own_retention(settings: Profile | Traits) -> bool:
    return bool(settings.retention_age_ms or settings.retention_executions)


def _fired_ms(execution_row: bytes) -> int:
    return rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
