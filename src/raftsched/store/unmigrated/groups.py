"""Groups: executions with the same status that a command reads and changes together.

Executions that are stored as columns form a `Segment` (columns.py, which also defines *head*, *state* and *extra*).
Executions that are stored as rows form a `RowGroup`, however scattered their ids are. Both have the same methods, so
each rule is written once, and runs once for each group instead of once for each execution.
"""

import struct
from array import array
from collections.abc import Iterable, Sequence
from operator import itemgetter

from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.id_columns import picked, places_by
from raftsched.store.unmigrated import columns
from raftsched.store.unmigrated.columns import HEAD_BYTES, TIMES_BYTES, Segment
from raftsched.store.unmigrated.id_runs import adjoining, column_of

# An offset within a head.
_CAUSE = 8
# Selects the profile id from each head, in a column of heads that is read as 4-byte words.
_PROFILE_WORDS = slice(3, None, 4)
# Accessors for the fields of an execution's row.
_job = itemgetter(rows.EXECUTION_JOB)
_head = itemgetter(slice(rows.EXECUTION_SCHEDULED_FOR.start, rows.EXECUTION_PROFILE.stop))
_fired = itemgetter(rows.EXECUTION_FIRED_MS)
_failures = itemgetter(rows.EXECUTION_FAILURES)
_lease = itemgetter(slice(rows.EXECUTION_LEASE.start, rows.EXECUTION_LEASED_MS.stop))
_leased = itemgetter(rows.EXECUTION_LEASED_MS)
_times = itemgetter(slice(rows.EXECUTION_STARTED_MS.start, rows.EXECUTION_ENDED_MS.stop))
_BEFORE_ATTEMPT, _BEFORE_STATUS = slice(rows.EXECUTION_ATTEMPT.start), slice(rows.EXECUTION_STATUS)
_EXTRA = slice(rows.EXECUTION_BYTES, None)
_BEFORE_FAILURES, _AFTER_CHANGED = slice(rows.EXECUTION_FAILURES.start), slice(rows.EXECUTION_CHANGED_MS.stop, None)
_LOST_TO_LEASED = slice(rows.EXECUTION_LOST_LEASES.start, rows.EXECUTION_STATUS)
_NO_TIME = bytes(keys.ID_BYTES)
# The adjacent fields `failures` and `suspicion`.
_FAILURES = struct.Struct(">HB")
_ATTEMPT = struct.Struct(">H")


