"""Reads executions: finds each one's pointer (pointers.py), and then its record in that block (blocks.py).

An execution without a pointer may be in the rows that earlier releases wrote (store/unmigrated/executions.py).
Invariant: no execution is in both places. writing.py has the writes.
"""

from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import islice

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.environment import Reader, Reads
from raftsched.store.executions import shared_results, values
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.block_table import RESULT_SUMMARY, BlockReader
from raftsched.store.executions.pointers import STATUS_BITS, PointerReader
from raftsched.store.meta import meta_keys
from raftsched.store.unmigrated.executions import UnmigratedReader

# For fewer executions than this, reading each row costs less than setting up the arrays.
FEW = 12
# Replaces a stored result that the size budget has removed. No ResultEncoding has this number.
REMOVED_RESULT = b"\xff"


class ExecutionReader:
    """Reads executions as rows or as batches. Results are in the requested order."""

    def __init__(self, reads: Reads) -> None:
        self._reads = reads
        self._pointers = PointerReader(reads)
        self._blocks = BlockReader(reads)
        self._unmigrated = UnmigratedReader(reads)

    def get(self, execution_key: bytes) -> bytes | None:
        """Returns an execution's row, or None if it does not exist."""
        if pointer := self._pointers.get(keys.unpack_id(execution_key)):
            return self._blocks.rows(pointer >> STATUS_BITS, (execution_key,))[0]
        return self._unmigrated.get(execution_key) if self._unmigrated.has_any else None

    def get_many(self, execution_keys: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """Returns (key, row) for the executions that exist."""
        asked = list(execution_keys)
        if len(asked) < FEW:
            return [(key, row) for key in asked if (row := self.get(key)) is not None]
        return self.find(arrays.unpack(b"".join(asked)))[0].items()

    def get_all(self, execution_keys: Sequence[bytes]) -> list[bytes]:
        """Returns the executions' rows. Raises ImpossibleState if one does not exist."""
        found = self.get_many(execution_keys)
        _check_complete(len(found), len(execution_keys))
        return [row for _, row in found]

    def read(self, ids: Ints) -> ExecutionBatch:
        """Returns these executions. Raises ImpossibleState if one does not exist."""
        found, _ = self.find(ids)
        _check_complete(len(found), len(ids))
        return found

    def find(self, ids: Ints) -> tuple[ExecutionBatch, Mask]:
        """Returns those of the executions that exist, and whether each id does. An id may be repeated."""
        parts = []
        single_keys: list[bytes] = []
        single_rows: list[bytes] = []
        for number, positions in arrays.positions_by_value(self._pointers.get_many(ids) >> STATUS_BITS):
            wanted = ids[positions]
            if not number:
                parts.append(self._unmigrated.batch(wanted))
            elif len(wanted) >= FEW:
                parts.append(self._blocks.with_errors(self._blocks.get(number)).executions_with(wanted))
            else:
                wanted_keys = list(map(keys.pack_id, wanted.tolist()))
                single_keys += wanted_keys
                single_rows += self._blocks.rows(number, wanted_keys)
        if single_keys:
            parts.append(ExecutionBatch.of_rows(single_keys, single_rows))
        return in_order(parts, ids)

    def records(self, ids: Ints) -> ExecutionBatch:
        """Returns those of the executions that exist, without their tails. It reads no errors that lie apart."""
        parts = [
            self._blocks.get(number).executions_with(ids[at], tails=False)
            if number
            else self._unmigrated.batch(ids[at])
            for number, at in arrays.positions_by_value(self._pointers.get_many(ids) >> STATUS_BITS)
        ]
        found, _ = in_order(parts, ids)
        return ExecutionBatch(found.ids, found.records, {})

    def status(self, execution: int) -> int | None:
        """Returns an execution's stored status, or None if it does not exist. It reads no execution block."""
        if pointer := self._pointers.get(execution):
            return pointer & ((1 << STATUS_BITS) - 1)
        row = self._unmigrated.get(keys.pack_id(execution))
        return None if row is None else row[rows.EXECUTION_STATUS]

    def statuses(self, ids: Ints) -> Ints:
        """Returns the status of each execution, or 0 if it does not exist. It reads no execution block."""
        found = self._pointers.get_many(ids) & ((1 << STATUS_BITS) - 1)
        if self._unmigrated.has_any and len(others := (found == 0).nonzero()[0]):
            unmigrated, exists = in_order([self._unmigrated.batch(ids[others])], ids[others])
            found[others[exists]] = unmigrated["status"]
        return found

    def result(self, execution_key: bytes) -> bytes:
        """Returns the execution's stored result, as blocks.py defines it."""
        found = self._result_or_reference(execution_key)
        if isinstance(found, values.Reference):
            found = values.read(self._reads, found)
        if shared_results.is_shared(found):
            return shared_results.read(self._reads, execution_key, found) or REMOVED_RESULT
        return found

    def _result_or_reference(self, execution_key: bytes) -> bytes:
        if pointer := self._pointers.get(keys.unpack_id(execution_key)):
            return self._blocks.result(pointer >> STATUS_BITS, execution_key)
        return self._unmigrated.result(execution_key)

    def result_summaries(self, ids: Ints) -> Records:
        """Returns the RESULT_SUMMARY (block_table.py) of each of these existing executions."""
        found = np.zeros(len(ids), RESULT_SUMMARY)
        for number, at in arrays.positions_by_value(self._pointers.get_many(ids) >> STATUS_BITS):
            if number:
                found[at] = self._blocks.result_summaries(number, ids[at])
            else:
                sizes = arrays.ints([*map(self._unmigrated.result_bytes, arrays.as_keys(ids[at]))])
                found["size_bytes"][at], found["has_value"][at] = sizes, sizes > 1
        return found

    def result_bytes(self, execution_key: bytes) -> int:
        """Returns the size of the stored result, without reading it. That of a shared result is its pointer's."""
        if pointer := self._pointers.get(keys.unpack_id(execution_key)):
            return self._blocks.result_bytes(pointer >> STATUS_BITS, execution_key)
        return self._unmigrated.result_bytes(execution_key)

    def newest_until(self, execution: int) -> int:
        """Returns the highest existing id that is at most `execution`, or 0 if there is none."""
        return max(self._pointers.newest_until(execution), self._unmigrated.newest_until(execution))

    def scan(self, start: bytes = b"", *, needs_tails: bool = True) -> Iterator[tuple[bytes, bytes]]:
        """Yields (key, row) in order of id, from the key `start` on. Nothing may be written during the scan."""
        return merge(self._unmigrated.scan(start), self._scan_blocks(int.from_bytes(start), needs_tails))

    def ids_from(self, first: int, limit: int) -> Ints:
        """Returns the lowest `limit` existing ids from `first` on."""
        unmigrated = [keys.unpack_id(key) for key, _ in islice(self._unmigrated.scan(keys.pack_id(first)), limit)]
        parts, count = [arrays.ints(unmigrated)], 0
        for ids in self._pointers.ids_from(first):
            parts.append(ids)
            if (count := count + len(ids)) >= limit:
                break
        return arrays.ascending(np.concatenate(parts))[:limit]

    def _scan_blocks(self, first: int, needs_tails: bool) -> Iterator[tuple[bytes, bytes]]:
        for ids in self._pointers.ids_from(first):
            # Many scans end at their first execution.
            for part in (ids[:1], ids[1:]):
                yield from self.get_many(arrays.as_keys(part)) if needs_tails else self.records(part).items()


def in_order(parts: Sequence[ExecutionBatch], ids: Ints) -> tuple[ExecutionBatch, Mask]:
    """Arranges executions as `find` returns them."""
    found = ExecutionBatch.joined(parts)
    if not found or found.ids.tobytes() == ids.tobytes():
        return found, np.full(len(ids), bool(found))
    order = arrays.stable_order(found.ids)
    positions = order.take(found.ids[order].searchsorted(ids), mode="clip")
    exists = found.ids[positions] == ids
    return found.take(positions[exists]), exists


def _check_complete(found: int, asked: int) -> None:
    if found != asked:
        raise ImpossibleState(f"{asked - found} executions are missing that others refer to")


def beyond_gap(reader: Reader, packed_job: bytes, gone: bytes) -> bytes:
    """Returns the key of the next older execution of a job, given the key `gone` of one that retention has removed.

    A job's executions form a linked list from newest to oldest, and this follows the link across a removed part. The
    returned execution may have been removed too. Returns NO_EXECUTION at the end of the list.
    """
    return reader.get(reader.tables.extras, keys.extra_gap(packed_job, gone)) or keys.NO_EXECUTION


def count_removed(reader: Reader) -> int:
    """Returns how many executions the cluster has removed in its life."""
    return int.from_bytes(reader.get(reader.tables.meta, meta_keys.META_REMOVED) or b"")
