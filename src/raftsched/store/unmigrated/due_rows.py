"""Writes the due index at levels 1 to 3. store/due/ reads these rows, and changes them from level 4 on.

Each job or retry has a logical key (keys.due), and a *type*: a one-off, a recurring job's tick, or a retry. Up to 64
jobs with consecutive ids and the same due time share one stored row, which has the first job's due key and a count.
Firing two million jobs that are due together therefore reads only one row per 64 jobs. From level 2 on retries share
rows too, if both their job ids and their execution ids are consecutive.

Callers work with logical keys, and this module maintains the shared rows. For example, removing a job from the middle
of a shared row splits the row in two.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import accumulate, chain, islice, pairwise, repeat, takewhile

import lmdb

from raftsched.store import id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.cursors import rows_beyond
from raftsched.store.due import reading
from raftsched.store.due.writing import DueIndex
from raftsched.store.id_ranges import consecutive_keys
from raftsched.store.unmigrated import columns
from raftsched.store.unmigrated.groups import Group, RowGroup
from raftsched.store.writer import Writer

# The number of rows that are first read from each shard when shards are merged, and the factor by which later reads are
# larger. Most shards have few due rows, so the first read is small.
FIRST_CHUNK = 8
CHUNK_GROWTH = 4
_SHARD_NUMBER = keys.DUE_SHARD.stop - 1
_AFTER_SHARD = slice(keys.DUE_SHARD.stop, None)
_AFTER_PLACE = slice(keys.DUE_PLACE.stop, None)
_OF_ONE_JOB = frozenset((rows.DUE_FIRST, rows.DUE_TICK))

# A stored row as (key, value). The value is a type byte, followed by a count if the row is shared.
DueRow = tuple[bytes, bytes]


@dataclass(slots=True)
class Taken:
    """The due jobs and retries that were taken from the index, in order."""

    # Each job's packed id, and the (shard, due time) prefix of its due key.
    jobs: list[bytes] = field(default_factory=list)
    places: list[bytes] = field(default_factory=list)
    # The number of jobs from each stored row. The jobs of one row have consecutive ids.
    counts: list[int] = field(default_factory=list)
    # The ids of the executions whose backoff has ended.
    retries: list[int] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.jobs) + len(self.retries)

    @classmethod
    def of(cls, found: Iterable[DueRow]) -> Taken:
        taken = cls()
        jobs, places, counts = taken.jobs, taken.places, taken.counts
        for key, value in found:
            if value in _OF_ONE_JOB:
                jobs.append(key[keys.DUE_JOB])
                places.append(key[keys.DUE_PLACE])
                counts.append(1)
            elif value[rows.DUE_ENTRY_TYPE] == rows.DUE_RETRY:
                first = keys.unpack_id(key[keys.DUE_EXECUTION])
                taken.retries += range(first, first + count_of(value))
            else:
                counts.append(count := value[rows.DUE_COUNT])
                jobs += consecutive_keys(key[keys.DUE_JOB], count)
                places += [key[keys.DUE_PLACE]] * count
        return taken


class DueIndexOfLevel5(DueIndex):
    """The `DueIndex` of levels 4 and 5, which adds new jobs like any others."""

    def put_new(self, jobs: list[int], due_ms: list[int]) -> None:
        self.put_jobs(jobs, due_ms, rows.DUE_FIRST)


class DueIndexOfLevel3(DueIndexOfLevel5):
    """The `DueIndex` of levels 1 to 3. It writes each change at once, and each row has one range (due/ranges.py)."""

    def next_due_ms(self, shards: Iterable[int]) -> int | None:
        return reading.first_ms(self._writer, shards)

    def put(self, key: bytes, entry_type: bytes) -> None:
        self._writer.put(self._table, key, entry_type)

    def remove(self, key: bytes) -> bool:
        return bool(self.remove_many([key]))

    def remove_many(self, named: Iterable[bytes]) -> int:
        return len(remove_named(self._writer, named))

    def put_jobs(self, jobs: Sequence[int] | Ints, due_ms: Sequence[int] | Ints, entry_type: bytes) -> None:
        _put_jobs(self._writer, map(int, jobs), map(int, due_ms), entry_type)


def _put_jobs(writer: Writer, jobs: Iterable[int], times_ms: Iterable[int], entry_type: bytes) -> None:
    """Adds jobs that are not yet in the index, each at its time.

    Pass ascending ids, so that the jobs can share rows.
    """
    # The value of each row, by its key.
    found: dict[bytes, bytes] = {}
    shared = _values(entry_type)
    first = following = at_ms = 0
    for job, due_ms in chain(zip(jobs, times_ms, strict=True), [(0, 0)]):
        if job == following and due_ms == at_ms and job % keys.ADJACENT_IDS:
            following += 1
            continue
        if first:
            found[keys.due(first, at_ms)] = shared[following - first]
        first, following, at_ms = job, job + 1, due_ms
    if not (due_keys := sorted(found)):
        return
    values = list(map(found.__getitem__, due_keys))
    if values.count(values[0]) == len(values):
        writer.put_same(writer.tables.due, due_keys, values[0])
    else:
        writer.put_many(writer.tables.due, due_keys, values)


def put_retries(writer: Writer, failed: Iterable[Group]) -> None:
    """Adds the retries of failed executions. Needs level 2.

    Each is due at the `changed_ms` of its row, the end of its backoff. The segments (runs of executions with
    consecutive ids) in `failed` must be in id order.
    """
    # Each range is [first job id, end job id (exclusive), due time, execution id minus job id].
    ranges: list[list[int]] = []
    found: list[DueRow] = []
    for one in failed:
        if isinstance(one, RowGroup):
            times_ms = [int.from_bytes(row[rows.EXECUTION_CHANGED_MS]) for row in one.rows()]
            found += zip(map(keys.due, id_columns.unpack_ids(one.jobs), times_ms, one.ids), repeat(rows.DUE_RETRY))
            continue
        execution, due_ms = one.first, one.changed_ms
        for job, count in columns.ranges_of(one.jobs):
            if ranges and ranges[-1][1:] == [job, due_ms, execution - job]:
                ranges[-1][1] += count
            else:
                ranges.append([job, job + count, due_ms, execution - job])
            execution += count
    found += [
        (keys.due(job, due_ms, job + distance), _values(rows.DUE_RETRY)[stop - job])
        for first, end, due_ms, distance in ranges
        for job, stop in pairwise(
            (first, *range(first - first % keys.ADJACENT_IDS + keys.ADJACENT_IDS, end, keys.ADJACENT_IDS), end)
        )
    ]
    if found:
        writer.put_many(writer.tables.due, *zip(*found, strict=True))


def remove_named(writer: Writer, named: Iterable[bytes]) -> dict[bytes, bytes]:
    """Removes the given keys that are in the index, and returns the type of each."""
    found: dict[bytes, bytes] = {}
    wanted, at = sorted(set(named)), 0
    cursor = writer.cursor(writer.tables.due)
    while at < len(wanted):
        row = _row_of(cursor, wanted[at])
        if row is None:
            at += 1
            continue
        due_key, value = row
        count, start = count_of(value), 0
        # No other row has a key between this row's first and last, so all wanted keys in that range are handled here.
        end = bisect_right(wanted, _key_at(due_key, count - 1), lo=at)
        writer.delete(writer.tables.due, due_key)
        for key in wanted[at:end]:
            if (place := _place_in(row, key)) is not None:
                found[key] = value[rows.DUE_ENTRY_TYPE]
                _put_part(writer, row, start, place)
                start = place + 1
        _put_part(writer, row, start, count)
        at = end
    return found


def take(writer: Writer, shards: Sequence[int], now_ms: int, limit: int) -> tuple[Taken, bool]:
    """Removes up to `limit` keys that are due by `now_ms`. Returns them, and whether more are due.

    The shards are merged by time and job id, so that one command writes to adjacent pages of the jobs table.
    """
    found: list[DueRow] = []
    left = limit
    for batch in _in_order(writer, shards, now_ms) if limit else ():
        totals = list(accumulate([1 if len(value) == 1 else value[rows.DUE_COUNT] for _, value in batch]))
        last = min(bisect_left(totals, left), len(batch) - 1)
        found += batch[: last + 1]
        if (left := left - totals[last]) <= 0:
            break
    by_shard: dict[int, list[bytes]] = {}
    for key, _ in found:
        by_shard.setdefault(key[_SHARD_NUMBER], []).append(key)
    for adjacent in by_shard.values():
        writer.delete_adjacent(writer.tables.due, adjacent)
    if left < 0:
        found[-1] = cut(writer, found[-1], -left)
    next_ms = reading.first_ms(writer, shards) if left <= 0 else None
    return Taken.of(found), next_ms is not None and next_ms <= now_ms


def _in_order(writer: Writer, shards: Sequence[int], now_ms: int) -> Iterator[list[DueRow]]:
    """Merges the shards' due rows by time and id, in batches."""
    cursor, size, passed = writer.cursor(writer.tables.due), FIRST_CHUNK, b""
    # For each shard, the rows that were read but not yet yielded. They all sort after `passed`.
    waiting: dict[int, list[DueRow]] = {shard: [] for shard in shards}
    while True:
        for shard, read in waiting.items():
            last = keys.due_shard(shard) + (_order(read[-1]) if read else passed)
            end = keys.due_until(shard, now_ms), b""
            read += takewhile(end.__gt__, islice(rows_beyond(cursor, last), size - len(read)))
        if not (waiting := {shard: read for shard, read in waiting.items() if read}):
            return
        # `passed` becomes the (time, id) up to which every shard has been read. No unread row can sort before it, so
        # the rows up to it can be yielded in order.
        passed = min((_order(read[-1]) for read in waiting.values() if len(read) == size), default=b"\xff")
        batch: list[DueRow] = []
        for read in waiting.values():
            count = bisect_right(read, passed, key=_order)
            batch += read[:count]
            del read[:count]
        yield sorted(batch, key=_order)
        size = FIRST_CHUNK * CHUNK_GROWTH


