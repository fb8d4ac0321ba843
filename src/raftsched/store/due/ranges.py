"""The layout of the due index: one sorted sequence of records, which is cut into rows of bounded size.

* An *entry* is a waiting job or a retry. It has a key (`keys.due`) and a type (`rows.DUE_FIRST` and so on).
* A *due range* is one record: an entry's key, its type and a count. It stands for that many entries of one shard, type
  and due time, with consecutive job ids. The execution ids of retries are consecutive too. Scattered jobs have a range
  each.
* A *chunk* is up to CHUNK_RANGES packed ranges of one shard, and is stored as one row. The row's key is the beginning
  of the chunk, which is the key of its first entry, and the row's value is the rest.

Invariant: the chunks in key order list every entry once, in key order.

Rows that earlier releases wrote may be chunks of one range that omit a count of 1.
"""

# The due index is a sorted array of exact times. Buckets of one second would fire jobs either early or up to a second
# late, so the index has milliseconds. With a row for each job, every tick would delete one row and insert another, so
# each shard is a sorted array, stored in small chunks. The price: rewriting a chunk takes two to three times the CPU
# time of inserting a row, which shows if all of a command's jobs land in different chunks.

import struct
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records

DUE_RANGE = np.dtype(
    [("shard", ">u2"), ("due_ms", ">i8"), ("execution", ">i8"), ("job", ">i8"), ("entry_type", "u1"), ("size", "u1")]
)
RANGE_BYTES = DUE_RANGE.itemsize
_DUE_RANGE = struct.Struct(">HQQQcB")
# Four full chunks fit into one LMDB page. Changing one entry rewrites its whole chunk, but LMDB copies a whole page for
# any change anyway.
CHUNK_RANGES = 32
ONE_ENTRY = b"\x01"
# Slices of a chunk's bytes that give the type of each range, and the number of entries in each range.
ENTRY_TYPES, SIZES = slice(keys.DUE_BYTES, None, RANGE_BYTES), slice(keys.DUE_BYTES + 1, None, RANGE_BYTES)
# An entry's *position* is its key without the shard. Entries of different shards fire in the order of their positions.
POSITION = slice(keys.DUE_SHARD.stop, keys.DUE_BYTES)

# Ranges as byte strings, which sort in key order. NumPy also copies strings much faster than records with fields.
Packed = NDArray[np.bytes_]
PACKED = np.dtype(f"S{RANGE_BYTES}")
# The same bytes, which sort in the same order, but faster.
_OPAQUE = np.dtype(f"V{RANGE_BYTES}")
_KEY = np.dtype({"names": ["key"], "formats": [f"V{keys.DUE_BYTES}"], "itemsize": RANGE_BYTES})


class DueRange(NamedTuple):
    """One record of DUE_RANGE, for readers that look at few. `execution` is 0 unless the entries are retries."""

    shard: int
    due_ms: int
    execution: int
    job: int
    entry_type: bytes
    size: int

    @property
    def jobs(self) -> range:
        return range(self.job, self.job + self.size)

    def key_of(self, job: int) -> bytes:
        return keys.due(job, self.due_ms, self.execution and self.execution + job - self.job)


def chunk_of(key: bytes, value: bytes) -> bytes:
    return key + value if len(value) > rows.DUE_COUNT else key + value + ONE_ENTRY


def each(chunk: bytes) -> Iterator[DueRange]:
    return map(DueRange._make, _DUE_RANGE.iter_unpack(chunk))


def position_at(due_ms: int, job: int = 0) -> bytes:
    return keys.due(job, due_ms)[POSITION]


def pack(jobs: Ints, due_ms: Ints, executions: Ints, entry_types: Ints) -> Packed:
    """Returns the ranges of these entries, in the given order. Only successive entries can share a range."""
    # Both constants are powers of two, and NumPy masks several times faster than it takes a remainder.
    is_first = jobs & (keys.ADJACENT_IDS - 1) == 0
    is_first[:1] = True
    if len(jobs) > 1:
        is_first[1:] |= (
            (jobs[1:] != jobs[:-1] + 1)
            | (due_ms[1:] != due_ms[:-1])
            | (executions[1:] != executions[:-1] + (executions[:-1] != 0))
            | (entry_types[1:] != entry_types[:-1])
        )
    starts = is_first.nonzero()[0]
    found = np.empty(len(starts), DUE_RANGE)
    found["job"] = first_jobs = jobs[starts]
    found["shard"] = first_jobs // keys.ADJACENT_IDS & (keys.SHARDS - 1)
    found["due_ms"], found["execution"], found["entry_type"] = due_ms[starts], executions[starts], entry_types[starts]
    found["size"] = arrays.run_lengths(starts, len(jobs))
    return found.view(PACKED)


class Entries(NamedTuple):
    """Entries as parallel arrays, in the order of the arguments of `pack`."""

    jobs: Ints
    due_ms: Ints
    executions: Ints
    entry_types: Ints

    def at(self, positions: Ints | arrays.Mask | slice) -> "Entries":
        return Entries(*(column[positions] for column in self))

    def due_keys(self) -> list[bytes]:
        found = np.empty(len(self.jobs), DUE_RANGE)
        found["shard"] = self.jobs // keys.ADJACENT_IDS % keys.SHARDS
        found["due_ms"], found["execution"], found["job"] = self.due_ms, self.executions, self.jobs
        due_keys: list[bytes] = found.view(_KEY)["key"].tolist()
        return due_keys


NO_ENTRIES = Entries(*[arrays.ints(())] * len(Entries._fields))


def unpack(ranges: Records) -> Entries:
    """Returns the entries of these ranges, in the same order."""
    firsts = Entries(*(ranges[field].astype(np.int64) for field in ("job", "due_ms", "execution", "entry_type")))
    sizes = arrays.ints(ranges["size"])
    if not np.count_nonzero(sizes != 1):
        return firsts
    jobs, due_ms, executions, entry_types = (column.repeat(sizes) for column in firsts)
    offsets = arrays.id_range(0, len(jobs)) - (sizes.cumsum() - sizes).repeat(sizes)
    return Entries(jobs + offsets, due_ms, executions + offsets * (executions != 0), entry_types)


def firing_order(ranges: Records) -> Ints:
    """Returns the indexes that sort ranges by position."""
    order: Ints = np.lexsort([arrays.ints(ranges[field]) for field in ("job", "execution", "due_ms")])
    return order


def merged(*parts: Packed) -> Packed:
    """Returns all ranges in key order. It is fastest if each part is sorted."""
    found = np.concatenate(parts)
    found.view(_OPAQUE).sort(kind="stable")
    return found
