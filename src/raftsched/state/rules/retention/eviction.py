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
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.executions import outputs
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.retention.ages import corrected_ms, end_ms, is_closed
from raftsched.state.rules.retention.open_workflows import OpenWorkflows
from raftsched.state.rules.retention.ordered_removal import OrderedRemoval
from raftsched.state.rules.retention.recoveries import Recoveries
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions import families, output_rows
from raftsched.store.executions.values import Reference
from raftsched.store.records.expiry_rows import Awaited

# A cursor reads the statuses of up to this many windows of ids, so it passes a backlog without reading its records.
_WINDOWS, _WINDOW_IDS = 8, 4_096
_TERMINAL = sorted(map(int, TERMINAL))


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
        context = self._context
        ids, following = self._find_terminal(start, end)
        found = self._candidates(arrays.ints(ids)) if ids else {}
        removal, readers = OrderedRemoval(context, found.values()), ResultReaders(context, 2 * self._limit)
        keepers, is_young = kept_children.keepers(context, sorted(removal.job_ids)), False
        recoveries = Recoveries(context)
        for execution_key, execution_row in found.items():
            fired_ms = corrected_ms(context, execution_key, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS))
            is_young = fired_ms > self._old_until_ms
            stops = is_young or self._is_satisfied or recoveries.is_spent
            if not stops and rows.number_at(execution_row, rows.EXECUTION_JOB) not in keepers:
                self._examine(removal, readers, recoveries, execution_key, execution_row)
            if stops or readers.is_spent:
                following = keys.unpack_id(execution_key)
                break
        removal.finish()
        if self._losing_results:
            context.executions.remove_results(arrays.ints(self._losing_results))
            self._losing_results.clear()
        return following, is_young or following >= end

    def _candidates(self, ids: Ints) -> dict[bytes, bytes]:
        """Returns the rows to examine, by key. They include the young executions, at which the cursor stops."""
        batch = self._context.executions.records(ids)
        if not self._command.large_only:
            return dict(batch.items())
        results = self._context.executions.results_or_references(ids)
        return {
            key: row
            for (key, row), result in zip(batch.items(), map(results.__getitem__, ids.tolist()), strict=True)
            if (isinstance(result, Reference) and result.value_bytes >= LARGE_BYTES)
            or rows.number_at(row, rows.EXECUTION_PAYLOAD_BYTES) >= LARGE_BYTES
            or rows.number_at(row, rows.EXECUTION_FIRED_MS) > self._old_until_ms
            or self._output_bytes(key) >= LARGE_BYTES
        }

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
        removal: OrderedRemoval,
        readers: ResultReaders,
        recoveries: Recoveries,
        execution_key: bytes,
        execution_row: bytes,
    ) -> None:
        context, job = self._context, rows.number_at(execution_row, rows.EXECUTION_JOB)
        job_row = removal.jobs.get(execution_row[rows.EXECUTION_JOB])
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
            if record_stays:
                self._count(execution_row, self._remove_large_values(execution_key, result_bytes, output_bytes))
                return
            self._count(execution_row, self._size_bytes(execution_key, execution_row, job_row if is_newest else b""))
            removal.remove(job, execution_key, execution_row)
        elif record_stays or is_newest or removal.is_stepped_over(job, execution_key):
            return
        else:
            removal.step_over(job, execution_key)
        if job in removal.jobs_with_waiters:
            expiry.wake(context, job, keys.unpack_id(execution_key), Awaited.OLDER)

    def _trim_unsuccessful(self, execution_key: bytes, execution_row: bytes) -> None:
        output_bytes = self._output_bytes(execution_key)
        if output_bytes >= LARGE_BYTES and end_ms(self._context, execution_key, execution_row) <= self._old_until_ms:
            self._count(execution_row, self._remove_large_values(execution_key, 0, output_bytes))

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
        profile = self._context.catalog.profile(job_row[rows.JOB_PROFILE])
        return bool(profile.retention_age_ms or profile.retention_executions)

    def _count(self, execution_row: bytes, size_bytes: int) -> None:
        self.removed += 1
        self.removed_bytes += size_bytes
        self.latest_fired_ms = max(self.latest_fired_ms, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS))

    def _size_bytes(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> int:
        """`job_row` is empty if the job stays."""
        size_bytes = len(execution_row) + len(job_row) + self._context.executions.result_bytes(execution_key)
        size_bytes += self._output_bytes(execution_key)
        if job_row or execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
            size_bytes += int.from_bytes(execution_row[rows.EXECUTION_PAYLOAD_BYTES])
        return size_bytes
