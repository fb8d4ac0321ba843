"""The main loop of a handler process, and the messages on its pipe to the worker (see processes.py).

The worker sends a Run. The process sends any number of Logged, Noted and CallRequest messages, then one Outcome.
Prepare messages precede a handler's first Run, and each gets an Outcome too.
"""

import contextvars
import logging
import multiprocessing
import multiprocessing.connection
import os
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field, replace
from multiprocessing.connection import Connection
from typing import Any, NoReturn, TypeVar, cast

from raftsched.client.attempt import current
from raftsched.client.attempt.attempt_output import BATCH_LENGTH
from raftsched.client.attempt.dedup import ClientCall
from raftsched.client.attempt.draining import Draining
from raftsched.client.attempt.notes import Notes
from raftsched.client.context import Context
from raftsched.client.flows.operations import BUSY_CHECK_S
from raftsched.client.messages.failure_reports import Report, report_of
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import MAX_RESULT_BYTES, encode_result
from raftsched.client.outcomes import Suspended
from raftsched.client.worker import sentry
from raftsched.client.worker.logs import current_execution, flush_output, use_line_buffering
from raftsched.client.worker.output import copy_prints, keeping_output
from raftsched.client.worker.process_logs import Author, Forwarder, Logged, LoggerSetting, author_of
from raftsched.client.worker.signals import ignore_stop_signals
from raftsched.client.worker.stacks import Raised, chain_of
from raftsched.common import system
from raftsched.v1 import worker_pb2

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Prepare:
    """Asks the process to run the `on_process_start` hooks, or to import a handler."""

    hooks: Sequence[Callable[[], object]] = ()
    # Unpickling the message imports this function.
    function: Callable[..., Any] | None = None


@dataclass(frozen=True, slots=True)
class Run:
    """Asks the process to run one execution. `batch` is a serialized LeaseBatch that holds only that execution.

    `loggers` is sent with the first call of each handler, because importing the handler's module may reconfigure
    logging.
    """

    function: Callable[..., Any]
    batch: bytes
    received_ms: int
    started_ms: int
    loggers: Sequence[LoggerSetting]
    # Makes the attempt's span the current span; None while tracing is off.
    join_trace: Callable[[], None] | None


class AttemptsReset:
    """Says that the cluster has reset the execution's attempts."""


class CleanupNamed:
    """Says that the run has named a cleanup."""


@dataclass(frozen=True, slots=True)
class Noted:
    """Printed text, a progress report, or a change in the run, from the attempt `author`.

    Each is sent immediately and buffered by the worker, because this process may be killed at any time.
    """

    author: Author | None
    content: str | worker_pb2.ProgressReport | Suspended | AttemptsReset | CleanupNamed


@dataclass(frozen=True, slots=True)
class CallRequest:
    """Asks the worker to make a client call on the handler's behalf."""

    number: int
    call: ClientCall[Any]


@dataclass(frozen=True, slots=True)
class CallResponse:
    """The result or error of the CallRequest with the same number."""

    number: int
    value: Any = None
    error: Exception | None = None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of an attempt. `report` describes the failure, and is None if the handler returned."""

    report: Report | None = None
    result: bytes = b""
    # False if the handler could not be imported, or a hook failed.
    began: bool = True
    # After a failure: the exception and its causes, as picklable values.
    chain: tuple[Raised, ...] = ()
    # After a failure: the user, tags and other data that the attempt gave to Sentry.
    sentry_data: dict[str, Any] = field(default_factory=dict)
    # The process's resident memory after the attempt; None if it was not measured.
    memory_bytes: int | None = None


class _Pipe:
    """The process's end of the pipe, shared by all threads of a handler.

    The handler's context makes its calls to the cluster through `ask` and `wait`.

    Invariant: `send` writes only while `_running`, that is, during an attempt, because the worker reads only then. A
    process that the handler has forked never writes.

    Invariant: at most one CallRequest is outstanding. Its thread holds `_call_lock`, which is always taken before
    `_send_lock`.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # The id of the handler process. A child that the handler forks sees a different id.
        self._pid = os.getpid()
        # Whether an attempt is in progress. Only the main thread changes it, in `begin` and `end`.
        self._running = False
        # The context of the attempt in progress, once it has one.
        self.context: Context | None = None
        # The number of the last CallRequest.
        self._last_call_number = 0
        self._call_lock = threading.Lock()
        # The lock is reentrant because a signal handler or a finalizer may log during a send.
        self._send_lock = threading.RLock()

    @property
    def in_fork(self) -> bool:
        return os.getpid() != self._pid

    def begin(self) -> None:
        self._running = True

    def end(self, outcome: Outcome) -> None:
        with self._call_lock, self._send_lock:
            self._running, self.context = False, None
            self._connection.send(outcome)

    def send(self, message: Logged | Noted | CallRequest) -> bool:
        """Sends the message during an attempt. Returns False, without sending, between attempts and in a fork."""
        if self.in_fork:
            return False
        with self._send_lock:
            if self._running:
                self._connection.send(message)
            return self._running

    async def ask(self, call: ClientCall[T]) -> T:
        """Blocks until the worker has made the call. It never suspends, so `wait` needs no event loop."""
        if self.in_fork:
            raise RuntimeError("a context cannot reach the cluster from a process that its handler has forked")
        with self._call_lock:
            self._last_call_number += 1
            if not self.send(CallRequest(self._last_call_number, call)):
                raise RuntimeError("a context cannot reach the cluster after its handler has ended")
            response: CallResponse = self._connection.recv()
            # If a signal handler, such as one for SIGALRM, raised during an earlier call, that call's response is still
            # unread.
            while response.number != self._last_call_number:
                response = self._connection.recv()
        if response.error is not None:
            raise response.error
        return cast(T, response.value)

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        try:
            call.send(None)
        except StopIteration as returned:
            return cast(T, returned.value)
        raise RuntimeError("a call in a handler's process must not suspend")


