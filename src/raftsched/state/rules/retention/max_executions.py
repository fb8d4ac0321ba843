"""Finds the cutoff for a job that retains only its newest `max_executions` executions.

The cutoff is the id of the oldest execution to keep. A job's executions form a linked list, so finding the cutoff means
counting back from the newest. The count runs in bounded slices, and its result is stored with the job. It is repeated
when `max_executions` changes, or when the job has since gained more than a quarter of `max_executions` in new
executions. Up to a quarter more than `max_executions` are therefore kept.
"""

import struct

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows

# The stored state of a job's search. The fields of _ROW are, in order:
# * cutoff: the result of the last complete count; 0 keeps all executions.
# * newest_seen: the job's newest execution when the row was last updated or the current count began.
# * position: the execution that an incomplete count has reached; 0 if no count is in progress.
# * counted: during a count, the executions passed so far; otherwise, the executions added since the last count.
# * counted_for: the value of `max_executions` that the row is valid for.
_ROW = struct.Struct(">QQQII")


def cutoff_for(context: ApplyContext, packed_job: bytes, keep: int) -> int:
    """Returns the stored cutoff, or 0 to keep all executions unless a count for `keep` has completed."""
    cutoff, _, _, _, counted_for = _read(context, packed_job)
    return cutoff if counted_for == keep else 0


def is_counting(context: ApplyContext, packed_job: bytes) -> bool:
    _, _, position, _, _ = _read(context, packed_job)
    return position != 0


def _read(context: ApplyContext, packed_job: bytes) -> tuple[int, ...]:
    """Returns the job's _ROW. Shorter rows that earlier releases wrote lack `counted_for`, and are ignored."""
    value = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RETENTION))
    return _ROW.unpack(value) if value is not None and len(value) == _ROW.size else (0,) * 5


class CutoffFinder:
    """Finds the cutoffs of jobs for one command, which may read at most `reads_left` executions in total."""

    def __init__(self, context: ApplyContext, reads_left: int) -> None:
        self._context = context
        self.reads_left = reads_left
        # The cutoffs that this command has already found, by packed job id.
        self._known: dict[bytes, int] = {}

    @property
    def is_spent(self) -> bool:
        """Whether the read budget is used up. The next command resumes the count."""
        return self.reads_left <= 0

    def of(self, packed_job: bytes, newest: int, keep: int) -> int:
        """Returns the id of the oldest execution to keep, or 0 to keep all.

        During a count, returns the previous cutoff. `newest` is the job's newest execution, and `keep` its
        `max_executions`.
        """
        known = self._known.get(packed_job)
        if known is None:
            known = self._known[packed_job] = self._find(packed_job, newest, keep)
        return known

    def _find(self, packed_job: bytes, newest: int, keep: int) -> int:
        key = keys.extra(packed_job, keys.EXTRA_RETENTION)
        cutoff, newest_seen, position, counted, counted_for = _read(self._context, packed_job)
        if self.is_spent:
            return int(cutoff)
        if counted_for != keep:
            cutoff = newest_seen = position = 0
        if not position:
            new = self._count_new(newest, newest_seen, keep // 4 - counted) if newest_seen else None
            if new is not None:
                if new:
                    self._put(key, cutoff, newest, 0, counted + new, keep)
                return int(cutoff)
            newest_seen, position, counted = newest, newest, 0
        while position and counted < keep - 1 and self.reads_left > 0:
            self.reads_left -= 1
            position = self._before(position)
            counted += 1
        if position and counted < keep - 1:
            self._put(key, cutoff, newest_seen, position, counted, keep)
            return int(cutoff)
        self._put(key, position, newest_seen, 0, 0, keep)
        return int(position)

    def _count_new(self, newest: int, newest_seen: int, most: int) -> int | None:
        """Counts the job's executions after `newest_seen`. Returns None if they exceed `most` or the read budget."""
        count = 0
        while newest > newest_seen:
            if count >= most or self.reads_left <= 0:
                return None
            self.reads_left -= 1
            newest = self._before(newest)
            count += 1
        return count

    def _before(self, execution: int) -> int:
        execution_row = self._context.executions.get(keys.pack_id(execution))
        return keys.unpack_id(execution_row[rows.EXECUTION_PREVIOUS]) if execution_row is not None else 0

    def _put(self, key: bytes, *row: int) -> None:
        self._context.writer.put(self._context.tables.extras, key, _ROW.pack(*row))
