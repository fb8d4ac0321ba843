"""The layout of the ready queue's rows. Each is a run: some executions of one lane, in order of id.

    (lane, first execution u64) -> count u32, ready_ms u64, then every id u64 unless the ids are consecutive

Runs of level 1 end after the count, so their ids are always consecutive.
"""

from collections.abc import Iterator, Sequence

import lmdb

from raftsched.store import keys
from raftsched.store.cursors import seek_back

RUN_COUNT, RUN_READY_MS, RUN_IDS = slice(0, 4), slice(4, 12), slice(12, None)
# A lease rewrites the rest of a run, so lists are short.
MOST_LISTED = 128
# A run lists executions of one Fire, so its ids lie closer together than this.
_WIDEST = 1 << 14


def pack(prefix: bytes, ids: Sequence[int], stamp: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The keys and values of runs with these ascending ids. `prefix` ends with the lane, and `stamp` is ready_ms."""
    if ids and ids[-1] - ids[0] < len(ids):
        yield prefix + keys.pack_id(ids[0]), keys.pack_small_id(len(ids)) + stamp
        return
    for at in range(0, len(ids), MOST_LISTED):
        listed = ids[at : at + MOST_LISTED]
        yield prefix + keys.pack_id(listed[0]), keys.pack_small_id(len(listed)) + stamp + keys.pack_ids(listed)


def ids_of(key: bytes, value: bytes) -> Sequence[int]:
    first = int.from_bytes(key[keys.RUN_FIRST])
    return keys.unpack_ids(value[RUN_IDS]) or range(first, first + int.from_bytes(value[RUN_COUNT]))


def rest_of(key: bytes, value: bytes, taken: int) -> tuple[bytes, bytes]:
    """The key and value of a run without its first executions. Some must stay."""
    listed = value[RUN_IDS.start + taken * keys.ID_BYTES :]
    first = listed[: keys.ID_BYTES] or keys.pack_id(int.from_bytes(key[keys.RUN_FIRST]) + taken)
    count = keys.pack_small_id(int.from_bytes(value[RUN_COUNT]) - taken)
    return key[: keys.RUN_FIRST.start] + first, count + value[RUN_READY_MS] + listed


def find(cursor: "lmdb.Cursor[bytes]", prefix: bytes, execution: int) -> tuple[bytes, bytes] | None:
    """The run that holds an execution. It is the nearest, unless others have come to the lane between its ids."""
    if seek_back(cursor, prefix + keys.pack_id(execution)):
        for key, value in cursor.iterprev():
            if not key.startswith(prefix):
                break
            if execution in (ids := ids_of(key, value)):
                return key, value
            if execution - ids[0] >= _WIDEST:
                break
    return None