class _PipedNotes(Notes):
    """Forwards an attempt's output and progress to the worker instead of buffering them."""

    def __init__(self, pipe: _Pipe, author: Author | None) -> None:
        self._pipe = pipe
        self._author = author

    def write(self, text: str) -> None:
        for start in range(0, len(text), BATCH_LENGTH):
            self._pipe.send(Noted(self._author, text[start : start + BATCH_LENGTH]))

    def set_progress(self, progress: worker_pb2.ProgressReport) -> None:
        self._pipe.send(Noted(self._author, progress))

    def set_wait(self, wait: str) -> None:
        super().set_wait(wait)
        self._pipe.send(Noted(self._author, Suspended(wait)))

    def reset_attempts(self) -> None:
        super().reset_attempts()
        self._pipe.send(Noted(self._author, AttemptsReset()))

    def name_cleanup(self) -> None:
        super().name_cleanup()
        self._pipe.send(Noted(self._author, CleanupNamed()))


def serve(connection: Connection, stop_pipe: Connection, drain_pipe: Connection, measures_memory: bool) -> None:
    """Runs one execution after another until the worker closes `connection`.

    `drain_pipe` becomes readable when the worker begins to drain. `stop_pipe` may bring one StopReason.
    """
    # A process group lets the worker kill the handler together with its subprocesses.
    system.start_own_group()
    # multiprocessing forbids a daemon process to start children, and a handler may want a process pool.
    multiprocessing.current_process().daemon = False
    ignore_stop_signals()
    draining = Draining()
    threading.Thread(target=_watch_parent, args=(drain_pipe, draining), daemon=True).start()
    use_line_buffering()
    pipe = _Pipe(connection)
    threading.Thread(target=_end_after_steps, args=(stop_pipe, pipe), daemon=True).start()
    forwarder = Forwarder(pipe.send)
    # Add the log handler before the application is imported. The application's `logging.basicConfig` then does nothing,
    # instead of opening the worker's log file a second time.
    logging.root.addHandler(forwarder)
    while True:
        try:
            message = connection.recv()
            if isinstance(message, Prepare):
                for hook in message.hooks:
                    hook()
                pipe.end(Outcome())
        except EOFError:
            return
        except Exception as error:  # noqa: BLE001 - such as the import error of the handler's module
            pipe.end(Outcome(report_of(error), began=False, chain=chain_of(error)))
            continue
        if isinstance(message, Run):
            forwarder.apply_settings(message.loggers)
            pipe.begin()
            outcome = _outcome(message, pipe, draining)
            pipe.end(replace(outcome, memory_bytes=system.resident_bytes()) if measures_memory else outcome)


class _Attempt:
    """Shows the attempt to the handler's own threads, which lack its context; see `current.author_of_save`."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def running_contexts(self) -> list[Context]:
        return [self._context]


def _outcome(run: Run, pipe: _Pipe, draining: Draining) -> Outcome:
    block = LeaseBlock(worker_pb2.LeaseBatch.FromString(run.batch), received_ms=run.received_ms)
    block.calls, block.draining = pipe, draining
    context = pipe.context = Context(block, 0, run.started_ms)
    context.notes = _PipedNotes(pipe, author_of(context))
    copy_prints()
    with keeping_output(True):
        # Each attempt runs in a copy, so that context variables do not leak into the next attempt.
        variables = contextvars.copy_context()
    variables.run(current_execution.set, context)
    attempt = _Attempt(context)
    current.add_host(attempt)
    try:
        if run.join_trace is not None:
            variables.run(run.join_trace)
        result = encode_result(variables.run(_call, run.function, context, pipe), max_bytes=MAX_RESULT_BYTES)
    except BaseException as error:  # noqa: BLE001 - whatever a handler raises is its failure
        if pipe.in_fork:
            _end_fork(error)
        return Outcome(report_of(error), chain=chain_of(error), sentry_data=sentry.export_data(context))
    finally:
        # Flush now, because this process is eventually ended by SIGKILL.
        flush_output()
    if pipe.in_fork:
        _end_fork(None)
    return Outcome(result=result)


def _call(function: Callable[..., Any], context: Context, pipe: _Pipe) -> object:
    with sentry.attempt_scopes(context), context.concluding():
        pipe.wait(context.begin_run())
        return function(context, context.payload)


def _end_fork(error: BaseException | None) -> NoReturn:
    """Exits a child that the handler forked and that has returned from the handler.

    The child exits as a script would, and reports no outcome.
    """
    flush_output()
    code = error.code if isinstance(error, SystemExit) else error
    if code is None or isinstance(code, int):
        os._exit(code or 0)
    traceback.print_exception(error)
    os._exit(1)


def _end_after_steps(stop_pipe: Connection, pipe: _Pipe) -> None:
    """Shows a stop to the handler, and kills this process group once no step is in progress."""
    try:
        reason = stop_pipe.recv()
    except EOFError:
        return
    if (context := pipe.context) is not None:
        context.mark_stopped(reason)
        for _ in context.family.run.operations.while_busy() if context.family else ():
            time.sleep(BUSY_CHECK_S)
    system.kill_group(0)


def _watch_parent(drain_pipe: Connection, draining: Draining) -> None:
    """Sets `draining` when the worker drains, and kills this process group when the worker has exited."""
    parent = multiprocessing.parent_process()
    if parent is not None:
        multiprocessing.connection.wait([parent.sentinel, drain_pipe])
        draining.set()
        multiprocessing.connection.wait([parent.sentinel])
        system.kill_group(0)
