"""Paces the compaction of the execution store, whose slices run in Tick, the leader's timer command.

A slice rewrites execution blocks without their outdated records (store/executions/block_table.py), and repacks new
blocks (store/executions/repacking.py). It may also make a checkpoint, which merges the log of changed pointers into the
pointer pages (store/executions/pointers.py).

A deleted execution leaves its records behind as garbage, with its errors and a small result. So deletions start a
*pass* over all blocks with garbage, which is paced to end within PASS_MS. A deletion during a pass may have to wait for
the next one, which gives the time that docs/retention.md promises.
"""

from typing import NamedTuple

from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, keys
from raftsched.store.executions.table import count_removed

# A key in `meta`: the time of the latest slice, u64.
META_COMPACTED = b"compacted"
# A key in `meta`: the fields of the latest `_Pass`, each u64.
META_PASS = b"compaction_pass"
# Every SLICE_MS, a slice examines about SLICE_RECORDS records. That keeps up with retention at 10,000 executions a
# second. It is also slow enough that most execution blocks lose all their records, and are deleted, before a slice
# would rewrite them.
SLICE_MS, SLICE_RECORDS = 250, 5_000
# A long pointer log slows reads down. It gets a checkpoint this often, even if too few writes arrive to trigger one.
CHECKPOINT_MS = 10_000
# Fair leases leave garbage in every block of a backlog, and those blocks go by themselves once it has drained. So while
# there are this many ready executions for each execution block with garbage, a slice comes only every CHECKPOINT_MS,
# unless executions have been deleted.
READY_PER_EXECUTION_BLOCK = 16
PASS_MS = 270_000
# A slice rewrites at least this many blocks, even of the largest kind.
BLOCKS_PER_SLICE = 4
# Even a pass that is late leaves time for other commands.
LEAST_SLICE_MS = 10


class _Pass(NamedTuple):
    # How many executions the cluster had removed when the pass began.
    removed: int = 0
    began_ms: int = 0
    # The pass has yet to visit the blocks after `visited`, up to `last`.
    visited: int = 0
    last: int = 0


def next_slice_ms(context: ApplyContext) -> int | None:
    blocks, repacks = context.executions.blocks_with_garbage, context.executions.repacker.has_work
    if not (blocks or repacks or context.executions.has_long_log):
        return None
    latest_ms = _latest_ms(context)
    if blocks and (current := _current_pass(context)):
        left_ms = min(PASS_MS, current.began_ms + PASS_MS - latest_ms)
        left_blocks = min(blocks, current.last - current.visited)
        return latest_ms + max(LEAST_SLICE_MS, min(SLICE_MS, left_ms * BLOCKS_PER_SLICE // left_blocks))
    return latest_ms + (CHECKPOINT_MS if _is_draining(context) and not repacks else SLICE_MS)


def advance_if_due(context: ApplyContext) -> None:
    due_ms = next_slice_ms(context)
    if due_ms is None or context.now_ms < due_ms:
        return
    executions = context.executions
    # Blocks that a backlog would soon free are not rewritten more often just because the repacker needs slices.
    is_for_repacker = _is_draining(context) and executions.repacker.has_work
    is_checkpoint_due = _latest_ms(context) // CHECKPOINT_MS < context.now_ms // CHECKPOINT_MS
    if is_checkpoint_due and executions.has_long_log:
        executions.checkpoint()
    if current := _current_pass(context):
        visited = executions.compact(SLICE_RECORDS, current.visited) or current.last
        context.writer.put(context.tables.meta, META_PASS, id_columns.pack_ids(current._replace(visited=visited)))
    elif is_checkpoint_due or not is_for_repacker:
        executions.compact(SLICE_RECORDS)
    if executions.repacker.has_work:
        executions.repacker.advance(SLICE_RECORDS)
    context.writer.put(context.tables.meta, META_COMPACTED, keys.pack_id(context.now_ms))


def _is_draining(context: ApplyContext) -> bool:
    return context.queues.total_ready > READY_PER_EXECUTION_BLOCK * context.executions.blocks_with_garbage


def _current_pass(context: ApplyContext) -> _Pass | None:
    """Returns the pass that is under way, or else a new one if executions have been deleted since the last began."""
    latest = _Pass(*id_columns.unpack_ids(context.writer.get(context.tables.meta, META_PASS) or b""))
    if latest.visited < latest.last:
        return latest
    removed = count_removed(context.writer)
    return _Pass(removed, context.now_ms, 0, context.executions.newest_block) if removed != latest.removed else None


def _latest_ms(context: ApplyContext) -> int:
    """Returns the time of the latest slice; 0 if there was none, or if the clock has been set back to before it."""
    stored_ms = int.from_bytes(context.writer.get(context.tables.meta, META_COMPACTED) or b"")
    return stored_ms if stored_ms <= context.now_ms else 0
