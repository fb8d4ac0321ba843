"""The layout of an *execution block*: the executions that one command has written, with their states and results.

    execution_blocks: number u64 -> header, ids, template, varying bytes, tails, results

* The header is `_HEADER`, and the ids take 8 bytes each.
* The executions of one command agree in most bytes of their records. The *template* is the first record. A bitmap in
  the header says which of its bytes vary, and only those are stored for each execution: about 15 of 87.
* A *record* is the fixed-size part of an execution's row, and a *tail* is the optional rest, which an unsuccessful
  attempt leaves. The block stores the ids of the executions with a tail, then each tail's numeric fields
  (rows.EXECUTION_EXTRA), and then their errors, compressed by similar_texts.py.
* The results, if there are any, are the offset u32 at which each ends, and then the results.

A *stored result* is a raftsched.v1.ResultEncoding u8 followed by what the handler returned, or b"" if there is none.
"""

import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from itertools import accumulate, count, pairwise, repeat
from operator import add

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions import similar_texts
from raftsched.store.executions.batch import RECORD, ExecutionBatch

# Reading one execution fetches its whole execution block, so a large batch is split. A block has at most this many
# executions, and ends with the execution that takes its tails and results past this size.
MOST_EXECUTIONS = 512
ENOUGH_BYTES = 64 << 10
# Tails count for this many times less, because the errors of a batch are mostly alike and compress well.
_TAIL_COMPRESSION = 4

