"""The inside of a handler's process, and the messages on its pipe to the worker.

The worker sends a Run. The process sends any number of Logged, Noted and Question messages, then one Outcome. A
Prepare may come before the first Run, and gets an Outcome too.
"""

import contextvars
import logging
import multiprocessing
import multiprocessing.connection
import os
import signal
import threading
import traceback
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any, NoReturn, TypeVar, cast

from raftsched.client.context import Context
from raftsched.client.dedup import ClientCall
from raftsched.client.messages.failure_reports import Report, report_of
from raftsched.client.messages.lease_block import Block
from raftsched.client.messages.results import encode_result
from raftsched.client.notes import MAX_OUTPUT_BYTES, Notes
from raftsched.client.worker.logs import current_execution, flush_output, print_at_once
from raftsched.client.worker.output import copy_prints, keeping_output
from raftsched.client.worker.process_logs import Author, Forwarder, Logged, LoggerSetting, author_of
from raftsched.client.worker.signals import ignore_stop_signals
from raftsched.client.worker.stacks import Raised, chain_of
from raftsched.v1 import worker_pb2

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Prepare:
    """The hooks to run before any handler is imported."""

    hooks: Sequence[Callable[[], object]]


@dataclass(frozen=True, slots=True)
class Run:
    """An execution to run. `loggers` comes with the first call of each handler, whose module is imported then."""

    function: Callable[..., Any]
    batch: bytes
    received_ms: int
    started_ms: int
    loggers: Sequence[LoggerSetting]
    # Makes the attempt's span the current one; None while traces are off.
    join_trace: Callable[[], None] | None


@dataclass(frozen=True, slots=True)
class Noted:
    """Printed text, or progress. The worker gathers both, because this process may be killed at any moment."""

    author: Author | None
    content: str | worker_pb2.ProgressReport


@dataclass(frozen=True, slots=True)
class Question:
    """A call that the worker makes on the handler's behalf."""

    number: int
    call: ClientCall[Any]


@dataclass(frozen=True, slots=True)
class Answer:
    """The result or error of the Question with that number."""

    number: int
    value: Any = None
    error: Exception | None = None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The end of an attempt. A handler that returned has no report."""

    report: Report | None = None
    result: bytes = b""
    # False if the handler could not be imported.
    began: bool = True
    chain: tuple[Raised, ...] = ()


class _Pipe:
    """Shares the pipe among a handler's threads. The worker reads it only during an attempt; forks must not write."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._pid = os.getpid()
        self._running = False
        self._questions = 0
        self._asking = threading.Lock()
        # Reentrant, because a signal handler or a finalizer may log.
        self._sending = threading.RLock()

    @property
    def in_fork(self) -> bool:
        return os.getpid() != self._pid

    def begin(self) -> None:
        self._running = True

    def end(self, outcome: Outcome) -> None:
        with self._asking, self._sending:
            self._running = False
            self._connection.send(outcome)

    def send(self, message: Logged | Noted | Question) -> bool:
        """Returns False if the worker is not listening."""
        if self.in_fork:
            return False
        with self._sending:
            if self._running:
                self._connection.send(message)
            return self._running

    async def ask(self, call: ClientCall[T]) -> T:
        """Blocks until the worker has made the call. It never suspends, so `wait` needs no event loop."""
        if self.in_fork:
            raise RuntimeError("a context cannot reach the cluster from a process that its handler has forked")
        with self._asking:
            self._questions += 1
            if not self.send(Question(self._questions, call)):
                raise RuntimeError("a context cannot reach the cluster after its handler has ended")
            answer: Answer = self._connection.recv()
            # A signal handler that raises, such as an alarm's, leaves an answer unread.
            while answer.number != self._questions:
                answer = self._connection.recv()
        if answer.error is not None:
            raise answer.error
        return cast(T, answer.value)

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        try:
            call.send(None)
        except StopIteration as returned:
            return cast(T, returned.value)
        raise RuntimeError("a call in a handler's process must not suspend")


class _PipedNotes(Notes):
    """Passes an attempt's notes on to the worker."""

    def __init__(self, pipe: _Pipe, author: Author | None) -> None:
        self._pipe = pipe
        self._author = author

    def write(self, text: str) -> None:
        self._pipe.send(Noted(self._author, text[-MAX_OUTPUT_BYTES - 1 :]))

    def set_progress(self, progress: worker_pb2.ProgressReport) -> None:
        self._pipe.send(Noted(self._author, progress))


def serve(connection: Connection) -> None:
    """Runs one execution after another until the worker is gone."""
    # A process group lets the worker kill the handler together with the commands that it runs.
    os.setsid()
    # A daemon process may not start processes, as pools do.
    multiprocessing.current_process().daemon = False
    ignore_stop_signals()
    threading.Thread(target=_end_with_parent, daemon=True).start()
    print_at_once()
    pipe = _Pipe(connection)
    forwarder = Forwarder(pipe.send)
    # Before the application is imported: its `logging.basicConfig` then opens no file a second time.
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
            forwarder.take_over(message.loggers)
            pipe.begin()
            pipe.end(_outcome(message, pipe))


def _outcome(run: Run, pipe: _Pipe) -> Outcome:
    block = Block(worker_pb2.LeaseBatch.FromString(run.batch), received_ms=run.received_ms)
    block.calls = pipe
    context = Context(block, 0, run.started_ms)
    context.notes = _PipedNotes(pipe, author_of(context))
    copy_prints()
    with keeping_output(True):
        # A copy, so that context variables do not leak into the next attempt.
        variables = contextvars.copy_context()
    variables.run(current_execution.set, context)
    try:
        if run.join_trace is not None:
            variables.run(run.join_trace)
        result = encode_result(variables.run(run.function, context, context.payload))
    except BaseException as error:  # noqa: BLE001 - whatever a handler raises is its failure
        if pipe.in_fork:
            _end_fork(error)
        return Outcome(report_of(error), chain=chain_of(error))
    finally:
        # This process ends by SIGKILL, which flushes nothing.
        flush_output()
    if pipe.in_fork:
        _end_fork(None)
    return Outcome(result=result)


def _end_fork(error: BaseException | None) -> NoReturn:
    """Ends a fork that has left the handler, as the end of a script would. Its outcome is not the execution's."""
    flush_output()
    code = error.code if isinstance(error, SystemExit) else error
    if code is None or isinstance(code, int):
        os._exit(code or 0)
    traceback.print_exception(error)
    os._exit(1)


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    if parent is not None:
        multiprocessing.connection.wait([parent.sentinel])
        os.killpg(0, signal.SIGKILL)
