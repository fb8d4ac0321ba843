"""Reads, appends, rewrites and frees execution blocks (blocks.py), with the values that lie apart (values.py).

    block_references: block u64 -> the number of its records that still have a pointer u64

A block has a row there only while it holds *garbage*: records of executions that have since changed or been deleted.
The block is deleted with its last reference. If some executions stay, `compact` rewrites it without the garbage.

A changed pointer first goes into a log, which a checkpoint later merges into the pointer pages (pointers.py). The
execution's old record becomes garbage only at that checkpoint. Invariant: no entry of the log points to a block with
garbage, because the blocks that the log points to were all written after the last checkpoint.
"""

from collections.abc import Mapping, Sequence
from itertools import compress
from operator import attrgetter, not_

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Records
from raftsched.store.checksums.layout import CHUNK_BYTES
from raftsched.store.environment import Reads
from raftsched.store.executions import blocks, values
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.blocks import ExecutionBlock
from raftsched.store.executions.pointers import STATUS_BITS, Pointers
from raftsched.store.executions.values import Reference
from raftsched.store.writer import Writer

# A stored result of up to this size stays in its block, and so do the packed errors of all its records.
INLINE_RESULT_BYTES, INLINE_ERRORS_BYTES = 64, 512
# The work of a slice is counted in records. Rewriting a block has this fixed cost, and so many bytes count as a record.
BLOCK_COST, BYTES_PER_RECORD = 64, 512

# What can be said about a stored result without reading it. It `is_apart` if the block has only its Reference.
RESULT_SUMMARY = np.dtype([("size_bytes", np.int64), ("is_apart", np.bool_), ("has_value", np.bool_)])

# So much of a large row is on its first page.
_FIRST_PAGE_BYTES = CHUNK_BYTES
_CACHED_BLOCKS = 24
# Freeing blocks may wait for the disk at each, and can be preempted only after this many.
_BLOCKS_AT_ONCE = 32
# The size of the writer's cache for single rows, and what a block takes in it beyond its bytes.
_ROW_CACHE_BYTES, _OBJECT_BYTES = 16 << 20, 1_024


class BlockReader:
    """Reads only the needed parts of a block, even of a whole block (repacking.py), with all its results."""

    def __init__(self, reads: Reads) -> None:
        self._reads = reads

    def get(self, number: int) -> ExecutionBlock:
        """Returns a block without reading its results, or errors that lie apart."""
        value = self._records_part(number)
        # Consecutive reads often need the same few blocks. A cached block may be outdated by a write, so its bytes are
        # compared.
        cached: dict[int, ExecutionBlock] = self._reads.shared.setdefault(ExecutionBlock, {})
        if (block := cached.get(number)) is None or block.value != value:
            if len(cached) >= _CACHED_BLOCKS:
                cached.clear()
            block = cached[number] = ExecutionBlock(value)
        return block

    def _records_part(self, number: int) -> bytes:
        value = self._part(number, 0, _FIRST_PAGE_BYTES)
        if len(value) == _FIRST_PAGE_BYTES and (needed := blocks.bytes_before_results(value)) > len(value):
            value += self._part(number, len(value), needed)
        return value

    def with_errors(self, block: ExecutionBlock) -> ExecutionBlock:
        """Reads the block's errors if they lie apart, so that it can return tails."""
        if block.errors_reference and block.packed_errors is None:
            block.packed_errors = values.read(self._reads, block.errors_reference)
        return block

    def rows(self, number: int, execution_keys: Sequence[bytes]) -> list[bytes]:
        block = self.get(number)
        if block.errors_reference and any(map(block.has_tail, execution_keys)):
            self.with_errors(block)
        return list(map(block.row, execution_keys))

    def result(self, number: int, execution_key: bytes) -> bytes:
        """Returns a stored result, or its Reference."""
        block = self.get(number)
        start, stop, is_reference = block.result_place(block.position(execution_key))
        found = self._between(number, block, start, stop)
        return Reference(found) if is_reference else found

    def result_bytes(self, number: int, execution_key: bytes) -> int:
        block = self.get(number)
        start, stop, is_reference = block.result_place(block.position(execution_key))
        return Reference(self._between(number, block, start, stop)).value_bytes if is_reference else stop - start

    def result_summaries(self, number: int, ids: Ints) -> Records:
        """Returns the RESULT_SUMMARY of each of these executions."""
        block, found = self._get_undecoded(number), np.empty(len(ids), RESULT_SUMMARY)
        starts, stops, is_apart = block.result_places(block.positions(ids))
        sizes = stops - starts
        has_value = sizes > 1
        # A result of one byte has only its encoding, and has no value if that is 0.
        if len(unclear := (is_apart | (sizes == 1)).nonzero()[0]):
            first = arrays.smallest(starts[unclear])
            part = self._between(number, block, first, arrays.largest(stops[unclear]))
            has_value[unclear] |= np.frombuffer(part, np.uint8)[starts[unclear] - first] != 0
            places = zip((starts[is_apart] - first).tolist(), (stops[is_apart] - first).tolist(), strict=True)
            sizes[is_apart] = [Reference(part[start:stop]).value_bytes for start, stop in places]
        found["size_bytes"], found["is_apart"], found["has_value"] = sizes, is_apart, has_value
        return found

    def _get_undecoded(self, number: int) -> ExecutionBlock:
        """Like `get`, for a caller that decodes neither all records nor any errors."""
        return self.get(number)

    def results(self, number: int, block: ExecutionBlock) -> list[bytes]:
        """Returns the stored result, or its Reference, of each of the block's executions."""
        if len(block.value) < _FIRST_PAGE_BYTES:
            # `_records_part` has read all of it.
            return block.results(block.value)
        return block.results(self._between(number, block, 0, block.size_bytes))

    def _between(self, number: int, block: ExecutionBlock, start: int, stop: int) -> bytes:
        return block.value[start:stop] if stop <= len(block.value) else self._part(number, start, stop)

    def _part(self, number: int, start: int, stop: int) -> bytes:
        found = self._reads.get_part(self._reads.tables.execution_blocks, keys.pack_id(number), start, stop)
        if found is None:
            raise StoreCorrupt(f"block {number} of the executions is missing")
        return found


