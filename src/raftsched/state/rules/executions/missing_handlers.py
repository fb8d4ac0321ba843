"""Learns which handlers a worker lacks that names none, as workers of 0.1.0 do. From level 2 on."""

from collections.abc import Iterable

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SESSION_HANDLERS_MAX
from raftsched.state.context import ApplyContext
from raftsched.store.queues.handler_rows import HandlersRow

# A worker may register a handler while it runs, so it is tried again after so long.
REMEMBERED_MS = 300_000


def remember(context: ApplyContext, session: int, names: Iterable[str]) -> bool:
    """Whether the session is leased these handlers no more. False if it has named its handlers, or lacks too many."""
    before = context.worker_groups.row_of(session)
    handlers = HandlerSet(before.handlers.names.union(names), all_but=True)
    if not before.handlers.all_but or len(handlers.names) > SESSION_HANDLERS_MAX:
        return False
    if handlers != before.handlers:
        context.worker_groups.change(session, HandlersRow(handlers, before.until_ms or context.now_ms + REMEMBERED_MS))
    return True


def forget_if_old(context: ApplyContext, session: int) -> None:
    until_ms = context.worker_groups.row_of(session).until_ms
    # A time too far ahead dates from before a rewind of the clock.
    if until_ms and not 0 < until_ms - context.now_ms <= REMEMBERED_MS:
        context.worker_groups.change(session, None)
