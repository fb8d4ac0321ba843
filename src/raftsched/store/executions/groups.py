"""Executions in one status, which a command reads and changes together: a Segment or a RowGroup.

Neighbours that are stored as columns make a Segment (executions/columns.py). Executions that are stored as rows make a
RowGroup, however scattered they are. Both have the same methods, so each rule is written once and paid once a group.
"""

import struct
from array import array
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import compress
from operator import itemgetter
from typing import TypeVar

from raftsched.model.sums import sums
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import columns
from raftsched.store.executions.columns import HEAD_BYTES, TIMES_BYTES, Segment
from raftsched.store.id_ranges import adjoining, column_of

T = TypeVar("T")

# In a head.
_CAUSE = 8
_PAYLOAD_BYTES = range(9, 12)
# In a column of heads, read as words of four bytes.
_PAYLOAD_WORDS, _PROFILE_WORDS = slice(2, None, 4), slice(3, None, 4)
# In a row.
_job = itemgetter(rows.EXECUTION_JOB)
_head = itemgetter(slice(rows.EXECUTION_SCHEDULED_FOR.start, rows.EXECUTION_PROFILE.stop))
_fired = itemgetter(rows.EXECUTION_FIRED_MS)
_failures = itemgetter(rows.EXECUTION_FAILURES)
_lease = itemgetter(slice(rows.EXECUTION_LEASE.start, rows.EXECUTION_LEASED_MS.stop))
_token = itemgetter(rows.EXECUTION_TOKEN)
_leased = itemgetter(rows.EXECUTION_LEASED_MS)
_times = itemgetter(slice(rows.EXECUTION_STARTED_MS.start, rows.EXECUTION_ENDED_MS.stop))
_BEFORE_ATTEMPT, _BEFORE_STATUS = slice(rows.EXECUTION_ATTEMPT.start), slice(rows.EXECUTION_STATUS)
_EXTRA = slice(rows.EXECUTION_BYTES, None)
_BEFORE_FAILURES, _AFTER_CHANGED = slice(rows.EXECUTION_FAILURES.start), slice(rows.EXECUTION_CHANGED_MS.stop, None)
_LOST_TO_LEASED = slice(rows.EXECUTION_LOST_LEASES.start, rows.EXECUTION_STATUS)
_NO_TOKEN = _NO_TIME = bytes(keys.ID_BYTES)
# Failures and suspicion.
_FAILURES = struct.Struct(">HB")
_ATTEMPT = struct.Struct(">H")


class RowGroup:
    """One or more executions in any order, each with a row of its own. A change makes another group."""

    __slots__ = ("_rows", "count", "heads", "ids", "jobs", "keys")

    def __init__(
        self, ids: Sequence[int], execution_keys: Sequence[bytes], execution_rows: list[bytes], like: "RowGroup | None"
    ) -> None:
        """`like` holds the same executions in an earlier state."""
        self.ids, self.keys, self._rows, self.count = ids, execution_keys, execution_rows, len(ids)
        self.jobs: bytes = like.jobs if like else b"".join(map(_job, execution_rows))
        self.heads: bytes = like.heads if like else b"".join(map(_head, execution_rows))

    @classmethod
    def new(cls, first: int, jobs: bytes, heads: Sequence[bytes], state: bytes) -> "RowGroup":
        """Like columns.segment."""
        end, count = state + columns.NO_TIMES, len(heads)
        execution_rows = [job_key + head + end for job_key, head in zip(id_columns.split_ids(jobs), heads, strict=True)]
        return cls(range(first, first + count), id_columns.split_ids(column_of(first, count)), execution_rows, None)

    def rows(self) -> list[bytes]:
        return self._rows

    def items(self) -> list[tuple[bytes, bytes]]:
        return list(zip(self.keys, self._rows, strict=True))

    def segments(self) -> list[Segment]:
        """A segment for each execution, for rules that are rare."""
        return list(map(columns.of_row, self.ids, self._rows))

    @property
    def status(self) -> int:
        return self._rows[0][rows.EXECUTION_STATUS]

    @property
    def state(self) -> bytes:
        """The state of the first execution. After `by_lease`, its lease and status are those of all."""
        return self._rows[0][columns.STATE]

    @property
    def suspicion(self) -> int:
        """The suspicion of the first execution."""
        return self._rows[0][rows.EXECUTION_SUSPICION]

    @property
    def head_column(self) -> bytes:
        return self.heads

    @property
    def times(self) -> bytes:
        return b"".join(map(_times, self._rows))

    def fired_times_ms(self) -> Sequence[int]:
        return id_columns.unpack_ids(b"".join(map(_fired, self._rows)))

    def failure_counts(self) -> Sequence[int]:
        return struct.unpack(f">{self.count}H", b"".join(map(_failures, self._rows)))

    def with_extras(self) -> list[int]:
        """The executions whose rows have a tail."""
        return [number for number, row in zip(self.ids, self._rows, strict=True) if len(row) > rows.EXECUTION_BYTES]

    def span_ms(self, ended_by_ms: int = 0) -> tuple[int, int]:
        leased, fired = set(map(_leased, self._rows)), set(map(_fired, self._rows))
        ended_ms = ended_by_ms or max(id_columns.unpack_ids(b"".join(set(map(_times, self._rows)))))
        earliest_ms = int.from_bytes(min(leased)) or int.from_bytes(min(fired))
        return earliest_ms, max(int.from_bytes(max(leased | fired)), ended_ms)

    def by_lease(self) -> "list[RowGroup]":
        return [self.some(places) for places in places_by(list(map(_lease, self._rows))).values()]

    def never_leased(self) -> "list[RowGroup]":
        places = list(compress(range(self.count), map(_NO_TOKEN.__eq__, map(_token, self._rows))))
        return [self.some(places)] if places else []

    def some(self, places: Sequence[int]) -> "RowGroup":
        """The executions at these ascending places, the first being 0."""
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
        """The executions with one more failure and no suspicion. Each has its own times and tail."""
        changed = [
            row[_BEFORE_FAILURES] + _FAILURES.pack(count + 1, 0) + row[_LOST_TO_LEASED] + status + run + extra
            for row, count, run, extra in zip(self._rows, self.failure_counts(), times, extras, strict=True)
        ]
        return RowGroup(self.ids, self.keys, changed, self)

    def after_backoff(self, status: bytes) -> "RowGroup":
        changed = [row[_BEFORE_STATUS] + status + _times(row) + _NO_TIME + row[_AFTER_CHANGED] for row in self._rows]
        return RowGroup(self.ids, self.keys, changed, self)


