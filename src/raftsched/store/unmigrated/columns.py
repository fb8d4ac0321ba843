"""Decodes, cuts and repacks the columns in which earlier releases stored executions with consecutive ids.

An execution's row (rows.py) is split into these pieces. Most of their columns hold one value for all executions.

* the job's id, and the id of the job's previous execution
* the *head*, which has the scheduled time, the cause, the payload's size and the profile
* the *state*, which has the time of firing, the counts of failures and lost leases, the suspicion, the attempt's
  number, the lease, and the *status*: an execution state such as PENDING
* the *times* at which the attempt started and ended
* the *extra*, an optional tail with the error of a failed execution

A *segment* is a run of consecutive executions with the same state piece. A *chunk* is an aligned range of 64 ids, whose
segments are stored under one key.
"""

import struct
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

from raftsched.model.errors import StoreCorrupt
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.similar_texts import Texts
from raftsched.store.id_ranges import ranges_in

# A chunk consists of the executions whose ids differ only in this many low bits.
CHUNK_BITS = 6
CHUNK = 1 << CHUNK_BITS

JOB_BYTES = PREVIOUS_BYTES = 8
HEAD_BYTES = 16
STATE_BYTES = 39
TIMES_BYTES = 16
# The offset of the errors within an extra.
_ERRORS_AT = rows.EXECUTION_EXTRA.size
assert JOB_BYTES + PREVIOUS_BYTES + HEAD_BYTES + STATE_BYTES + TIMES_BYTES == rows.EXECUTION_BYTES

# A stored segment begins with its first id's offset in the chunk, its count, and flags. The state follows, and then the
# other pieces. Each `_EACH` flag says that a piece has one value for each execution instead of one for all.
_HEADER = struct.Struct(">BBB")
_PREVIOUS_EACH, _HEAD_EACH, _TIMES_EACH = 1, 2, 4
# With this flag, the length of the extra and the extra itself follow the pieces.
_HAS_EXTRA = 8


@dataclass(slots=True)
class Segment:
    """`count` executions with consecutive ids from `first` on, which share one `state`. Treat it as immutable.

    Invariant: `jobs` has one value for each execution, and each of `previous`, `heads` and `times` has either one value
    for each or a single value for all.

    `extra` begins with the three numbers of rows.EXECUTION_EXTRA, which apply to all executions. Their errors follow,
    compressed by similar_texts.py.
    """

    first: int
    count: int
    jobs: bytes
    previous: bytes
    heads: bytes
    state: bytes
    times: bytes
    extra: bytes

    @property
    def end(self) -> int:
        """The id after the last one."""
        return self.first + self.count

    @property
    def ids(self) -> Sequence[int]:
        return range(self.first, self.first + self.count)

    def rows(self) -> list[bytes]:
        """Returns the row of each execution."""
        if self.count == 1:
            return [self.jobs + self.previous + self.heads + self.state + self.times + self.extra]
        if not self.extra:
            return self._fixed_rows()
        shared, errors = self.extra[:_ERRORS_AT], Texts(self.extra[_ERRORS_AT:])
        return [row + shared + errors.text(at) for at, row in enumerate(self._fixed_rows())]

    def _fixed_rows(self) -> list[bytes]:
        previous, heads, times = self._each(self.previous, 8), self._each(self.heads, 16), self._each(self.times, 16)
        state = self.state
        if isinstance(previous, bytes) and isinstance(heads, bytes) and isinstance(times, bytes):
            tail = previous + heads + state + times
            return [job + tail for job in id_columns.split_ids(self.jobs)]
        columns = (
            [column] * self.count if isinstance(column, bytes) else column for column in (previous, heads, times)
        )
        return [
            job + before + head + state + time
            for job, before, head, time in zip(id_columns.split_ids(self.jobs), *columns, strict=True)
        ]

    def items(self) -> list[tuple[bytes, bytes]]:
        """Returns the key and the row of each execution."""
        return list(zip(id_columns.pack_id_range(self.first, self.count), self.rows(), strict=True))

    def _each(self, column: bytes, width: int) -> bytes | list[bytes]:
        return column if len(column) == width else id_columns.split(column, width)

    def part(self, first: int, end: int) -> "Segment":
        """Returns the executions with ids from `first` to before `end`, which must lie within this segment."""
        if end - first == self.count:
            return self
        previous, heads, times = self.previous, self.heads, self.times
        start, stop = first - self.first, end - self.first
        return Segment(
            first,
            end - first,
            self.jobs[start * JOB_BYTES : stop * JOB_BYTES],
            previous if len(previous) == PREVIOUS_BYTES else _cut(previous, PREVIOUS_BYTES, start, stop),
            heads if len(heads) == HEAD_BYTES else _cut(heads, HEAD_BYTES, start, stop),
            self.state,
            times if len(times) == TIMES_BYTES else _cut(times, TIMES_BYTES, start, stop),
            self.extra and self.extra[:_ERRORS_AT] + Texts(self.extra[_ERRORS_AT:]).part(start, stop),
        )


