"""Takes due jobs from the due index in the orders of levels 1 to 3."""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate, chain, islice

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.earlier import due_rows
from raftsched.store.earlier.due_rows import CHUNK_GROWTH, FIRST_CHUNK, DueRow, Taken


def take_merged(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[Taken, bool]:
    """Replaces `take` at levels 2 and 3."""
    return due_rows.take(context.writer, shards, context.now_ms, limit)


def take(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[Taken, bool]:
    """Removes up to `limit` jobs and retries that are due. Returns them, and whether more are due.

    `take_merged` merges the shards by exact time and id. This function orders them only by second, and within each
    second empties one shard before it starts the next.
    """
    cursor = context.writer.cursor(context.tables.due)
    now_ms = context.now_ms
    heads = []
    for shard in shards:
        due_ms = due_rows.head_ms(cursor, shard)
        if due_ms is not None and due_ms <= now_ms:
            heads.append((due_ms // 1000, shard, due_ms))
    heapq.heapify(heads)
    found: list[list[DueRow]] = []
    left = limit
    while heads and left > 0:
        _, shard, due_ms = heads[0]
        heapq.heappop(heads)
        # This shard is read up to the end of the second in which the next shard has a due row.
        until_ms = min(now_ms, heads[0][0] * 1000 + 999) if heads else now_ms
        in_range, count, following_ms = _read_range(cursor, shard, due_ms, until_ms, left)
        found.append(in_range)
        left -= count
        if following_ms is not None and following_ms <= now_ms:
            heapq.heappush(heads, (following_ms // 1000, shard, following_ms))
    for adjacent_rows in found:
        context.writer.delete_adjacent(context.tables.due, [key for key, _ in adjacent_rows])
        if left < 0 and adjacent_rows is found[-1]:
            adjacent_rows[-1] = due_rows.cut(context.writer, adjacent_rows[-1], -left)
    return Taken.of(chain.from_iterable(found)), left < 0 or bool(heads)


def _read_range(
    cursor: lmdb.Cursor[bytes], shard: int, from_ms: int, until_ms: int, limit: int
) -> tuple[list[DueRow], int, int | None]:
    """Reads a shard's rows that are due from `from_ms` to `until_ms`, until they cover `limit` jobs or retries.

    Returns the rows, the number of jobs or retries in them, and the due time of the shard's next row, if any. One row
    can cover many consecutive ids, so the last row may exceed the limit.
    """
    end = keys.due_until(shard, until_ms)
    found: list[DueRow] = []
    total, chunk = 0, FIRST_CHUNK
    cursor.set_range(keys.due_from(shard, from_ms))
    iterator = cursor.iternext()
    while total < limit:
        read = list(islice(iterator, min(chunk, limit - total)))
        if not read:
            return found, total, None
        inside = read if read[-1][0] < end else [(key, value) for key, value in read if key < end]
        totals = list(accumulate((due_rows.count_of(value) for _, value in inside), initial=total))
        # The rows after the one that reaches the limit are not used.
        used = min(bisect_left(totals, limit), len(inside))
        found += inside[:used]
        total = totals[used]
        if used < len(read):
            return found, total, due_rows.ms_if_of_shard(read[used][0], shard)
        chunk *= CHUNK_GROWTH
    following = next(iterator, None)
    return found, total, due_rows.ms_if_of_shard(following[0], shard) if following is not None else None