Group = Segment | RowGroup


def picked(values: Sequence[T], places: Sequence[int]) -> Sequence[T]:
    """The values at one or more places."""
    return itemgetter(*places)(values) if len(places) > 1 else (values[places[0]],)


def places_by(labels: Sequence[T]) -> Mapping[T, Sequence[int]]:
    """The places of each label, in order of first appearance. Nearly free when all labels are equal."""
    if labels[0] == labels[-1] and labels.count(labels[0]) == len(labels):
        return {labels[0]: range(len(labels))}
    places: dict[T, list[int]] = {label: [] for label in dict.fromkeys(labels)}
    for at, label in enumerate(labels):
        places[label].append(at)
    return places


def count_by_profile(groups: Sequence[Group]) -> Mapping[int, int]:
    """Counts executions by the id of their profile, in order of first appearance."""
    heads = b"".join([one.heads for one in groups])
    if len(heads) == HEAD_BYTES * len(groups):
        return sums(struct.unpack(f">{len(heads) // 4}I", heads)[_PROFILE_WORDS], [one.count for one in groups])
    if len(heads) < HEAD_BYTES * count(groups):
        heads = b"".join([one.head_column for one in groups])
    return _count_profile_column(array("I", heads)[_PROFILE_WORDS].tobytes())


@lru_cache(maxsize=32)
def _count_profile_column(profiles: bytes) -> Mapping[int, int]:
    """Several rules ask for the tally of one block, at its lease and again at its end."""
    return Counter(struct.unpack(f">{len(profiles) // keys.SMALL_ID_BYTES}I", profiles))


def head_column(groups: Iterable[Group]) -> bytes:
    """A head for each execution."""
    return b"".join([one.head_column for one in groups])


def scheduled_times_ms(heads: bytes) -> Sequence[int]:
    """The scheduled time in each head of a column."""
    return id_columns.unpack_ids(array("Q", heads)[::2].tobytes())


def profile_ids(heads: bytes) -> Sequence[int]:
    """The profile in each head of a column."""
    return struct.unpack(f">{len(heads) // HEAD_BYTES}I", array("I", heads)[_PROFILE_WORDS].tobytes())


def head_counts(groups: Iterable[Group]) -> list[int]:
    """The number of executions that each head stands for."""
    counts: list[int] = []
    for one in groups:
        counts += (one.count,) if len(one.heads) == HEAD_BYTES else (1,) * one.count
    return counts


def count(groups: Iterable[Group]) -> int:
    return sum([one.count for one in groups])


def segments(groups: Iterable[Group]) -> list[Segment]:
    """The same executions as segments, for rules that are rare."""
    return [segment for one in groups for segment in one.segments()]


def ids(groups: Iterable[Group]) -> bytes:
    """A column."""
    parts: list[bytes] = []
    spans: list[tuple[int, int]] = []
    for one in groups:
        if isinstance(one, Segment):
            spans.append((one.first, one.first + one.count))
        else:
            parts += (*_columns_of(spans), b"".join(one.keys))
            spans.clear()
    return b"".join(parts + _columns_of(spans))


def _columns_of(spans: Iterable[tuple[int, int]]) -> list[bytes]:
    return [column_of(first, end - first) for first, end in adjoining(spans)]


def jobs(groups: Iterable[Group]) -> bytes:
    """A column."""
    return b"".join([one.jobs for one in groups])


def numbers(groups: Iterable[Group]) -> list[bytes]:
    """The key of each execution."""
    return id_columns.split_ids(ids(groups))


def rows_of(groups: Iterable[Group]) -> list[bytes]:
    """The row of each execution."""
    return [row for one in groups for row in one.rows()]


def causes(groups: Iterable[Group]) -> bytes:
    """The byte rows.EXECUTION_CAUSE of each execution."""
    return b"".join([one.head_column[_CAUSE::HEAD_BYTES] for one in groups])


def have_payloads(groups: Iterable[Group]) -> bool:
    heads = b"".join([one.heads for one in groups])
    return any(heads[at::HEAD_BYTES].strip(b"\0") for at in _PAYLOAD_BYTES)


def payload_sizes(groups: Iterable[Group]) -> Sequence[int]:
    """The size of each execution's payload, in bytes."""
    heads = bytearray(head_column(groups))
    total = len(heads) // HEAD_BYTES
    heads[_CAUSE::HEAD_BYTES] = bytes(total)
    return struct.unpack(f">{total}I", array("I", heads)[_PAYLOAD_WORDS].tobytes())
