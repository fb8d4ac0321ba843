"""Visits each execution block once, in the background: merges small ones, and rewrites whole blocks.

A job that is sent and run alone leaves a block of its own, in a leaf that its two deleted blocks have left mostly
empty. That takes about 400 bytes, and a merged block about 30 for each execution.

A *whole block* is one that an earlier release wrote with its large results and errors inside. Readers accept both
forms. A whole block is rewritten under its number, and later slices reuse the pages that this frees.
"""

from dataclasses import dataclass, field

from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.executions import blocks
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.block_table import (
    BYTES_PER_RECORD,
    INLINE_ERRORS_BYTES,
    INLINE_RESULT_BYTES,
    BlockWriter,
)
from raftsched.store.executions.blocks import ExecutionBlock
from raftsched.store.executions.pointers import PAGE_IDS, STATUS_BITS, Pointers
from raftsched.store.writer import Writer

# A key in `meta`: the last block that has been visited u64, and the last one that may be a whole block u64.
META_REPACKED = b"repacked"
# A block with fewer executions is merged with others.
FEWEST_EXECUTIONS = 16
# A slice waits until so many blocks have been appended, so that it has enough to merge.
FEWEST_BLOCKS = 512
# The fixed cost of visiting a block, in records.
_VISIT_COST = 8


@dataclass(slots=True)
class _Merger:
    """The blocks that are to become one, by number, and their live executions as parallel lists."""

    sources: dict[int, ExecutionBlock] = field(default_factory=dict)
    execution_keys: list[bytes] = field(default_factory=list)
    execution_rows: list[bytes] = field(default_factory=list)
    results: list[bytes] = field(default_factory=list)
    tail_bytes: int = 0


class Repacker:
    """Invariant: `visited` and `_last_whole` equal the stored row, and new blocks get numbers above `visited`."""

    def __init__(self, writer: Writer, table: BlockWriter, pointers: Pointers) -> None:
        self._writer = writer
        self._blocks = table
        self._pointers = pointers
        stored = writer.get(writer.tables.meta, META_REPACKED)
        self.visited, self._last_whole = keys.unpack_pair(stored) if stored else (0, 0)

    @property
    def has_work(self) -> bool:
        waiting = self._last_checkpointed() - self.visited
        return waiting >= (1 if self.visited < self._last_whole else FEWEST_BLOCKS)

    def _last_checkpointed(self) -> int:
        """Returns the number up to which the pointer log refers to no block."""
        first_logged = self._pointers.first_logged_block
        return first_logged - 1 if first_logged else self._blocks.newest

    def advance(self, limit: int) -> None:
        """Visits the next blocks, for the work of about `limit` records. Call it only if it `has_work`."""
        last, merger = self._last_checkpointed(), _Merger()
        cursor = self._writer.cursor(self._writer.tables.execution_blocks)
        while limit > 0:
            if not cursor.set_range(keys.pack_id(self.visited + 1)) or (number := keys.unpack_id(cursor.key())) > last:
                self.visited = last
                break
            self.visited, block = number, self._blocks.get(number)
            limit -= _VISIT_COST + len(block.value) // BYTES_PER_RECORD
            if number <= self._last_whole and _contains_large_values(block):
                self._writer.migrated_bytes += len(block.value)
                limit -= self._blocks.rewrite(number)
                block = self._blocks.get(number)
            if block.count < FEWEST_EXECUTIONS:
                merger = self._add(merger, number, block)
                limit -= block.count + block.errors_bytes // BYTES_PER_RECORD
        self._merge(merger)
        self._save()

    def _add(self, merger: _Merger, number: int, block: ExecutionBlock) -> _Merger:
        """Adds a block to the merger. If that is full, it is written, and a new one is returned."""
        kept, results = self._blocks.live_positions(number, block), self._blocks.results(number, block)
        execution_keys = list(map(block.key_at, kept))
        execution_rows = list(map(self._blocks.with_errors(block).row, execution_keys))
        tail_bytes = sum(map(len, execution_rows)) - rows.EXECUTION_BYTES * len(kept)
        if (
            len(merger.results) + len(kept) > blocks.MOST_EXECUTIONS
            or merger.tail_bytes + tail_bytes > blocks.ENOUGH_ERRORS_BYTES
        ):
            self._merge(merger)
            merger = _Merger()
        merger.sources[number] = block
        merger.execution_keys += execution_keys
        merger.execution_rows += execution_rows
        merger.results += map(results.__getitem__, kept)
        merger.tail_bytes += tail_bytes
        return merger

    def _merge(self, merger: _Merger) -> None:
        batch = ExecutionBatch.of_rows(merger.execution_keys, merger.execution_rows)
        # Executions from all over a backlog would each dirty a page of pointers, which costs more than it saves.
        if len(merger.sources) <= 1 or len(arrays.distinct(batch.ids // PAGE_IDS)) > len(merger.sources):
            return
        self._blocks.delete_all(merger.sources)
        number, order = max(merger.sources), batch.ids.argsort(kind="stable")
        batch, results = batch.take(order), [merger.results[at] for at in order.tolist()]
        self._blocks.put(number, batch, results, blocks.pack_errors(batch))
        self._pointers.put_in_pages(batch.ids, batch["status"] + (number << STATUS_BITS))

    def _save(self) -> None:
        progress = id_columns.pack_ids((self.visited, self._last_whole))
        self._writer.put(self._writer.tables.meta, META_REPACKED, progress)


def _contains_large_values(block: ExecutionBlock) -> bool:
    has_large_errors = not block.errors_reference and block.errors_bytes > INLINE_ERRORS_BYTES
    return has_large_errors or block.largest_result_bytes > INLINE_RESULT_BYTES
