"""The functions a worker can run, by name, and how each is called."""

import inspect
import re
import reprlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import Report, ReportedFailure, cut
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


class HandlerRegistry:
    """Handlers by name. A missing handler snoozes its executions, which a cluster at level 1 leases to any worker."""

    def __init__(self) -> None:
        self._handlers: dict[str, Handler] = {}
        self._fallback: Handler | None = None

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

    def set_fallback(self, function: Callable[..., Any]) -> None:
        """Raises InvalidField if there is a fallback already, or the function cannot be a handler."""
        if self._fallback is not None:
            raise InvalidField("this worker has a fallback already", field="function")
        mode = _mode(function, process=False, inline=False)
        self._fallback = Handler("*", with_two_arguments(function, is_async=mode is Mode.ASYNC), mode)

    def all_for(self, names: Iterable[str]) -> list[Handler]:
        """The handlers of these names, in order."""
        return [self._handlers.get(name) or self._fallback or self._missing(name) for name in names]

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
