"""Knows the running handlers, for the modules that `context.py` imports. That module adds the type of their context."""

from collections.abc import Iterable
from contextvars import ContextVar
from typing import Any, Protocol
from weakref import ref


class Host(Protocol):
    """Runs handlers in this process."""

    def running_contexts(self) -> Iterable[Any]: ...


running: ContextVar[Any] = ContextVar("raftsched_execution", default=None)
# Whether the caller is in a `dedup` block whose key it has claimed.
in_dedup: ContextVar[bool] = ContextVar("raftsched_in_dedup", default=False)
# Whether the caller is a middleware, and not the handler inside it. Its sends are meant to happen in every run.
in_middleware: ContextVar[bool] = ContextVar("raftsched_in_middleware", default=False)
# Any thread may add to this set or copy it, which a WeakSet does not allow.
_hosts: set[ref[Host]] = set()


def add_host(host: Host) -> None:
    """Registers a host for as long as it exists."""
    _hosts.add(ref(host, _hosts.discard))


def is_in_handler_itself() -> bool:
    """False in a `dedup` block and in a middleware, whose effects the rules for a flow's runs leave alone."""
    return not (in_dedup.get() or in_middleware.get())


def note_send(handler: str, request_id: str | None) -> None:
    """Precedes every creation of a job or a run. Raises if a flow would repeat it; see `Run.note_send`."""
    if (context := running.get()) is not None and is_in_handler_itself():
        context.refuse_if_suspended()
        if request_id is None:
            context.note_send(handler)


def run_of(handler: str) -> int | None:
    """Returns the id of the calling execution if it has this handler, and otherwise None."""
    context = running.get()
    return int(context.execution_id) if context is not None and context.handler == handler else None


def author_of_save(handler: str) -> int | None:
    """Returns the id of the execution that is saving one of the handler's schedules, 0 for none, or None if unknown.

    A thread that a handler starts has no context. So while this process runs that handler, any caller may belong to it.
    """
    if (context := running.get()) is not None:
        return int(context.execution_id)
    hosts = [host for one in _hosts.copy() if (host := one()) is not None]
    return None if any(one.handler == handler for host in hosts for one in host.running_contexts()) else 0
