"""Reports finished executions to the rules that react to them.

Every transition to SUCCEEDED, DEAD_LETTER or CANCELLED calls this module. The listeners are listed in
`commands/table.py`; they notify downstream jobs, advance overlap queues and count metrics, among other things.
"""

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.scheduler.queue_meters import Flow


def ended(context: ApplyContext, executions: EndedExecutions, status: ExecutionState) -> None:
    """Notifies the listeners that these executions have reached the terminal `status`.

    Call after writing their rows.
    """
    if status == ExecutionState.SUCCEEDED:
        context.queues.count_block(Flow.SUCCEEDED, executions.profile_counts)
    for listener in context.completion_listeners:
        listener(context, executions, status)


def one_ended(context: ApplyContext, execution_key: bytes, execution_row: bytes, status: ExecutionState) -> None:
    """Like `ended`, for one execution."""
    ended(context, EndedExecutions.one(execution_key, execution_row), status)
