"""Keeps a worker's reports to the leases of its own session. Fencing tokens can be guessed. From level 3 on."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any

from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import Result
from raftsched.store import id_columns, keys, rows


def apply_for_session(
    session: int, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """A report about another session's lease gets a token that nobody holds, and so is stale."""
    holds = cache(lambda token: context.writer.get(context.tables.leases, keys.lease(session, token)) is not None)
    for report in _reports(operation):
        # A repeated report names a lease that is over. Only then do the executions have to tell whose it was.
        if not holds(report.token):
            found = context.executions.get_many(_execution_keys(report))
            if any(rows.ExecutionRow.unpack(execution_row).session != session for _, execution_row in found):
                report.token = context.token
    return apply(context, operation)


def _reports(operation: Any) -> Iterator[Any]:
    for field in ("blocks", "failures", "notes"):
        yield from getattr(operation, field, ())


def _execution_keys(report: Any) -> Sequence[bytes]:
    if not hasattr(report, "executions"):
        return [keys.pack_id(getattr(report, "execution", 0) or getattr(report, "execution_id", 0))]
    check_column(report.executions, "executions")
    return id_columns.split_ids(report.executions)
