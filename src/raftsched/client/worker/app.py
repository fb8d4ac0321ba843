"""The worker: a set of named handlers, and a process that runs their due executions."""

import asyncio
import contextlib
import logging
import os
import socket
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeVar

import grpc

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import as_span, require
from raftsched.client.tasks.app import TaskApp
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.schedules import register_for_worker
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.tls import TlsFiles, chosen_credentials
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.hooks import Hook, Hooks, checked_hook
from raftsched.client.worker.link import Link
from raftsched.client.worker.logs import default_logging, name_executions_in_logs, print_at_once
from raftsched.client.worker.middleware import Middleware
from raftsched.client.worker.orphans import reap_orphans
from raftsched.client.worker.output import copy_logs, copy_prints, keeping_output
from raftsched.client.worker.processes import imports_parents_main
from raftsched.client.worker.signals import on_signals, surviving_sighup
from raftsched.client.worker.tasks import leave_tasks_behind, run_despite_exits
from raftsched.client.worker.threads import ThreadsLeftBehind

logger = logging.getLogger(__name__)

F = TypeVar("F", bound=Callable[[Any, Any], Any] | Callable[[Any], Any])
H = TypeVar("H", bound=Hook)
M = TypeVar("M", bound=Middleware)

_DEFAULT_QUEUES = ("default",)
# How long the process waits at its end for work that coroutines have given to threads.
_THREADS_TIMEOUT_S = 2.0
# The same wait, for coroutines that have not ended though they were cancelled.
_TASKS_TIMEOUT_S = 1.0
# A stopping worker names this many of its running handlers.
_MOST_NAMED = 5


@dataclass(frozen=True, slots=True)
class WorkerStats:
    """Counts the executions that a worker has ended since it began to serve, and those that it holds now."""

    # Reported to the cluster.
    succeeded: int = 0
    failed: int = 0
    # Reports that are on a quorum's disks, and reports refused because another lease, a timeout or a cancel was first.
    confirmed: int = 0
    stale: int = 0
    # Put off by their handlers; reported to the cluster too.
    snoozed: int = 0
    # The executions that wait for a slot now.
    waiting: int = 0
    running: int = 0


