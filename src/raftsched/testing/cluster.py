"""LocalCluster, the API with which a test inspects jobs, runs handlers and advances the clock."""

import asyncio
import contextvars
import tempfile
import warnings
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Self, TypeVar, cast

import grpc

from raftsched.client.attempt.draining import Draining
from raftsched.client.errors import InvalidField, UnknownName
from raftsched.client.messages.fields import as_duration, require
from raftsched.client.messages.filters import ALL_NAMESPACES
from raftsched.client.sync import SyncClient
from raftsched.client.tasks.task import Task
from raftsched.client.transport import stand_in
from raftsched.client.transport.loop_thread import LoopThread
from raftsched.client.types.values import Job
from raftsched.client.worker.app import App
from raftsched.client.worker.flow_check import FlowCheck, check_flows
from raftsched.client.worker.internals import WorkerInternals
from raftsched.client.worker.output import copy_logs, copy_prints
from raftsched.testing.attempts import HandlerCall, Ran, in_other_thread
from raftsched.testing.channel import LocalChannel
from raftsched.testing.checks import check_in_this_thread
from raftsched.testing.node import ADDRESS, LocalNode
from raftsched.testing.real_time import with_real_time
from raftsched.testing.work_loop import WorkLoop
from raftsched.testing.worker_session import EPOCH

T = TypeVar("T")
# Either a duration, in seconds or as a timedelta, or an absolute end time.
Until = timedelta | float | datetime

_MS = timedelta(milliseconds=1)
_LATEST = datetime(9000, 1, 1, tzinfo=UTC)
# The timeout of calls to the node. It is long because the node's thread does not respond while it applies a large
# batch, or is paused in a debugger.
_NODE_TIMEOUT_S = 3_600.0
# The timeout, in real seconds, of a client's wait for a job's result if the caller gives none. A test that waits for a
# job which nothing runs should fail, not hang.
LONGEST_WAIT_S = 10.0
_WAIT_ADVICE = "A LocalCluster runs handlers only within run_one, run_until_idle and advance."


