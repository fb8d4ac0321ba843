"""Columnar storage for executions with consecutive ids.

When very many jobs are due at once, thousands of executions are fired, leased and acknowledged together. They have
consecutive ids, and differ in little but their jobs. Stored as columns, most of which hold one value for all, they cost
a few bytes each, and a state change is one assignment. An execution's row (rows.py) is split into these pieces:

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
from array import array
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from raftsched.model.errors import StoreCorrupt
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.similar_texts import Texts
from raftsched.store.id_ranges import ranges_in
from raftsched.store.unmigrated.id_runs import column_of

# A chunk consists of the executions whose ids differ only in this many low bits.
CHUNK_BITS = 6
CHUNK = 1 << CHUNK_BITS

JOB_BYTES = PREVIOUS_BYTES = 8
HEAD_BYTES = 16
STATE_BYTES = 39
TIMES_BYTES = 16
# Select the start times and the end times from an unpacked column of times.
STARTS, ENDS = slice(0, None, 2), slice(1, None, 2)
# An offset within a head.
_PROFILE = slice(12, 16)
# Offsets within a state.
FIRED_MS = slice(0, 8)
_FAILURES = slice(8, 10)
_SUSPICION_AT = 10
_FAILURES_AND_LOST_LEASES = slice(8, 12)
ATTEMPT_AT = 12
LEASE = slice(14, 30)
TOKEN = slice(22, 30)
LEASED_MS = slice(30, 38)
LEASE_AND_STATUS = slice(14, 39)
_STATUS_AT = 38
# Offsets within an extra.
_CHANGED_MS = slice(0, 8)
_FIRST_BEGAN_MS = slice(16, 24)
_ERRORS_AT = rows.EXECUTION_EXTRA.size
NO_TIMES = bytes(TIMES_BYTES)
_PREVIOUS_AT = JOB_BYTES
_HEAD_AT = _PREVIOUS_AT + PREVIOUS_BYTES
STATE_AT = _HEAD_AT + HEAD_BYTES
_TIMES_AT = STATE_AT + STATE_BYTES
STATE = slice(STATE_AT, _TIMES_AT)
assert _TIMES_AT + TIMES_BYTES == rows.EXECUTION_BYTES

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
    compressed by similar_texts.py. At level 1, only a segment of one execution can have an extra.
    """

    first: int
    count: int
    jobs: bytes
    previous: bytes
    heads: bytes
    state: bytes
    times: bytes = NO_TIMES
    extra: bytes = b""

    @property
    def end(self) -> int:
        """The id after the last one."""
        return self.first + self.count

    @property
    def ids(self) -> Sequence[int]:
        return range(self.first, self.first + self.count)

    def segments(self) -> "list[Segment]":
        return [self]

    def by_lease(self) -> "list[Segment]":
        """Splits the executions into groups with one lease each. A segment is such a group already."""
        return [self]

    def failure_counts(self) -> Sequence[int]:
        return (self.failures,) * self.count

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

    def with_state(self, state: bytes, times: bytes) -> "Segment":
        """Returns a copy with another state. `times` has one value for each execution, or one for all."""
        return Segment(
            self.first,
            self.count,
            self.jobs,
            self.previous,
            self.heads,
            state,
            times if len(times) == TIMES_BYTES else _shortest(times, TIMES_BYTES),
            self.extra,
        )

    @property
    def status(self) -> int:
        return self.state[_STATUS_AT]

    @property
    def fired_ms(self) -> int:
        return int.from_bytes(self.state[: _FAILURES.start])

    @property
    def failures(self) -> int:
        return int.from_bytes(self.state[_FAILURES], "big")

    @property
    def suspicion(self) -> int:
        return self.state[_SUSPICION_AT]

    @property
    def changed_ms(self) -> int:
        return int.from_bytes(self.extra[_CHANGED_MS])

    @property
    def first_began_ms(self) -> int:
        return int.from_bytes(self.extra[_FIRST_BEGAN_MS])

    def time_bounds_ms(self, ended_by_ms: int = 0) -> tuple[int, int]:
        """Returns a lower and an upper bound on the time of each execution's latest firing, lease, start or end.

        If the caller knows that no attempt ended after some time, passing it as `ended_by_ms` saves unpacking `times`.
        """
        earliest_ms = int.from_bytes(max(self.state[FIRED_MS], self.state[LEASED_MS]))
        return earliest_ms, max(earliest_ms, ended_by_ms or max(id_columns.unpack_ids(self.times)))

    def profile_keys(self) -> Sequence[bytes]:
        """Returns each execution's 4-byte profile id, or a single id if the segment has one head for all."""
        if len(self.heads) == HEAD_BYTES:
            return (self.heads[_PROFILE],)
        return struct.unpack("12x4s" * self.count, self.heads)

    def leased(self, lease_and_status: bytes) -> "Segment":
        """Returns the executions as they are at the start of their next attempt, under this lease."""
        return self.with_state(self.state[:ATTEMPT_AT] + (self.failures + 1).to_bytes(2) + lease_and_status, NO_TIMES)

    def with_status(self, status: bytes, times: bytes) -> "Segment":
        """Like `with_state`, but changes only the status byte of the state."""
        return self.with_state(self.state[:_STATUS_AT] + status, times)

    def failed(self, status: bytes, times: bytes, extra: bytes, *, clears_suspicion: bool) -> "Segment":
        """Returns the executions with one more failure counted, and with the given status, times and extra."""
        counts = struct.pack(">HB", self.failures + 1, 0 if clears_suspicion else self.suspicion)
        state = self.state[: _FAILURES.start] + counts + self.state[_SUSPICION_AT + 1 : _STATUS_AT] + status
        times = _shortest(times, TIMES_BYTES)
        return Segment(self.first, self.count, self.jobs, self.previous, self.heads, state, times, extra)

    def after_backoff(self, status: bytes) -> "Segment":
        """Returns the executions with the given status, and with the time of their retry (`changed_ms`) cleared."""
        state, extra = self.state[:_STATUS_AT] + status, keys.pack_id(0) + self.extra[_CHANGED_MS.stop :]
        return Segment(self.first, self.count, self.jobs, self.previous, self.heads, state, self.times, extra)

    def released(self, status: bytes) -> "Segment":
        """Like `with_status`, for executions that a worker released without starting.

        If they have never failed or lost a lease, their attempt number returns to 0, as if they had not been leased.
        """
        if self.extra or any(self.state[_FAILURES_AND_LOST_LEASES]):
            return self.with_status(status, self.times)
        return self.with_state(
            self.state[:ATTEMPT_AT] + bytes(2) + self.state[LEASE.start : _STATUS_AT] + status, self.times
        )

    @property
    def head_column(self) -> bytes:
        """The heads, expanded to one for each execution."""
        return self.heads if len(self.heads) > HEAD_BYTES else self.heads * self.count


