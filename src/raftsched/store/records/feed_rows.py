"""The layout of the change feed: the bounded log of job, execution and alert events that clients can follow.

It has one row for each Raft entry that produced events.

    feed: index u64 -> time_ms u64, then the sections
    meta: META_FEED -> FeedHead

A *section* has the events of one type and one *source*: a namespace, queue and handler. Sections store names instead of
interned ids, so they stay readable after their jobs are removed. A *mixed section* has executions of many sources, and
readers get it as one plain section for each source.
"""

import json
import struct
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import numpy as np

from raftsched.store import arrays, id_columns, keys
from raftsched.store.arrays import Ints
from raftsched.store.environment import Reader
from raftsched.store.id_columns import picked, places_by
from raftsched.store.id_ranges import ranges_in

META_FEED = b"feed"
_HEAD = struct.Struct(">QQ")
_RANGE = struct.Struct(">QQ")
_TIME = struct.Struct(">Q")
# A section's header: event type, skip reason, and the lengths of the namespace, queue, handler, jobs, ranges and alert.
_SECTION = struct.Struct(">BBHHHIII")
# This value in place of the type starts a mixed section. The real type follows, and then the lengths of the sources'
# names, the source numbers, the jobs and the executions.
_MIXED = 255
_MIXED_SECTION = struct.Struct(">BBIIII")
_ALL_BYTES = bytes(range(256))
# Splits a column into the first byte of every number, the second byte of every number, and so on.
_UNSIGNED = np.dtype(">u8")
_PLANES = [slice(at, None, keys.ID_BYTES) for at in range(keys.ID_BYTES)]
# An empty column, as `_narrowed` stores it.
_NO_NUMBERS = b"\0"


class FeedHead(NamedTuple):
    """The feed has every change after the log index `kept_after`, and its size is `size_bytes`."""

    kept_after: int
    size_bytes: int

    @classmethod
    def read(cls, reader: Reader) -> "FeedHead":
        value = reader.get(reader.tables.meta, META_FEED)
        return cls(*_HEAD.unpack(value)) if value else cls(0, 0)

    def pack(self) -> bytes:
        return _HEAD.pack(*self)


class Source(NamedTuple):
    """The names that the jobs of a section share."""

    namespace: str
    queue: str
    handler: str


class Section(NamedTuple):
    """Events of one type and source, for many jobs or executions. `type` is a raftsched.v1.EventType."""

    type: int
    source: Source
    # A packed column of job ids. In a section of executions, it has the job of each execution.
    jobs: bytes
    # The executions, as a packed column of (first id, count) pairs.
    ranges: bytes = b""
    skip_reason: int = 0
    # A serialized raftsched.v1.Alert.
    alert: bytes = b""

    def pieces(self) -> Iterator[tuple[int, bytes]]:
        """Yields (first execution, packed job ids) for each range.

        A section of jobs yields one pair, with execution 0.
        """
        if not self.ranges:
            yield 0, self.jobs
        start = 0
        for first, count in _RANGE.iter_unpack(self.ranges):
            end = start + count * keys.ID_BYTES
            yield first, self.jobs[start:end]
            start = end


class MixedSection(NamedTuple):
    """Events of one type for executions of several sources. `numbers` has each execution's index into `sources`."""

    type: int
    sources: Sequence[Source]
    numbers: Ints
    # Packed columns, with the job id and the id of each execution.
    jobs: bytes
    executions: bytes

    def pack(self) -> bytes:
        names = b"[%b]" % b",".join(map(_as_json, self.sources))
        are_few = len(self.sources) <= len(_ALL_BYTES)
        numbers = b"\1" + self.numbers.astype(np.uint8).tobytes() if are_few else _narrowed(arrays.pack(self.numbers))
        tail = names, numbers, _narrowed(self.jobs), _narrowed(self.executions)
        return b"".join((_MIXED_SECTION.pack(_MIXED, self.type, *map(len, tail)), *tail))


@lru_cache(maxsize=1 << 14)
def _as_json(source: Source) -> bytes:
    # Equal to `json.dumps(source)`, which builds an encoder for each list.
    return f"[{', '.join(map(json.dumps, source))}]".encode()


