"""The end of an execution: every way to end passes here, and the rules that wait for an end are told."""

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.scheduler.queue_meters import Flow


def ended(context: ApplyContext, executions: EndedExecutions, status: ExecutionState) -> None:
    """These executions have just become `status`, a terminal one, and their rows are written."""
    if status == ExecutionState.SUCCEEDED:
        context.queues.count_block(Flow.SUCCEEDED, executions.profile_counts)
    for follow in context.end_followers:
        follow(context, executions, status)


def one_ended(context: ApplyContext, execution_key: bytes, execution_row: bytes, status: ExecutionState) -> None:
    """Like `ended`, for one execution."""
    ended(context, EndedExecutions.one(execution_key, execution_row), status)
