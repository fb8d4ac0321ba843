"""The functions a worker can run, by name, and how each is called."""

import inspect
import pickle
import re
import reprlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import Report, ReportedFailure, cut
from raftsched.client.tasks.body import Body
from raftsched.client.worker.hooks import Hook
from raftsched.client.worker.middleware import Middleware, check_middleware, surrounded
from raftsched.client.worker.signatures import with_two_arguments

# The names that the cluster accepts for a job's handler; see job.proto.
_NAME = re.compile(r"[A-Za-z0-9_.:/-]{1,200}")
# An execution whose handler this worker lacks is offered to workers again after so long.
_MISSING_SNOOZE_MS = 1_000


class Mode(Enum):
    """Where a handler runs."""

    # `async def`: on the event loop.
    ASYNC = auto()
    # A plain function that returns at once: on the event loop.
    INLINE = auto()
    THREAD = auto()
    PROCESS = auto()


@dataclass(frozen=True, slots=True)
class Handler:
    """A function (context, payload) and how to call it."""

    name: str
    function: Callable[..., Any]
    mode: Mode
    # A new process runs these before it imports the function.
    process_hooks: tuple[Hook, ...] = ()


class HandlerRegistry:
    """Handlers by name. A missing handler snoozes its executions, which a cluster at level 1 leases to any worker."""

    def __init__(self) -> None:
        self._handlers: dict[str, Handler] = {}
        self._fallback: Handler | None = None
        self._middleware: list[Middleware] = []
        self._process_hooks: tuple[Hook, ...] = ()
        # The handlers inside their middleware, by name.
        self._ready: dict[str, Handler] = {}

    def __len__(self) -> int:
        return len(self._handlers) + (self._fallback is not None)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(sorted(self._handlers))

    @property
    def wanted(self) -> tuple[str, ...]:
        """The names for Hello, where none stands for any handler."""
        return () if self._fallback else self.names

    @property
    def all_in_processes(self) -> bool:
        """Whether there are handlers, and each runs in a process."""
        return bool(self.wanted) and all(handler.mode is Mode.PROCESS for handler in self._handlers.values())

    def check_name(self, name: str) -> None:
        """Raises InvalidField for a name that is taken or none."""
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            advice = "use 1–200 characters of A–Z, a–z, 0–9, _ . : / and -"
            raise InvalidField(f"{reprlib.repr(name)} is no name of a handler; {advice}", field="name")
        if name in self._handlers:
            raise InvalidField(f"there is a handler {name!r} already", field="name")

    def add(self, name: str, function: Callable[..., Any], *, process: bool, inline: bool) -> None:
        """Raises InvalidField for a name that is taken or none, or a function that cannot run that way."""
        self.check_name(name)
        mode = _mode(function, process=process, inline=inline)
        self._handlers[name] = Handler(name, with_two_arguments(function, is_async=mode is Mode.ASYNC), mode)

    def add_task(self, body: Body, *, process: bool, inline: bool) -> None:
        """Raises InvalidField, like `add`."""
        self.check_name(body.name)
        mode = _mode(body.function, process=process, inline=inline)
        self._handlers[body.name] = Handler(body.name, body.arun if mode is Mode.ASYNC else body.run, mode)

    def add_middleware(self, middleware: Middleware) -> None:
        """Raises InvalidField."""
        check_middleware(middleware)
        self._middleware.append(middleware)
        self._ready.clear()

    def add_process_hook(self, hook: Hook) -> None:
        """Raises InvalidField."""
        if inspect.iscoroutinefunction(hook):
            raise InvalidField("a hook of a handler's process is a plain function, not async", field="hook")
        self._process_hooks += (hook,)
        self._ready.clear()

    def check_for_processes(self) -> None:
        """Raises InvalidField for middleware or a hook that a handler's process could not import."""
        if any(handler.mode is Mode.PROCESS for handler in self._handlers.values()):
            try:
                pickle.dumps((surrounded(print, self._middleware, is_async=False), self._process_hooks))
            except (pickle.PicklingError, AttributeError, TypeError) as error:
                raise InvalidField(
                    f"handlers in processes need middleware and hooks from the top level of a module: {error}",
                    field="process",
                ) from None

    def set_fallback(self, function: Callable[..., Any]) -> None:
        """Raises InvalidField if there is a fallback already, or the function cannot be a handler."""
        if self._fallback is not None:
            raise InvalidField("this worker has a fallback already", field="function")
        mode = _mode(function, process=False, inline=False)
        self._fallback = Handler("*", with_two_arguments(function, is_async=mode is Mode.ASYNC), mode)

    def all_for(self, names: Iterable[str]) -> list[Handler]:
        """The handlers of these names, in order."""
        return [self._ready.get(name) or self._make_ready(name) for name in names]

    def _make_ready(self, name: str) -> Handler:
        bare = self._handlers.get(name) or self._fallback
        if bare is None:
            return self._missing(name)
        if bare.name not in self._ready:
            function = surrounded(bare.function, self._middleware, is_async=bare.mode is Mode.ASYNC)
            self._ready[bare.name] = replace(bare, function=function, process_hooks=self._process_hooks)
        return self._ready[bare.name]

    def _missing(self, name: str) -> Handler:
        known = ", ".join(self.names) or "none"

        def snooze(_context: object, _payload: bytes) -> None:
            reason = cut(f"worker has no handler {name!r}; it has: {known}")
            raise ReportedFailure(Report(reason, retry_after_ms=_MISSING_SNOOZE_MS, snooze=True))

        return Handler(name, snooze, Mode.INLINE)


def _mode(function: Callable[..., Any], *, process: bool, inline: bool) -> Mode:
    if process and inline:
        raise InvalidField("a handler is either inline or runs in a process", field="process")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidField("a handler must not be a generator: nobody would run it", field="function")
    if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(getattr(function, "__call__", None)):  # noqa: B004
        if process:
            raise InvalidField("a handler that runs in a process is a plain function, not async", field="process")
        return Mode.ASYNC
    if process:
        # <locals> and <lambda>: another process could not import it.
        if "<" in getattr(function, "__qualname__", "<"):
            raise InvalidField(
                "a handler that runs in a process must be a function at the top level of its module", field="process"
            )
        return Mode.PROCESS
    return Mode.INLINE if inline else Mode.THREAD
