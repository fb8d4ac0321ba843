"""Applies a command only if its job or limit still has an etag that the caller has named, as in HTTP's If-Match."""

from collections.abc import Callable, Sequence
from typing import Any

from raftsched.model import levels
from raftsched.state.commands.put_limit import require_etag
from raftsched.state.commands.update import find_unchanged
from raftsched.state.context import ApplyContext
from raftsched.state.results import Result

# Each has the field `job`. UpdateJob has an etag of its own.
_OF_JOBS = frozenset(
    ("cancel_job", "delete_job", "pause_job", "reschedule_job", "resume_job", "retry_now", "signal_job", "trigger_job")
)
# The operations that a command's `etags` apply to.
OPERATIONS = _OF_JOBS | {"delete_limit", "put_limit"}


def apply_if_unchanged(
    name: str,
    etags: Sequence[str],
    apply: Callable[[ApplyContext, Any], Result],
    context: ApplyContext,
    operation: Any,
) -> Result:
    """Raises JobNotFound or EtagMismatch, having written nothing."""
    if name in _OF_JOBS:
        if context.level >= levels.CONDITIONAL_COMMANDS:
            find_unchanged(context, operation.job, etags)
    elif context.level >= levels.CONDITIONAL_LIMITS:
        require_etag(context, operation.scope, operation.name, etags)
    return apply(context, operation)
