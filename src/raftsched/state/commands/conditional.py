"""Applies a command only if its job still has an etag that the caller has named, as in HTTP's If-Match."""

from collections.abc import Callable, Sequence
from typing import Any

from raftsched.model import levels
from raftsched.state.commands.update import find_unchanged
from raftsched.state.context import ApplyContext
from raftsched.state.results import Result

# The operations that a command's `etags` apply to. Each has the field `job`. UpdateJob has an etag of its own.
OPERATIONS = frozenset(
    ("cancel_job", "delete_job", "pause_job", "reschedule_job", "resume_job", "retry_now", "signal_job", "trigger_job")
)


def apply_if_unchanged(
    etags: Sequence[str], apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """Raises JobNotFound or EtagMismatch, having written nothing."""
    if context.level >= levels.CONDITIONAL_COMMANDS:
        find_unchanged(context, operation.job, etags)
    return apply(context, operation)
