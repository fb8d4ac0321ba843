"""Learns which handlers a worker lacks, if the worker did not declare its handlers.

Such a worker is offered every job of its queues. When it reports a missing handler, its session is not offered that
handler for a while.
"""

from collections.abc import Iterable

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SESSION_HANDLERS_MAX
from raftsched.state.context import ApplyContext
from raftsched.store.queues.handler_rows import HandlersRow

# How long missing handlers are remembered. They expire because a running worker may register further handlers.
REMEMBERED_MS = 300_000


def remember(context: ApplyContext, session: int, names: Iterable[str]) -> bool:
    """Stops leasing executions of these handlers to the session, and returns whether that worked.

    Returns False if the session has declared its handlers, or would lack more than SESSION_HANDLERS_MAX handlers.
    """
    before = context.worker_groups.row_of(session)
    handlers = HandlerSet(before.handlers.names.union(names), all_but=True)
    if not before.handlers.all_but or len(handlers.names) > SESSION_HANDLERS_MAX:
        return False
    if handlers != before.handlers:
        context.worker_groups.change(session, HandlersRow(handlers, before.until_ms or context.now_ms + REMEMBERED_MS))
    return True


def forget_if_old(context: ApplyContext, session: int) -> None:
    until_ms = context.worker_groups.row_of(session).until_ms
    # An expiry more than REMEMBERED_MS ahead was set before a rewind of the clock, and counts as reached.
    if until_ms and not 0 < until_ms - context.now_ms <= REMEMBERED_MS:
        context.worker_groups.change(session, None)
