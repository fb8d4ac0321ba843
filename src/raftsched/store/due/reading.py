"""Reads the due index, from a view or from the writer. Bounds on due times are inclusive.

ranges.py defines entries, ranges, chunks and positions.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator

import numpy as np

from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Records
from raftsched.store.cursors import seek_back
from raftsched.store.due import ranges
from raftsched.store.due.ranges import DUE_RANGE, POSITION, RANGE_BYTES, DueRange, Entries
from raftsched.store.environment import Reads

# Later than every due time, even one to which jitter or a backoff was added.
NEVER_MS = 1 << 62
_RETRY_CHUNKS = 8


def first_ms(reader: Reads, shards: Iterable[int]) -> int | None:
    """Returns the earliest due time in these shards; None if they are empty."""
    cursor = reader.cursor(reader.tables.due)
    prefixes = map(keys.due_shard, shards)
    heads = [cursor.key() for prefix in prefixes if cursor.set_range(prefix) and cursor.key().startswith(prefix)]
    return min(map(keys.due_ms_of, heads), default=None)


def only_retries_before_ms(reader: Reads, shards: Iterable[int], until_ms: int) -> int:
    """Returns the earliest due time of a job in these shards, or `until_ms` if that is earlier.

    To bound the work, a shard's retries count as jobs after _RETRY_CHUNKS chunks of them.
    """
    for shard in shards:
        for number, chunk in enumerate(_chunks(reader, shard, b"", until_ms)):
            entry_types = chunk[ranges.ENTRY_TYPES]
            if rest := entry_types.lstrip(rows.DUE_RETRY) if number < _RETRY_CHUNKS else entry_types:
                until_ms = min(until_ms, keys.due_ms_of(chunk[-len(rest) * RANGE_BYTES :]))
                break
    return until_ms


def last_ms(reader: Reads) -> int | None:
    """Returns the latest due time; None if the index is empty."""
    cursor = reader.cursor(reader.tables.due)
    ends = (keys.due_until(shard, NEVER_MS) for shard in range(keys.SHARDS))
    tails = [ranges.chunk_of(*cursor.item())[-RANGE_BYTES:] for end in ends if seek_back(cursor, end)]
    return max(map(keys.due_ms_of, tails), default=None)


def contains(reader: Reads, key: bytes) -> bool:
    cursor = reader.cursor(reader.tables.due)
    if not seek_back(cursor, key):
        return False
    (due_range,) = ranges.each(_from_key(ranges.chunk_of(*cursor.item()), key)[:RANGE_BYTES])
    job = keys.unpack_id(key[keys.DUE_JOB])
    return job in due_range.jobs and due_range.key_of(job) == key


def each_range(reader: Reads, shard: int, start: bytes = b"") -> Iterator[DueRange]:
    """Yields a shard's entries from the position `start` on, as ranges."""
    for chunk in _chunks(reader, shard, start, NEVER_MS):
        yield from ranges.each(chunk)


def ranges_until(reader: Reads, shard: int, until_ms: int) -> Records:
    """Returns all ranges of a shard that are due by `until_ms`."""
    found = np.frombuffer(b"".join(_chunks(reader, shard, b"", until_ms)), DUE_RANGE)
    return found[: np.count_nonzero(found["due_ms"] <= until_ms)]


def oldest(reader: Reads, shards: Iterable[int], start: bytes, until_ms: int, limit: int) -> Entries:
    """Returns the shards' first `limit` entries from the position `start` to the time `until_ms`, in firing order."""
    found = np.frombuffer(b"".join(oldest_chunks(reader, shards, start, until_ms, limit)), DUE_RANGE)
    return ranges.unpack(found.take(oldest_among(found, until_ms, limit))).at(slice(limit))


def oldest_among(found: Records, until_ms: int, limit: int) -> arrays.Ints:
    """Returns the indexes of the ranges that have the first `limit` entries due by `until_ms`, in firing order."""
    if len(due := (arrays.ints(found["due_ms"]) <= until_ms).nonzero()[0]) <= 1:
        return due
    order = ranges.firing_order(found)[: len(due)]
    return order[: arrays.ints(found["size"])[order].cumsum().searchsorted(limit) + 1]


def oldest_chunks(reader: Reads, shards: Iterable[int], start: bytes, until_ms: int, limit: int) -> list[bytes]:
    """Returns the chunks that have the entries of `oldest`, and at most one more for each shard, in key order."""
    found: list[bytes] = []
    # A heap that merges the shards. Each item has the position of the last range that was read from a shard, the number
    # of entries in that chunk, and an iterator over the shard's later chunks.
    heads: list[tuple[bytes, int, Iterator[bytes]]] = []

    def read_next(later: Iterator[bytes]) -> None:
        if chunk := next(later, b""):
            found.append(chunk)
            heapq.heappush(heads, (chunk[-RANGE_BYTES:][POSITION], sum(chunk[ranges.SIZES]), later))

    for shard in shards:
        read_next(_chunks(reader, shard, start, until_ms))
    while heads:
        # The chunk counts towards the limit only now, when all its entries are known to precede every unread entry.
        _, passed, later = heapq.heappop(heads)
        if (limit := limit - passed) <= 0:
            break
        read_next(later)
    return sorted(found)


def _chunks(reader: Reads, shard: int, start: bytes, until_ms: int) -> Iterator[bytes]:
    """Yields a shard's chunks, without the entries before the position `start`. The last may go beyond `until_ms`."""
    cursor = reader.cursor(reader.tables.due)
    first, end = keys.due_shard(shard) + start, keys.due_until(shard, until_ms)
    # Unless `start` is the lowest position, it may lie within the preceding chunk.
    has_row = (any(start) and seek_back(cursor, first)) or cursor.set_range(first)
    while has_row and (key := cursor.key()) < end:
        chunk = ranges.chunk_of(key, cursor.value())
        if rest := chunk if key >= first else _cut_at(chunk, first):
            yield rest
        has_row = cursor.next()


def _from_key(chunk: bytes, key: bytes) -> bytes:
    """Returns the chunk from the last range that begins at or before `key`. There must be one."""
    count = bisect_right(range(0, len(chunk), RANGE_BYTES), key, key=lambda at: chunk[at : at + keys.DUE_BYTES])
    return chunk[(count - 1) * RANGE_BYTES :]


def _cut_at(chunk: bytes, key: bytes) -> bytes:
    """Returns a chunk that begins before `key` without its entries before `key`."""
    chunk = _from_key(chunk, key)
    due_range = next(ranges.each(chunk))
    if due_range.key_of(due_range.jobs[-1]) < key:
        return chunk[RANGE_BYTES:]
    kept = due_range.jobs[bisect_left(due_range.jobs, key, key=due_range.key_of) :]
    return due_range.key_of(kept.start) + due_range.entry_type + bytes((len(kept),)) + chunk[RANGE_BYTES:]
