"""Handlers in processes of their own: for work that keeps a CPU busy, and that can be killed when its lease is lost."""

import contextlib
import multiprocessing
import multiprocessing.connection
import os
import signal
import threading
from collections.abc import Callable
from multiprocessing import resource_tracker
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any

from raftsched.client import tracing
from raftsched.client.context import Context
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.worker.hooks import Hook
from raftsched.client.worker.logs import flush_output
from raftsched.client.worker.output import keep_output, keeping_output
from raftsched.client.worker.process_child import Answer, Noted, Outcome, Prepare, Question, Run, serve
from raftsched.client.worker.process_logs import Logged, author_of, logger_settings
from raftsched.client.worker.signals import stop_signals_blocked
from raftsched.client.worker.stacks import TracedFailure
from raftsched.client.worker.threads import DaemonThreads

# How often a process that runs a handler is looked at, for the case that nothing tells of its end.
_LOOK_EVERY_S = 0.5
# A fork would copy gRPC's threads' locks.
_spawn = multiprocessing.get_context("spawn")


def imports_parents_main() -> bool:
    """Whether multiprocessing has started this process and now imports the main module of its parent here.

    Code outside `if __name__ == "__main__"` runs once more then, and has to return for the process to begin.
    """
    return bool(getattr(multiprocessing.current_process(), "_inheriting", False))


class HandlerProcessEnded(PlainFailure):
    """The process that ran the handler ended."""


class HandlerProcesses:
    """Up to `limit` processes, started as needed and used again. A thread of `threads` waits for each that is busy.

    `run` must not be called unless one is `free`.
    """

    def __init__(self, limit: int, threads: DaemonThreads) -> None:
        self._threads = threads
        self._limit = limit
        self._idle: list[_Child] = []
        self._busy: dict[Context, _Child] = {}

    @property
    def free(self) -> bool:
        """Whether another handler may begin."""
        return len(self._busy) < self._limit

    async def run(self, function: Callable[..., Any], context: Context, hooks: tuple[Hook, ...] = ()) -> bytes:
        """Runs the handler, and returns its encoded result. Raises TracedFailure or HandlerProcessEnded."""
        child = self._idle_child() or _Child()
        self._busy[context] = child
        usable = False
        try:
            outcome = await self._threads.run(child.call, function, context, hooks)
            usable = True
        finally:
            del self._busy[context]
            if usable:
                self._idle.append(child)
            else:
                child.kill()
        if outcome.report is not None:
            raise TracedFailure(outcome.report, outcome.chain)
        return outcome.result

    def _idle_child(self) -> "_Child | None":
        while self._idle:
            child = self._idle.pop()
            if child.alive:
                return child
        return None

    def kill(self, context: Context) -> None:
        """Ends the process that runs this execution, if one does."""
        child = self._busy.get(context)
        if child is not None:
            child.kill()

    def close(self) -> None:
        """Ends all processes."""
        for child in (*self._idle, *self._busy.values()):
            child.kill()
        self._idle.clear()


class _Child:
    """One process, started by its first call. `call` runs in a thread, `kill` anywhere."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._killed = False
        self._process: BaseProcess | None = None
        self._connection: Connection | None = None
        self._handlers_run: set[str] = set()
        self._is_prepared = False

    def call(self, function: Callable[..., Any], context: Context, hooks: tuple[Hook, ...]) -> Outcome:
        connection = self._start()
        block, index = context.location
        loggers = () if context.handler in self._handlers_run else logger_settings()
        batch = block.single(index).SerializeToString()
        try:
            if hooks and not self._is_prepared:
                connection.send(Prepare(hooks))
                if isinstance(prepared := self._receive(connection), Outcome) and prepared.report is not None:
                    # The next process begins anew, so no hook runs twice in one.
                    self.kill()
                    return prepared
                self._is_prepared = True
            connection.send(Run(function, batch, block.received_ms, context.started_ms, loggers, tracing.hand_over()))
            while not isinstance(message := self._receive(connection), Outcome):
                if isinstance(message, Question):
                    connection.send(_answer(message, context))
                else:
                    _take(message, context)
        except (EOFError, OSError):
            raise HandlerProcessEnded(self._last_words()) from None
        if message.began:
            self._handlers_run.add(context.handler)
        return message

    def _receive(self, connection: Connection) -> Logged | Noted | Question | Outcome:
        """Raises EOFError when the process has ended."""
        process = self._process
        if process is not None:
            # A process that the handler has forked may hold the other ends of both open.
            wait = multiprocessing.connection.wait
            while not wait([connection, process.sentinel], _LOOK_EVERY_S) and process.is_alive():
                pass
            if not connection.poll():
                raise EOFError
        message: Logged | Noted | Question | Outcome = connection.recv()
        return message

    @property
    def alive(self) -> bool:
        """Whether it can take another call: it may have been killed after it answered, or have ended by itself."""
        return not self._killed and self._process is not None and self._process.is_alive()

    def kill(self) -> None:
        """Ends the process and its children."""
        with self._lock:
            self._killed = True
            if self._process is not None and self._process.is_alive():
                _kill_group(self._process)

    def _start(self) -> Connection:
        with self._lock:
            if self._connection is None:
                ours, theirs = _spawn.Pipe()
                # A daemon, so that a worker that ends without closing this does not wait for it.
                process = _spawn.Process(target=serve, args=(theirs,), name="raftsched-handler", daemon=True)
                # multiprocessing flushes too, and starts no process if that fails.
                flush_output()
                # Starting the tracker unblocks the signals, so it comes first.
                resource_tracker.ensure_running()
                with stop_signals_blocked():
                    process.start()
                # The end of the process must be the end of the pipe.
                theirs.close()
                self._process, self._connection = process, ours
                if self._killed:
                    _kill_group(process)
            return self._connection

    def _last_words(self) -> str:
        process = self._process
        if process is None:
            return "the handler's process did not start"
        process.join(timeout=5)
        code = process.exitcode
        # The next attempt must not run beside commands that a crashed process has left behind.
        _kill_group(process)
        if code is not None and code < 0:
            # Real-time signals have no names.
            name = next((known.name for known in signal.Signals if known == -code), f"signal {-code}")
            return f"the handler's process was ended by {name}"
        return f"the handler's process ended with exit code {code}"


def _kill_group(process: BaseProcess) -> None:
    if process.pid is not None:
        # A process that is still starting has no group yet, and no children. After its end, the group's remaining
        # members may be another user's.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
    process.kill()


def _take(message: Logged | Noted, context: Context) -> None:
    """Every record reaches the worker's log, but only the attempt's own messages reach its notes."""
    is_own = message.author == author_of(context)
    if isinstance(message, Logged):
        with contextlib.nullcontext() if is_own else keeping_output(False):
            message.write()
    elif is_own and isinstance(message.content, str):
        keep_output(message.content)
    elif is_own and not isinstance(message.content, str):
        context.open_notes().set_progress(message.content)


def _answer(question: Question, context: Context) -> Answer:
    calls = context.location[0].require_calls()
    try:
        return Answer(question.number, calls.wait(calls.ask(question.call)))
    except Exception as error:  # noqa: BLE001 - it is raised in the handler
        return Answer(question.number, error=error)