class LocalCluster:
    """An empty cluster in this process, for one test. Use it as a context manager, or close it.

        with LocalCluster(app) as cluster:
            sign_up("ada@example.com")
            assert [ran.handler for ran in cluster.run_until_idle()] == ["welcome"]

    While it is open, every client in the process connects to it, whatever addresses the client has. Its clock is
    frozen. Handlers run only within `run_one`, `run_until_idle` and `advance`, one at a time, in the calling thread.

    Args:
        workers: The workers whose handlers run; see `add_worker`.
        now: The time at which the clock starts. Default: this machine's time.
        raise_errors: If true, a failed attempt stops the call that ran it, and that call raises the handler's error.
            So does a step's error that the job's policy retries. The failure is reported to the cluster in either case.
            The attribute may be changed later.

    Raises InvalidField, and RuntimeError while another LocalCluster is open.
    """

    def __init__(self, *workers: App, now: datetime | None = None, raise_errors: bool = True) -> None:
        if stand_in.current is not None:
            raise RuntimeError("another LocalCluster is open in this process: close it first")
        now_ms = _time_ms(datetime.now(UTC) if now is None else now, "now")
        self.raise_errors = raise_errors
        self._workers: list[App] = []
        self._is_working = False
        self._is_closed = False
        # The `Context.draining` of the running attempt or, if none is running, of the next.
        self._draining = Draining()
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftsched-testing-")))
            self._thread = LoopThread()
            stack.callback(self._thread.close, _end_other_tasks, _NODE_TIMEOUT_S)
            self._node = self._on_node(_start_node(directory, now_ms))
            stack.callback(lambda: self._on_node(_stop_node(self._node)))
            channel = cast("grpc.aio.Channel", LocalChannel(self._node))
            cluster = stand_in.StandIn(lambda: channel, LONGEST_WAIT_S, _WAIT_ADVICE, lambda: self._node.now_ms)
            stack.enter_context(stand_in.serving(cluster))
            # The event loop for the asynchronous handlers of a blocking test. It is created on first use.
            self._runner = asyncio.Runner(loop_factory=lambda: with_real_time(asyncio.new_event_loop()))
            stack.callback(self._runner.close)
            self.client = stack.enter_context(SyncClient([ADDRESS]))
            for worker in workers:
                self.add_worker(worker)
            self._opened = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Deletes the cluster, and lets clients connect to their configured addresses again. Safe to repeat."""
        self._is_closed = True
        self._opened.close()

    @property
    def now(self) -> datetime:
        """The cluster's time, in UTC."""
        return EPOCH + self._node.now_ms * _MS

    def add_worker(self, worker: App) -> None:
        """Lets the worker's handlers run, for the queues that it serves, and registers its tasks' schedules.

        Raises InvalidField.
        """
        require(worker, App, "worker")
        if not worker.has_handlers:
            raise InvalidField("has no handlers: import the modules that register them first", field="worker")
        WorkerInternals(worker).check_for_serving()
        if worker not in self._workers:
            if WorkerInternals(worker).has_schedules:
                worker.register_schedules()
            self._workers.append(worker)

    def replace_worker(self, old: App, new: App) -> None:
        """Deploys other code: adds `new`, and stops `old`. Jobs and flows stay as they are. Raises InvalidField."""
        self._check_idle()
        if old not in self._workers:
            raise InvalidField("is not a worker of this cluster: use add_worker for the first", field="old")
        self.add_worker(new)
        if old is not new:
            self._workers.remove(old)

    def check_flows(self, worker: App) -> FlowCheck:
        """Says which unfinished flows the worker's code would fail, as `raftsched worker --check-flows` does.

        The worker need not have been added. The check calls no step, and changes nothing. Raises InvalidField.
        """
        require(worker, App, "worker")
        self._check_idle()
        if asyncio._get_running_loop() is not None:
            raise RuntimeError("an asynchronous test awaits acheck_flows")
        return check_in_this_thread(worker)

    async def acheck_flows(self, worker: App) -> FlowCheck:
        """`check_flows` for asynchronous tests."""
        require(worker, App, "worker")
        self._check_idle()
        return await check_flows(worker, in_thread=in_other_thread)

    def jobs(self, handler: str | Task[..., Any] = "") -> list[Job]:
        """Returns the jobs of all namespaces, or those of one handler, oldest first. Finished jobs are included."""
        name = handler.name if isinstance(handler, Task) else handler
        try:
            listed = [*self.client.list(namespace=ALL_NAMESPACES, handler=name, linearizable=True)]
        except UnknownName:
            return []
        return [self.client.get(job.id) if job.omitted_payload_bytes else job for job in listed]

    def sent(self, task: Task[..., Any]) -> list[dict[str, Any]]:
        """Returns the arguments of each job that was sent for the task, by parameter name.

        Recurring jobs are omitted.
        """
        require(task, Task, "task")
        return [task.arguments(job.payload) for job in self.jobs(task) if job.cron is None and job.every is None]

    def run_one(self) -> Ran | None:
        """Runs and returns the attempt that the cluster leases next; None if no execution is ready."""
        return next(iter(self._work(0, only_one=True)), None)

    def run_until_idle(self) -> list[Ran]:
        """Runs all ready executions, including those that become ready meanwhile. The clock does not move."""
        return self._work(0)

    def advance(self, until: Until) -> list[Ran]:
        """Advances the clock by a duration or to a time, and runs each execution on the way when it is due."""
        return self._work(until)

    async def arun_one(self) -> Ran | None:
        """`run_one` for asynchronous tests. Asynchronous handlers run on the test's event loop, others in a thread."""
        return next(iter(await self._awork(0, only_one=True)), None)

    async def arun_until_idle(self) -> list[Ran]:
        """`run_until_idle` for asynchronous tests."""
        return await self._awork(0)

    async def aadvance(self, until: Until) -> list[Ran]:
        """`advance` for asynchronous tests."""
        return await self._awork(until)

    def jump(self, until: Until) -> None:
        """Moves the clock in one step and runs no handler, as if the cluster had been down.

        Each recurring job treats the ticks in between as missed, according to its catch-up policy.
        """
        self._check_idle()
        self._on_node(_jump(self._node, self._end_ms(until)))

    def drain(self) -> None:
        """Sets `Context.draining` for the running attempt or, if none is running, for the next one.

        Later attempts run as if on a new worker. Any thread may call this, and so may a mock that the handler calls.
        """
        self._draining.set()

    @contextmanager
    def _drainable(self, call: HandlerCall) -> Iterator[None]:
        block, _ = call.context.location
        block.draining = self._draining
        try:
            yield
        finally:
            self._draining = Draining()

    def _work(self, until: Until, *, only_one: bool = False) -> list[Ran]:
        __tracebackhide__ = True
        if asyncio._get_running_loop() is not None and not self._is_working:
            raise RuntimeError("an asynchronous test awaits arun_one, arun_until_idle or aadvance")
        with self._work_loop(until, only_one) as work_loop, ExitStack() as stack:
            if any(one.hooks.start or one.hooks.stop for one in map(WorkerInternals, self._workers)):
                hooks = self._runner.run(self._run_start_hooks())
                stack.callback(lambda: self._runner.run(hooks.aclose()))
            while call := self._on_node(work_loop.next_call()):
                with self._drainable(call):
                    if call.is_async:
                        self._runner.run(call.amake())
                    else:
                        call.make()
        self._warn_of_unserved(work_loop.ran)
        return self._raise_if_failed(work_loop.ran)

    async def _awork(self, until: Until, *, only_one: bool = False) -> list[Ran]:
        __tracebackhide__ = True
        with self._work_loop(until, only_one) as work_loop:
            async with await self._run_start_hooks():
                # Waiting for the next handler call blocks the test's event loop, which is safe because the node runs on
                # a loop of its own. As a result, a cancellation of the test can arrive only while a handler runs.
                while call := self._on_node(work_loop.next_call()):
                    with self._drainable(call):
                        await call.amake()
        self._warn_of_unserved(work_loop.ran)
        return self._raise_if_failed(work_loop.ran)

    async def _run_start_hooks(self) -> AsyncExitStack:
        """Runs the workers' start hooks. Closing the returned stack runs the stop hooks."""
        async with AsyncExitStack() as stack:
            for worker in self._workers:
                await stack.enter_async_context(WorkerInternals(worker).hooks.running())
            return stack.pop_all()

    @contextmanager
    def _work_loop(self, until: Until, only_one: bool) -> Iterator[WorkLoop]:
        self._check_idle()
        if not self._workers:
            raise RuntimeError("no worker could run a handler: pass yours to LocalCluster, or to add_worker")
        is_last: Callable[[Ran], bool] = (lambda _ran: True) if only_one else self._must_raise
        work_loop = WorkLoop(self._node, self._workers, until_ms=self._end_ms(until), is_last=is_last)
        if any(worker.keep_output for worker in self._workers):
            copy_prints()
            copy_logs()
        self._is_working = True
        try:
            yield work_loop
        finally:
            self._is_working = False
            self._on_node(work_loop.close())

    def _warn_of_unserved(self, ran: list[Ran]) -> None:
        """Warns of attempts in a queue that the application's settings leave without a worker in production."""
        for handler, queue in dict.fromkeys((one.handler, one.queue) for one in ran):
            settings = [
                WorkerInternals(worker).setting_without(queue) for worker in self._workers if queue in worker.queues
            ]
            if settings and all(settings):
                text = f"{handler} ran in the queue {queue!r}, which {settings[0]} lacks"
                warnings.warn(f"{text}: in production it waits for a worker with --queue", RuntimeWarning, stacklevel=4)

    def _raise_if_failed(self, ran: list[Ran]) -> list[Ran]:
        __tracebackhide__ = True
        if ran and (error := (last := ran[-1]).error or last.step_error) is not None and self._must_raise(last):
            failed = "Attempt" if last.error is not None else "A step in attempt"
            error.add_note(
                f"{failed} {last.attempt} of {last.handler!r} failed with this error at {last.time.isoformat()}."
                " With `raise_errors = False` the LocalCluster continues after a failure."
            )
            raise error
        return ran

    def _must_raise(self, ran: Ran) -> bool:
        """Whether the attempt's error is raised in the test.

        Ctrl-C and the test runner's own exceptions, such as a timeout, always are.
        """
        error = ran.error or ran.step_error
        return error is not None and (self.raise_errors or not isinstance(error, Exception | SystemExit))

    def _check_idle(self) -> None:
        if self._is_closed:
            raise RuntimeError("this LocalCluster is closed")
        if self._is_working:
            raise RuntimeError("a handler runs: it cannot run other handlers, or move the clock")

    def _end_ms(self, until: Until) -> int:
        if not isinstance(until, datetime):
            duration = as_duration(until, "until")
            until = self.now + min(duration, _LATEST - self.now)
        end_ms = _time_ms(until, "until")
        if end_ms < self._node.now_ms:
            raise InvalidField(
                f"lies before the cluster's time, {self.now.isoformat()}: start the cluster with an earlier `now`",
                field="until",
            )
        return end_ms

    def _on_node(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine on the node's thread, and waits for its result.

        It starts with empty context variables, so that handlers get none of the test's, as on a real worker.
        """
        return contextvars.Context().run(self._thread.submit, work).result(_NODE_TIMEOUT_S)


def _time_ms(time: datetime, field: str) -> int:
    require(time, datetime, field)
    if time.utcoffset() is None:
        raise InvalidField("needs a time zone, such as tzinfo=UTC", field=field)
    if not EPOCH < time < _LATEST:
        raise InvalidField(f"must lie between the years {EPOCH.year} and {_LATEST.year}", field=field)
    return (time - EPOCH) // _MS


async def _start_node(directory: Path, now_ms: int) -> LocalNode:
    return LocalNode(directory, now_ms)


async def _jump(node: LocalNode, time_ms: int) -> None:
    node.move_to(time_ms)
    node.core.quiesce()


async def _stop_node(node: LocalNode) -> None:
    await _end_other_tasks()
    # Queries that still run in threads must finish before the store is closed.
    await node.loop.shutdown_default_executor()
    node.core.close()


async def _end_other_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