def _cut(column: bytes, width: int, start: int, stop: int) -> bytes:
    return _shortest(column[start * width : stop * width], width)


def _shortest(column: bytes, width: int) -> bytes:
    """Collapses a column to a single value if all of its values are equal."""
    first = column[:width]
    return first if column == first * (len(column) // width) else column


def row_in(segments: Iterable[Segment], execution: int) -> bytes | None:
    """Returns an execution's row, or None if no segment has it."""
    for one in segments:
        if one.first <= execution < one.end:
            return one.part(execution, execution + 1).rows()[0]
    return None


def without(segments: Iterable[Segment], gone: Set[int]) -> list[Segment]:
    """Returns the parts of the segments that remain without these executions."""
    return [
        one.part(first, first + count) for one in segments for first, count in ranges_in(sorted(set(one.ids) - gone))
    ]


def joined(segments: Iterable[Segment]) -> list[Segment]:
    """Merges adjacent segments with equal states and no extras, within each chunk.

    They must be given in order of id.
    """
    found: list[list[Segment]] = []
    end, state = 0, b""
    for one in segments:
        if one.first == end and end % CHUNK and one.state == state and not (one.extra or found[-1][-1].extra):
            found[-1].append(one)
        else:
            found.append([one])
        end, state = one.first + one.count, one.state
    return [_join(group) if len(group) > 1 else group[0] for group in found]


def _join(group: Sequence[Segment]) -> Segment:
    return Segment(
        group[0].first,
        sum(one.count for one in group),
        b"".join([one.jobs for one in group]),
        _join_column([(one.previous, one.count) for one in group], PREVIOUS_BYTES),
        _join_column([(one.heads, one.count) for one in group], HEAD_BYTES),
        group[0].state,
        _join_column([(one.times, one.count) for one in group], TIMES_BYTES),
        b"",
    )


def _join_column(pieces: Sequence[tuple[bytes, int]], width: int) -> bytes:
    first = pieces[0][0]
    if len(first) == width and all(column == first for column, _ in pieces):
        return first
    return b"".join([column if len(column) == width * count else column * count for column, count in pieces])


# --- the stored form ---


def pack(segments: Iterable[Segment]) -> bytes:
    """Packs the segments of one chunk, given in order of id, into the chunk's stored value."""
    parts: list[bytes] = []
    for one in segments:
        flags = (
            (len(one.previous) > PREVIOUS_BYTES) * _PREVIOUS_EACH
            | (len(one.heads) > HEAD_BYTES) * _HEAD_EACH
            | (len(one.times) > TIMES_BYTES) * _TIMES_EACH
            | (_HAS_EXTRA if one.extra else 0)
        )
        header = _HEADER.pack(one.first & (CHUNK - 1), one.count, flags)
        parts += (header, one.state, one.jobs, one.previous, one.heads, one.times)
        if one.extra:
            parts += (keys.pack_small_id(len(one.extra)), one.extra)
    return b"".join(parts)


def unpack(chunk: int, value: bytes) -> list[Segment]:
    """Returns the segments in a chunk's stored value. Raises StoreCorrupt."""
    found = []
    end, first_id = 0, chunk << CHUNK_BITS
    while end < len(value):
        header = value[end : end + _HEADER.size]
        if len(header) < _HEADER.size or not header[1]:
            break
        place, count, flags = header
        state_at = end + _HEADER.size
        jobs_at = state_at + STATE_BYTES
        previous_at = jobs_at + JOB_BYTES * count
        heads_at = previous_at + PREVIOUS_BYTES * (count if flags & _PREVIOUS_EACH else 1)
        times_at = heads_at + HEAD_BYTES * (count if flags & _HEAD_EACH else 1)
        end = extra_at = times_end = times_at + TIMES_BYTES * (count if flags & _TIMES_EACH else 1)
        if flags & _HAS_EXTRA:
            extra_at += keys.SMALL_ID_BYTES
            end = extra_at + int.from_bytes(value[times_end:extra_at])
        found.append(
            Segment(
                first_id + place,
                count,
                value[jobs_at:previous_at],
                value[previous_at:heads_at],
                value[heads_at:times_at],
                value[state_at:jobs_at],
                value[times_at:times_end],
                value[extra_at:end],
            )
        )
    if end != len(value):
        raise StoreCorrupt(f"chunk {chunk} of the executions has {len(value)} bytes, which contradicts its headers")
    return found
