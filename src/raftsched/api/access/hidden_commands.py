"""Hides a shell command's arguments, `env` and `stdin` from callers who may neither create nor run its queue's jobs.

Any of them may be a password. `guard.py` passes every request through `restrict_search`, and every response through
`hide`. Both go by the types of messages, so they also cover a new call that returns a job or takes a filter. Text that
is the same for all callers, such as an alert or a health problem, names only the program (model/main_program.py).
"""

import asyncio
from collections.abc import Callable, Collection, Iterator
from functools import cache
from typing import Any

from google.protobuf.message import Message

from raftsched.inputs.shell_payloads import hidden_form
from raftsched.model import grants, payload_text
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.queries.failure_groups import public_task
from raftsched.state.queries.search import contents
from raftsched.store import keys
from raftsched.store.environment import Store, Table, View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs.shell_commands import PAYLOAD_BYTES
from raftsched.v1.access_pb2 import ROLE_EDITOR, ROLE_HOST, ROLE_WORKER, Grant

_FILTERS = ("JobFilter", "ExecutionFilter")


def command_queues(grant: Grant) -> Collection[str]:
    """Returns the queues whose commands the grant may see, which may include the wildcard."""
    may_see = any(grants.has_role(grant, role) for role in (ROLE_EDITOR, ROLE_WORKER, ROLE_HOST))
    return grant.queues if may_see else ()


def restrict_search(request: Message, grant: Grant) -> None:
    """Keeps the request's filters from matching hidden text, which a caller could otherwise guess piece by piece."""
    if grants.ANY in (queues := command_queues(grant)):
        return
    for wanted in filter(contents.reads_payloads, _find(request, _FILTERS)):
        asked = wanted.command_queues.names if wanted.HasField("command_queues") else queues
        wanted.command_queues.names[:] = [queue for queue in asked if queue in queues]
        wanted.command_queues.SetInParent()


async def hide(store: Store, response: object, grant: Grant) -> bool:
    """Replaces the commands that the grant may not see by their hidden forms. Returns whether there were any."""
    # A response that is serialized already is that of a create, whose caller may see its queue's commands.
    if grants.ANY in (queues := command_queues(grant)) or not isinstance(response, Message):
        return False
    found = [one for one in _find(response, _TYPES) if _is_hidden(one, queues)]

    def hide_all() -> None:
        with store.read() as view:
            for one in found:
                _HIDERS[one.DESCRIPTOR.name](view, one)

    if found:
        await asyncio.to_thread(hide_all)
    return bool(found)


def _is_hidden(message: Any, queues: Collection[str]) -> bool:
    owner = message if hasattr(message, "handler") else getattr(message, "execution", None) or message.example
    return bool(owner.handler == SHELL_HANDLER and owner.queue not in queues)


def _hide_job(view: View, job: Any) -> None:
    job.payload = job.payload and hidden_form(job.payload)
    if job.payload_preview:
        job.payload_preview = _preview(view, view.tables.payloads, keys.pack_id(job.id))


def _hide_execution(view: View, execution: Any) -> None:
    if execution.payload_preview:
        row = ExecutionReader(view).get(keys.pack_id(execution.id))
        execution.payload_preview = _preview(view, *contents.place_of_payload(view, execution.id, row)) if row else ""


def _hide_own_payload(_view: View, response: Any) -> None:
    if response.payload:
        response.payload = hidden_form(response.payload)


def _hide_task(view: View, group: Any) -> None:
    if not group.is_minor:
        row = ExecutionReader(view).get(keys.pack_id(group.example.id))
        group.task = public_task(view, group.example.id, row) if row else ""


def _hide_cleanup(_view: View, entry: Any) -> None:
    entry.value = entry.value and hidden_form(entry.value)


def _preview(view: View, table: Table, key: bytes) -> str:
    return payload_text.preview(hidden_form(view.get_part(table, key, 0, PAYLOAD_BYTES) or b""))


# The types of messages that may show a command.
_HIDERS: dict[str, Callable[[View, Any], None]] = {
    "Job": _hide_job,
    "Execution": _hide_execution,
    "GetExecutionResponse": _hide_own_payload,
    "FailureGroup": _hide_task,
    "JournalEntry": _hide_cleanup,
}
_TYPES = tuple(_HIDERS)


def _find(message: Any, types: tuple[str, ...]) -> Iterator[Any]:
    """Yields the message and its nested messages, if they have one of these types."""
    if message.DESCRIPTOR.name in types:
        yield message
    for name in _fields_towards(message.DESCRIPTOR, types):
        value = getattr(message, name)
        for one in ([value] if message.HasField(name) else []) if isinstance(value, Message) else value:
            yield from _find(one, types)


@cache
def _fields_towards(descriptor: Any, types: tuple[str, ...]) -> list[str]:
    return [field.name for field in descriptor.fields if _leads_to(field.message_type, types, set())]


def _leads_to(descriptor: Any, types: tuple[str, ...], seen: set[Any]) -> bool:
    if descriptor is None or descriptor in seen:
        return False
    seen.add(descriptor)
    return descriptor.name in types or any(_leads_to(field.message_type, types, seen) for field in descriptor.fields)
