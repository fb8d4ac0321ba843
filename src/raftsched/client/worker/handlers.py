"""The handler registry: maps handler names to functions, with the mode in which each function runs."""

import inspect
import pickle
import re
import reprlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.limits import TaskLimits
from raftsched.client.worker.awaiting import awaiting, hides_coroutine
from raftsched.client.worker.hooks import Hook
from raftsched.client.worker.middleware import Middleware, check_middleware, wrap_in_middleware
from raftsched.client.worker.signatures import with_two_arguments
from raftsched.common import system

# The names that the cluster accepts for a job's handler; see job.proto.
_NAME = re.compile(r"[A-Za-z0-9_.:/-]{1,200}")
# An execution whose handler this worker lacks is snoozed for this long, so that another worker can lease it.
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
    """A function of (context, payload), and the mode in which it runs."""

    name: str
    function: Callable[..., Any]
    mode: Mode
    # A new handler process runs these hooks before it imports the function.
    process_hooks: tuple[Hook, ...] = ()
    # Whether the output of a successful attempt is stored too.
    keep_success_output: bool = False
    # None for a plain handler, and for a task without any.
    limits: TaskLimits | None = None
    # For a task: raises UnknownField for a payload that the function would refuse with that error.
    check_fields: Callable[[bytes], None] | None = None


