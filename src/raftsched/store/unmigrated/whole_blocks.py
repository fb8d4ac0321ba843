"""Writes execution blocks as level 4 does: with all their results and errors inside."""

from collections.abc import Iterator, Sequence
from itertools import pairwise, repeat

from raftsched.store import arrays
from raftsched.store.executions import blocks
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.block_table import BLOCK_COST, BlockWriter
from raftsched.store.executions.blocks import ExecutionBlock
from raftsched.store.unmigrated.migration import MigratingExecutions

# A block ends with the execution that takes its tails and results past this size.
_ENOUGH_BYTES = 64 << 10
# Tails count for this many times less, because the errors of a batch are mostly alike and compress well.
_TAIL_COMPRESSION = 4


class _WholeBlockWriter(BlockWriter):
    def _split(self, batch: ExecutionBatch, results: Sequence[bytes]) -> Iterator[tuple[ExecutionBatch, bytes]]:
        result_bytes, tail_bytes = sum(map(len, results)), sum(map(len, batch.tails.values()))
        starts: Sequence[int] = range(0, len(batch), blocks.MOST_EXECUTIONS)
        if result_bytes + tail_bytes // _TAIL_COMPRESSION > _ENOUGH_BYTES:
            tails = map(batch.tails.get, batch.ids.tolist(), repeat(b""))
            sizes = arrays.ints(list(map(len, tails))) // _TAIL_COMPRESSION
            sizes += arrays.ints(list(map(len, results))) if results else 0
            starts = sorted({*starts, *arrays.run_starts((sizes.cumsum() - sizes) // _ENOUGH_BYTES).tolist()})
        for start, stop in pairwise([*starts, len(batch)]):
            part = batch.part(start, stop)
            yield part, blocks.pack_errors(part)

    def put(self, number: int, batch: ExecutionBatch, results: Sequence[bytes], errors: bytes) -> None:
        self._put_row(number, blocks.pack(batch, results, errors))

    def _results_to_keep(self, number: int, block: ExecutionBlock) -> list[bytes]:
        return self.results(number, block)

    def _rewrite_cost(self, block: ExecutionBlock) -> int:
        return BLOCK_COST + block.count


class ExecutionsOfLevel4(MigratingExecutions):
    blocks_type = _WholeBlockWriter
