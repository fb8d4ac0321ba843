"""The layout of an *execution block*: the executions that one command has written, with their states and results.

    execution_blocks: number u64 -> header, ids, template, varying bytes, tails, results

* The header is `_HEADER`, and the ids take 8 bytes each.
* The executions of one command agree in most bytes of their records. The *template* is the first record. A bitmap in
  the header says which of its bytes vary, and only those are stored for each execution: about 15 of 87.
* A *record* is the fixed-size part of an execution's row, and a *tail* is the optional rest, which an unsuccessful
  attempt leaves. The block stores the ids of the executions with a tail, then each tail's numeric fields
  (rows.EXECUTION_EXTRA), and then their errors, compressed by similar_texts.py.
* The results, if there are any, are the offset u32 at which each ends, and then the results.
* A reference (values.py) stands in for a large result, or for large errors. The top bit of the result's end, or of the
  errors' size, then is set.

A *stored result* is a raftsched.v1.ResultEncoding u8 followed by what the handler returned, or b"" if there is none.
A pointer into the attempt's output may stand in for it (shared_results.py).
"""

import struct
from collections.abc import Iterator, Sequence
from functools import cached_property, lru_cache
from itertools import count, pairwise, repeat
from operator import add

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.executions import similar_texts
from raftsched.store.executions.batch import RECORD, ExecutionBatch
from raftsched.store.executions.values import REFERENCE_BYTES, Reference

# Reading one execution fetches all records of its execution block, and reading one error fetches all its errors. So a
# large batch is split. A block has at most this many executions, and packed errors of about this size.
MOST_EXECUTIONS = 512
ENOUGH_ERRORS_BYTES = 32 << 10

