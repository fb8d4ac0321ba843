"""Applies model/losses.py: an attempt that made progress or ran for long does not count against its execution."""

from raftsched.model import suspicion
from raftsched.model.losses import HEALTHY_RUN_MS, LostAttempt
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import lease_blocks
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import journals, loss_rows
from raftsched.store.executions.note_rows import ProgressRow


def record_loss(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> tuple[int, int]:
    """Takes the row from before a lost lease. Returns the strikes after it, and the suspicion that a crash raises."""
    row, writer = rows.ExecutionRow.unpack(execution_row), context.writer
    lost_leases = row.lost_leases + 1
    stored = writer.get(context.tables.progress, execution_key)
    progress = ProgressRow.unpack(stored) if stored else None
    journal = journals.of_execution(writer, keys.unpack_id(execution_key))
    attempt = LostAttempt(
        _run_ms(context, row),
        progress.value if progress and progress.token == row.token else None,
        journal.length if journal else 0,
    )
    before = loss_rows.get(writer, execution_key)
    after, is_cleared = before.after(attempt, lost_leases)
    if after != before:
        loss_rows.put(writer, execution_key, after)
    return lost_leases - after.excused, suspicion.NONE if is_cleared else row.suspicion


def on_heartbeat(context: ApplyContext, session: int) -> None:
    """Clears the suspects that have run for long, so that their worker takes other work again.

    All executions of a lease block have the same suspicion, so they are cleared together.
    """
    if not context.suspects.any_leased_by(session):
        return
    for lease in lease_blocks.of_session(context, session):
        block = lease_blocks.find(context, lease)
        if block is None or context.now_ms - block.leased_ms < HEALTHY_RUN_MS:
            continue
        execution_keys = sorted(id_columns.split_ids(block.executions))
        before = context.executions.get_all(execution_keys[:1])[0][rows.EXECUTION_SUSPICION]
        if not suspicion.is_suspect(before):
            continue
        found = context.executions.get_all(execution_keys)
        if all(
            loss_rows.get(context.writer, key).is_outlived_by(_run_ms(context, rows.ExecutionRow.unpack(row)))
            for key, row in zip(execution_keys, found, strict=True)
        ):
            cleared = [rows.changed_execution(row, suspicion=suspicion.NONE) for row in found]
            context.executions.put_many(execution_keys, cleared, same_state=True)
            context.suspects.count_leased(session, before, -len(cleared))


def _run_ms(context: ApplyContext, row: rows.ExecutionRow) -> int:
    """Returns how long the attempt had run at its worker's latest heartbeat."""
    if row.status != ExecutionState.RUNNING:
        return 0
    return max(0, context.sessions[row.session].renewed_ms - max(row.leased_ms, row.started_ms))
