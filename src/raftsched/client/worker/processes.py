"""The process pool for handlers with `process=True`.

A process suits CPU-bound work, and can be killed when its lease is lost. This module is the worker's side of the pipe,
and process_child.py is the child's side.
"""

import contextlib
import math
import multiprocessing
import multiprocessing.connection
import signal
import threading
import time
from collections.abc import Callable, Coroutine
from functools import cached_property
from multiprocessing import resource_tracker
from multiprocessing.process import BaseProcess
from typing import Any

from raftsched.client import tracing
from raftsched.client.context import Context, StopReason
from raftsched.client.messages.failure_reports import PlainFailure, Report, ReportedFailure
from raftsched.client.outcomes import Suspended
from raftsched.client.transport.fork_support import turn_off_in_new_processes
from raftsched.client.worker import sentry
from raftsched.client.worker.hooks import Hook
from raftsched.client.worker.logs import flush_output
from raftsched.client.worker.output import keep_output, keeping_output
from raftsched.client.worker.process_child import (
    AttemptsReset,
    CallRequest,
    CallResponse,
    CleanupNamed,
    Noted,
    Outcome,
    Prepare,
    Run,
    serve,
)
from raftsched.client.worker.process_logs import Logged, author_of, logger_settings
from raftsched.client.worker.recycling import Recycling
from raftsched.client.worker.signals import stop_signals_blocked
from raftsched.client.worker.stacks import TracedFailure
from raftsched.client.worker.threads import DaemonThreads
from raftsched.common import system

# How often a busy process is polled, in case neither its pipe nor `Process.sentinel` signals its exit.
_CHECK_INTERVAL_S = 0.5
# A recycled process gets this long to finish its threads and run its `atexit` functions.
_EXIT_TIMEOUT_S = 2.0
# A run timeout counts from the lease. If a process's start took most of it, the timeout would kill the process, and the
# next attempt would need a new one. So an attempt that has waited for the first share of its run timeout is snoozed:
# when the process is ready, or at the second share. The process stays for the next attempt.
_TOLERATED_START_SHARE = 0.1
_AWAITED_START_SHARE = 0.5
_STARTING = Report("its process had to start", classes=("raftsched.ProcessStarting",), retry_after_ms=1, snooze=True)
# A start that has taken this long probably hangs. Attempts are no longer snoozed for it, so a run timeout kills it.
_MAX_START_S = 300.0
# Stands for the `on_process_start` hooks among the names of handlers.
_HOOKS = "<hooks>"
# Forking is unsafe here, because the child would inherit locks held by gRPC's threads.
_spawn = multiprocessing.get_context("spawn")

_Claim = Callable[[], Coroutine[Any, Any, None]]


def imports_parents_main() -> bool:
    """Whether this is a multiprocessing child that is currently importing its parent's main module.

    Code outside `if __name__ == "__main__"` runs again during that import, and must return before the child can start.
    """
    return bool(getattr(multiprocessing.current_process(), "_inheriting", False))


class HandlerProcessEnded(PlainFailure):
    """The handler's process exited or was killed during the attempt."""