class BlockWriter(BlockReader):
    """Changes blocks, on the core thread. It reads the pointers, but never changes them."""

    def __init__(self, writer: Writer, pointers: Pointers) -> None:
        super().__init__(writer)
        self._writer = writer
        self._pointers = pointers
        self._table, self._references = writer.tables.execution_blocks, writer.tables.block_references
        # The highest number in the table, or 0 if it is empty. `_put_row` and `_delete_rows` keep it current.
        self.newest = self._find_newest()
        # Until a backlog is in the execution cache, a fair lease reads one row each from about as many blocks as there
        # are tenants, and the next lease reads the same blocks. So do the slices that remove a backlog in order of id.
        # This caches them. Invariant: `_put_row` and `_delete_rows` drop the block they change.
        self._row_cache: dict[int, ExecutionBlock] = {}
        # The bytes that have entered that cache since it was last emptied.
        self._row_cache_bytes = 0

    def rows(self, number: int, execution_keys: Sequence[bytes]) -> list[bytes]:
        block = self._get_undecoded(number)
        return super().rows(number, execution_keys) if block.errors_bytes else list(map(block.row, execution_keys))

    def _get_undecoded(self, number: int) -> ExecutionBlock:
        if (block := self._row_cache.get(number)) is None:
            # The object is not that of `get`, whose users decode all its records into memory.
            block = ExecutionBlock(self._records_part(number))
            if self._row_cache_bytes > _ROW_CACHE_BYTES:
                self._row_cache, self._row_cache_bytes = {}, 0
            self._row_cache[number] = block
            self._row_cache_bytes += len(block.value) + keys.ID_BYTES * block.count + _OBJECT_BYTES
        return block

    def _find_newest(self) -> int:
        cursor = self._writer.cursor(self._table)
        return keys.unpack_id(cursor.key()) if cursor.last() else 0

    def append(self, batch: ExecutionBatch, results: Sequence[bytes], *, after: int) -> Ints:
        """Writes new blocks, with numbers above `after` and all others. Returns the executions' new pointers."""
        pointers, start = batch["status"], 0
        for number, (part, errors) in enumerate(blocks.split(batch), max(after, self.newest) + 1):
            stop = start + part.ids.size
            self.put(number, part, results[start:stop], errors)
            pointers[start:stop] += number << STATUS_BITS
            start = stop
        return pointers

    def put(self, number: int, batch: ExecutionBatch, results: Sequence[bytes], errors: bytes) -> None:
        """Writes a block. `results` is empty or parallel to `batch`, and `errors` is from `blocks.pack_errors`."""
        sizes = arrays.lengths(results) if results else None
        if sizes is not None and arrays.largest(sizes) > INLINE_RESULT_BYTES:
            results, sizes = values.store_large(self._writer, results, INLINE_RESULT_BYTES), None
        if errors:
            (errors,) = values.store_large(self._writer, [errors], INLINE_ERRORS_BYTES)
        self._put_row(number, blocks.pack(batch, results, errors, sizes))

    def _put_row(self, number: int, packed: bytes) -> None:
        self._writer.put(self._table, keys.pack_id(number), packed)
        self._row_cache.pop(number, None)
        self.newest = max(self.newest, number)

    def delete(self, number: int, errors_reference: Reference | None) -> None:
        self._writer.delete(self._references, keys.pack_id(number))
        self._delete_rows([number])
        self._delete_errors(errors_reference)

    def delete_all(self, by_number: Mapping[int, ExecutionBlock]) -> None:
        """Like calling `delete` for each block."""
        has_garbage = any(self._writer.get_each(self._references, map(keys.pack_id, by_number)))
        if has_garbage or any(map(attrgetter("errors_reference"), by_number.values())):
            for number, block in by_number.items():
                self.delete(number, block.errors_reference)
        else:
            self._delete_rows([*by_number])

    def _delete_rows(self, numbers: Sequence[int]) -> None:
        if not numbers:
            return
        self._writer.delete_each(self._table, [*map(keys.pack_id, numbers)])
        for number in filter(self._row_cache.__contains__, numbers):
            del self._row_cache[number]
        if self.newest in numbers:
            self.newest = self._find_newest()

    def _delete_errors(self, reference: Reference | None) -> None:
        if reference:
            values.delete(self._writer, [reference])

    def delete_results(self, ids: Ints) -> None:
        """Deletes the results that these executions have apart. The executions must be deleted or replaced next."""
        if not self._writer.has_rows(self._writer.tables.execution_values):
            return
        references = []
        for number, positions in arrays.positions_by_value(self._pointers.get_many(ids) >> STATUS_BITS):
            if number and (block := self.get(number)).has_result_references:
                whole = self._between(number, block, 0, block.size_bytes)
                places = map(block.result_place, block.positions(ids[positions]).tolist())
                references += [Reference(whole[start:stop]) for start, stop, is_reference in places if is_reference]
        values.delete(self._writer, references)

    def unreference(self, dropped: Ints) -> None:
        """Turns the records of these former pointers into garbage."""
        counts = arrays.counts_by_value(dropped >> STATUS_BITS)
        numbers = [*counts]
        for start in range(0, len(numbers), _BLOCKS_AT_ONCE):
            self._unreference(numbers[start : start + _BLOCKS_AT_ONCE], counts)

    def _unreference(self, numbers: Sequence[int], counts: Mapping[int, int]) -> None:
        block_keys = [*map(keys.pack_id, numbers)]
        references = self._writer.get_each(self._references, block_keys)
        without_garbage = [*compress(block_keys, map(not_, references))]
        found = self._writer.get_starts(self._table, without_garbage, blocks.HEADER_BYTES)
        headers = dict(zip(without_garbage, found, strict=True))
        # The digest depends on the order of writes, so these are deleted before any other write.
        emptied: list[int] = []
        for number, key, stored in zip(numbers, block_keys, references, strict=True):
            if stored:
                live, has_other_rows = keys.unpack_id(stored), True
            elif header := headers[key]:
                live, has_other_rows = blocks.summary(header)
            else:
                raise StoreCorrupt(f"block {number} of the executions is missing")
            if live == counts[number] and not has_other_rows:
                emptied.append(number)
                continue
            self._delete_rows(emptied)
            emptied = []
            if live > counts[number]:
                self._writer.put(self._references, key, keys.pack_id(live - counts[number]))
            else:
                _, has_errors_apart = blocks.summary(self._part(number, 0, blocks.HEADER_BYTES))
                self.delete(number, self.get(number).errors_reference if has_errors_apart else None)
        self._delete_rows(emptied)

    def live_positions(self, number: int, block: ExecutionBlock) -> Sequence[int]:
        """Returns the positions of the records that are not garbage."""
        if self._writer.get(self._references, keys.pack_id(number)) is None:
            return range(block.count)
        found: list[int] = (self._pointers.in_pages(block.ids) >> STATUS_BITS == number).nonzero()[0].tolist()
        return found

    def compact(self, limit: int, after: int = 0) -> int | None:
        """Rewrites the blocks with garbage whose numbers follow `after`, for the work of about `limit` records.

        Returns the number after which to continue, or None if no such block is left.
        """
        while (cursor := self._writer.cursor(self._references)).set_range(keys.pack_id(after + 1)):
            if limit <= 0:
                return after
            limit -= self.rewrite(after := keys.unpack_id(cursor.key()))
        return None

    def rewrite(self, number: int) -> int:
        """Rewrites a block without its garbage, and with its large values apart. Returns the work, in records."""
        block = self.with_errors(self.get(number))
        kept = self.live_positions(number, block)
        batch, results = block.executions(arrays.ints(kept)), self._results_to_keep(number, block)
        self._delete_errors(block.errors_reference)
        self.put(number, batch, [results[at] for at in kept], blocks.pack_errors(batch))
        self._writer.delete(self._references, keys.pack_id(number))
        apart_bytes = block.errors_reference.value_bytes if block.errors_reference else 0
        return BLOCK_COST + block.count + (block.size_bytes + apart_bytes) // BYTES_PER_RECORD

    def _results_to_keep(self, number: int, block: ExecutionBlock) -> list[bytes]:
        results = self.results(number, block)
        if block.largest_result_bytes > INLINE_RESULT_BYTES:
            # The pointer log may have outdated a whole block's record. Nobody would own its result, if it moved apart.
            for at in (self._pointers.get_many(block.ids) >> STATUS_BITS != number).nonzero()[0].tolist():
                results[at] = b""
        return results
