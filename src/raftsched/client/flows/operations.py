"""Tracks the steps, spawns and waits that one run has in progress, and lets a call wait for the others."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from raftsched.client.attempt.dedup import BlockingCalls, Calls
from raftsched.client.flows.branches import Caller, current_caller, current_task
from raftsched.client.outcomes import PermanentError

# The time between two looks of `Operations.while_busy`.
BUSY_CHECK_S = 0.05

in_step: ContextVar[bool] = ContextVar("raftsched_in_step", default=False)
# The idempotency key of the step that is running; None outside of one, and empty if it has the run's key (J16).
step_key: ContextVar[str | None] = ContextVar("raftsched_step_key", default=None)
# The step whose function, or the spawn whose iterable, is running.
in_operation: "ContextVar[Operation | None]" = ContextVar("raftsched_in_operation", default=None)


@dataclass(eq=False, slots=True)
class Operation:
    """A step, spawn or wait in progress."""

    kind: str
    name: str | None
    # Whether another operation has been in progress at the same time.
    is_concurrent: bool = False
    # For a step: whether its claim was sent, and whether it has failed and only its error remains to be recorded.
    has_begun: bool = False
    has_failed: bool = False
    # For a step: whether it is between two tries, and its sleep may yet suspend the run.
    is_pausing: bool = False
    # For a step whose pause in place a later run could continue: the end of that pause, by the monotonic clock.
    pause_end_s: float | None = None
    # For a step: whether it was in progress when another step's error reached the handler, and whether the handler
    # itself had called that step.
    is_sibling: bool = False
    is_left_behind: bool = False
    # For a step: whether it must begin no further try (J19).
    gives_up: bool = False
    # For a step that was called with the handler's context variables: its idempotency key, during a try.
    key: str | None = None
    # Each is resolved when the operation ends, or clears one of the flags above.
    waiters: list[Future[None]] = field(default_factory=list)
    loop: asyncio.AbstractEventLoop | None = field(default_factory=asyncio._get_running_loop)
    task: "asyncio.Task[Any] | None" = field(default_factory=current_task)

    @property
    def can_end(self) -> bool:
        """False if the handler has left the operation behind in an event loop that has stopped."""
        return self.loop is None or self.loop.is_running()


class Operations:
    """The operations of one run. The handler's threads and asyncio tasks share it.

    Invariant: a wait runs beside no other operation. The cluster keeps only one wait for an execution, and a suspension
    would abandon the other operation halfway. For the same reason, no step begins while another `is_pausing`. Nor does
    a cleanup run beside another operation, because a later run could come to the two in another order.
    """

    def __init__(self, lock: threading.Lock) -> None:
        # Guards the fields below, and the flags of the operations.
        self.lock = lock
        self.running: set[Operation] = set()
        # The kind, and the key or name, of each spawn and step that is in progress or has succeeded.
        self.used: set[tuple[str, str | None]] = set()
        # The number of operations that have ended, and when the latest did, by the monotonic clock.
        self.ended = 0
        self.ended_s = 0.0
        # The asyncio tasks and threads whose steps wait to become operations, each with the waiters for that.
        self.entries: dict[Caller, list[Future[None]]] = {}

    @contextmanager
    def entering(self) -> Iterator[None]:
        """Encloses what a step waits for before it becomes an operation."""
        self.entries[caller := current_caller()] = []
        try:
            yield
        finally:
            _wake(self.entries.pop(caller))

    def begin(self, operation: Operation) -> None:
        """Call it under the lock."""
        operation.is_concurrent = self.reserve(operation.kind, operation.name)
        self.running.add(operation)

    def end(self, operation: Operation, *, has_raised: bool) -> None:
        with self.lock:
            if has_raised:
                # The handler may repeat the call.
                self.used.discard((operation.kind, operation.name))
            self.running.remove(operation)
            self.ended, self.ended_s = self.ended + 1, time.monotonic()
            waiters, operation.waiters = operation.waiters, []
        _wake(waiters)

    def reserve(self, kind: str, name: str | None) -> bool:
        """Keeps a wait apart from other calls, and takes the key or name. Returns whether the call is concurrent.

        Call it under the lock.
        """
        if kind != "step":
            refuse_in_step("name a cleanup" if kind == "cleanup" else kind)
        # Any one of the others will do: if there are several, all are concurrent already, and none is a wait.
        other = next(iter(self.running)) if self.running else None
        if other is not None and "cleanup" in (kind, other.kind):
            raise PermanentError(
                "on_cancel cannot run beside another call: name the cleanups of concurrent steps before those begin"
            )
        if other is not None and "wait" in (kind, other.kind):
            raise PermanentError("a wait cannot run beside another wait, spawn or step: call them in turn")
        if name is not None and (kind, name) in self.used:
            word = "key" if kind == "spawn" else "name"
            raise PermanentError(
                f"this run already has a {kind} with the {word} {name!r}. Only the first {kind} for a {word} takes"
                f" effect, so give each its own {word}, such as f'page-{{number}}'"
            )
        self.used.add((kind, name))
        if other is not None:
            other.is_concurrent = True
        # A later run may begin a waiting step first.
        return other is not None or (kind == "step" and bool(self.entries))

    def begin_pause_if_alone(self, operation: Operation) -> bool:
        """Holds other calls back until `idle`, unless the step is concurrent. Returns whether it does."""
        with self.lock:
            operation.is_pausing = not operation.is_concurrent
        return operation.is_pausing

    def idle(self, operation: Operation) -> None:
        """Notes that a step has no try and no pause in progress, so that no other call waits for it."""
        with self.lock:
            operation.has_begun = operation.has_failed = operation.is_pausing = False
            waiters, operation.waiters = operation.waiters, []
        _wake(waiters)

    def find(self, is_wanted: Callable[[Operation], bool]) -> Operation | None:
        with self.lock:
            return next(filter(is_wanted, self.running), None)

    def while_busy(self) -> Iterator[bool]:
        """Yields while a try or a cleanup's call is in progress, and once more, since `on_cancel` may follow a step."""
        ended = self.ended
        while self.find(lambda one: one.can_end and (one.has_begun or one.kind == "cleanup")) or ended != self.ended:
            ended = self.ended
            yield True

    async def wait_for(self, calls: Calls, is_awaited: Callable[[Operation], bool]) -> None:
        """Waits until no such operation is in progress."""
        while self.running:
            with self.lock:
                if (operation := next(filter(is_awaited, self.running), None)) is None:
                    return
                operation.waiters.append(ended := Future[None]())
            if isinstance(calls, BlockingCalls):
                ended.result()
            else:
                await asyncio.wrap_future(ended)


class Performing:
    """Encloses an operation that has begun."""

    __slots__ = ("_operation", "_operations", "_outside")

    def __init__(self, operations: Operations, operation: Operation) -> None:
        self._operations, self._operation = operations, operation

    def __enter__(self) -> Operation:
        self._outside = in_operation.set(self._operation)
        return self._operation

    def __exit__(self, kind: type[BaseException] | None, *_error: object) -> None:
        self._operations.end(self._operation, has_raised=kind is not None)
        in_operation.reset(self._outside)


def _wake(waiters: list[Future[None]]) -> None:
    for waiter in waiters:
        if waiter.set_running_or_notify_cancel():
            waiter.set_result(None)


def refuse_in_step(verb: str) -> None:
    if in_step.get():
        raise PermanentError(f"a step cannot {verb}, because later runs skip the step: {verb} after it")
