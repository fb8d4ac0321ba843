"""The public `App` class: handler registration, settings, startup and graceful shutdown.

A program creates an `App`, registers handlers on it and calls `run` or `serve`. While it serves, a `Link` (link.py)
talks to the cluster and runs the handlers.
"""

import asyncio
import contextlib
import contextvars
import logging
import os
import pickle
import re
import socket
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, overload

from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.messages.default_retry import DefaultRetry
from raftsched.client.messages.fields import as_duration, require
from raftsched.client.tasks.app import TaskApp
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.connection import Connection
from raftsched.client.tasks.limits import TaskLimits
from raftsched.client.tasks.schedules import Registrar, keep_trying
from raftsched.client.tasks.task_schedules import warn_of_stale_schedules
from raftsched.client.transport.addresses import chosen_addresses
from raftsched.client.transport.fork_support import protecting_children, turn_off_fork_support
from raftsched.client.transport.pem_files import PemFiles, Plaintext
from raftsched.client.transport.token import TokenSource
from raftsched.client.types.ensured import Ensured
from raftsched.client.types.policies import RetryPolicy
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.hooks import Hook, Hooks, checked_hook
from raftsched.client.worker.inheritance import Inheritance, inherited, passing_on
from raftsched.client.worker.logs import default_logging, install_execution_log_filter, use_line_buffering
from raftsched.client.worker.middleware import Middleware
from raftsched.client.worker.orphans import reap_orphans
from raftsched.client.worker.output import copy_logs, copy_prints, keeping_output
from raftsched.client.worker.processes import imports_parents_main
from raftsched.client.worker.recycling import Recycling, memory_limit_bytes
from raftsched.client.worker.signals import on_signals, surviving_sighup
from raftsched.client.worker.tasks import cancel_remaining_tasks, run_despite_exits
from raftsched.client.worker.threads import DaemonExecutor
from raftsched.client.worker.watchdog import DEFAULT_STUCK_AFTER_S
from raftsched.common import system
from raftsched.common.process_one import exit_at_sigterm

if TYPE_CHECKING:
    import grpc

    from raftsched.client.worker.link import Link

logger = logging.getLogger(__name__)

F = TypeVar("F", bound=Callable[[Any, Any], Any] | Callable[[Any], Any])
H = TypeVar("H", bound=Hook)
M = TypeVar("M", bound=Middleware)

_DEFAULT_QUEUES = ("default",)
# The queues that a node accepts in a Hello; see worker.proto.
_QUEUE = re.compile(r"[a-z0-9._-]{1,63}")
_MAX_QUEUES = 64
# At exit, `run` waits this long for calls that coroutines started with `asyncio.to_thread` or `run_in_executor`.
_THREADS_TIMEOUT_S = 2.0
# At exit, `run` waits this long for cancelled asyncio tasks to finish.
_TASKS_TIMEOUT_S = 1.0
# The shutdown log line lists at most this many running handlers.
_MAX_LOGGED_HANDLERS = 5


@dataclass(frozen=True, slots=True)
class WorkerStats:
    """A worker's counters since it began to serve, and its current numbers of waiting and running executions."""

    # `succeeded` and `failed` count the attempts that the worker has reported to the cluster with that outcome.
    succeeded: int = 0
    failed: int = 0
    # `confirmed` counts the reports that a quorum has stored. `stale` counts the reports that the cluster rejected
    # because the lease had already ended, by expiry, a run timeout or a cancellation.
    confirmed: int = 0
    stale: int = 0
    # The attempts that the worker has reported as snoozed, by their handlers or at the end of the grace period.
    snoozed: int = 0
    # Leased executions that are waiting for a free handler slot.
    waiting: int = 0
    running: int = 0


