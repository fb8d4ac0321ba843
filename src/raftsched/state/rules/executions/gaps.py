"""Keeps a job's history traversable when retention deletes executions from the middle of it.

The history is a linked list: each execution points to the job's previous execution. Retention keeps old dead letters
while it deletes newer successes, which breaks the list. A *gap row* (EXTRA_GAP) maps a deleted execution to the newest
older execution that still existed when the row was written. That execution may be deleted later and get a gap row too,
so gap rows can form chains.

For example, if a job has the executions 1 (a dead letter), 2, 3 and 4, deleting 2 and 3 writes the gap row 3 -> 1.
"""

from collections.abc import Iterable

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions.table import beyond_gap

# The most gap rows that one lookup follows; the next lookup continues. Long chains arise when old dead letters are
# deleted from the newest to the oldest, as after replays in that order.
_HOPS = 1_000


def newest_left(context: ApplyContext, packed_job: bytes, newest: bytes) -> bytes:
    """Returns the key of the job's newest surviving execution, or NO_EXECUTION. `newest` is the key in the job's row.

    Deletes the gap rows that it follows, so the caller must store the result in the job's row.
    """
    while newest != keys.NO_EXECUTION and context.executions.get(newest) is None:
        gone, newest = newest, beyond_gap(context.writer, packed_job, newest)
        context.writer.delete(context.tables.extras, keys.extra_gap(packed_job, gone))
    return newest


class Gaps:
    """Collects the gap rows for one command that deletes executions in ascending id order."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        # Maps each execution that the command deletes to the newest older execution that survives, or to NO_EXECUTION.
        self._gone: dict[bytes, bytes] = {}
        # The keys of the gap rows to write, by deleted execution. A run of deleted executions needs a row only for its
        # newest.
        self._open: dict[bytes, bytes] = {}

    def __contains__(self, execution_key: bytes) -> bool:
        """Whether the command deletes this execution."""
        return execution_key in self._gone

    def is_any_left(self, packed_job: bytes, gone: bytes) -> bool:
        """Whether the job has a surviving execution that is older than the deleted execution `gone`."""
        return self._left_before(packed_job, gone) != keys.NO_EXECUTION

    def survivor_before(self, execution_row: bytes) -> bytes:
        """Returns the newest surviving execution that is older than this one, or NO_EXECUTION.

        After _HOPS gap rows it returns a deleted execution instead, and the next call continues from there.
        """
        before = execution_row[rows.EXECUTION_PREVIOUS]
        if before in self._gone:
            return self._gone[before]
        if self._context.executions.get(before) is not None:
            return before
        return self._left_before(execution_row[rows.EXECUTION_JOB], before)

    def remove(self, execution_key: bytes, execution_row: bytes) -> None:
        """Notes that the command deletes this execution."""
        packed_job, before = execution_row[rows.EXECUTION_JOB], execution_row[rows.EXECUTION_PREVIOUS]
        left = before
        if before in self._gone:
            self._open.pop(before, None)
            left = self._gone[before]
        elif before != keys.NO_EXECUTION and self._context.executions.get(before) is None:
            left = self._left_before(packed_job, before)
            if left != keys.NO_EXECUTION:
                self._context.writer.delete(self._context.tables.extras, keys.extra_gap(packed_job, before))
        self._gone[execution_key] = left
        if left != keys.NO_EXECUTION:
            self._open[execution_key] = keys.extra_gap(packed_job, execution_key)

    def remove_oldest(self, execution_keys: Iterable[bytes]) -> None:
        """Notes that the command deletes these executions, and that no older execution of their jobs survives."""
        self._gone.update(dict.fromkeys(execution_keys, keys.NO_EXECUTION))

    def write(self) -> None:
        """Writes the collected gap rows."""
        for execution_key, key in self._open.items():
            self._context.writer.put(self._context.tables.extras, key, self._gone[execution_key])

    def _left_before(self, packed_job: bytes, gone: bytes) -> bytes:
        """Returns the newest surviving execution before the deleted execution `gone`, or NO_EXECUTION.

        Compresses the chain of gap rows to at most one row, so that no chain is followed twice.
        """
        writer, tables = self._context.writer, self._context.tables
        first = at = beyond_gap(writer, packed_job, gone)
        passed: list[bytes] = []
        for _ in range(_HOPS):
            if at in self._gone:
                self._open.pop(at, None)
                at = self._gone[at]
            elif at == keys.NO_EXECUTION or self._context.executions.get(at) is not None:
                break
            else:
                passed.append(keys.extra_gap(packed_job, at))
                at = beyond_gap(writer, packed_job, at)
        for key in passed:
            writer.delete(tables.extras, key)
        if at == keys.NO_EXECUTION and first != keys.NO_EXECUTION:
            writer.delete(tables.extras, keys.extra_gap(packed_job, gone))
        elif at != first:
            writer.put(tables.extras, keys.extra_gap(packed_job, gone), at)
        return at
