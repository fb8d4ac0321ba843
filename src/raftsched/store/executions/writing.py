"""Writes executions: appends their new states as an execution block, points them at it, and frees their old blocks."""

# Executions are changed as arrays, and appended. Python code for each execution would limit the throughput, so a
# command changes its executions as one NumPy array. They come from all over the backlog, so changing them in place
# would dirty a page each. They are appended as an execution block instead. The price is a fixed cost for each command,
# and the rewriting of execution blocks that are mostly obsolete.

from collections.abc import Iterator, Sequence
from typing import Protocol

from raftsched.model.transitions import ExecutionState
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.block_table import BlockWriter
from raftsched.store.executions.cache import ExecutionCache
from raftsched.store.executions.pointers import FEWEST_ENTRIES, STATUS_BITS, Pointers
from raftsched.store.executions.repacking import Repacker
from raftsched.store.executions.table import REMOVED_RESULT, ExecutionReader, count_removed, in_order
from raftsched.store.id_ranges import ranges_in
from raftsched.store.meta import meta_keys
from raftsched.store.writer import Writer

_PENDING, _SUCCEEDED = int(ExecutionState.PENDING), int(ExecutionState.SUCCEEDED)
# `read_ready` caches one block for this many executions, so its work grows only with the size of the lease.
_IDS_PER_BLOCK = 32


class Events(Protocol):
    """Is notified of every transition. An execution's event type is its new status. See state/memory/feed.py."""

    def execution(self, event_type: int, execution_key: bytes, execution_row: bytes) -> None: ...

    def executions(self, event_type: int, batch: ExecutionBatch) -> None: ...