class RowGroup:
    """One or more executions, in any order, that are each stored as a row. Each change returns a new group.

    Invariant: `ids`, `keys`, the rows, and the columns `jobs` and `heads` are parallel, and all rows have one status.
    See `Segment` for the methods that are not documented here.
    """

    __slots__ = ("_rows", "count", "heads", "ids", "jobs", "keys")

    def __init__(
        self, ids: Sequence[int], execution_keys: Sequence[bytes], execution_rows: list[bytes], like: "RowGroup | None"
    ) -> None:
        """`like` is None, or the same executions in an earlier state, whose `jobs` and `heads` are then reused."""
        self.ids, self.keys, self._rows, self.count = ids, execution_keys, execution_rows, len(ids)
        self.jobs: bytes = like.jobs if like else b"".join(map(_job, execution_rows))
        self.heads: bytes = like.heads if like else b"".join(map(_head, execution_rows))

    @classmethod
    def new(cls, first: int, jobs: bytes, heads: Sequence[bytes], state: bytes) -> "RowGroup":
        """Builds a group of new executions, from the same arguments as `columns.segment`."""
        end, count = state + columns.NO_TIMES, len(heads)
        execution_rows = [
            packed_job + head + end for packed_job, head in zip(id_columns.split_ids(jobs), heads, strict=True)
        ]
        return cls(range(first, first + count), id_columns.split_ids(column_of(first, count)), execution_rows, None)

    def rows(self) -> list[bytes]:
        return self._rows

    def items(self) -> list[tuple[bytes, bytes]]:
        return list(zip(self.keys, self._rows, strict=True))

    def segments(self) -> list[Segment]:
        """Returns a segment for each execution. This is slow, and meant for rules that rarely apply."""
        return list(map(columns.of_row, self.ids, self._rows))

    @property
    def status(self) -> int:
        return self._rows[0][rows.EXECUTION_STATUS]

    @property
    def state(self) -> bytes:
        """The state piece of the first execution.

        In a group from `by_lease`, all executions have this piece's lease and status.
        """
        return self._rows[0][columns.STATE]

    @property
    def suspicion(self) -> int:
        """The first execution's suspicion: the grade of its isolation after workers crashed (model/suspicion.py)."""
        return self._rows[0][rows.EXECUTION_SUSPICION]

    @property
    def head_column(self) -> bytes:
        return self.heads

    @property
    def times(self) -> bytes:
        return b"".join(map(_times, self._rows))

    def failure_counts(self) -> Sequence[int]:
        return struct.unpack(f">{self.count}H", b"".join(map(_failures, self._rows)))

    def with_extras(self) -> list[int]:
        """Returns the ids of the executions whose rows have an extra."""
        return [number for number, row in zip(self.ids, self._rows, strict=True) if len(row) > rows.EXECUTION_BYTES]

    def time_bounds_ms(self, ended_by_ms: int = 0) -> tuple[int, int]:
        leased, fired = set(map(_leased, self._rows)), set(map(_fired, self._rows))
        ended_ms = ended_by_ms or max(id_columns.unpack_ids(b"".join(set(map(_times, self._rows)))))
        earliest_ms = int.from_bytes(min(leased)) or int.from_bytes(min(fired))
        return earliest_ms, max(int.from_bytes(max(leased | fired)), ended_ms)

    def by_lease(self) -> "list[RowGroup]":
        return [self.some(places) for places in places_by(list(map(_lease, self._rows))).values()]

    def some(self, places: Sequence[int]) -> "RowGroup":
        """Returns the executions at these ascending positions, counted from 0."""
        if len(places) == self.count:
            return self
        return RowGroup(picked(self.ids, places), picked(self.keys, places), list(picked(self._rows, places)), None)

    def leased(self, lease_and_status: bytes) -> "RowGroup":
        ends = {
            failures: _ATTEMPT.pack(int.from_bytes(failures) + 1) + lease_and_status + columns.NO_TIMES
            for failures in set(map(_failures, self._rows))
        }
        changed = [row[_BEFORE_ATTEMPT] + ends[_failures(row)] + row[_EXTRA] for row in self._rows]
        return RowGroup(self.ids, self.keys, changed, self)

    def with_status(self, status: bytes, times: bytes) -> "RowGroup":
        each = id_columns.split(times, TIMES_BYTES) if len(times) > TIMES_BYTES else [times] * self.count
        changed = [row[_BEFORE_STATUS] + status + run + row[_EXTRA] for row, run in zip(self._rows, each, strict=True)]
        return RowGroup(self.ids, self.keys, changed, self)

    def failed(self, status: bytes, times: Iterable[bytes], extras: Iterable[bytes]) -> "RowGroup":
        """Returns the executions with one more failure and their suspicion cleared.

        Each gets its own times and extra.
        """
        changed = [
            row[_BEFORE_FAILURES] + _FAILURES.pack(count + 1, 0) + row[_LOST_TO_LEASED] + status + run + extra
            for row, count, run, extra in zip(self._rows, self.failure_counts(), times, extras, strict=True)
        ]
        return RowGroup(self.ids, self.keys, changed, self)

    def after_backoff(self, status: bytes) -> "RowGroup":
        changed = [row[_BEFORE_STATUS] + status + _times(row) + _NO_TIME + row[_AFTER_CHANGED] for row in self._rows]
        return RowGroup(self.ids, self.keys, changed, self)


Group = Segment | RowGroup


def profile_ids(heads: bytes) -> Sequence[int]:
    """Returns the profile id from each head of a column."""
    return struct.unpack(f">{len(heads) // HEAD_BYTES}I", array("I", heads)[_PROFILE_WORDS].tobytes())


def count(groups: Iterable[Group]) -> int:
    return sum([one.count for one in groups])


def segments(groups: Iterable[Group]) -> list[Segment]:
    """Returns the executions as segments. This is slow for row groups, and meant for rules that rarely apply."""
    return [segment for one in groups for segment in one.segments()]


def ids(groups: Iterable[Group]) -> bytes:
    """Returns the executions' ids as a packed column."""
    parts: list[bytes] = []
    id_ranges: list[tuple[int, int]] = []
    for one in groups:
        if isinstance(one, Segment):
            id_ranges.append((one.first, one.first + one.count))
        else:
            parts += (*_columns_of(id_ranges), b"".join(one.keys))
            id_ranges.clear()
    return b"".join(parts + _columns_of(id_ranges))


def _columns_of(id_ranges: Iterable[tuple[int, int]]) -> list[bytes]:
    return [column_of(first, end - first) for first, end in adjoining(id_ranges)]


def numbers(groups: Iterable[Group]) -> list[bytes]:
    """Returns the 8-byte key of each execution."""
    return id_columns.split_ids(ids(groups))


def rows_of(groups: Iterable[Group]) -> list[bytes]:
    """Returns the row of each execution."""
    return [row for one in groups for row in one.rows()]


def causes(groups: Iterable[Group]) -> bytes:
    """Returns the byte rows.EXECUTION_CAUSE of each execution."""
    return b"".join([one.head_column[_CAUSE::HEAD_BYTES] for one in groups])


def as_batch(groups: Sequence[Group]) -> ExecutionBatch:
    """Converts executions for the rules that all levels share."""
    return ExecutionBatch.of_rows(numbers(groups), rows_of(groups))