class HandlerProcesses:
    """A pool of up to `limit` handler processes, started on demand and reused.

    One thread of `threads` waits on each busy process. Only the event loop changes `_idle` and `_busy`; `stop` may also
    be called from the `LoopWatch` thread.

    Invariant: a process is idle, busy or exiting, and at most `limit` are busy. The caller must check `has_capacity`
    before it calls `run`.
    """

    def __init__(self, limit: int, threads: DaemonThreads, recycling: Recycling | None = None) -> None:
        self._recycling = recycling or Recycling()
        self._threads = threads
        self._limit = limit
        # Processes without an attempt. The last is picked first, and those that are still starting are at the front.
        # Some may have died, and are discarded when they are next picked.
        self._idle: list[_Child] = []
        # The process of each running attempt.
        self._busy: dict[Context, _Child] = {}
        # The running totals of successful attempts, and of the time for which all attempts have occupied a process.
        self.succeeded, self.occupied_s = 0, 0.0

    @cached_property
    def _drain_pipe(self) -> "tuple[system.PipeEnd, system.PipeEnd]":
        """The reading and writing ends of a pipe that all processes watch.

        No process reads from it, so after one write it stays readable for all of them.
        """
        return _spawn.Pipe(duplex=False)

    def announce_drain(self) -> None:
        """Sets `Context.draining` in every busy process, including those that are still starting."""
        if self._busy:
            self._drain_pipe[1].send_bytes(b"")

    @property
    def running(self) -> int:
        return len(self._busy)

    @property
    def has_capacity(self) -> bool:
        """Whether another handler may start."""
        return len(self._busy) < self._limit

    async def run(
        self, function: Callable[..., Any], context: Context, hooks: tuple[Hook, ...] = (), claim: _Claim | None = None
    ) -> bytes:
        """Runs the handler, and returns its encoded result. Raises TracedFailure or HandlerProcessEnded.

        `claim` is awaited once the process is ready to call the handler.
        """
        if system.IS_WINDOWS:
            # The worker refuses to start with such a handler, so this one was registered later.
            raise PlainFailure(f"a handler with process=True {system.NEEDS_POSIX}")
        child = self._idle_child() or _Child(
            self._drain_pipe[0], measures_memory=bool(self._recycling.max_memory_bytes)
        )
        self._busy[context], began_s = child, time.monotonic()
        try:
            outcome = await self._threads.run(child.call, function, context, hooks, claim)
        except BaseException:
            child.kill()
            raise
        finally:
            del self._busy[context]
            if context.stop_reason is not None:
                child.kill()
            self.occupied_s += time.monotonic() - began_s
        if outcome is None:
            self._idle.insert(0 if child.is_starting else len(self._idle), child)
            raise ReportedFailure(_STARTING)
        child.jobs += 1
        self.succeeded += outcome.report is None
        if self._recycling.is_due(context.handler, child.jobs, outcome.memory_bytes):
            # A thread waits for the process to exit, because waiting here would count towards the attempt's run
            # timeout. The thread is not a daemon, so an exiting worker waits for it instead of killing the process.
            threading.Thread(target=child.shut_down, name="raftsched-recycle", daemon=False).start()
        else:
            self._idle.append(child)
        if outcome.report is not None:
            sentry.import_data(context, outcome.sentry_data)
            raise TracedFailure(outcome.report, outcome.chain)
        return outcome.result

    def _idle_child(self) -> "_Child | None":
        while self._idle:
            child = self._idle.pop()
            # If a process has crashed during its start, an attempt must report that.
            if child.alive or child.is_starting:
                return child
        return None

    def stop(self, context: Context) -> None:
        """Kills the process of a stopped execution, if there is one, or has it end after its steps in progress."""
        if (child := self._busy.get(context)) is None:
            return
        if context.stop_reason is not None and context.finishes_steps:
            child.end_after_steps(context.stop_reason)
        else:
            child.kill()

    def close(self) -> None:
        """Kills the idle and busy processes. A process that is being recycled is left to finish exiting."""
        for child in (*self._idle, *self._busy.values()):
            child.kill()
        self._idle.clear()