class App(TaskApp):
    """An application's tasks and handlers. It sends the tasks' jobs, and runs the jobs of the queues that it serves.

        app = App()

        @app.task
        def welcome(name: str) -> str: ...

        if __name__ == "__main__":
            app.run()

    An App that serves is a *worker*.

    Each argument but `retry` is also an attribute, which may be changed until the worker starts serving. Afterwards,
    use `reconfigure`. An invalid setting raises InvalidField, from the constructor or from `serve`.

    Args:
        addresses: The nodes, as "host:port". The worker connects to all of them, and works as long as one of them can
            reach a quorum. The default is RAFTSCHED_NODES (separated by spaces or commas), or else the nodes of
            `raftsched dev`.
        retry: The retry policy of tasks without one, in place of LONG_RETRY. A task that keeps quick attempts takes
            from it only `non_retryable_errors`, `max_elapsed`, and a `max_attempts` below three.
        queues: The queues to take executions from. Default: "default", plus every queue that a task names. A task
            without a queue is sent to "default", or to the first of `queues` if "default" is not among them.
        concurrency: The maximum number of handlers that run at once. A leased execution that finds no free slot or
            process within two seconds is released to the cluster.
        processes: The maximum number of handlers that run in child processes at once. Default: the number of CPUs.
        name: The worker's name in the cluster status and in the records of attempts. Default: the host name and process
            id.
        grace: How long running handlers may take to finish after a stop request. Handlers that are still running then
            are cancelled, and get two more seconds to clean up. Their executions run again, without counting a failure.
        prefetch_limit: The maximum number of executions to request in advance. Within this limit, the worker requests
            only as many as its handlers can start in 0.1 s, or in up to 0.75 s while the cluster is busy. A lower limit
            lets an urgent job wait less in a very fast worker, but smaller leases cost the cluster more.
        credentials: TLS credentials, such as TlsFiles. The default is the files in RAFTSCHED_TLS_AUTHORITY,
            RAFTSCHED_TLS_CERTIFICATE and RAFTSCHED_TLS_KEY. Without these, or with NO_TLS, nothing is encrypted.
        token: The access token that gives this worker its role. The default is RAFTSCHED_TOKEN, or else the content of
            the file RAFTSCHED_TOKEN_FILE.
        keep_output: Whether what a handler logs and prints can be watched live, and is stored if the attempt fails.
            Anyone who may read results may read that text.
        namespace: The namespace that the worker serves, and that of the tasks' jobs and schedules. With "default", a
            token for another namespace decides what is served. With "*", the worker serves all that its token allows,
            and the tasks' jobs and schedules are in "default".
        application: The application name that owns the tasks' schedules. If it is set, the schedule of a task that was
            deleted from the code is removed from the cluster, once no running worker has it.
        send_timeout: How long a task's `send` may try to reach the cluster. The default is RAFTSCHED_SEND_TIMEOUT (in
            seconds), or else the timeout of an assigned `client`, or else 5 seconds.
        max_jobs_per_process: Replaces a handler process (see `process=True`) after it has run this many attempts.
        max_memory: Replaces a handler process whose resident memory exceeds this size after an attempt. It is a text
            such as "512MiB", or a number of bytes. A running attempt is never interrupted.
        stuck_after: A handler that still runs this long after it was stopped is logged as stuck. If every slot holds a
            handler that was stopped ten times as long ago, the worker ends with HandlersStuck.
        stop_on_lapse: Whether running handlers are stopped when the worker cannot renew its session in time. With
            False, they outlast an outage of the cluster, and stop only if the cluster reports their leases as lost. But
            a worker that is cut off from a working cluster then runs them while another worker runs them again.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        *,
        retry: RetryPolicy | None = None,
        queues: Sequence[str] = _DEFAULT_QUEUES,
        concurrency: int = 100,
        processes: int | None = None,
        name: str = "",
        grace: timedelta | float = timedelta(seconds=30),
        prefetch_limit: int = 12_288,
        credentials: "grpc.ChannelCredentials | None" = None,
        keep_output: bool = True,
        token: str | None = None,
        namespace: str = "default",
        application: str = "",
        send_timeout: timedelta | float | None = None,
        max_jobs_per_process: int | None = None,
        max_memory: int | str | None = None,
        stuck_after: timedelta | float = DEFAULT_STUCK_AFTER_S,
        stop_on_lapse: bool = True,
    ) -> None:
        self.namespace = "default"
        super().__init__(chosen_addresses(addresses), namespace, credentials, application)
        # These two identify this App in a child process; see Inheritance.
        self._declared_namespace = namespace
        self._location: tuple[str, str] | None = None
        # The event loop that runs `serve`; None while the worker is not serving.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._handlers = HandlerRegistry()
        self._default_retry = DefaultRetry.of(retry)
        self.queues = queues
        self.concurrency = concurrency
        self.processes = processes
        self.name = name or f"{socket.gethostname()}-{os.getpid()}"
        self.grace = _checked_grace(grace)
        self.prefetch_limit = prefetch_limit
        self.max_jobs_per_process = max_jobs_per_process
        self.max_memory = max_memory
        self.stuck_after = stuck_after
        self.stop_on_lapse = stop_on_lapse
        # Whether `reconfigure` has ever paused the worker. Only then is a `concurrency` of 0 valid.
        self._was_paused = False
        self._check_settings()
        # The default value of `queues`; None if the application passed its own. While `queues` is still this very
        # object, the application has not chosen any queues, and each new task adds its queue to both attributes.
        self._implicit_queues = self.queues if queues is _DEFAULT_QUEUES else None
        if self.queues and "default" not in self.queues:
            self._task_queue = self.queues[0]
        # The `on_start` and `on_stop` hooks.
        self._hooks = Hooks()
        self.keep_output = keep_output
        self.token = token
        self.send_timeout = send_timeout
        # The connection to the cluster. It is kept after `serve` returns, so that `stats` still works.
        self._link: Link | None = None
        # The task that keeps the schedules registered; None unless the worker is taking work.
        self._registering: asyncio.Task[None] | None = None
        # Whether `run` has called `serve`. An error then reaches the program at once, and need not be logged.
        self._is_in_run = False
        # Set by `stop` on any thread, and cleared when `serve` returns.
        self._stopping = False
        # The first call of `stop` sets `_stop`, which starts the drain. The second sets `_stop_now`, which ends the
        # grace period. `serve` replaces both when it returns, so a worker can serve again.
        self._stop = asyncio.Event()
        self._stop_now = asyncio.Event()

    @property
    def namespace(self) -> str:
        """The namespace of the tasks' jobs and schedules. Assigning "*" keeps it, and changes only what is served."""
        own: str = vars(self)["namespace"]
        return found.namespace if inherited and (found := self._inherited()) else own

    @namespace.setter
    def namespace(self, namespace: str) -> None:
        self._serves_all_namespaces = namespace == "*"
        if not self._serves_all_namespaces:
            # Under its own name, so that `mock.patch.object` can restore it.
            vars(self)["namespace"] = namespace

    @property
    def served_namespace(self) -> str:
        """The namespace whose jobs the worker asks for, or "*" for all."""
        return "*" if self._serves_all_namespaces else self.namespace or "default"

    @property
    def handler_names(self) -> tuple[str, ...]:
        """The names of the registered handlers, sorted."""
        return self._handlers.names

    @property
    def has_handlers(self) -> bool:
        """Whether a handler or a fallback is registered."""
        return bool(self._handlers)

    @property
    def stopping(self) -> bool:
        """True from the first stop request until the worker has stopped."""
        return self._stopping

    @property
    def stats(self) -> WorkerStats:
        """A snapshot of the worker's counters. It may be read while the worker is serving."""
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

    def handler(
        self,
        name: str,
        *,
        process: bool = False,
        inline: bool = False,
        keep_success_output: bool = False,
    ) -> Callable[[F], F]:
        """Registers the decorated function as the handler `name`. It takes (context, payload) or (context).

        * An `async def` runs on the event loop, and costs no more than a function call if it never suspends. It should
          not block, because other handlers wait for the loop. The worker keeps its leases for a minute of that. If an
          attempt blocks the loop until its lease is lost, the attempt fails when it is leased to this worker again.
        * A plain function runs in a thread.
        * With `inline=True`, a plain function is called on the event loop. It must return immediately, because
          all other handlers wait for it.
        * With `process=True`, a plain function at the top level of a module runs in a child process. Stopping the
          execution kills that process and its subprocesses. A backlog of such executions delays the rest of their
          queue, so give them a dedicated queue and workers.

        A handler succeeds by returning. An exception is a failure, which is retried according to the job's RetryPolicy.
        PermanentError is not retried, RetryAfter sets the delay, and Snooze runs the handler again without counting a
        failure. An execution may run more than once; see Context.

        The end of what a failed attempt logged and printed is stored. `keep_success_output=True` stores it for a
        successful attempt too. A handler that is registered while the worker is serving takes effect within seconds.

        Raises InvalidField if the name is invalid or taken, or the function cannot run in the chosen mode.

        Under a decorator that catches exceptions, declare both arguments. The worker first calls the wrapper with both,
        and needs to see the TypeError of a handler that takes only the context.
        """
        # The name is checked early to catch `@app.handler` without parentheses. The function would then be passed as
        # `name`, and never be registered.
        self._handlers.check_name(name)

        def register(function: F) -> F:
            self._handlers.add(name, function, process=process, inline=inline, keep_success_output=keep_success_output)
            return function

        return register

    @overload
    def fallback(self, function: F) -> F: ...
    @overload
    def fallback(self) -> Callable[[F], F]: ...
    def fallback(self, function: Callable[..., Any] | None = None) -> Any:
        """Registers the decorated function for every handler name that has no handler of its own.

        `context.handler` holds the name. A worker with a fallback leases all executions of its queues. Raises
        InvalidField if there is a fallback already, and RuntimeError while the worker is serving.
        """
        if function is None:
            return self.fallback
        if self._loop is not None:
            raise RuntimeError("register the fallback before the worker serves")
        self._handlers.set_fallback(function)
        return function

    def middleware(self, middleware: M) -> M:
        """Runs the decorated function around each attempt of every task and handler.

            @app.middleware
            def timed(context):
                began = time.monotonic()
                try:
                    yield
                finally:
                    print(context.handler, time.monotonic() - began)

        The middleware that is registered first is the outermost. Middleware runs in the handler's own thread, process
        or coroutine, and the handler's exception is raised at its `yield`. An `async def` wraps async handlers only.
        Any callable that takes the context and returns a context manager works too. Raises InvalidField for anything
        else.
        """
        self._handlers.add_middleware(middleware)
        return middleware

    def on_start(self, hook: H) -> H:
        """Runs the decorated function before the worker takes any work. If the function raises, the worker exits.

        A plain function runs in a thread, and an `async def` on the handlers' event loop. Raises InvalidField if the
        function needs arguments or is a generator.
        """
        self._hooks.start.append(checked_hook(hook))
        return hook

    def on_stop(self, hook: H) -> H:
        """Runs the decorated function at shutdown, after the last handler has finished.

        Stop hooks run in reverse order of registration. They take the same forms as `on_start` hooks.
        """
        self._hooks.stop.append(checked_hook(hook))
        return hook

    def on_process_start(self, hook: H) -> H:
        """Runs the decorated function in each new handler process, before the handler's module is imported.

        If the function raises, the attempt fails. Raises InvalidField unless it is a plain function without arguments.
        """
        self._handlers.add_process_hook(checked_hook(hook))
        return hook

    def run(self) -> None:
        """Serves until SIGTERM or SIGINT, then lets running handlers finish. A second signal skips that wait.

        On Windows, the signals are Ctrl-C and Ctrl-Break.

        SIGHUP reloads the TLS files, unless the program handles that signal itself. Only the main thread receives
        signals: in any other thread, the worker serves until `stop` is called.

        Standard output is flushed after each line. If the program has not set up logging, logs go to standard error.
        Raises RuntimeError if no handler is registered, and any error that `serve` raises.
        """
        if not self._handlers and not imports_parents_main():
            # The usual cause is a handler module that imports the script. That import runs the script a second time
            # under another module name, so the handlers are registered on a second App.
            raise RuntimeError(
                "this worker has no handlers. If other modules register them, move the App to a module that both"
                " those modules and the script import"
            )

        async def serve() -> None:
            # With asyncio's default executor, shutdown would wait indefinitely for a thread that a stopped handler has
            # left running.
            asyncio.get_running_loop().set_default_executor(DaemonExecutor(_THREADS_TIMEOUT_S))
            self._is_in_run = True
            try:
                await self.serve(signals=threading.current_thread() is threading.main_thread())
            finally:
                self._is_in_run = False
                await cancel_remaining_tasks(_TASKS_TIMEOUT_S)

        use_line_buffering()
        exit_at_sigterm()
        with surviving_sighup(), default_logging():
            run_despite_exits(serve())

    async def serve(self, *, signals: bool = False) -> None:
        """Serves until `stop` is called or, with `signals`, until SIGTERM or SIGINT arrives.

        Cancelling this coroutine stops the worker immediately, and its executions run again elsewhere. In a child
        process that is importing the worker's main module, such as a handler process, the call returns immediately.
        That protects scripts without `if __name__ == "__main__"`.

        Raises RaftschedError if the cluster rejects the worker, for example because a queue name is invalid. Raises
        HandlersStuck if stuck handlers occupy every slot, so that the process must be restarted. Every error is
        logged too, because a caller that serves in a background task may not await that task until it shuts down.
        """
        if imports_parents_main():
            return
        try:
            await self._start_and_serve(signals)
        except Exception as error:
            if not self._is_in_run:
                trace = None if isinstance(error, RaftschedError) else error
                logger.error("the worker has stopped, and runs no jobs: %s", error, exc_info=trace)
            raise

    async def _start_and_serve(self, signals: bool) -> None:
        if self._loop is not None:
            raise RuntimeError("this worker is already serving")
        self._check_for_serving()
        self._handlers.check_system()
        self._loop = asyncio.get_running_loop()
        try:
            # This precedes the start hooks, which may use gRPC.
            turn_off_fork_support()
            with passing_on(self._inheritance):
                async with self._hooks.running():
                    with protecting_children():
                        await self._serve(signals)
        finally:
            self._stop, self._stop_now = asyncio.Event(), asyncio.Event()
            self._loop, self._stopping = None, False

    async def _serve(self, signals: bool) -> None:
        # The imports are late because they load gRPC, which a process that only sends jobs does not need.
        from raftsched.client.transport.tls import NO_TLS, chosen_credentials
        from raftsched.client.worker.link import Link

        self._warn_of_unused_settings()
        credentials, namespace = chosen_credentials(self.credentials), self.served_namespace
        # A token or a client certificate may give the worker another namespace than "default".
        may_have_grant = credentials is not NO_TLS or bool(TokenSource(self.token).latest)
        takes_any = namespace == "*" or (namespace == "default" and may_have_grant)
        if self.keep_output:
            copy_prints()
            copy_logs()
        # Handlers run in copies of the `contextvars` context in which the Link is created, so they inherit the context
        # variable that `keeping_output` sets here.
        with keeping_output(self.keep_output):
            link = self._link = Link(
                self.addresses,
                name=self.name,
                queues=self.queues,
                handlers=self._handlers,
                concurrency=self.concurrency,
                processes=self.processes or os.cpu_count() or 1,
                prefetch_limit=self.prefetch_limit,
                recycling=Recycling(self.max_jobs_per_process, memory_limit_bytes(self.max_memory)),
                stuck_after_s=as_duration(self.stuck_after, "stuck_after").total_seconds(),
                credentials=credentials,
                token=self.token,
                stop_on_lapse=self.stop_on_lapse,
                serves_output=self.keep_output,
                namespace=namespace,
                only_namespace="" if takes_any else namespace,
            )
        install_execution_log_filter()
        reaper = asyncio.create_task(reap_orphans())
        self._registering = asyncio.create_task(self._register_schedules_in_background(link))
        taken_signals = contextlib.ExitStack()
        try:
            if signals:
                taken_signals.enter_context(on_signals(self.stop, lambda: _reload(credentials)))
            self._start_link(link)
            await self._until_stopped(link)
            # A draining worker starts no new runs, so its schedules no longer count.
            self._stop_registering()
            self._log_stopping(link, signals)
            await link.drain(self._wait_grace_period())
        finally:
            reaper.cancel()
            self._stop_registering()
            await link.close()
            taken_signals.close()

    def _start_link(self, link: "Link") -> None:
        """A subclass can prepare the link here."""
        link.start()

    def stop(self) -> None:
        """Asks the worker to finish its running handlers and exit. A second call skips the wait for them.

        Any thread or signal handler may call this.
        """
        event = self._stop_now if self._stopping else self._stop
        self._stopping = True
        if (loop := self._loop) is None:
            event.set()
        else:
            loop.call_soon_threadsafe(event.set)

    def reconfigure(self, *, queues: Sequence[str] | None = None, concurrency: int | None = None) -> None:
        """Changes the given settings, before or while the worker serves. Any thread may call this.

        Running handlers always continue. Raises InvalidField for an invalid value, and then changes nothing.

        Args:
            queues: The queues to serve from now on. The worker reconnects, and keeps its session. An execution of a
                removed queue may still start, if it was on its way to the worker.
            concurrency: The new maximum of running handlers; changing it is cheap. 0 pauses the worker: it stays
                registered, but takes no work, and releases the executions that have not started.
        """
        if concurrency is not None and (type(concurrency) is not int or concurrency < 0):
            raise InvalidField(f"{concurrency!r} is not a positive integer, or 0 to pause", field="concurrency")
        if queues is not None:
            self.queues, self._implicit_queues = _servable_queues(queues), None
        if concurrency is not None:
            self._was_paused |= not concurrency
            self.concurrency = concurrency
        # The context is empty, because the caller may be a handler, whose execution the link's timers must not inherit.
        if (loop := self._loop) is not None and loop is asyncio._get_running_loop():
            contextvars.Context().run(self._reconfigure_link)
        elif loop is not None:
            loop.call_soon_threadsafe(self._reconfigure_link, context=contextvars.Context())

    def _reconfigure_link(self) -> None:
        if self._link is not None:
            self._link.reconfigure(self.queues, self.concurrency)

    def _connection(self) -> Connection:
        own = super()._connection()
        if not inherited or (found := self._inherited()) is None:
            return own
        addresses, credentials, token = found.connection
        return Connection(addresses, credentials or own.credentials, token or own.token)

    def _inherited(self) -> Inheritance | None:
        """Returns the settings of the worker whose copy this App is. An App that serves keeps its own."""
        candidates = reversed(inherited) if self._loop is None else ()
        return next((one for one in candidates if one.is_for(self, self._handlers, self._declared_namespace)), None)

    def _inheritance(self) -> Inheritance:
        connection = self._connection()
        if not isinstance(connection.credentials, PemFiles | Plaintext):
            # gRPC's own credentials cannot be pickled.
            connection = connection._replace(credentials=None)
        handlers = frozenset(self._handlers)
        return Inheritance(self._location, handlers, self._declared_namespace, self.namespace, pickle.dumps(connection))

    def _add_task(
        self,
        body: Body,
        queue: str,
        limits: TaskLimits,
        *,
        process: bool,
        inline: bool,
        keep_success_output: bool,
    ) -> None:
        self._handlers.add_task(body, limits, process=process, inline=inline, keep_success_output=keep_success_output)
        self._add_queue(queue)

    def _add_queue(self, queue: str) -> None:
        """Adds a task's queue to the served queues, unless the application has set `queues` explicitly."""
        if self.queues is self._implicit_queues and queue not in self.queues:
            self.queues = self._implicit_queues = (*self.queues, queue)
            if self._link is not None:
                self._link.queues = self.queues

    def _schedule_added(self) -> None:
        if (loop := self._loop) is not None:
            # An empty context, because the caller may be a handler, whose execution the task must not inherit.
            loop.call_soon_threadsafe(self._restart_registering, context=contextvars.Context())

    def _restart_registering(self) -> None:
        if self._registering is not None and self._link is not None:
            self._registering.cancel()
            self._registering = asyncio.create_task(self._register_schedules_in_background(self._link))

    def _stop_registering(self) -> None:
        if self._registering is not None:
            self._registering.cancel()
            self._registering = None

    async def _register_schedules_in_background(self, link: "Link") -> None:
        """Keeps the tasks' schedules registered. An invalid schedule stops the worker."""
        if self._tasks or self._has_schedules:
            try:
                registrar = self._registrar()
                rounds = keep_trying(registrar, partial(self._run_schedule_round, registrar, link))
                await asyncio.gather(rounds, self._check_named_schedules(link))
            except InvalidField as error:
                if not link.failed.done():
                    link.failed.set_result(error)

    async def _check_named_schedules(self, link: "Link") -> None:
        if tasks := [*self._tasks.values()]:
            await link.wait_for_session()
            await self._acall(partial(warn_of_stale_schedules, tasks, self.namespace, self.queues))

    async def _run_schedule_round(self, registrar: Registrar, link: "Link") -> list[Ensured]:
        run_round = partial(registrar.run_round, session=await link.wait_for_session())
        return await self._acall(partial(self._in_namespace, run_round))

    @property
    def _has_schedules(self) -> bool:
        """Whether a task has a schedule, or the worker has an `application`, which may own obsolete schedules."""
        return self._registrar().is_needed

    def _check_for_serving(self) -> None:
        """Raises InvalidField for a bad setting or task, or for middleware that a handler process cannot import."""
        self._check_settings()
        self._handlers.check_for_processes()
        for task in self._tasks.values():
            task.check()

    def _check_settings(self) -> None:
        """Normalizes `queues` and `grace`, and raises InvalidField for an invalid setting."""
        self.queues = _checked_queues(self.queues)
        self.grace = _checked_grace(self.grace)
        require(self.namespace, str, "namespace")
        require(self.application, str, "application")
        require(self.name, str, "name")
        require(self.stop_on_lapse, bool, "stop_on_lapse")
        if not (self._was_paused and self.concurrency == 0):
            _check_count(self.concurrency, "concurrency")
        _check_count(self.processes or 1, "processes")
        _check_count(self.prefetch_limit, "prefetch_limit")
        if self.max_jobs_per_process is not None:
            _check_count(self.max_jobs_per_process, "max_jobs_per_process")
        memory_limit_bytes(self.max_memory)
        if as_duration(self.stuck_after, "stuck_after") <= timedelta(0):
            raise InvalidField("must be longer than 0 seconds", field="stuck_after")

    def _warn_of_unused_settings(self) -> None:
        """Logs the settings that have no effect. They are no error, because different workers may share settings."""
        for name in ("max_jobs_per_process", "max_memory"):
            if getattr(self, name) is not None and not self._handlers.any_in_process:
                logger.warning("%s has no effect: no task or handler of this worker has process=True", name)
        if self.max_memory is not None and system.resident_bytes() is None:
            logger.warning(
                "max_memory has no effect where a process cannot read its own size: use max_jobs_per_process"
            )
        if self._handlers.any_keeps_success_output and not self.keep_output:
            logger.warning("keep_success_output has no effect: this worker has keep_output=False")

    async def _until_stopped(self, link: "Link") -> None:
        stopped = asyncio.create_task(self._stop.wait())
        try:
            await asyncio.wait((stopped, link.failed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopped.cancel()
        if link.failed.done():
            raise link.failed.result()

    def _log_stopping(self, link: "Link", signals: bool) -> None:
        running = sorted(link.pool.running_contexts(), key=lambda context: context.started_ms)
        if not running:
            logger.info("stopping: no handler is running")
            return
        named = [f"{context.handler}, execution {context.execution_id}" for context in running[:_MAX_LOGGED_HANDLERS]]
        if len(running) > _MAX_LOGGED_HANDLERS:
            named.append(f"{len(running) - _MAX_LOGGED_HANDLERS} more")
        # This is a warning so that it shows at any usual log level. A user who saw no reaction would press Ctrl-C
        # again, which would cancel the running handlers.
        logger.warning(
            "stopping: %s (%s), for %.10g s at most%s",
            "1 handler still runs" if len(running) == 1 else f"{len(running)} handlers still run",
            "; ".join(named),
            self.grace.total_seconds(),
            "; Ctrl-C or SIGTERM again ends the wait" if signals else "",
        )

    async def _wait_grace_period(self) -> None:
        """Returns when the grace period is over, or at the second stop request."""
        try:
            async with asyncio.timeout(self.grace.total_seconds()):
                await self._stop_now.wait()
        except TimeoutError:
            return


# Another name of `App`.
Worker = App


def _reload(credentials: "grpc.ChannelCredentials") -> None:
    """Reloads the TLS files. Open streams continue, because certificates are checked only during the handshake."""
    logger.info("SIGHUP: reading the TLS files again, if there are any")
    if isinstance(credentials, PemFiles):
        credentials.reload()


def _checked_queues(queues: Sequence[str]) -> tuple[str, ...]:
    """Returns the queues as a tuple. Raises InvalidField for a bare string, which would become one queue per letter."""
    if isinstance(queues, str):
        raise InvalidField(f"must be a sequence of names, such as [{queues!r}]", field="queues")
    return tuple(queues)


def _servable_queues(queues: Sequence[str]) -> tuple[str, ...]:
    """Like `_checked_queues`, but also refuses what a node would refuse, since that would end a serving worker."""
    names = _checked_queues(queues) if isinstance(queues, Iterable) else ()
    if not 1 <= len(names) <= _MAX_QUEUES:
        raise InvalidField(f"must be a sequence of 1–{_MAX_QUEUES} names", field="queues")
    for name in names:
        if not isinstance(name, str) or not _QUEUE.fullmatch(name):
            raise InvalidField(f"{name!r} is not 1–63 characters of a–z, 0–9, . _ and -", field="queues")
    return names


def _checked_grace(grace: timedelta | float) -> timedelta:
    """Returns `grace` as a timedelta.

    Raises InvalidField now for a value that would otherwise fail only at shutdown.
    """
    return grace if isinstance(grace, timedelta) else as_duration(grace, "grace")


def _check_count(count: int, field: str) -> None:
    """Raises InvalidField unless `count` is a positive int. A float, such as `os.cpu_count() / 2`, is rejected."""
    if not isinstance(count, int) or count < 1:
        raise InvalidField(f"{count!r} is not a positive integer", field=field)