class HandlerRegistry:
    """A worker's handlers by name, with its middleware, its hooks for new handler processes, and its fallback.

    The *fallback* is the function that runs for every name without a handler of its own. The application adds to the
    registry, usually at import time, and the event loop reads it for each lease.

    Invariant: handlers are never removed, so `Link` detects a new handler by the registry's length alone.

    The worker snoozes any execution whose handler it lacks.
    """

    def __init__(self) -> None:
        self._handlers: dict[str, Handler] = {}
        self._fallback: Handler | None = None
        self._middleware: list[Middleware] = []
        self._process_hooks: tuple[Hook, ...] = ()
        # A cache of the handlers wrapped in their middleware, by name. Invariant: each entry reflects the current
        # middleware and process hooks, because adding either clears the cache.
        self._wrapped: dict[str, Handler] = {}

    def __len__(self) -> int:
        return len(self._handlers) + (self._fallback is not None)

    def __iter__(self) -> Iterator[str]:
        return iter(self._handlers.copy())

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(sorted(self._handlers))

    @property
    def hello_names(self) -> tuple[str, ...]:
        """The handler names to send in Hello, a stream's first message.

        The tuple is empty if there is a fallback, which asks the node for the executions of every handler.
        """
        return () if self._fallback else self.names

    @property
    def all_in_processes(self) -> bool:
        """Whether there is at least one handler and no fallback, and every handler runs in a process."""
        return bool(self.hello_names) and all(handler.mode is Mode.PROCESS for handler in self._handlers.values())

    @property
    def any_in_process(self) -> bool:
        return any(handler.mode is Mode.PROCESS for handler in self._handlers.values())

    @property
    def process_names(self) -> list[str]:
        return [name for name in self.names if self._handlers[name].mode is Mode.PROCESS]

    @property
    def any_keeps_success_output(self) -> bool:
        return any(handler.keep_success_output for handler in self._handlers.values())

    def check_name(self, name: str) -> None:
        """Raises InvalidField if the name is invalid or already registered."""
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            advice = "use 1–200 characters of A–Z, a–z, 0–9, _ . : / and -"
            raise InvalidField(f"{reprlib.repr(name)} is not a valid handler name; {advice}", field="name")
        if name in self._handlers:
            raise InvalidField(f"there is a handler {name!r} already", field="name")

    def add(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        process: bool,
        inline: bool,
        keep_success_output: bool = False,
    ) -> None:
        """Registers a handler. Raises InvalidField for a bad name, or a function that cannot run in the chosen mode."""
        self.check_name(name)
        mode = _mode(function, process=process, inline=inline)
        self._handlers[name] = Handler(
            name,
            _with_handler_signature(function, mode),
            mode,
            keep_success_output=keep_success_output,
        )

    def add_task(
        self,
        body: Body,
        limits: TaskLimits,
        *,
        process: bool,
        inline: bool,
        keep_success_output: bool,
    ) -> None:
        """Registers a task's body as a handler. Raises InvalidField, like `add`."""
        self.check_name(body.name)
        mode = _mode(body.function, process=process, inline=inline)
        if mode is Mode.THREAD and hides_coroutine(body.function):
            body = Body(body.function, body.name, awaiting)
        self._handlers[body.name] = Handler(
            body.name,
            body.arun if mode is Mode.ASYNC else body.run,
            mode,
            keep_success_output=keep_success_output,
            limits=limits or None,
            check_fields=body.check_fields,
        )

    def add_middleware(self, middleware: Middleware) -> None:
        """Adds middleware as the innermost layer around every handler. Raises InvalidField if it has the wrong form."""
        check_middleware(middleware)
        self._middleware.append(middleware)
        self._wrapped.clear()

    def add_process_hook(self, hook: Hook) -> None:
        """Adds a hook that each new handler process runs. Raises InvalidField for an async function."""
        if inspect.iscoroutinefunction(hook):
            raise InvalidField("a hook of a handler's process is a plain function, not async", field="hook")
        self._process_hooks += (hook,)
        self._wrapped.clear()

    def check_for_processes(self) -> None:
        """Raises InvalidField for middleware or a hook that a handler's process could not import."""
        if self.any_in_process:
            try:
                pickle.dumps((wrap_in_middleware(print, self._middleware, is_async=False), self._process_hooks))
            except (pickle.PicklingError, AttributeError, TypeError) as error:
                raise InvalidField(
                    f"handlers in processes need middleware and hooks from the top level of a module: {error}",
                    field="process",
                ) from None

    def check_system(self) -> None:
        """Raises InvalidField if this system cannot run every handler. Their tasks can still be sent from it."""
        if system.IS_WINDOWS and self.any_in_process:
            names = ", ".join(self.process_names)
            raise InvalidField(f"handlers with process=True ({names}) {system.NEEDS_POSIX}", field="process")

    def set_fallback(self, function: Callable[..., Any]) -> None:
        """Raises InvalidField if there is a fallback already, or the function cannot be a handler."""
        if self._fallback is not None:
            raise InvalidField("this worker has a fallback already", field="function")
        mode = _mode(function, process=False, inline=False)
        function = _with_handler_signature(function, mode)
        self._fallback = Handler("*", function, mode)

    def slots_for(self, concurrency: int, processes: int) -> int:
        """Returns how many of these handlers can run at once."""
        return min(concurrency, processes) if self.all_in_processes else concurrency

    def all_for(self, names: Iterable[str]) -> list[Handler]:
        """Returns the handler for each name, wrapped in the middleware.

        An unknown name gets the fallback or, if there is none, a handler that snoozes the execution.
        """
        return [self._wrapped.get(name) or self._wrap(name) for name in names]

    def _wrap(self, name: str) -> Handler:
        bare = self._handlers.get(name) or self._fallback
        if bare is None:
            return self._missing(name)
        if bare.name not in self._wrapped:
            function = wrap_in_middleware(bare.function, self._middleware, is_async=bare.mode is Mode.ASYNC)
            self._wrapped[bare.name] = replace(bare, function=function, process_hooks=self._process_hooks)
        return self._wrapped[bare.name]

    def _missing(self, name: str) -> Handler:
        """Returns a stand-in handler that snoozes the execution."""
        known = ", ".join(self.names) or "none"

        def snooze(_context: object, _payload: bytes) -> None:
            reason = truncate(f"worker has no handler {name!r}; it has: {known}")
            raise ReportedFailure(Report(reason, retry_after_ms=_MISSING_SNOOZE_MS, snooze=True))

        return Handler(name, snooze, Mode.INLINE)


def _with_handler_signature(function: Callable[..., Any], mode: Mode) -> Callable[..., Any]:
    adapted = with_two_arguments(function, is_async=mode is Mode.ASYNC)
    return awaiting(adapted) if mode is Mode.THREAD and hides_coroutine(function) else adapted


def _mode(function: Callable[..., Any], *, process: bool, inline: bool) -> Mode:
    if process and inline:
        raise InvalidField("a handler is either inline or runs in a process", field="process")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidField("a handler must not be a generator: its body would never run", field="function")
    if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(getattr(function, "__call__", None)):  # noqa: B004
        if process:
            raise InvalidField("a handler that runs in a process is a plain function, not async", field="process")
        return Mode.ASYNC
    if process:
        # A qualified name with <locals> or <lambda> cannot be imported by another process.
        if "<" in getattr(function, "__qualname__", "<"):
            raise InvalidField(
                "a handler that runs in a process must be a function at the top level of its module", field="process"
            )
        return Mode.PROCESS
    return Mode.INLINE if inline and not hides_coroutine(function) else Mode.THREAD