_WIDTH = RECORD.itemsize
_FOLDED = 16
_NONE_VARY = bytes(-(-_WIDTH // 8))
# The number of executions, the bitmap of the varying bytes, the number of tails, and the size of their errors.
_HEADER = struct.Struct(f">H{len(_NONE_VARY)}sHI")
_RESULT_END = np.dtype(">u4")
_EXTRA_BYTES = rows.EXECUTION_EXTRA.size


def split(batch: ExecutionBatch, results: Sequence[bytes]) -> Iterator[tuple[ExecutionBatch, Sequence[bytes]]]:
    """Splits executions into the parts that each become an execution block. `results` is parallel to them, or empty."""
    result_bytes, tail_bytes = sum(map(len, results)), sum(map(len, batch.tails.values()))
    starts: Sequence[int] = range(0, len(batch), MOST_EXECUTIONS)
    if result_bytes + tail_bytes // _TAIL_COMPRESSION > ENOUGH_BYTES:
        sizes = arrays.ints(list(map(len, map(batch.tails.get, batch.ids.tolist(), repeat(b""))))) // _TAIL_COMPRESSION
        sizes += arrays.ints(list(map(len, results))) if results else 0
        starts = sorted({*starts, *arrays.run_starts((sizes.cumsum() - sizes) // ENOUGH_BYTES).tolist()})
    for start, stop in pairwise([*starts, len(batch)]):
        yield batch.part(start, stop), results[start:stop]


def pack(batch: ExecutionBatch, results: Sequence[bytes] = ()) -> bytes:
    records = batch.records.tobytes()
    bitmap, varying = _varying_bytes(records) if len(batch) > 1 else (_NONE_VARY, b"")
    numbers, errors = _pack_tails(batch.tails) if batch.tails else (b"", b"")
    header = _HEADER.pack(len(batch), bitmap, len(batch.tails), len(errors))
    ends = struct.pack(f">{len(results)}I", *accumulate(map(len, results))) if any(results) else b""
    return b"".join((header, arrays.pack(batch.ids), records[:_WIDTH], varying, numbers, errors, ends, *results))


def _varying_bytes(records: bytes) -> tuple[bytes, bytes]:
    matrix = np.frombuffer(records, np.uint8).reshape(-1, _WIDTH)
    # NumPy reduces a few long rows much faster than many short ones, so _FOLDED records are put side by side first.
    differs, flat = np.zeros((-(-len(matrix) // _FOLDED), _FOLDED * _WIDTH), np.bool_), matrix.ravel()
    np.not_equal(flat[_WIDTH:], flat[:-_WIDTH], out=differs.ravel()[: len(flat) - _WIDTH])
    varies = np.logical_or.reduce(np.logical_or.reduce(differs).reshape(_FOLDED, _WIDTH))
    return np.packbits(varies, bitorder="little").tobytes(), matrix.compress(varies, axis=1).tobytes()


def _pack_tails(tails: Mapping[int, bytes]) -> tuple[bytes, bytes]:
    ids = sorted(tails)
    ordered = id_columns.picked(tails, ids)
    numbers = id_columns.pack_ids(ids) + b"".join([tail[:_EXTRA_BYTES] for tail in ordered])
    return numbers, similar_texts.pack([tail[_EXTRA_BYTES:].decode() for tail in ordered])


@lru_cache(maxsize=4_096)
def _layout(bitmap: bytes) -> tuple[list[int], bytes]:
    """Returns the offsets of the varying bytes, and the origin of each byte of a record.

    A record is rebuilt from the concatenation of the template and the execution's varying bytes. A byte's *origin* is
    its offset in that concatenation.
    """
    bits, following = int.from_bytes(bitmap, "little"), count(_WIDTH)
    origins = bytes(next(following) if bits >> at & 1 else at for at in range(_WIDTH))
    return [at for at, origin in enumerate(origins) if origin != at], origins


class ExecutionBlock:
    """Reads a packed block. Its methods raise StoreCorrupt if it lacks the execution that they are asked for."""

    def __init__(self, value: bytes) -> None:
        self.value = value
        self.count: int
        self.count, bitmap, self._tail_count, errors_bytes = _HEADER.unpack_from(value)
        self._varying, self._origins = _layout(bitmap)
        # The offset of each part.
        self._template_at = _HEADER.size + keys.ID_BYTES * self.count
        self._varying_at = self._template_at + _WIDTH
        self._tails_at = self._varying_at + len(self._varying) * self.count
        self._extras_at = self._tails_at + keys.ID_BYTES * self._tail_count
        self._errors_at = self._extras_at + _EXTRA_BYTES * self._tail_count
        self._results_at = self._errors_at + errors_bytes
        if self._results_at > len(value):
            raise StoreCorrupt(f"a block of executions has {len(value)} bytes, which contradicts its header")

    def __contains__(self, execution_key: bytes) -> bool:
        return self._find(execution_key, _HEADER.size, self._template_at) is not None

    @cached_property
    def ids(self) -> Ints:
        return arrays.unpack(self.value[_HEADER.size : self._template_at])

    def executions(self, positions: Ints) -> ExecutionBatch:
        """Returns the executions at these positions of `ids`."""
        return self._decoded.take(positions)

    @cached_property
    def _decoded(self) -> ExecutionBatch:
        value = self.value
        records = bytearray(value[self._template_at : self._varying_at]) * self.count
        varying = np.frombuffer(value[self._varying_at : self._tails_at], np.uint8).reshape(self.count, -1)
        np.frombuffer(records, np.uint8).reshape(-1, _WIDTH)[:, self._varying] = varying
        extras = id_columns.split(value[self._extras_at : self._errors_at], _EXTRA_BYTES)
        tails = map(add, extras, self._errors.all(self._tail_count)) if extras else ()
        with_tails = id_columns.unpack_ids(value[self._tails_at : self._extras_at])
        return ExecutionBatch(self.ids, np.frombuffer(records, RECORD), dict(zip(with_tails, tails, strict=True)))

    def executions_with(self, wanted: Ints) -> ExecutionBatch:
        """Returns the executions with these ids, in this order."""
        ids = self.ids
        # A scan usually wants a contiguous part of the execution block, which needs neither a sort nor a copy.
        start = self.position(keys.pack_id(wanted.item(0)))
        if ids[start : start + len(wanted)].tobytes() == wanted.tobytes():
            return self._decoded.part(start, start + len(wanted))
        order = ids.argsort(kind="stable")
        found = order.take(ids[order].searchsorted(wanted), mode="clip")
        if np.count_nonzero(ids[found] != wanted):
            raise StoreCorrupt("an execution is not in the block that it points to")
        return self.executions(found)

    def position(self, execution_key: bytes) -> int:
        found = self._find(execution_key, _HEADER.size, self._template_at)
        if found is None:
            raise StoreCorrupt(f"execution {keys.unpack_id(execution_key)} is not in the block that it points to")
        return found

    def row(self, execution_key: bytes) -> bytes:
        value, width = self.value, len(self._varying)
        own_at = self._varying_at + width * self.position(execution_key)
        source = value[self._template_at : self._varying_at] + value[own_at : own_at + width]
        # `translate` replaces each origin with the byte at that offset. Its table must have 256 bytes.
        record = self._origins.translate(source.ljust(256))
        tail = self._find(execution_key, self._tails_at, self._extras_at) if self._tail_count else None
        return record if tail is None else record + self._tail(tail)

    def result(self, position: int) -> bytes:
        """Returns the stored result of the execution at this position."""
        if self._results_at == len(self.value):
            return b""
        ends = np.frombuffer(self.value, _RESULT_END, self.count, self._results_at)
        first_at = self._results_at + ends.nbytes
        return self.value[first_at + (ends.item(position - 1) if position else 0) : first_at + ends.item(position)]

    @cached_property
    def _errors(self) -> similar_texts.Texts:
        return similar_texts.Texts(self.value[self._errors_at : self._results_at])

    def _tail(self, position: int) -> bytes:
        at = self._extras_at + _EXTRA_BYTES * position
        return self.value[at : at + _EXTRA_BYTES] + self._errors.text(position)

    def _find(self, execution_key: bytes, start: int, stop: int) -> int | None:
        """Returns the position of an id in the column between these offsets."""
        at = self.value.find(execution_key, start, stop)
        # A match may straddle two ids.
        while at >= 0 and (at - start) % keys.ID_BYTES:
            at = self.value.find(execution_key, at + 1, stop)
        return (at - start) // keys.ID_BYTES if at >= 0 else None