def _unmixed(event_type: int, names: bytes, *columns: bytes) -> Iterator[Section]:
    numbers, jobs, executions = [id_columns.unpack_ids(_widened(column)) for column in columns]
    # `numbers` has, for each event, the position of its source in `names`. A column of only zeros is stored as an empty
    # one, which would lose the number of events. That cannot happen here: there are at least two sources, so some
    # position is not 0.
    for source, places in zip(json.loads(names), places_by(numbers).values(), strict=True):
        its_ranges = id_columns.pack_ids(list(chain.from_iterable(ranges_in(picked(executions, places)))))
        yield Section(event_type, Source(*source), id_columns.pack_ids(picked(jobs, places)), its_ranges)


def pack_ranges(ids: Ints) -> bytes:
    """Returns `Section.ranges` for one or more executions."""
    if ids.size == 1:
        return _RANGE.pack(ids.item(), 1)
    # An id minus its position is constant within a range of consecutive ids, so a range starts wherever that changes.
    starts = arrays.run_starts(ids - arrays.id_range(0, len(ids)))
    return id_columns.interleave(arrays.pack(ids[starts]), arrays.pack(arrays.run_lengths(starts, len(ids))))


def pack_section(
    event_type: int, source: Source, jobs: bytes, ranges: bytes, skip_reason: int = 0, alert: bytes = b""
) -> bytes:
    """Takes the fields of a Section."""
    tail = (*map(str.encode, source), _narrowed(jobs), _narrowed(ranges) if ranges else _NO_NUMBERS, alert)
    return b"".join((_SECTION.pack(event_type, skip_reason, *map(len, tail)), *tail))


def pack_row(time_ms: int, sections: Iterable[bytes]) -> bytes:
    return b"".join((_TIME.pack(time_ms), *sections))


def time_of(row: bytes) -> int:
    return int(_TIME.unpack_from(row)[0])


def sections_of(row: bytes) -> Iterator[Section]:
    at = _TIME.size
    while at < len(row):
        layout = _MIXED_SECTION if row[at] == _MIXED else _SECTION
        event_type, detail, *lengths = layout.unpack_from(row, at)
        at += layout.size
        parts = []
        for length in lengths:
            parts.append(row[at : at + length])
            at += length
        if event_type == _MIXED:
            yield from _unmixed(detail, *parts)
            continue
        *names, jobs, its_ranges, alert = parts
        yield Section(
            event_type, Source(*map(bytes.decode, names)), _widened(jobs), _widened(its_ranges), detail, alert
        )


def _narrowed(column: bytes) -> bytes:
    """Compresses a column by dropping the leading zero bytes that all of its numbers share.

    The result is the remaining width, then the first byte of every number, then the second byte of every number, and so
    on.
    """
    if len(column) <= keys.ID_BYTES:
        digits = column.lstrip(b"\0")
        return bytes((len(digits),)) + digits
    width = -(-arrays.largest(np.frombuffer(column, _UNSIGNED)).bit_length() // 8)
    return b"".join([bytes((width,)), *map(column.__getitem__, _PLANES[keys.ID_BYTES - width :])])


def _widened(narrowed: bytes) -> bytes:
    width = narrowed[0]
    count = width and (len(narrowed) - 1) // width
    column = bytearray(count * keys.ID_BYTES)
    for plane in range(width):
        start = 1 + plane * count
        column[keys.ID_BYTES - width + plane :: keys.ID_BYTES] = narrowed[start : start + count]
    return bytes(column)


def consecutive(column: bytes) -> Iterator[tuple[int, int]]:
    """Splits a column of job ids into runs of (first id, count), which need not be maximal.

    Jobs with consecutive ids usually fire together, so the column often counts up to the next multiple of ADJACENT_IDS.
    One comparison with those ascending ids detects such a run. If it fails, each id of that slice is a run of its own.
    """
    at = 0
    while at < len(column):
        first, expected = _adjacent_ids_from(column[at : at + keys.ID_BYTES])
        piece = column[at : at + len(expected)]
        if expected.startswith(piece):
            yield first, len(piece) // keys.ID_BYTES
        else:
            yield from ((job, 1) for job in id_columns.unpack_ids(piece))
        at += len(piece)


@lru_cache(maxsize=4_096)
def _adjacent_ids_from(packed_job: bytes) -> tuple[int, bytes]:
    """Returns a job's id, and the column of the ids from it to before the next multiple of ADJACENT_IDS.

    It is cached, because the events of firing, leasing and acknowledging a batch list the same jobs.
    """
    low = packed_job[-1]
    count = keys.ADJACENT_IDS - low % keys.ADJACENT_IDS
    column = bytearray(packed_job * count)
    column[keys.ID_BYTES - 1 :: keys.ID_BYTES] = _ALL_BYTES[low : low + count]
    return int.from_bytes(packed_job), bytes(column)