_WIDTH = RECORD.itemsize
_FOLDED = 16
_NONE_VARY = bytes(-(-_WIDTH // 8))
# The number of executions, the bitmap of the varying bytes, the number of tails, and the size of their errors.
_HEADER = struct.Struct(f">H{len(_NONE_VARY)}sHI")
HEADER_BYTES = _HEADER.size
_RESULT_END = np.dtype(">u4")
_IS_REFERENCE = 1 << 31
_EXTRA_BYTES = rows.EXECUTION_EXTRA.size


def split(batch: ExecutionBatch) -> Iterator[tuple[ExecutionBatch, bytes]]:
    """Splits executions into the parts that each become an execution block. Yields each with its packed errors."""
    for first in range(0, batch.ids.size, MOST_EXECUTIONS):
        whole = batch.part(first, first + MOST_EXECUTIONS)
        errors = pack_errors(whole) if whole.tails else b""
        if not errors or len(errors) <= ENOUGH_ERRORS_BYTES:
            yield whole, errors
            continue
        sizes = arrays.ints(list(map(len, map(whole.tails.get, whole.ids.tolist(), repeat(b"")))))
        # Each part is assumed to compress as well as the whole.
        packed_offsets = (sizes.cumsum() - sizes) * len(errors) // sizes.sum()
        for start, stop in arrays.runs(packed_offsets // ENOUGH_ERRORS_BYTES):
            part = whole.part(start, stop)
            yield part, pack_errors(part)


def pack(
    batch: ExecutionBatch, results: Sequence[bytes] = (), errors: bytes | None = None, sizes: Ints | None = None
) -> bytes:
    """`errors` defaults to `pack_errors(batch)`, and `sizes` to those of the results.

    The errors may be a Reference, and so may each result.
    """
    bitmap, varying = _varying_bytes(batch.records) if batch.ids.size > 1 else (_NONE_VARY, b"")
    numbers = _pack_tail_numbers(batch) if batch.tails else b""
    errors = pack_errors(batch) if errors is None else errors
    errors_size = len(errors) + _IS_REFERENCE * isinstance(errors, Reference) if errors else 0
    header = _HEADER.pack(batch.ids.size, bitmap, len(batch.tails), errors_size)
    ends = _pack_ends(results, arrays.lengths(results) if sizes is None else sizes) if any(results) else b""
    template = batch.records[:1].tobytes()
    return b"".join((header, arrays.pack(batch.ids), template, varying, numbers, errors, ends, b"".join(results)))


def _pack_ends(results: Sequence[bytes], sizes: Ints) -> bytes:
    ends = sizes.cumsum()
    if True in (sizes == REFERENCE_BYTES).tobytes():
        ends += [_IS_REFERENCE * isinstance(result, Reference) for result in results]
    return ends.astype(_RESULT_END).tobytes()


def _varying_bytes(records: Records) -> tuple[bytes, bytes]:
    matrix = records.view(np.uint8).reshape(-1, _WIDTH)
    # NumPy reduces a few long rows much faster than many short ones, so _FOLDED records are put side by side first.
    differs, flat = np.empty((-(-len(matrix) // _FOLDED), _FOLDED * _WIDTH), np.bool_), matrix.ravel()
    differs.ravel()[len(flat) - _WIDTH :] = False
    np.not_equal(flat[_WIDTH:], flat[:-_WIDTH], out=differs.ravel()[: len(flat) - _WIDTH])
    varies = np.logical_or.reduce(np.logical_or.reduce(differs).reshape(_FOLDED, _WIDTH))
    return np.packbits(varies, bitorder="little").tobytes(), matrix.compress(varies, axis=1).tobytes()


def _pack_tail_numbers(batch: ExecutionBatch) -> bytes:
    ids = sorted(batch.tails)
    return id_columns.pack_ids(ids) + b"".join([tail[:_EXTRA_BYTES] for tail in id_columns.picked(batch.tails, ids)])


def pack_errors(batch: ExecutionBatch) -> bytes:
    if not (tails := batch.tails):
        return b""
    return similar_texts.pack([tail[_EXTRA_BYTES:].decode() for tail in id_columns.picked(tails, sorted(tails))])


def summary(header: bytes) -> tuple[int, bool]:
    """Returns a block's number of executions, and whether its errors lie apart."""
    executions, _, _, errors_size = _HEADER.unpack(header)
    return executions, errors_size >= _IS_REFERENCE


def bytes_before_results(start: bytes) -> int:
    """Returns the offset that the first result would have, given the start of a packed block."""
    executions, bitmap, tails, errors_size = _HEADER.unpack_from(start)
    each = keys.ID_BYTES + len(_layout(bitmap)[0]) + _RESULT_END.itemsize
    tail_bytes = tails * (keys.ID_BYTES + _EXTRA_BYTES) + errors_size % _IS_REFERENCE
    return int(_HEADER.size + _WIDTH + executions * each + tail_bytes)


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
    """Reads a packed block. Its methods raise StoreCorrupt if it lacks the execution that they are asked for.

    `value` may be cut off at `bytes_before_results`, or later.
    """

    def __init__(self, value: bytes) -> None:
        self.value = value
        self.count: int
        self.count, bitmap, self._tail_count, errors_size = _HEADER.unpack_from(value)
        self._varying, self._origins = _layout(bitmap)
        # The offset of each part.
        self._template_at = _HEADER.size + keys.ID_BYTES * self.count
        self._varying_at = self._template_at + _WIDTH
        self._tails_at = self._varying_at + len(self._varying) * self.count
        self._extras_at = self._tails_at + keys.ID_BYTES * self._tail_count
        self._errors_at = self._extras_at + _EXTRA_BYTES * self._tail_count
        self._results_at = self._errors_at + errors_size % _IS_REFERENCE
        if self._results_at > len(value):
            raise StoreCorrupt(f"a block of executions has {len(value)} bytes, which contradicts its header")
        errors = value[self._errors_at : self._results_at]
        self.errors_reference = Reference(errors) if errors_size & _IS_REFERENCE else None
        # If the errors lie apart, this is None until BlockReader has read them. Only tails need them.
        self.packed_errors = None if self.errors_reference else errors

    def __contains__(self, execution_key: bytes) -> bool:
        return self._find(execution_key, _HEADER.size, self._template_at) is not None

    def has_tail(self, execution_key: bytes) -> bool:
        return self._find(execution_key, self._tails_at, self._extras_at) is not None

    def key_at(self, position: int) -> bytes:
        at = _HEADER.size + keys.ID_BYTES * position
        return self.value[at : at + keys.ID_BYTES]

    @cached_property
    def ids(self) -> Ints:
        return arrays.unpack(self.value[_HEADER.size : self._template_at])

    def executions(self, positions: Ints) -> ExecutionBatch:
        """Returns the executions at these positions of `ids`."""
        return self._decoded.take(positions)

    def executions_that_have_no_tail(self) -> ExecutionBatch:
        """Returns the executions whose records are their whole rows."""
        with_tails = arrays.unpack(self.value[self._tails_at : self._extras_at])
        found = self._records_only
        return found.where(~arrays.is_among(self.ids, with_tails)) if self._tail_count else found

    @cached_property
    def _records_only(self) -> ExecutionBatch:
        """All executions of the block. Their tails are not decoded."""
        value = self.value
        records = bytearray(value[self._template_at : self._varying_at]) * self.count
        varying = np.frombuffer(value[self._varying_at : self._tails_at], np.uint8).reshape(self.count, -1)
        np.frombuffer(records, np.uint8).reshape(-1, _WIDTH)[:, self._varying] = varying
        return ExecutionBatch(self.ids, np.frombuffer(records, RECORD), {})

    @cached_property
    def _decoded(self) -> ExecutionBatch:
        value = self.value
        extras = id_columns.split(value[self._extras_at : self._errors_at], _EXTRA_BYTES)
        tails = map(add, extras, self._errors.all(self._tail_count)) if extras else ()
        with_tails = id_columns.unpack_ids(value[self._tails_at : self._extras_at])
        return ExecutionBatch(self.ids, self._records_only.records, dict(zip(with_tails, tails, strict=True)))

    def executions_with(self, wanted: Ints, *, tails: bool = True) -> ExecutionBatch:
        """Returns the executions with these ids, in this order."""
        decoded = self._decoded if tails else self._records_only
        # A scan usually wants a contiguous part of the execution block, which needs neither a sort nor a copy.
        start = self.position(keys.pack_id(wanted.item(0)))
        if self.ids[start : start + len(wanted)].tobytes() == wanted.tobytes():
            return decoded.part(start, start + len(wanted))
        return decoded.take(self.positions(wanted))

    def positions(self, wanted: Ints) -> Ints:
        ids = self.ids
        order = ids.argsort(kind="stable")
        found: Ints = order.take(ids[order].searchsorted(wanted), mode="clip")
        if np.count_nonzero(ids[found] != wanted):
            raise StoreCorrupt("an execution is not in the block that it points to")
        return found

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

    @cached_property
    def _result_ends(self) -> tuple[int, ...]:
        """The stored end of each result. It is empty if the block has no results."""
        has_results = self._results_at < len(self.value)
        return struct.unpack_from(f">{self.count}I", self.value, self._results_at) if has_results else ()

    def result_place(self, position: int) -> tuple[int, int, bool]:
        """Returns the offsets at which a result starts and stops in the whole block, and whether it is a reference."""
        if not (ends := self._result_ends):
            return self._results_at, self._results_at, False
        first_at = self._results_at + _RESULT_END.itemsize * self.count
        start, end = ends[position - 1] if position else 0, ends[position]
        return first_at + start % _IS_REFERENCE, first_at + end % _IS_REFERENCE, end >= _IS_REFERENCE

    def result_places(self, positions: Ints) -> tuple[Ints, Ints, Mask]:
        """Like `result_place`, for each position."""
        ends = np.zeros(self.count + 1, np.int64)
        if self._results_at < len(self.value):
            ends[1:] = np.frombuffer(self.value, _RESULT_END, self.count, self._results_at)
        offsets = ends % _IS_REFERENCE + (self._results_at + _RESULT_END.itemsize * self.count)
        return offsets[positions], offsets[1:][positions], ends[1:][positions] >= _IS_REFERENCE

    def results(self, whole: bytes) -> list[bytes]:
        """Returns each execution's stored result or its Reference, given the whole packed block."""
        if not self._result_ends:
            return [b""] * self.count
        places = map(self.result_place, range(self.count))
        return [Reference(whole[start:stop]) if is_apart else whole[start:stop] for start, stop, is_apart in places]

    @property
    def has_result_references(self) -> bool:
        return max(self._result_ends, default=0) >= _IS_REFERENCE

    @property
    def largest_result_bytes(self) -> int:
        """The size of the largest result inside the block."""
        return max([(end - start) % _IS_REFERENCE for start, end in pairwise((0, *self._result_ends))], default=0)

    @property
    def size_bytes(self) -> int:
        """The size of the whole block, without the values that lie apart."""
        return self.result_place(self.count - 1)[1]

    @property
    def errors_bytes(self) -> int:
        """The size of the packed errors, wherever they lie."""
        return self.errors_reference.value_bytes if self.errors_reference else self._results_at - self._errors_at

    @cached_property
    def _errors(self) -> similar_texts.Texts:
        assert self.packed_errors is not None
        return similar_texts.Texts(self.packed_errors)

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
