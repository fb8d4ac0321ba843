"""The time-bucketed index of waiting jobs and retries: oldest second first, whichever shards are asked for.

Each has a key (keys.due). Neighbours that wait for the same time share a row, which stands for their keys: of two
million jobs that are due together, one row in 64 is written and read. Callers never see the sharing: removing one job
from a shared row splits that row in two. From level 2 on, retries share rows too, where both their jobs and their
executions are neighbours.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import accumulate, chain, islice, pairwise, repeat, takewhile

import lmdb

from raftsched.state.context import ApplyContext, grouped
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.executions import columns
from raftsched.store.executions.groups import Group, RowGroup
from raftsched.store.id_ranges import consecutive_keys

# Rows read at once: little when a shard has few in a bucket, more as it turns out to have many.
FIRST_CHUNK = 8
CHUNK_GROWTH = 4
_SHARD_NUMBER = keys.DUE_SHARD.stop - 1
_AFTER_SHARD = slice(keys.DUE_SHARD.stop, None)
_AFTER_PLACE = slice(keys.DUE_PLACE.stop, None)
_OF_ONE_JOB = frozenset((rows.DUE_FIRST, rows.DUE_TICK))

# A key with its value: a kind and, for neighbours, their number.
DueRow = tuple[bytes, bytes]


@dataclass(slots=True)
class Taken:
    """The due jobs and retries that were taken from the index, in order."""

    # Each job's key, and where it waited: shard and time, as in its due key.
    jobs: list[bytes] = field(default_factory=list)
    places: list[bytes] = field(default_factory=list)
    # The number of jobs from each row; their ids are consecutive.
    counts: list[int] = field(default_factory=list)
    # The executions whose backoff is over.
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
            elif value[rows.DUE_KIND] == rows.DUE_RETRY:
                first = keys.unpack_id(key[keys.DUE_EXECUTION])
                taken.retries += range(first, first + count_of(value))
            else:
                counts.append(count := value[rows.DUE_COUNT])
                jobs += consecutive_keys(key[keys.DUE_JOB], count)
                places += [key[keys.DUE_PLACE]] * count
        return taken


def put(context: ApplyContext, key: bytes, kind: bytes) -> None:
    context.writer.put(context.tables.due, key, kind)


def put_jobs(context: ApplyContext, jobs: Iterable[int], times_ms: Iterable[int], kind: bytes) -> None:
    """Jobs that are not in the index, each due at its time; those in order of id can share rows."""
    # The value of each row, by its key.
    found: dict[bytes, bytes] = {}
    shared = _values(kind)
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
        context.writer.put_same(context.tables.due, due_keys, values[0])
    else:
        context.writer.put_many(context.tables.due, due_keys, values)


def put_retries(context: ApplyContext, failed: Iterable[Group]) -> None:
    """Executions that are due at their `changed_ms`. Segments come in order of id. Needs level 2."""
    # The first job, the job after the last, the time, and the distance from a job's id to its execution's.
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
        context.writer.put_many(context.tables.due, *zip(*found, strict=True))


def remove(context: ApplyContext, key: bytes) -> bool:
    """Whether that was in the index."""
    return bool(remove_named(context, [key]))


def remove_named(context: ApplyContext, named: Iterable[bytes]) -> dict[bytes, bytes]:
    """Removes the given keys that are in the index, and returns the kind of each."""
    found: dict[bytes, bytes] = {}
    wanted, at = sorted(set(named)), 0
    cursor = context.writer.cursor(context.tables.due)
    while at < len(wanted):
        row = _row_of(cursor, wanted[at])
        if row is None:
            at += 1
            continue
        due_key, value = row
        count, start = count_of(value), 0
        # The index has no other key between a row's first and last.
        end = bisect_right(wanted, _key_at(due_key, count - 1), lo=at)
        context.writer.delete(context.tables.due, due_key)
        for key in wanted[at:end]:
            if (place := _place_in(row, key)) is not None:
                found[key] = value[rows.DUE_KIND]
                _put_part(context, row, start, place)
                start = place + 1
        _put_part(context, row, start, count)
        at = end
    return found


def contains(context: ApplyContext, key: bytes) -> bool:
    """Whether that is in the index."""
    return _row_of(context.writer.cursor(context.tables.due), key) is not None


def next_due_ms(context: ApplyContext, shards: Sequence[int]) -> int | None:
    """When the earliest row of these shards is due."""
    cursor = context.writer.cursor(context.tables.due)
    heads = [due_ms for shard in shards if (due_ms := head_ms(cursor, shard)) is not None]
    return min(heads, default=None)


def take(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[Taken, bool]:
    """Takes up to `limit` keys that are due by the replicated clock, and tells whether more are due.

    The shards advance side by side, so that one command, and one commit, changes neighbouring pages of jobs.
    """
    found: list[DueRow] = []
    left = limit
    for batch in _in_order(context, shards) if limit else ():
        totals = list(accumulate([1 if len(value) == 1 else value[rows.DUE_COUNT] for _, value in batch]))
        last = min(bisect_left(totals, left), len(batch) - 1)
        found += batch[: last + 1]
        if (left := left - totals[last]) <= 0:
            break
    due_keys = [key for key, _ in found]
    for _, neighbours in grouped([key[_SHARD_NUMBER] for key in due_keys], due_keys):
        context.writer.delete_adjacent(context.tables.due, neighbours)
    if left < 0:
        found[-1] = cut(context, found[-1], -left)
    next_ms = next_due_ms(context, shards) if left <= 0 else None
    return Taken.of(found), next_ms is not None and next_ms <= context.now_ms


def _in_order(context: ApplyContext, shards: Sequence[int]) -> Iterator[list[DueRow]]:
    """Merges the shards' due rows by time and id, in batches."""
    cursor, size, passed = context.writer.cursor(context.tables.due), FIRST_CHUNK, b""
    # The rows of each shard that were read, and come after `passed`.
    waiting: dict[int, list[DueRow]] = {shard: [] for shard in shards}
    while True:
        for shard, read in waiting.items():
            last = keys.due_shard(shard) + (_order(read[-1]) if read else passed)
            end = keys.due_until(shard, context.now_ms), b""
            read += takewhile(end.__gt__, islice(rows_beyond(cursor, last), size - len(read)))
        if not (waiting := {shard: read for shard, read in waiting.items() if read}):
            return
        # No shard has an unread row up to here.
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


