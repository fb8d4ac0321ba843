"""Paces the compaction of the execution store, whose slices run in Tick, the leader's timer command.

A slice rewrites execution blocks without their outdated records (store/executions/writing.py). It may also make a
checkpoint, which merges the log of changed pointers into the pointer pages (store/executions/pointers.py).
"""

from raftsched.state.context import ApplyContext
from raftsched.store import keys

# A key in `meta`: the time of the latest slice, u64.
META_COMPACTED = b"compacted"
# Every SLICE_MS, a slice examines about SLICE_RECORDS records. That keeps up with retention at 10,000 executions a
# second. It is also slow enough that most execution blocks lose all their records, and are deleted, before a slice
# would rewrite them.
SLICE_MS, SLICE_RECORDS = 250, 5_000
# A long pointer log slows reads down. It gets a checkpoint this often, even if too few writes arrive to trigger one.
CHECKPOINT_MS = 10_000
# Fair leases leave garbage in every block of a backlog, and those blocks go by themselves once it has drained. So while
# there are this many ready executions for each execution block with garbage, a slice comes only every CHECKPOINT_MS.
READY_PER_EXECUTION_BLOCK = 16


def next_slice_ms(context: ApplyContext) -> int | None:
    blocks = context.executions.blocks_with_garbage
    if not (blocks or context.executions.has_long_log):
        return None
    is_draining = context.queues.total_ready > READY_PER_EXECUTION_BLOCK * blocks
    return _latest_ms(context) + (CHECKPOINT_MS if is_draining else SLICE_MS)


def advance_if_due(context: ApplyContext) -> None:
    due_ms = next_slice_ms(context)
    if due_ms is None or context.now_ms < due_ms:
        return
    if context.executions.has_long_log and _latest_ms(context) // CHECKPOINT_MS < context.now_ms // CHECKPOINT_MS:
        context.executions.checkpoint()
    context.executions.compact(SLICE_RECORDS)
    context.writer.put(context.tables.meta, META_COMPACTED, keys.pack_id(context.now_ms))


def _latest_ms(context: ApplyContext) -> int:
    """Returns the time of the latest slice; 0 if there was none, or if the clock has been set back to before it."""
    stored_ms = int.from_bytes(context.writer.get(context.tables.meta, META_COMPACTED) or b"")
    return stored_ms if stored_ms <= context.now_ms else 0