class Executions(ExecutionReader):
    """Reads and writes executions in the write transaction, on the core thread, and maintains their index.

    Rules that decide about one execution at a time use `add` and `put`, which only stage the row. `flush` then writes
    the staged rows as one batch. It runs after each command, and before whatever else must see them in the store.
    The moment of a flush decides which executions share an execution block, and must be the same on all replicas. So
    code that runs on only one replica may call `get`, `get_many`, `find` and `read`, which do not flush, and nothing
    else.
    """

    def __init__(self, writer: Writer, events: Events) -> None:
        super().__init__(writer)
        self._writer = writer
        self._events = events
        self._pointers: Pointers = Pointers(writer)
        self._blocks: BlockWriter = BlockWriter(writer, self._pointers)
        self.repacker = Repacker(writer, self._blocks, self._pointers)
        self._index = execution_index.IndexBuffer(writer)
        self.cache = ExecutionCache()
        # The staged rows of new and of stored executions, by key. No key is in both, and both are empty between
        # commands.
        self._added: dict[bytes, bytes] = {}
        self._changed: dict[bytes, bytes] = {}

    def fit_cache(self, backlog: int, newest: int) -> None:
        self.cache.fit(backlog, newest)

    # --- reading ---

    def get(self, execution_key: bytes) -> bytes | None:
        self._writer.allow_preemption()
        return (
            self._staged(execution_key) or self.cache.row(int.from_bytes(execution_key)) or super().get(execution_key)
        )

    def find(self, ids: Ints) -> tuple[ExecutionBatch, Mask]:
        cached, is_cached = self.cache.find(ids)
        parts = [cached] if cached.ids.size == ids.size else [cached, super().find(ids[~is_cached])[0]]
        if self._added or self._changed:
            staged = {key: row for key in arrays.as_keys(ids) if (row := self._staged(key))}
            stored = ExecutionBatch.joined(parts)
            others = arrays.ints([at for at, key in enumerate(stored.execution_keys()) if key not in staged])
            parts = [stored.take(others), _batch_of(staged)]
        return (cached, is_cached) if len(parts) == 1 else in_order(parts, ids)

    def read_ready(self, ids: Ints) -> ExecutionBatch:
        """Like `read`, for a lease. If executions are not cached, it also caches those that became ready with them.

        After a restart, fair leases would otherwise decode each block hundreds of times, for one execution each.
        """
        if len(missing := self.cache.missing(ids)) and self.cache.holds_backlog:
            numbers, counts = arrays.value_counts(self._pointers.get_many(missing) >> STATUS_BITS)
            wanted = [*filter(None, numbers[arrays.stable_order(-counts)[: 1 + len(ids) // _IDS_PER_BLOCK]].tolist())]
            parts = [self._blocks.get(number).executions_that_have_no_tail() for number in wanted]
            found = ExecutionBatch.joined(parts)
            pointers = arrays.ints(wanted).repeat([*map(len, parts)]) << STATUS_BITS | _PENDING
            if found:
                self.cache.put(found.where(self._pointers.get_many(found.ids) == pointers))
        return self.read(ids)

    def _staged(self, execution_key: bytes) -> bytes | None:
        return self._changed.get(execution_key) or self._added.get(execution_key)

    def records(self, ids: Ints) -> ExecutionBatch:
        self.flush()
        return super().records(ids)

    def statuses(self, ids: Ints) -> Ints:
        self.flush()
        return super().statuses(ids)

    def newest_until(self, execution: int) -> int:
        self.flush()
        return super().newest_until(execution)

    def scan(self, start: bytes = b"", *, needs_tails: bool = True) -> Iterator[tuple[bytes, bytes]]:
        self.flush()
        return super().scan(start, needs_tails=needs_tails)

    def ids_from(self, first: int, limit: int) -> Ints:
        self.flush()
        return super().ids_from(first, limit)

    # --- writing ---

    def append(self, batch: ExecutionBatch) -> None:
        """Stores one or more new executions."""
        self.flush()
        self._events.executions(batch.first("status"), batch)
        self.cache.expect(batch.ids.size)
        self._create(batch, ())

    def write(self, batch: ExecutionBatch, results: Sequence[bytes] = ()) -> None:
        """Stores one or more executions that have entered the same status, with any stored results."""
        self.flush()
        self._events.executions(batch.first("status"), batch)
        self._replace(batch, results)

    def add(self, execution_key: bytes, execution_row: bytes) -> None:
        """Stages a new execution."""
        self._events.execution(execution_row[rows.EXECUTION_STATUS], execution_key, execution_row)
        self._added[execution_key] = execution_row
        self._writer.written_rows += 1

    def put(self, execution_key: bytes, execution_row: bytes, *, same_state: bool = False) -> None:
        """Stages the new row of an existing execution, which keeps its result. With `same_state`, there is no event."""
        if not same_state:
            self._events.execution(execution_row[rows.EXECUTION_STATUS], execution_key, execution_row)
        (self._added if execution_key in self._added else self._changed)[execution_key] = execution_row
        self._writer.written_rows += 1

    def put_many(
        self, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes], *, same_state: bool = False
    ) -> None:
        for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
            self.put(execution_key, execution_row, same_state=same_state)

    def flush(self) -> None:
        if added := self._added:
            self._added = {}
            self._create(_batch_of(added), ())
        if changed := self._changed:
            self._changed = {}
            results = [
                self._result_or_reference(key) if row[rows.EXECUTION_STATUS] == _SUCCEEDED else b""
                for key, row in changed.items()
            ]
            self._replace(_batch_of(changed), results)

    def _create(self, batch: ExecutionBatch, results: Sequence[bytes]) -> None:
        self._pointers.put_in_pages(batch.ids, self._append_blocks(batch, results))

    def _replace(self, batch: ExecutionBatch, results: Sequence[bytes]) -> None:
        self._pointers.change(batch.ids, self._append_blocks(batch, results))
        if self._pointers.needs_checkpoint:
            self.checkpoint()

    def _append_blocks(self, batch: ExecutionBatch, results: Sequence[bytes]) -> Ints:
        """Returns the executions' new pointers."""
        pointers = self._blocks.append(batch, results, after=self.repacker.visited)
        self.cache.put(batch)
        self._index.note(batch)
        return pointers

    # --- freeing ---

    def delete(self, execution_keys: Sequence[bytes]) -> None:
        """Deletes executions, which must exist and be in order of id."""
        self._remove(execution_keys)
        removed = count_removed(self._writer) + len(execution_keys)
        self._writer.put(self._writer.tables.meta, meta_keys.META_REMOVED, keys.pack_id(removed))

    def remove_results(self, ids: Ints) -> None:
        """Replaces the results of these successes by REMOVED_RESULT."""
        self.flush()
        batch = self.read(ids)
        self._blocks.delete_results(ids)
        self._replace(batch, [REMOVED_RESULT] * len(ids))

    def _remove(self, execution_keys: Sequence[bytes]) -> None:
        self.flush()
        ids = arrays.unpack(b"".join(execution_keys))
        self._blocks.delete_results(ids)
        dropped = self._pointers.delete(ids)
        self._blocks.unreference(dropped[dropped != 0])
        self.cache.forget(ids)
        self._index.write()
        id_ranges = [(first, first + count) for first, count in ranges_in(ids.tolist())]
        execution_index.forget(self._writer, id_ranges, self.newest_until)
        self._writer.written_rows += len(ids)

    @property
    def has_long_log(self) -> bool:
        """Whether the pointer log is long enough to slow readers down."""
        return self._pointers.log_entries >= FEWEST_ENTRIES

    def checkpoint(self) -> None:
        if self._pointers.log_entries:
            self._blocks.unreference(self._pointers.checkpoint())

    @property
    def blocks_with_garbage(self) -> int:
        table = self._writer.tables.block_references
        return self._writer.entries(table) if self._writer.has_rows(table) else 0

    @property
    def newest_block(self) -> int:
        return self._blocks.newest

    def compact(self, limit: int, after: int = 0) -> int | None:
        """Removes garbage from execution blocks; see `BlockWriter.compact`."""
        return self._blocks.compact(limit, after)


def _batch_of(staged: dict[bytes, bytes]) -> ExecutionBatch:
    return ExecutionBatch.of_rows(list(staged), list(staged.values()))
