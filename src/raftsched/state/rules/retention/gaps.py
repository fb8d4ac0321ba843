"""Gaps in a job's history: dead letters stay, later executions go, and the way back leads over the gap.

An execution knows the one before. Where that is not kept any more but older ones are, a row of extras says which: the
newest that is left when it is written. It may go later, and may then have such a row in turn.
"""

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions.table import beyond_gap

# Rows of one gap that one look follows. Where there are more, as dead letters were replayed from the newest to the
# oldest, the next look goes on.
_HOPS = 1_000


def newest_left(context: ApplyContext, job_key: bytes, newest: bytes) -> bytes:
    """The newest execution of a job that is kept, NO_EXECUTION if none is; `newest` is the one that its row names.

    The way there is removed: the row is to name the result.
    """
    while newest != keys.NO_EXECUTION and context.executions.get(newest) is None:
        gone, newest = newest, beyond_gap(context.writer, job_key, newest)
        context.writer.delete(context.tables.extras, keys.extra_gap(job_key, gone))
    return newest


class Gaps:
    """The gaps that one command, which removes executions in order of id, leaves in the links to older ones."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        # The executions that the command removes, each with the one that is left before it.
        self._gone: dict[bytes, bytes] = {}
        self._open: dict[bytes, bytes] = {}

    def __contains__(self, execution_key: bytes) -> bool:
        """Whether this command removes it."""
        return execution_key in self._gone

    def is_any_left(self, job_key: bytes, gone: bytes) -> bool:
        """Whether any is left of the executions of the job that are older than one that is gone already."""
        return self._left_before(job_key, gone) != keys.NO_EXECUTION

    def remove(self, execution_key: bytes, execution_row: bytes) -> None:
        """This execution goes too."""
        job_key, before = execution_row[rows.EXECUTION_JOB], execution_row[rows.EXECUTION_PREVIOUS]
        left = before
        if before in self._gone:
            self._open.pop(before, None)
            left = self._gone[before]
        elif before != keys.NO_EXECUTION and self._context.executions.get(before) is None:
            left = self._left_before(job_key, before)
            if left != keys.NO_EXECUTION:
                self._context.writer.delete(self._context.tables.extras, keys.extra_gap(job_key, before))
        self._gone[execution_key] = left
        if left != keys.NO_EXECUTION:
            self._open[execution_key] = keys.extra_gap(job_key, execution_key)

    def write(self) -> None:
        """Writes all gaps at once."""
        for execution_key, key in self._open.items():
            self._context.writer.put(self._context.tables.extras, key, self._gone[execution_key])

    def _left_before(self, job_key: bytes, gone: bytes) -> bytes:
        """Shortens the way to one row, or none, so that a gap is passed only once."""
        writer, tables = self._context.writer, self._context.tables
        first = at = beyond_gap(writer, job_key, gone)
        passed: list[bytes] = []
        for _ in range(_HOPS):
            if at in self._gone:
                self._open.pop(at, None)
                at = self._gone[at]
            elif at == keys.NO_EXECUTION or self._context.executions.get(at) is not None:
                break
            else:
                passed.append(keys.extra_gap(job_key, at))
                at = beyond_gap(writer, job_key, at)
        for key in passed:
            writer.delete(tables.extras, key)
        if at == keys.NO_EXECUTION and first != keys.NO_EXECUTION:
            writer.delete(tables.extras, keys.extra_gap(job_key, gone))
        elif at != first:
            writer.put(tables.extras, keys.extra_gap(job_key, gone), at)
        return at
