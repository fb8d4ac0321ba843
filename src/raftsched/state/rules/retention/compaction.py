"""Paces the background work of the execution store (store/executions/writing.py), which Tick commands carry out."""

from raftsched.state.context import ApplyContext
from raftsched.store import keys

# A key in `meta`: the time of the latest step, u64.
META_COMPACTED = b"compacted"
# A step examines about STEP_RECORDS records. That is faster than retention removes them at 10,000 executions a second,
# and slow enough that most blocks are freed whole before their turn comes.
STEP_MS, STEP_RECORDS = 250, 5_000
# A long pointer log gets a checkpoint this often, so that it does not stay long after its backlog is gone.
CHECKPOINT_MS = 10_000


def next_step_ms(context: ApplyContext) -> int | None:
    if not (context.executions.has_garbage or context.executions.has_long_log):
        return None
    return _latest_ms(context) + STEP_MS


def step_if_due(context: ApplyContext) -> None:
    due_ms = next_step_ms(context)
    if due_ms is None or context.now_ms < due_ms:
        return
    if context.executions.has_long_log and _latest_ms(context) // CHECKPOINT_MS < context.now_ms // CHECKPOINT_MS:
        context.executions.checkpoint()
    context.executions.compact(STEP_RECORDS)
    context.writer.put(context.tables.meta, META_COMPACTED, keys.pack_id(context.now_ms))


def _latest_ms(context: ApplyContext) -> int:
    """Returns the time of the latest step; 0 if there was none, or if the clock has been set back to before it."""
    stored_ms = int.from_bytes(context.writer.get(context.tables.meta, META_COMPACTED) or b"")
    return stored_ms if stored_ms <= context.now_ms else 0
