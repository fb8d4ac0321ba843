"""Stores the failed attempts of consecutive executions in one row, to make mass failures cheap. From level 2 on.

    shared_attempts: (first execution u64, token u64) -> length u16, an AttemptRow of that length with the common
        fields, then the executions as they were after the attempt (columns.pack), all from one chunk
    meta: META_COUNT -> the number of attempts in all these rows u64

The *common fields* are the outcome, the worker and the error's class. A *chunk* is an aligned range of 64 execution
ids. A row's key does not change when its first execution is removed.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.columns import CHUNK_BITS, Segment
from raftsched.store.environment import Reader
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS, AttemptRow, cut_error
from raftsched.store.executions.table import Reads
from raftsched.store.writer import Writer

META_COUNT = b"shared_attempts"


def count(reader: Reader) -> int:
    return int.from_bytes(reader.get(reader.tables.meta, META_COUNT) or b"")


def add(writer: Writer, common: AttemptRow, failed: Sequence[Segment]) -> None:
    """Stores the attempts of these failed executions. Each segment must lie within one chunk.

    The segments provide the attempt's number, times and errors, and `common` provides the other fields.
    """
    packed = common.pack()
    head = rows.TEXT_LENGTH.pack(len(packed)) + packed
    writer.put_many(
        writer.tables.shared_attempts,
        [keys.pack_id(one.first) + one.state[columns.TOKEN] for one in failed],
        [head + columns.pack([one]) for one in failed],
    )
    writer.put(writer.tables.meta, META_COUNT, keys.pack_id(count(writer) + groups.count(failed)))


def attempt_of(common: AttemptRow, execution_row: bytes) -> AttemptRow:
    """Returns an attempt from the `common` fields and the execution's row as it was right after the attempt."""
    row = rows.ExecutionRow.unpack(execution_row)
    times_ms = row.leased_ms, row.started_ms, row.ended_ms
    error = cut_error(row.error)
    return AttemptRow(row.attempt, common.outcome, *times_ms, common.worker, common.error_class, error, row.token)


def newest_first(reads: Reads, execution: int) -> Iterator[AttemptRow]:
    """Yields up to MAX_ATTEMPTS of an execution's attempts, newest first, from this table and from `attempts`."""
    found: dict[int, tuple[bytes, Segment | None]] = {}
    for key, head, segments in _rows_of(reads, execution >> CHUNK_BITS):
        for one in segments:
            if one.first <= execution < one.end:
                found[keys.unpack_pair(key)[1]] = head[rows.TEXT_LENGTH.size :], one
    cursor = reads.cursor(reads.tables.attempts)
    for key, value in cursor.iternext() if cursor.set_range(keys.pack_id(execution)) else ():
        owner, token = keys.unpack_pair(key)
        if owner != execution:
            break
        found[token] = value, None
    for token in sorted(found, reverse=True)[:MAX_ATTEMPTS]:
        value, shared = found[token]
        if shared is None:
            yield replace(AttemptRow.unpack(value), token=token)
        else:
            yield attempt_of(AttemptRow.unpack(value), *shared.part(execution, execution + 1).rows())


def forget(writer: Writer, execution_keys: Sequence[bytes]) -> None:
    """Removes the shared attempts of these executions, which must be in order of id."""
    table = writer.tables.shared_attempts
    if not writer.has_rows(table):
        return
    removed = 0
    for chunk, ids in groupby(id_columns.unpack_ids(b"".join(execution_keys)), lambda number: number >> CHUNK_BITS):
        gone = set(ids)
        for key, head, segments in list(_rows_of(writer, chunk)):
            left = [
                one.part(first, first + size)
                for one in segments
                for first, size in columns.ranges(sorted(set(range(one.first, one.end)) - gone))
            ]
            removed += groups.count(segments) - groups.count(left)
            if not left:
                writer.delete(table, key)
            elif left != segments:
                writer.put(table, key, head + columns.pack(left))
    if removed:
        writer.put(writer.tables.meta, META_COUNT, keys.pack_id(count(writer) - removed))


def _rows_of(reads: Reads, chunk: int) -> Iterator[tuple[bytes, bytes, list[Segment]]]:
    """Yields the key, the packed common fields and the segments of each row of a chunk."""
    cursor = reads.cursor(reads.tables.shared_attempts)
    for key, value in cursor.iternext() if cursor.set_range(keys.pack_id(chunk << CHUNK_BITS)) else ():
        if keys.unpack_pair(key)[0] >> CHUNK_BITS != chunk:
            break
        size = rows.TEXT_LENGTH.size + rows.TEXT_LENGTH.unpack_from(value)[0]
        yield key, value[:size], columns.unpack(chunk, value[size:])