def _cut(column: bytes, width: int, start: int, stop: int) -> bytes:
    return _shortest(column[start * width : stop * width], width)


def _shortest(column: bytes, width: int) -> bytes:
    """Collapses a column to a single value if all of its values are equal."""
    first = column[:width]
    return first if column == first * (len(column) // width) else column


def segment(first: int, jobs: bytes, heads: Sequence[bytes], state: bytes) -> Segment:
    """Builds a segment of new executions. Each item of `heads` is the previous execution's id followed by the head."""
    one = heads[0]
    if one == heads[-1] and heads.count(one) == len(heads):
        return Segment(first, len(heads), jobs, one[:PREVIOUS_BYTES], one[PREVIOUS_BYTES:], state)
    words = array("Q", b"".join(heads))
    previous, head_column = words[::3].tobytes(), id_columns.interleave(words[1::3].tobytes(), words[2::3].tobytes())
    return Segment(
        first, len(heads), jobs, _shortest(previous, PREVIOUS_BYTES), _shortest(head_column, HEAD_BYTES), state
    )


def within_chunks(segments: Iterable[Segment]) -> list[Segment]:
    """Splits segments at the boundaries of chunks."""
    pieces = []
    for one in segments:
        if one.first % CHUNK + one.count <= CHUNK:
            pieces.append(one)
        else:
            pieces += [one.part(first, end) for first, end in chunk_ranges(one.first, one.end)]
    return pieces


def chunk_ranges(first: int, end: int) -> Iterator[tuple[int, int]]:
    """Splits the ids from `first` to before `end` at chunk boundaries, and yields each (first, end)."""
    while first < end:
        stop = min(end, ((first >> CHUNK_BITS) + 1) << CHUNK_BITS)
        yield first, stop
        first = stop


def of_row(number: int, row: bytes) -> Segment:
    """Returns the segment of the single execution with the id `number`, from its row."""
    return Segment(
        number,
        1,
        row[:_PREVIOUS_AT],
        row[_PREVIOUS_AT:_HEAD_AT],
        row[_HEAD_AT:STATE_AT],
        row[STATE_AT:_TIMES_AT],
        row[_TIMES_AT : rows.EXECUTION_BYTES],
        row[rows.EXECUTION_BYTES :],
    )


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
    )


def _join_column(pieces: Sequence[tuple[bytes, int]], width: int) -> bytes:
    first = pieces[0][0]
    if len(first) == width and all(column == first for column, _ in pieces):
        return first
    return b"".join([column if len(column) == width * count else column * count for column, count in pieces])


def first(one: Segment) -> int:
    """The sort key for segments."""
    return one.first


def ranges_of(column: bytes) -> list[tuple[int, int]]:
    """Like `ranges_in`, for a packed column of ids."""
    return as_one_range(column) or ranges_in(id_columns.unpack_ids(column))


def as_one_range(column: bytes) -> list[tuple[int, int]]:
    """Returns [(first, count)] if the column's ids are consecutive, and an empty list otherwise."""
    first, last = int.from_bytes(column[: keys.ID_BYTES]), int.from_bytes(column[-keys.ID_BYTES :])
    count = len(column) // keys.ID_BYTES
    return [(first, count)] if last - first + 1 == count and column == column_of(first, count) else []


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
