"""Reports finished executions to the rules that react to them.

Every transition to SUCCEEDED, DEAD_LETTER or CANCELLED calls this module. The listeners are listed in
`commands/table.py`; they notify downstream jobs, advance overlap queues and count metrics, among other things.
"""

from collections.abc import Sequence

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.metrics import event_counters
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store.executions.batch import ExecutionBatch


def ended(context: ApplyContext, batch: ExecutionBatch, status: ExecutionState, *, are_skipped: bool = False) -> None:
    """Notifies the listeners that these executions have reached the terminal `status`.

    Call after writing their rows.
    """
    executions = EndedExecutions(context.catalog, batch, are_skipped=are_skipped)
    if status == ExecutionState.SUCCEEDED:
        context.queues.count_block(Flow.SUCCEEDED, executions.traits)
    for listener in context.completion_listeners:
        listener(context, executions, status)


def succeed(context: ApplyContext, batch: ExecutionBatch, results: Sequence[bytes]) -> None:
    """Writes the executions as SUCCEEDED, with their stored results if there are any, and notifies the listeners."""
    succeeded = batch.changed(status=int(ExecutionState.SUCCEEDED))
    context.executions.write(succeeded, results)
    event_counters.succeeded(context, succeeded)
    ended(context, succeeded, ExecutionState.SUCCEEDED)


def one_ended(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    status: ExecutionState,
    *,
    is_skipped: bool = False,
) -> None:
    """Like `ended`, for one execution."""
    ended(context, ExecutionBatch.of_rows([execution_key], [execution_row]), status, are_skipped=is_skipped)
