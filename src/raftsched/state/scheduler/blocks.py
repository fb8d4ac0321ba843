"""Stores the ready executions in appended ready blocks, and frees each block as its executions leave.

store/queues/ready_blocks.py has the layout. Blocks are read only to rebuild the lanes when a node starts.

A lease does not remove an execution's record from its block. The record merely stops being *live*: a record is live
while its execution is PENDING and has no later record.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.scheduler.lanes import ENTRY
from raftsched.state.scheduler.queues import Queues
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Records
from raftsched.store.queues.ready_blocks import BLOCK_HEAD, READY, ReadyBlockHead, Statuses, read_live
from raftsched.store.writer import Writer

# A ready block is *sparse*, and is rewritten, once at most one in this many of its records is live. Otherwise a few
# throttled executions would keep a large block stored.
SPARSE = 16
# Fair leases drain all ready blocks of a backlog evenly, so the blocks become sparse together. One command rewrites at
# most this many. Any other sparse block is considered again when its next execution leaves.
MOST_REWRITTEN = 32
# A ready block's *handle* is the low 32 bits of its number. In memory, each ready execution has the handle of its
# block.
_HANDLE_MASK = (1 << 32) - 1
_HANDLE_IN_KEY = struct.Struct(">4xI")
# A ready block takes 400 bytes of memory, so executions that become ready one by one are added to an existing block of
# their queue, up to _JOINED_RECORDS records. Only the newest _RECENT_BLOCKS blocks are searched for such a block.
_JOINED_RECORDS, _RECENT_BLOCKS = 60, 16
# `_may_list` first narrows down more ids than this, which costs about as much as searching for this many.
_SEARCHED_SINGLY = 6
# A starting node loads this many records at a time, which bounds its temporary memory.
_LOADED_AT_ONCE = 100_000


@dataclass(slots=True)
class _ReadyBlock:
    head: ReadyBlockHead
    queue: int
    # When its executions became ready, rounded down to a second as in the statistics.
    second_ms: int
    live: int


class ReadyBlocks:
    """The ready blocks of all ready queues. It also keeps the counts and ages in the statistics of queues up to date.

    Invariant: between commands, each block has a live record, and each live record has one entry in a lane.
    """

    def __init__(self, writer: Writer, queues: Queues) -> None:
        self._writer = writer
        self._table = writer.tables.ready_blocks
        self._queues = queues
        # By handle.
        self._blocks: dict[int, _ReadyBlock] = {}
        # The handles of the ready blocks that `flush` must rewrite or delete.
        self._sparse: set[int] = set()

    def load(self, statuses: Statuses) -> Iterator[tuple[int, Records, Ints]]:
        """Reads the ready blocks. Yields their live records in parts, as (suspicion, records, handle of each)."""
        heads, records, places = read_live(self._writer, statuses)
        queues = records["queue"][arrays.last_positions(places)].tolist()
        if len(queues) != len(heads):
            raise ImpossibleState("a block of the ready queue has no PENDING execution")
        for head, queue, live in zip(heads, queues, np.bincount(places).tolist(), strict=True):
            self._register(head, queue, live)
        handles = arrays.ints([head.number & _HANDLE_MASK for head in heads])
        suspicions = arrays.ints([head.suspicion for head in heads])
        for start in range(0, len(records), _LOADED_AT_ONCE):
            part = places[start : start + _LOADED_AT_ONCE]
            for suspicion, positions in arrays.positions_by_value(suspicions[part]):
                yield suspicion, records.take(start + positions), handles[part[positions]]

    def append(self, suspicion: int, queue: int, records: Records, ready_ms: int) -> int:
        """Stores records of one queue, and returns the handle of their ready block."""
        if (handle := self._join_recent(suspicion, queue, records, ready_ms)) is not None:
            return handle
        number = 0
        if self._blocks and (cursor := self._writer.cursor(self._table)).last():
            number = keys.unpack_id(cursor.key()) + 1
        while number & _HANDLE_MASK in self._blocks:
            number += 1
        head = ReadyBlockHead(number, ready_ms, len(records) // SPARSE, suspicion)
        self._write(head, records)
        return self._register(head, queue, len(records))

    def _join_recent(self, suspicion: int, queue: int, records: Records, ready_ms: int) -> int | None:
        """Adds records to a small block of the same queue and second, and returns its handle; None if there is none."""
        if len(records) >= _JOINED_RECORDS or not self._blocks:
            return None
        # With many queues, the keys alone usually show that there is none.
        recent = b"".join(islice(self._writer.cursor(self._table).iterprev(values=False), _RECENT_BLOCKS))
        if queue not in [self._blocks[handle].queue for (handle,) in _HANDLE_IN_KEY.iter_unpack(recent)]:
            return None
        later: list[bytes] = []
        for key, value in islice(self._writer.cursor(self._table).iterprev(), _RECENT_BLOCKS):
            block = self._blocks[handle := keys.unpack_id(key) & _HANDLE_MASK]
            size = (len(value) - BLOCK_HEAD.size) // READY.itemsize
            if block.second_ms != ready_ms // 1_000 * 1_000 or size > _JOINED_RECORDS:
                break
            if (block.queue, block.head.suspicion) == (queue, suspicion) and size + len(records) <= _JOINED_RECORDS:
                # Of an execution's records, only the last counts as live. So the new record must not go before a ready
                # block that may have an old record of the same execution.
                if later and _may_list(later, records["execution"].tolist()):
                    break
                self._writer.put(self._table, key, value + records.tobytes())
                block.live += len(records)
                self._queues.add_ready(queue, block.head.ready_ms, len(records))
                return handle
            later.append(value)
        return None

    def _register(self, head: ReadyBlockHead, queue: int, live: int) -> int:
        self._blocks[head.number & _HANDLE_MASK] = _ReadyBlock(head, queue, head.ready_ms // 1_000 * 1_000, live)
        self._queues.add_ready(queue, head.ready_ms, live)
        return head.number & _HANDLE_MASK

    def release(self, queue: int, entries: bytes) -> None:
        """Subtracts entries that have left a queue's lanes from their ready blocks' counts of live records.

        By the end of the command, each of their executions must be in another state, or have been appended again.
        """
        ages: dict[int, int] = {}
        for handle, count in arrays.counts_by_value(arrays.ints(np.frombuffer(entries, ENTRY)["block"])).items():
            block = self._blocks[handle]
            block.live -= count
            ages[block.second_ms] = ages.get(block.second_ms, 0) + count
            if block.live <= block.head.rewrite_at:
                self._sparse.add(handle)
        self._queues.remove_ready_by_age(queue, ages)

    def flush(self, statuses: Statuses) -> None:
        """Deletes the empty blocks and rewrites the sparse ones. Call it when a command has written its executions."""
        if not self._sparse:
            return
        blocks, self._sparse = [self._blocks[handle] for handle in sorted(self._sparse)], set()
        kept = self._pending_records([block.head.number for block in blocks if block.live][:MOST_REWRITTEN], statuses)
        # The digest depends on the order of writes, so the emptied blocks are deleted before the next one is written.
        emptied: list[bytes] = []
        for block in blocks:
            if not block.live:
                emptied.append(keys.pack_id(block.head.number))
                del self._blocks[block.head.number & _HANDLE_MASK]
            elif block.head.number in kept:
                self._writer.delete_each(self._table, emptied)
                emptied.clear()
                block.head = block.head._replace(rewrite_at=block.live // SPARSE)
                self._write(block.head, kept[block.head.number])
        self._writer.delete_each(self._table, emptied)

    def _pending_records(self, numbers: list[int], statuses: Statuses) -> dict[int, Records]:
        """Reads these blocks. It asks for all statuses at once, because each call searches the whole pointer log."""
        if not numbers:
            return {}
        values = self._writer.get_all(self._table, [*map(keys.pack_id, numbers)])
        parts = [np.frombuffer(value, READY, offset=BLOCK_HEAD.size) for value in values]
        found = statuses(np.concatenate([arrays.ints(part["execution"]) for part in parts]))
        masks = np.split(found == int(ExecutionState.PENDING), np.cumsum([*map(len, parts)])[:-1])
        return {number: part.compress(mask) for number, part, mask in zip(numbers, parts, masks, strict=True)}

    def _write(self, head: ReadyBlockHead, records: Records) -> None:
        value = BLOCK_HEAD.pack(head.ready_ms, head.rewrite_at, head.suspicion) + records.tobytes()
        self._writer.put(self._table, keys.pack_id(head.number), value)


def _may_list(values: list[bytes], ids: list[int]) -> bool:
    """Whether a stored ready block contains the bytes of one of these ids.

    A match at any offset counts. A stricter search would change the writes, and so would need a level.
    """
    if len(ids) > _SEARCHED_SINGLY:
        joined = b"".join(values)
        numbers = arrays.ints(np.ndarray(len(joined) - keys.ID_BYTES + 1, arrays.STORED_INT, joined, strides=(1,)))
        near = numbers[(numbers >= min(ids)) & (numbers <= max(ids))]
        ids = [*set(ids).intersection(near.tolist())]
    return any(key in value for key in map(keys.pack_id, ids) for value in values)