class Worker(TaskApp):
    """An application's tasks and handlers. It sends the tasks' jobs, and runs jobs from the queues that it serves.

        app = Worker(["host:7101"], queues=["default"])

        @app.handler("reports.nightly")
        async def nightly(context, payload): ...

        if __name__ == "__main__":
            app.run()

    Args:
        addresses: The nodes, as "host:port". The worker connects to all, and works while one of them has a quorum. The
            default is RAFTSCHED_NODES (separated by blanks or commas), or else the nodes of `raftsched dev`.
        queues: The queues to take executions from. Default: "default", and the queues that tasks name. Tasks that name
            none go to "default", or to the first queue if "default" is not served.
        concurrency: The most handlers that run at once. An execution that finds no free slot or process goes back to
            the cluster after two seconds.
        processes: The most handlers that run in processes at once. Default: the number of CPUs.
        name: The worker's name in the status and in attempts. Default: the host name and process id.
        grace: The time that handlers get to finish when the worker is told to stop. Handlers that are cancelled after
            that have two more seconds to clean up.
        prefetch_limit: The most executions to ask for in advance. The worker asks only for as many as its handlers can
            begin within half a second.
        credentials: TLS credentials, such as TlsFiles. The default is the files in RAFTSCHED_TLS_AUTHORITY,
            RAFTSCHED_TLS_CERTIFICATE and RAFTSCHED_TLS_KEY. Without these, or with NO_TLS, nothing is encrypted.
        token: The token that gives this worker its role. The default is RAFTSCHED_TOKEN, or else the content of the
            file RAFTSCHED_TOKEN_FILE.
        keep_output: Whether a failed attempt keeps the end of what its handler logged and printed. Everybody who may
            read jobs may read that text.
        namespace: The namespace of the tasks' jobs and schedules.
        application: The owner of the tasks' schedules. With a name, the schedule of a deleted task is removed.

    The attributes may be changed until the worker serves. Raises InvalidField, as `serve` does.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        *,
        queues: Sequence[str] = _DEFAULT_QUEUES,
        concurrency: int = 100,
        processes: int | None = None,
        name: str = "",
        grace: timedelta | float = timedelta(seconds=30),
        prefetch_limit: int = 4096,
        credentials: grpc.ChannelCredentials | None = None,
        keep_output: bool = True,
        token: str | None = None,
        namespace: str = "default",
        application: str = "",
    ) -> None:
        super().__init__(chosen_addresses(addresses), namespace, credentials, application)
        self.queues = queues
        self.concurrency = concurrency
        self.processes = processes
        self.name = name or f"{socket.gethostname()}-{os.getpid()}"
        self.grace = _checked_grace(grace)
        self.prefetch_limit = prefetch_limit
        self._check_settings()
        # The queues for as long as nobody has chosen them.
        self._unchosen_queues = self.queues if queues is _DEFAULT_QUEUES else None
        if self.queues and "default" not in self.queues:
            self._task_queue = self.queues[0]
        self._hooks = Hooks()
        self.keep_output = keep_output
        self.token = token
        self._handlers = HandlerRegistry()
        self._link: Link | None = None
        # The event loop, while the worker serves.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = False
        # Set by the first request to stop, and by the second, which does not wait for handlers.
        self._stop = asyncio.Event()
        self._hurry = asyncio.Event()

    @property
    def handler_names(self) -> tuple[str, ...]:
        """The names that this worker has handlers for."""
        return self._handlers.names

    @property
    def has_handlers(self) -> bool:
        """Whether a handler or a fallback is registered."""
        return bool(self._handlers)

    @property
    def stopping(self) -> bool:
        """True from a request to stop until the worker has ended."""
        return self._stopping

    @property
    def stats(self) -> WorkerStats:
        """A snapshot; may be read while the worker serves."""
        link = self._link
        if link is None:
            return WorkerStats()
        counts, running = link.counts, link.pool.running
        return WorkerStats(
            succeeded=counts.succeeded,
            failed=counts.failed,
            snoozed=counts.snoozed,
            confirmed=counts.confirmed,
            stale=counts.stale,
            waiting=link.pool.unfinished - running,
            running=running,
        )

    def handler(self, name: str, *, process: bool = False, inline: bool = False) -> Callable[[F], F]:
        """Registers the decorated function as the handler `name`. It takes (context, payload) or (context).

        * An `async def` runs on the event loop, and costs no more than a call if it never suspends. It must not block.
          An attempt that blocks the loop until its lease is lost fails when it comes to this worker again.
        * A plain function runs in a thread.
        * With `inline=True`, a plain function is called on the event loop. It must return at once, because heartbeats
          and all other handlers wait for it.
        * With `process=True`, a plain function at the top level of a module runs in its own process. Stopping the
          execution kills that process and the commands that it runs. Many such executions hold up the rest of their
          queue, so give them their own queue and workers.

        A handler succeeds by returning. An exception is a failure, which is retried by the job's RetryPolicy.
        PermanentError is not retried, RetryAfter sets the delay, and Snooze runs the handler again without a failure.
        An execution may run more than once; see Context. Raises InvalidField.
        """
        # Here too: without the parentheses the function would be taken for the name, and never be registered.
        self._handlers.check_name(name)

        def register(function: F) -> F:
            self._handlers.add(name, function, process=process, inline=inline)
            return function

        return register

    def fallback(self, function: F) -> F:
        """Registers the decorated function for every name without a handler; `context.handler` tells the name.

        The worker is then leased all executions of its queues. Raises InvalidField, and RuntimeError while it serves.
        """
        if self._loop is not None:
            raise RuntimeError("register the fallback before the worker serves")
        self._handlers.set_fallback(function)
        return function

    def middleware(self, middleware: M) -> M:
        """Runs the decorated function around each attempt of every task and handler. The first one is outermost.

            @app.middleware
            def timed(context):
                began = time.monotonic()
                try:
                    yield
                finally:
                    print(context.handler, time.monotonic() - began)

        Middleware runs in the handler's own thread, process or coroutine, and gets the handler's error at its `yield`.
        An `async def` surrounds async handlers only. Any callable that returns a context manager will do as well.
        Raises InvalidField.
        """
        self._handlers.add_middleware(middleware)
        return middleware

    def on_start(self, hook: H) -> H:
        """Runs the decorated function before the worker takes any work. Its error ends the worker.

        A plain function runs in a thread, and an `async def` on the event loop of the handlers. Raises InvalidField.
        """
        self._hooks.start.append(checked_hook(hook))
        return hook

    def on_stop(self, hook: H) -> H:
        """Runs the decorated function after the last handler, like `on_start`. The hook added last runs first."""
        self._hooks.stop.append(checked_hook(hook))
        return hook

    def on_process_start(self, hook: H) -> H:
        """Runs the decorated function in each new process of handlers, before the handler's module is imported.

        Its error fails the attempt. Raises InvalidField.
        """
        self._handlers.add_process_hook(checked_hook(hook))
        return hook

    def run(self) -> None:
        """Serves until SIGTERM or SIGINT, then lets handlers end; a second signal does not wait for them.

        SIGHUP reloads the TLS files, unless the program handles that signal itself.
        Only the main thread gets signals: in another thread the worker serves until `stop` is called.
        Standard output is flushed after each line. A program that has not set up logging logs to standard error.
        Raises RuntimeError without any handler, and what `serve` does.
        """
        if not self._handlers and not imports_parents_main():
            # Above all where modules of handlers import the script: as __main__ it is another module, with a worker of
            # its own.
            raise RuntimeError(
                "this worker has no handlers, so it could run nothing. If other modules register them, its Worker"
                " belongs in a module that both they and the script import"
            )

        async def serve() -> None:
            # With its own executor the loop would wait for a thread however long a stopped handler left it at work.
            asyncio.get_running_loop().set_default_executor(ThreadsLeftBehind(_THREADS_TIMEOUT_S))
            try:
                await self.serve(signals=threading.current_thread() is threading.main_thread())
            finally:
                await leave_tasks_behind(_TASKS_TIMEOUT_S)

        # gRPC would start its threads anew in each fork that a handler makes, and they can crash that fork.
        os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
        print_at_once()
        with surviving_sighup(), default_logging():
            run_despite_exits(serve())

    async def serve(self, *, signals: bool = False) -> None:
        """Serves until `stop` is called or, with `signals`, until SIGTERM or SIGINT arrives.

        Cancelling this coroutine ends the worker at once, and its executions run again elsewhere. The call returns at
        once in a child process that imports the worker's main module, such as a handler's process. That protects
        scripts without `if __name__ == "__main__"`.

        Raises RaftschedError if the cluster refuses the worker, for example for a queue's name. Raises HandlersStuck if
        the worker can run nothing any more and needs a new process.
        """
        if imports_parents_main():
            return
        if self._loop is not None:
            raise RuntimeError("this worker serves already")
        self._check_for_serving()
        if self._tasks:
            self._handlers.add_process_hook(self._connection_hook())
        self._loop = asyncio.get_running_loop()
        try:
            async with self._hooks.running():
                await self._serve(signals)
        finally:
            self._stop, self._hurry = asyncio.Event(), asyncio.Event()
            self._loop, self._stopping = None, False

    async def _serve(self, signals: bool) -> None:
        credentials = chosen_credentials(self.credentials)
        if self.keep_output:
            copy_prints()
            copy_logs()
        # Handlers run in copies of the context in which the link is made.
        with keeping_output(self.keep_output):
            link = self._link = Link(
                self.addresses,
                name=self.name,
                queues=self.queues,
                handlers=self._handlers,
                concurrency=self.concurrency,
                processes=self.processes or os.cpu_count() or 1,
                prefetch_limit=self.prefetch_limit,
                credentials=credentials,
                token=self.token,
            )
        name_executions_in_logs()
        reaper = asyncio.create_task(reap_orphans())
        registering = asyncio.create_task(self._register(link))
        taken_signals = contextlib.ExitStack()
        try:
            if signals:
                taken_signals.enter_context(on_signals(self.stop, lambda: _reload(credentials)))
            link.start()
            await self._until_stopped(link)
            self._log_stopping(link, signals)
            await link.drain(self._grace())
        finally:
            reaper.cancel()
            registering.cancel()
            await link.close()
            taken_signals.close()

    def stop(self) -> None:
        """Asks the worker to finish its running handlers and end. A second call does not wait for them.

        Any thread or signal handler may call this.
        """
        event = self._hurry if self._stopping else self._stop
        self._stopping = True
        if (loop := self._loop) is None:
            event.set()
        else:
            loop.call_soon_threadsafe(event.set)

    def _add_task(self, body: Body, queue: str, *, process: bool, inline: bool) -> None:
        self._handlers.add_task(body, process=process, inline=inline)
        self._add_queue(queue)

    def _add_queue(self, queue: str) -> None:
        """Serves a queue that a task names, unless the application has chosen its queues."""
        if self.queues is self._unchosen_queues and queue not in self.queues:
            self.queues = self._unchosen_queues = (*self.queues, queue)

    async def _register(self, link: Link) -> None:
        """Registers the tasks' schedules while the worker serves. A schedule that is invalid ends the worker."""
        if self._tasks or self.application:
            try:
                await register_for_worker(self.aregister_schedules, is_needed=self._has_schedules)
            except InvalidField as error:
                if not link.failed.done():
                    link.failed.set_result(error)

    @property
    def _has_schedules(self) -> bool:
        """Whether there are schedules to register, or perhaps to remove."""
        return bool(self.application) or any(task.schedule for task in self._tasks.values())

    def _check_for_serving(self) -> None:
        """Raises InvalidField."""
        self._check_settings()
        self._handlers.check_for_processes()
        for task in self._tasks.values():
            task.check()

    def _check_settings(self) -> None:
        """Raises InvalidField."""
        self.queues = _checked_queues(self.queues)
        self.grace = _checked_grace(self.grace)
        require(self.namespace, str, "namespace")
        require(self.application, str, "application")
        require(self.name, str, "name")
        _check_count(self.concurrency, "concurrency")
        _check_count(self.processes or 1, "processes")
        _check_count(self.prefetch_limit, "prefetch_limit")

    async def _until_stopped(self, link: Link) -> None:
        stopped = asyncio.create_task(self._stop.wait())
        try:
            await asyncio.wait((stopped, link.failed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopped.cancel()
        if link.failed.done():
            raise link.failed.result()

    def _log_stopping(self, link: Link, signals: bool) -> None:
        running = sorted(link.pool.running_contexts(), key=lambda context: context.started_ms)
        if not running:
            logger.info("stopping: no handler is running")
            return
        named = [f"{context.handler}, execution {context.execution_id}" for context in running[:_MOST_NAMED]]
        if len(running) > _MOST_NAMED:
            named.append(f"{len(running) - _MOST_NAMED} more")
        # A warning, so that it shows at any usual level: people who see nothing press Ctrl-C again.
        logger.warning(
            "stopping: %s (%s), for %g s at most%s",
            "1 handler still runs" if len(running) == 1 else f"{len(running)} handlers still run",
            "; ".join(named),
            self.grace.total_seconds(),
            "; Ctrl-C or SIGTERM again ends the wait" if signals else "",
        )

    async def _grace(self) -> None:
        try:
            async with asyncio.timeout(self.grace.total_seconds()):
                await self._hurry.wait()
        except TimeoutError:
            return


def _reload(credentials: grpc.ChannelCredentials) -> None:
    """Open streams go on, since a certificate counts only when a connection begins."""
    logger.info("SIGHUP: reading the TLS files again, if there are any")
    if isinstance(credentials, TlsFiles):
        credentials.reload()


def _checked_queues(queues: Sequence[str]) -> tuple[str, ...]:
    """Raises InvalidField for a single name: each of its letters would be a queue, and nothing ever came."""
    if isinstance(queues, str):
        raise InvalidField(f"must be a sequence of names, such as [{queues!r}]", field="queues")
    return tuple(queues)


def _checked_grace(grace: timedelta | float) -> timedelta:
    """Raises InvalidField now for a value that would otherwise fail only when the worker stops."""
    return grace if isinstance(grace, timedelta) else as_span(grace, "grace")


def _check_count(count: int, field: str) -> None:
    """Raises InvalidField, also for 2.0: half of the processors, say."""
    if not isinstance(count, int) or count < 1:
        raise InvalidField(f"{count!r} is not a whole number from 1 on", field=field)
