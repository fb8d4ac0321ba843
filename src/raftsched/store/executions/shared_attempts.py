"""Stores the failed attempts of adjacent executions in one row, to make mass failures cheap.

    shared_attempts: (first execution u64, token u64, _AS_BLOCK) -> length u16, an AttemptRow of that length with the
        common fields, then the executions as they were after the attempt (blocks.pack), all from one chunk
    meta: META_COUNT -> the number of attempts in all these rows u64

The *common fields* are the outcome, the worker and the error's class. A *chunk* is an aligned range of 64 execution
ids. A row's key does not change when its first execution is removed. Rows that earlier releases wrote may lack
_AS_BLOCK, and then have segments (store/unmigrated/columns.py) in place of the execution block.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import groupby

import lmdb

from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.environment import Reader, Reads
from raftsched.store.executions import blocks
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS, AttemptRow, cut_error
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.unmigrated import columns
from raftsched.store.unmigrated.columns import CHUNK_BITS
from raftsched.store.writer import Writer

_SharedRow = tuple[bytes, bytes, bytes]

META_COUNT = b"shared_attempts"
_AS_BLOCK = b"\x01"
_PAIR_BYTES = 2 * keys.ID_BYTES
# A list reads the attempts of adjacent executions one by one, and so meets the same few rows many times.
_cached_block = lru_cache(maxsize=16)(blocks.ExecutionBlock)
_cached_common = lru_cache(maxsize=16)(AttemptRow.unpack)


def count(reader: Reader) -> int:
    return int.from_bytes(reader.get(reader.tables.meta, META_COUNT) or b"")


def chunks_of(failed: ExecutionBatch) -> arrays.Ints:
    return failed.ids >> CHUNK_BITS


def add(writer: Writer, common: AttemptRow, failed: ExecutionBatch) -> None:
    """Stores the attempts of failed executions of one chunk and lease. `common` has what their rows lack."""
    key = id_columns.pack_ids((failed.ids.item(0), failed.first("token"))) + _AS_BLOCK
    packed = common.pack()
    value = rows.TEXT_LENGTH.pack(len(packed)) + packed + blocks.pack(failed)
    writer.put_many(writer.tables.shared_attempts, [key], [value])
    writer.put(writer.tables.meta, META_COUNT, keys.pack_id(count(writer) + len(failed)))


def attempt_of(common: AttemptRow, execution_row: bytes) -> AttemptRow:
    """Returns an attempt from the `common` fields and the execution's row as it was right after the attempt."""
    *_, number, _session, token, leased_ms, _status, started_ms, ended_ms = rows.EXECUTION.unpack_from(execution_row)
    times_ms = leased_ms, started_ms, ended_ms
    error = cut_error(execution_row[rows.EXECUTION_ERROR].decode(errors="replace"))
    return AttemptRow(number, common.outcome, *times_ms, common.worker, common.error_class, error, token)


def newest_first(reads: Reads, execution: int) -> Iterator[AttemptRow]:
    """Yields up to MAX_ATTEMPTS of an execution's attempts, newest first, from this table and from `attempts`."""
    yield from _newest_among(reads.cursor(reads.tables.attempts), _rows_of(reads, execution >> CHUNK_BITS), execution)


def of_each(reads: Reads, executions: Iterable[int]) -> Iterator[Iterator[AttemptRow]]:
    """Yields `newest_first` for each execution, and reads each chunk only once if the ids are in order."""
    cursor = reads.cursor(reads.tables.attempts)
    for chunk, ids in groupby(executions, lambda number: number >> CHUNK_BITS):
        in_blocks: defaultdict[int, list[_SharedRow]] = defaultdict(list)
        in_segments = []
        for row in _rows_of(reads, chunk):
            key, _, packed = row
            if key[_PAIR_BYTES:] != _AS_BLOCK:
                in_segments.append(row)
                continue
            for execution in _cached_block(packed).ids.tolist():
                in_blocks[execution].append(row)
        for execution in ids:
            yield _newest_among(cursor, in_blocks[execution] + in_segments, execution)


def _newest_among(
    cursor: lmdb.Cursor[bytes], shared_rows: Iterable[_SharedRow], execution: int
) -> Iterator[AttemptRow]:
    """`cursor` is on the table `attempts`, and `shared_rows` include all those that have the execution."""
    found: dict[int, tuple[bytes, bytes | None]] = {}
    for key, head, packed in shared_rows:
        if execution_row := _row_in(key, packed, execution):
            found[keys.unpack_pair(key[:_PAIR_BYTES])[1]] = head[rows.TEXT_LENGTH.size :], execution_row
    for key, value in cursor.iternext() if cursor.set_range(keys.pack_id(execution)) else ():
        owner, token = keys.unpack_pair(key)
        if owner != execution:
            break
        found[token] = value, None
    for token in sorted(found, reverse=True)[:MAX_ATTEMPTS]:
        value, shared = found[token]
        if shared is None:
            yield AttemptRow.unpack(value, token)
        else:
            yield attempt_of(_cached_common(value), shared)


def forget(writer: Writer, execution_keys: Sequence[bytes]) -> None:
    """Removes the shared attempts of these executions, which must be in order of id."""
    table = writer.tables.shared_attempts
    if not writer.has_rows(table):
        return
    removed = 0
    for chunk, ids in groupby(id_columns.unpack_ids(b"".join(execution_keys)), lambda number: number >> CHUNK_BITS):
        gone = set(ids)
        for key, head, packed in list(_rows_of(writer, chunk)):
            left, dropped = _without(key, packed, chunk, gone)
            removed += dropped
            if not left:
                writer.delete(table, key)
            elif dropped:
                writer.put(table, key, head + left)
    if removed:
        writer.put(writer.tables.meta, META_COUNT, keys.pack_id(count(writer) - removed))


def _rows_of(reads: Reads, chunk: int) -> Iterator[_SharedRow]:
    """Yields the key, the packed common fields and the packed executions of each row of a chunk."""
    cursor = reads.cursor(reads.tables.shared_attempts)
    for key, value in cursor.iternext() if cursor.set_range(keys.pack_id(chunk << CHUNK_BITS)) else ():
        if keys.unpack_id(key[: keys.ID_BYTES]) >> CHUNK_BITS != chunk:
            break
        size = rows.TEXT_LENGTH.size + rows.TEXT_LENGTH.unpack_from(value)[0]
        yield key, value[:size], value[size:]


def _row_in(key: bytes, packed: bytes, execution: int) -> bytes | None:
    if key[_PAIR_BYTES:] == _AS_BLOCK:
        block, execution_key = _cached_block(packed), keys.pack_id(execution)
        return block.row(execution_key) if execution_key in block else None
    return columns.row_in(columns.unpack(execution >> CHUNK_BITS, packed), execution)


def _without(key: bytes, packed: bytes, chunk: int, gone: set[int]) -> tuple[bytes, int]:
    """Removes the executions in `gone`. Returns the rest, packed (b"" if none is left), and the number removed."""
    if key[_PAIR_BYTES:] == _AS_BLOCK:
        block = blocks.ExecutionBlock(packed)
        kept = [at for at, execution in enumerate(block.ids.tolist()) if execution not in gone]
        return blocks.pack(block.executions(arrays.ints(kept))) if kept else b"", block.count - len(kept)
    segments = columns.unpack(chunk, packed)
    left = columns.without(segments, gone)
    return columns.pack(left), sum(one.count for one in segments) - sum(one.count for one in left)