class _Child:
    """One handler process, started by the first `call`.

    `call` blocks, and runs in one thread at a time. `kill` may run on any thread, and `_lock` orders it with the start.

    Invariant: `_killed` is never cleared. A process that starts after `kill` is killed immediately.
    """

    def __init__(self, drain_pipe: "system.PipeEnd", *, measures_memory: bool) -> None:
        # The number of attempts that have ended in this process. The pool counts them.
        self.jobs = 0
        self._serve_arguments = (drain_pipe, measures_memory)
        self._lock = threading.Lock()
        self._killed = False
        # The process and the worker's end of its pipe; None until the first `call`, which sets both under `_lock`.
        self._process: BaseProcess | None = None
        self._connection: system.PipeEnd | None = None
        # The writing end of the pipe for `end_after_steps`; None before the start, and once it is used.
        self._stop_pipe: system.PipeEnd | None = None
        # The names of the handlers that this process has run. A handler's first call also sends the worker's logger
        # settings, because importing its module may reconfigure logging.
        self._handlers_run: set[str] = set()
        # What the process has prepared: handlers by name, and `_HOOKS`.
        self._prepared: set[str] = set()
        # What the unanswered Prepare message is for, if there is one, and when it was sent. It can outlast a `call`.
        self._preparing: str | None = None
        self._preparing_since_s = 0.0

    def call(
        self, function: Callable[..., Any], context: Context, hooks: tuple[Hook, ...], claim: _Claim | None
    ) -> Outcome | None:
        """Runs the handler. Returns None instead if the process's start has used too much of the run timeout."""
        began_s = time.monotonic()
        connection = self._start()
        block, index = context.location
        loggers = () if context.handler in self._handlers_run else logger_settings()
        batch = block.single(index).SerializeToString()
        try:
            if self._preparing is not None or context.handler not in self._prepared:
                timeout_s = block.settings_of(index).run_timeout_ms / 1000 or math.inf
                if self.is_starting and began_s - self._preparing_since_s > _MAX_START_S and not connection.poll():
                    timeout_s = math.inf
                needed = {_HOOKS: Prepare(hooks), context.handler: Prepare(function=function)}
                if failure := self._prepare(connection, needed, began_s + timeout_s * _AWAITED_START_SHARE):
                    return failure
                if self._preparing is not None or time.monotonic() - began_s > timeout_s * _TOLERATED_START_SHARE:
                    return None
            if claim is not None:
                block.require_calls().wait(claim())
            trace = tracing.hand_over()
            connection.send(Run(function, batch, block.received_ms, context.started_ms, loggers, trace))
            while not isinstance(message := self._receive(connection), Outcome):
                if isinstance(message, CallRequest):
                    connection.send(_serve_call(message, context))
                else:
                    _handle_message(message, context)
        except (EOFError, OSError):
            raise HandlerProcessEnded(self._describe_exit()) from None
        if message.began:
            self._handlers_run.add(context.handler)
        return message

    def _prepare(self, connection: "system.PipeEnd", needed: dict[str, Prepare], until_s: float) -> Outcome | None:
        """Has the process prepare what it lacks of `needed`, and waits for that until `until_s` at most.

        Returns the outcome of a needed preparation that has failed.
        """
        while True:
            if self._preparing is None:
                missing = next((name for name in needed if name not in self._prepared), None)
                if missing is None:
                    return None
                connection.send(needed[missing])
                self._preparing, self._preparing_since_s = missing, time.monotonic()
            if until_s != math.inf and not connection.poll(min(until_s - time.monotonic(), _MAX_START_S)):
                return None
            outcome = self._receive(connection)
            name, self._preparing = self._preparing, None
            if not isinstance(outcome, Outcome) or outcome.report is None:
                self._prepared.add(name)
            elif name in needed:
                if name == _HOOKS:
                    # The next attempt gets a fresh process, so that the hooks before the failed one do not run twice
                    # in one process.
                    self.kill()
                return outcome

    @property
    def is_starting(self) -> bool:
        """Whether an attempt has left the process while it was running its hooks or importing a handler."""
        return self._preparing is not None and not self._killed

    def _receive(self, connection: "system.PipeEnd") -> Logged | Noted | CallRequest | Outcome:
        """Blocks until the next message arrives. Raises EOFError if the process has exited."""
        process = self._process
        if process is not None:
            # The process's exit normally closes its pipe and its sentinel, which ends the wait. But a child that the
            # handler has forked may keep both open, so `is_alive` is polled too.
            wait = multiprocessing.connection.wait
            while not wait([connection, process.sentinel], _CHECK_INTERVAL_S) and process.is_alive():
                pass
            if not connection.poll():
                raise EOFError
        message: Logged | Noted | CallRequest | Outcome = connection.recv()
        return message

    @property
    def alive(self) -> bool:
        """Whether the process can take another call. It may have been killed or have exited since its last call."""
        return not self._killed and self._process is not None and self._process.is_alive()

    def kill(self) -> None:
        """Kills the process and its subprocesses."""
        with self._lock:
            self._killed = True
            if self._process is not None and self._process.is_alive():
                _kill_group(self._process)

    def end_after_steps(self, reason: StopReason) -> None:
        """Tells the process that its handler is stopped. Safe to repeat."""
        with self._lock:
            self._killed, stop_pipe, self._stop_pipe = True, self._stop_pipe, None
        if stop_pipe is not None:
            # The process may have exited.
            with stop_pipe, contextlib.suppress(BrokenPipeError):
                stop_pipe.send(reason)

    def shut_down(self) -> None:
        """Asks an idle process to exit, waits for that, and kills whatever remains of it and its subprocesses."""
        if self._process is not None and self._connection is not None:
            self._connection.close()
            multiprocessing.connection.wait([self._process.sentinel], _EXIT_TIMEOUT_S)
            _kill_group(self._process)
            self._process.join()

    def _start(self) -> "system.PipeEnd":
        with self._lock:
            if self._connection is None:
                parent_end, child_end = _spawn.Pipe()
                stop_end, self._stop_pipe = _spawn.Pipe(duplex=False)
                # The process is a daemon, so that a worker that exits without closing the pool does not wait for it.
                process = _spawn.Process(
                    target=serve,
                    args=(child_end, stop_end, *self._serve_arguments),
                    name="raftsched-handler",
                    daemon=True,
                )
                # multiprocessing flushes standard output and error too, but fails to start the process if one of them
                # is a broken pipe. `flush_output` replaces such a pipe.
                flush_output()
                # Starting multiprocessing's resource tracker unblocks SIGINT and SIGTERM. `process.start` would do that
                # while they must stay blocked, so the tracker is started first.
                resource_tracker.ensure_running()
                turn_off_in_new_processes()
                with stop_signals_blocked():
                    process.start()
                # Close the child's end here, so that the child's exit causes EOF on the pipe.
                child_end.close()
                stop_end.close()
                self._process, self._connection = process, parent_end
                if self._killed:
                    _kill_group(process)
            return self._connection

    def _describe_exit(self) -> str:
        """Waits for the process to exit, kills its subprocesses, and returns an error text with the cause."""
        process = self._process
        if process is None:
            return "the handler's process did not start"
        process.join(timeout=5)
        code = process.exitcode
        # The next attempt must not overlap with subprocesses that a crashed process has left behind.
        _kill_group(process)
        if code is not None and code < 0:
            # Real-time signals have no names.
            name = next((known.name for known in signal.Signals if known == -code), f"signal {-code}")
            return f"the handler's process was ended by {name}"
        return f"the handler's process ended with exit code {code}"


def _kill_group(process: BaseProcess) -> None:
    if process.pid is not None:
        # A process that is still starting has no group and no children yet.
        system.kill_group(process.pid)
    process.kill()


def _handle_message(message: Logged | Noted, context: Context) -> None:
    """Handles a log record or a note from the child.

    Every record is logged, but only messages of the current attempt become its output or progress.
    """
    is_own = message.author == author_of(context)
    if isinstance(message, Logged):
        with contextlib.nullcontext() if is_own else keeping_output(False):
            message.write()
    elif not is_own:
        return
    elif isinstance(message.content, str):
        keep_output(message.content)
    elif isinstance(message.content, Suspended):
        context.open_notes().set_wait(str(message.content))
    elif isinstance(message.content, AttemptsReset):
        context.open_notes().reset_attempts()
    elif isinstance(message.content, CleanupNamed):
        context.open_notes().name_cleanup()
    else:
        context.open_notes().set_progress(message.content)


def _serve_call(request: CallRequest, context: Context) -> CallResponse:
    calls = context.location[0].require_calls()
    try:
        return CallResponse(request.number, calls.wait(calls.ask(request.call)))
    except Exception as error:  # noqa: BLE001 - it is raised in the handler
        return CallResponse(request.number, error=error)