def _order(row: DueRow) -> bytes:
    key, _ = row
    return key[_AFTER_SHARD]


def _key_at(first_key: bytes, place: int) -> bytes:
    """Returns the logical key at offset `place` in the row that starts at `first_key`."""
    execution, job = keys.unpack_pair(first_key[_AFTER_PLACE])
    return first_key[keys.DUE_PLACE] + keys.pack_id(execution and execution + place) + keys.pack_id(job + place)


def _place_in(row: DueRow, key: bytes) -> int | None:
    """Returns the offset of the key within the row, or None if the row does not contain it."""
    first_key, value = row
    place = int.from_bytes(key[keys.DUE_JOB]) - int.from_bytes(first_key[keys.DUE_JOB])
    return place if 0 <= place < count_of(value) and _key_at(first_key, place) == key else None


def _put_part(writer: Writer, row: DueRow, start: int, stop: int) -> None:
    """Writes the offsets from `start` to `stop` (exclusive) of `row` as a new row, unless that range is empty."""
    if start < stop:
        key, value = row
        writer.put(writer.tables.due, _key_at(key, start), _values(value[rows.DUE_ENTRY_TYPE])[stop - start])


@cache
def _values(entry_type: bytes) -> Sequence[bytes]:
    """Returns the row values of this type, indexed by the number of keys in the row."""
    return [entry_type if count == 1 else entry_type + bytes((count,)) for count in range(keys.ADJACENT_IDS + 1)]


def _row_of(cursor: lmdb.Cursor[bytes], key: bytes) -> DueRow | None:
    """Returns the stored row that contains this logical key, or None."""
    if cursor.set_range(key):
        if cursor.key() == key:
            return cursor.item()
        if not cursor.prev():
            return None
    elif not cursor.last():
        return None
    return cursor.item() if _place_in(cursor.item(), key) is not None else None


def count_of(value: bytes) -> int:
    return 1 if len(value) == 1 else value[rows.DUE_COUNT]


def cut(writer: Writer, row: DueRow, surplus: int) -> DueRow:
    """Returns the row without its last `surplus` keys, and writes those keys back to the index."""
    key, value = row
    count = value[rows.DUE_COUNT] - surplus
    _put_part(writer, row, count, count + surplus)
    return key, _values(value[rows.DUE_ENTRY_TYPE])[count]


def head_ms(cursor: lmdb.Cursor[bytes], shard: int) -> int | None:
    if not cursor.set_range(keys.due_shard(shard)):
        return None
    return ms_if_of_shard(cursor.key(), shard)


def ms_if_of_shard(key: bytes, shard: int) -> int | None:
    return keys.due_ms_of(key) if key[keys.DUE_SHARD] == keys.due_shard(shard) else None
