"""Restricts a worker's reports to the leases of its session.

The fencing token alone does not authorize a report, because tokens are sequential and easy to guess.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from typing import Any

from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import Result
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import key_holders


def apply_for_session(
    session: int, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """Applies the operation, treating any report about another session's lease as stale.

    For that, the report's fencing token is overwritten with `context.token`, a new number that no lease has.
    """
    has_lease = cache(partial(_has_lease, context, session))
    # The execution of a timed-out handler may have gone to another session since.
    stopping_tokens = cache(lambda: {one.token for one in key_holders.handlers(context.writer, session) if one.profile})
    for report in _reports(operation):
        # If the session has no such lease, the report is either about another session's lease, or a harmless duplicate
        # about a lease that has ended. The executions' rows say which session leased them last.
        if not (has_lease(report.token) or report.token in stopping_tokens()):
            found = context.executions.get_many(_execution_keys(report))
            if any(rows.ExecutionRow.unpack(execution_row).session != session for _, execution_row in found):
                report.token = context.token
    return apply(context, operation)


def holds_all(context: ApplyContext, session: int, operation: Any) -> bool:
    """Whether the session holds every lease that the operation names. A token never passes to another session."""
    return all(_has_lease(context, session, token) for token in {report.token for report in _reports(operation)})


def _has_lease(context: ApplyContext, session: int, token: int) -> bool:
    return context.writer.get(context.tables.leases, keys.lease(session, token)) is not None


def _reports(operation: Any) -> Iterator[Any]:
    for field in ("blocks", "failures", "notes"):
        yield from getattr(operation, field, ())


def _execution_keys(report: Any) -> Sequence[bytes]:
    if not hasattr(report, "executions"):
        return [keys.pack_id(getattr(report, "execution", 0) or getattr(report, "execution_id", 0))]
    check_column(report.executions, "executions")
    return id_columns.split_ids(report.executions)
