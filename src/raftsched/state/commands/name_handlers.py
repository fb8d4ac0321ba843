"""Applies NameHandlers, by which a worker declares its handlers. The command exists from cluster level 2 on.

The worker's session is then leased only executions of those handlers.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import HANDLER_MAX_LENGTH, SESSION_HANDLERS_MAX
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store.queues.handler_rows import HandlersRow


def apply_name_handlers(context: ApplyContext, command: command_pb2.NameHandlers) -> Done:
    """Adds handlers to those that the session has already declared. Raises InvalidField.

    Adding rather than replacing makes the result independent of the order in which the session's streams connect.
    """
    if not command.handlers or any(
        not 1 <= len(name) <= HANDLER_MAX_LENGTH or "\0" in name for name in command.handlers
    ):
        raise InvalidField("is empty, or holds an invalid handler name", field="handlers")
    before = context.worker_groups.row_of(command.session).handlers
    handlers = HandlerSet(command.handlers if before.all_but else before.names.union(command.handlers))
    if len(handlers.names) > SESSION_HANDLERS_MAX:
        raise InvalidField(f"holds more than {SESSION_HANDLERS_MAX:,} names", field="handlers")
    if command.session in context.sessions and handlers != before:
        context.worker_groups.change(command.session, HandlersRow(handlers))
    return Done()