def scan(context: ApplyContext, start: bytes, until_ms: int, limit: int) -> tuple[list[bytes], bytes | None]:
    """Up to `limit` keys of the shard of `start`, from that key up to that time; and the shard's key after them."""
    shard = start[keys.DUE_SHARD]
    end = keys.due_until(int.from_bytes(shard, "big"), until_ms)
    cursor = context.writer.cursor(context.tables.due)
    first = _row_of(cursor, start)
    found: list[bytes] = []
    if cursor.set_range(first[0] if first is not None else start):
        for row in cursor.iternext():
            together = keys_of_row(row)
            # The first row may stand for keys before `start` too.
            found += together if together[0] >= start else together[bisect_left(together, start) :]
            if len(found) > limit or found[-1] >= end:
                break
    within = bisect_left(found, end, hi=min(limit, len(found)))
    following = found[within] if within < len(found) and found[within][keys.DUE_SHARD] == shard else None
    return found[:within], following


def keys_of_row(row: DueRow) -> list[bytes]:
    """The keys of all jobs that share this row."""
    key, value = row
    if len(value) == 1:
        return [key]
    if value.startswith(rows.DUE_RETRY):
        return [_key_at(key, place) for place in range(value[rows.DUE_COUNT])]
    return consecutive_keys(key, value[rows.DUE_COUNT])


def _key_at(first_key: bytes, place: int) -> bytes:
    """The key so many places after the first of a row."""
    execution, job = keys.unpack_pair(first_key[_AFTER_PLACE])
    return first_key[keys.DUE_PLACE] + keys.pack_id(execution and execution + place) + keys.pack_id(job + place)


def _place_in(row: DueRow, key: bytes) -> int | None:
    """The place of a key among those that the row stands for."""
    first_key, value = row
    place = int.from_bytes(key[keys.DUE_JOB]) - int.from_bytes(first_key[keys.DUE_JOB])
    return place if 0 <= place < count_of(value) and _key_at(first_key, place) == key else None


def _put_part(context: ApplyContext, row: DueRow, start: int, stop: int) -> None:
    """Writes a row for these places of another row, if there are any."""
    if start < stop:
        key, value = row
        context.writer.put(context.tables.due, _key_at(key, start), _values(value[rows.DUE_KIND])[stop - start])


@cache
def _values(kind: bytes) -> Sequence[bytes]:
    """The value of a row, by the number of its keys."""
    return [kind if count == 1 else kind + bytes((count,)) for count in range(keys.ADJACENT_IDS + 1)]


def _row_of(cursor: lmdb.Cursor[bytes], key: bytes) -> DueRow | None:
    """The row that stands for this key."""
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


def cut(context: ApplyContext, row: DueRow, surplus: int) -> DueRow:
    """The row without its last jobs, which are due as before."""
    key, value = row
    count = value[rows.DUE_COUNT] - surplus
    _put_part(context, row, count, count + surplus)
    return key, _values(value[rows.DUE_KIND])[count]


def head_ms(cursor: lmdb.Cursor[bytes], shard: int) -> int | None:
    if not cursor.set_range(keys.due_shard(shard)):
        return None
    return ms_if_of_shard(cursor.key(), shard)


def ms_if_of_shard(key: bytes, shard: int) -> int | None:
    return keys.due_ms_of(key) if key[keys.DUE_SHARD] == keys.due_shard(shard) else None
