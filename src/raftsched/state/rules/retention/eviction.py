"""Decides which successes Evict removes (commands/evict.py).

Whatever keeps an expired execution also keeps it here (expired_executions.py). In addition, a success stays for a
minimum age, so that its caller can fetch the result, and while it is the latest run of a job that may run again.
The steps of a one-off workflow count that age from the end of the last one (open_workflows.py).
A success also stays while it shows that its job has recovered (recoveries.py).
"""

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.retention.ages import corrected_ms, end_ms, is_closed
from raftsched.state.rules.retention.open_workflows import OpenWorkflows
from raftsched.state.rules.retention.ordered_removal import OrderedRemoval
from raftsched.state.rules.retention.recoveries import Recoveries
from raftsched.store import arrays, keys, rows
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
        self.removed = self._removed_bytes = self.latest_fired_ms = 0

    @property
    def _is_satisfied(self) -> bool:
        return self.removed >= self._command.executions or self._removed_bytes >= self._command.value_bytes

    def advance(self, start: int, end: int) -> tuple[int, bool]:
        """Examines some of the executions from the id `start` to before `end`.

        Returns the id at which to continue, and whether the rest of the range has nothing that is old enough.
        """
        if self._is_satisfied:
            return start, False
        context = self._context
        ids, following = self._find_terminal(start, end)
        found = dict(context.executions.records(arrays.ints(ids)).items()) if ids else {}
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
        return following, is_young or following >= end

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
        if job_row is None or removal.is_blocked(job, execution_row):
            return
        is_newest = job_row[rows.JOB_LAST_EXECUTION] == execution_key
        if is_newest and not (is_closed(job_row) and removal.survivor_before(execution_row) == keys.NO_EXECUTION):
            return
        if job_row[rows.JOB_STATE] == rows.JOB_FIRED and self._workflows.need(execution_row[rows.EXECUTION_JOB]):
            return
        if (
            execution_row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED
            and end_ms(context, execution_key, execution_row) <= self._old_until_ms
            and (is_newest or not recoveries.need(execution_key, execution_row, job_row))
            and not readers.need(execution_key, execution_row)
        ):
            self._count(execution_key, execution_row, job_row if is_newest else b"")
            removal.remove(job, execution_key, execution_row)
        elif is_newest or removal.is_stepped_over(job, execution_key):
            return
        else:
            removal.step_over(job, execution_key)
        if job in removal.jobs_with_waiters:
            expiry.wake(context, job, keys.unpack_id(execution_key), Awaited.OLDER)

    def _count(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> None:
        """`job_row` is empty if the job stays."""
        self.removed += 1
        self.latest_fired_ms = max(self.latest_fired_ms, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS))
        self._removed_bytes += len(execution_row) + len(job_row) + self._context.executions.result_bytes(execution_key)
        if job_row or execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
            self._removed_bytes += int.from_bytes(execution_row[rows.EXECUTION_PAYLOAD_BYTES])
