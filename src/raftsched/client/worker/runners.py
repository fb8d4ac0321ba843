"""Runs a worker's executions, `concurrency` handlers at a time.

A *runner* is a task that runs one handler after another, so that a handler which never suspends costs no task of its
own; while it is suspended in one, other runners, begun as needed, go on with the waiting executions. Each handler has a
true current task and, unless one changes a context variable, the same clean context: a runner whose context was
changed, or whose task was cancelled, ends and another takes its place.
"""

import asyncio
import contextvars
import logging
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from raftsched.client import tracing
from raftsched.client.context import Context, StopReason, log_fields
from raftsched.client.messages.failure_reports import PlainFailure, as_raised, report_of
from raftsched.client.messages.results import encode_result
from raftsched.client.worker.failures import Failures, timeout_report
from raftsched.client.worker.handlers import Handler, Mode
from raftsched.client.worker.leases import HeldBlock, Released
from raftsched.client.worker.logs import current_execution
from raftsched.client.worker.lookout import Lookout, Runner
from raftsched.client.worker.processes import HandlerProcesses
from raftsched.client.worker.stacks import awaiting_places
from raftsched.client.worker.threads import Call, DaemonThreads
from raftsched.client.worker.watcher import Watcher

logger = logging.getLogger(__name__)

# A runner lets the event loop breathe after so long: heartbeats and other handlers wait for it.
_SLICE_MS = 5
# New runners per turn of the loop, doubled from turn to turn while work keeps waiting.
_MOST_AT_ONCE = 64
_LEAST_STOCK = 128
_MOST_BLOCKERS = 1_000
# How long handlers that were told to end may take to do so when the worker closes.
_CLOSE_TIMEOUT_S = 2.0

# Globals are quicker, and these are looked up for every execution.
ASYNC, INLINE, THREAD, PROCESS = Mode.ASYNC, Mode.INLINE, Mode.THREAD, Mode.PROCESS


class EventLoopBlocked(PlainFailure):
    """The execution's last attempt has blocked the worker's event loop until its lease was lost."""


# (execution id, attempt) of the handler that the event loop is running.
OnLoop = tuple[int, int]


class RunnerPool:
    """`concurrency` bounds the handlers that have begun and not ended, of all kinds."""

    def __init__(self, *, concurrency: int, processes: int, watcher: Watcher) -> None:
        # Executions that were given to the pool less those that were dropped.
        self._taken = 0
        # Executions whose handlers have ended, however they did.
        self.finished = 0
        self._concurrency = concurrency
        self._watcher = watcher
        self._closing = False
        self._failures = Failures()
        self._threads = DaemonThreads(concurrency, "raftsched-handler")
        self._processes = HandlerProcesses(processes, self._threads)
        self._waiting: deque[HeldBlock] = deque()
        # Executions whose turn came while no process was free, the oldest first: they have not begun either.
        self._passed_over: deque[tuple[HeldBlock, int]] = deque()
        self._runners: set[Runner] = set()
        # Attempts that blocked the event loop until their lease ended, and where: they would do so again.
        self._blockers: dict[OnLoop, str] = {}
        # Handlers that were stopped while the event loop was blocked, until it hears of them.
        self._stopped_elsewhere: Released = []
        self._breathing = 0
        # The time of the latest check for a suspended machine.
        self._awake_ms = 0
        self._burst = 1
        self._spawn_soon = False
        self._lookout = Lookout(self._runners, concurrency, watcher, self._time_out)
        self._context = contextvars.copy_context()
        self._context.run(current_execution.set, None)
        self._idle = asyncio.Event()
        self._idle.set()

    @property
    def unfinished(self) -> int:
        """Executions that wait or run."""
        return self._taken - self.finished

    @property
    def running(self) -> int:
        """Handlers that have begun and not ended."""
        return sum(runner.current is not None for runner in self._runners)

    def has_stock(self, count: int) -> bool:
        """Whether many executions wait for a slot, and more than `count`. Credit is not urgent then."""
        return self.unfinished - self._concurrency > max(count, _LEAST_STOCK)

    def is_streaming(self, results: int) -> bool:
        """Whether so many results are part of a long stream that goes on. They are not urgent then."""
        return self.unfinished - self._concurrency > max(0, _LEAST_STOCK - results)

    def running_contexts(self) -> list[Context]:
        """Returns the executions whose handlers have begun and not ended."""
        return [runner.current for runner in self._runners if runner.current is not None]

    def add(self, block: HeldBlock) -> None:
        """Begins the block's executions as slots become free."""
        self._taken += block.count - len(block.dropped)
        self._waiting.append(block)
        if not self._spawn_soon:
            self._spawn()

    def drop(self, block: HeldBlock, index: int) -> bool:
        """Whether the execution had not begun, and now will not."""
        if (block, index) in self._passed_over:
            self._passed_over.remove((block, index))
        elif index < block.next or index in block.dropped:
            return False
        block.dropped.add(index)
        self._taken -= 1
        return True

    def timed_out_unbegun(self, block: HeldBlock, index: int) -> None:
        """Takes a dropped execution whose run timeout has passed while it waited here."""
        self._failures.add_timeout(block, Context(block, index, _wall_ms()), ())

    def drop_unbegun(self) -> Released:
        """Drops the executions that have not begun, and returns them."""
        dropped: dict[HeldBlock, list[int]] = {}
        for block, index in self._passed_over:
            dropped.setdefault(block, []).append(index)
        for block in self._waiting:
            if unbegun := block.unbegun():
                dropped.setdefault(block, []).extend(unbegun)
        for block, indexes in dropped.items():
            block.dropped.update(indexes)
            self._taken -= len(indexes)
        self._passed_over.clear()
        self._waiting.clear()
        return list(dropped.items())

    def waiting_for_s(self) -> float:
        """How long the work that comes next has waited here for a slot or a process."""
        if self._passed_over:
            return time.monotonic() - self._passed_over[0][0].received_s
        return time.monotonic() - self._waiting[0].received_s if self._waiting else 0.0

    def stop(self, block: HeldBlock, index: int, reason: StopReason) -> bool:
        """Stops the handler of that execution; false when none is running that was not stopped before."""
        for runner in self._runners:
            if runner.current is not None and runner.block is block and runner.index == index:
                return self._stop(runner, runner.current, reason)
        return False

    def stop_all(self, reason: StopReason) -> Released:
        """Stops every running handler; returns those that had not been stopped before, but for `stop_elsewhere`."""
        stopped, self._stopped_elsewhere = self._stopped_elsewhere, []
        for runner in self._runners:
            if runner.current is not None and self._stop(runner, runner.current, reason):
                stopped.append((runner.block, [runner.index]))
        return stopped

    def on_loop(self, loop: asyncio.AbstractEventLoop) -> OnLoop | None:
        """The handler that the event loop is in. Any thread may call this method and the next two."""
        task = asyncio.current_task(loop)
        for runner in tuple(self._runners):
            if runner.task is task and (context := runner.current) is not None:
                return context.execution_id, context.attempt
        return None

    def stop_elsewhere(self, reason: StopReason) -> None:
        """Stops the handlers in threads and processes while the event loop cannot; `stop_all` has to follow there."""
        for runner in tuple(self._runners):
            context = runner.current
            if context is None or context.stop_reason is not None or runner.mode in (ASYNC, INLINE):
                continue
            held = (runner.block, [runner.index])
            if runner.current is context:
                runner.stopped_s = time.monotonic()
                context.mark_stopped(reason)
                self._processes.kill(context)
                self._stopped_elsewhere.append(held)

    def blame(self, blocker: OnLoop, where: str) -> None:
        """Has that attempt fail, should it come again, instead of blocking the event loop once more."""
        if len(self._blockers) >= _MOST_BLOCKERS:
            self._blockers.pop(next(iter(self._blockers)), None)
        self._blockers[blocker] = where

    def report_again(self) -> None:
        """Reports the running executions as started once more: a report may have been lost."""
        for runner in self._runners:
            runner.reported = False

    async def wait_idle(self) -> None:
        """Waits until no handler runs and no execution waits."""
        await self._idle.wait()

    async def close(self) -> None:
        """Ends the runners. Threads that do not look at `cancelled` are left behind."""
        self._closing = True
        self._lookout.close()
        self._passed_over.clear()
        self._waiting.clear()
        self._processes.close()
        tasks = [runner.task for runner in self._runners if runner.task is not None]
        for task in tasks:
            # A task is cancelled only once: a second cancel would end the cleanup that the first has begun.
            if not task.cancelling():
                task.cancel()
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=_CLOSE_TIMEOUT_S)
            for task in late:
                task.cancel()
        self._threads.close()
        self._failures.close()

    def _stop(self, runner: Runner, context: Context, reason: StopReason) -> bool:
        if context.stop_reason is not None and (
            context.stop_reason is not StopReason.CANCELLED or reason is StopReason.CANCELLED
        ):
            return False
        places = None
        if reason is StopReason.RUN_TIMEOUT and context.stop_reason is None and runner.task is not None:
            # Before the handler hears of the stop, and leaves the place at which it has spent its time.
            places = [*awaiting_places(runner.task)] if runner.mode is ASYNC else self._threads.places_of(context)
            places = [] if runner.mode is PROCESS else places
        runner.stopped_s = time.monotonic()
        context.mark_stopped(reason)
        # Now, because a thread may never end.
        _send_notes(runner, context)
        if runner.mode is Mode.ASYNC and runner.task is not None:
            runner.task.cancel()
        elif runner.mode is PROCESS:
            self._processes.kill(context)
        extra = {**log_fields(runner.block, runner.index), "reason": str(reason)}
        logger.warning("stopping a handler: %s", reason, extra=extra)
        if places is not None:
            self._failures.add_timeout(runner.block, context, places)
        return True

    def _spawn(self) -> None:
        """Begins runners for waiting executions. Called again each turn of the loop while work waits."""
        self._spawn_soon = False
        free = self._concurrency - len(self._runners)
        resumable = len(self._passed_over) if self._processes.free else 0
        if not self._waiting and not resumable:
            self._burst = 1
            return
        if free <= 0:
            # The next runner to end, or to go on, takes the waiting executions.
            return
        if not self._breathing:
            unbegun = resumable + sum(block.count - block.next for block in self._waiting)
            for _ in range(min(free, self._burst, unbegun)):
                self._begin_runner()
            self._burst = min(self._burst * 2, _MOST_AT_ONCE)
        self._spawn_soon = True
        asyncio.get_running_loop().call_soon(self._spawn)
        self._lookout.begin()

    def _begin_runner(self) -> None:
        runner = Runner()
        # A copy for each: the task runs in it, and changes to it end with the runner.
        context = self._context.copy()
        runner.task = asyncio.get_running_loop().create_task(self._run(runner), context=context)
        self._runners.add(runner)
        self._idle.clear()
        runner.task.add_done_callback(lambda _task: self._runner_ended(runner))

    def _runner_ended(self, runner: Runner) -> None:
        self._runners.discard(runner)
        if not self._spawn_soon:
            self._spawn()
        if not self._runners and not self._waiting and not self._passed_over:
            self._idle.set()
        task = runner.task
        if task is not None and not task.cancelled() and (error := task.exception()) is not None:
            logger.error("a runner failed", exc_info=error)

    async def _run(self, runner: Runner) -> None:
        """Runs handlers until nothing waits. Per execution, this is the hot path of a worker."""
        waiting, passed_over, processes = self._waiting, self._passed_over, self._processes
        clean, blockers, set_current = self._context, self._blockers, current_execution.set
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a runner is a task")
        cancelling, copy_context, time_ns = task.cancelling, contextvars.copy_context, time.time_ns
        started_ms = slice_began_ms = time_ns() // 1_000_000
        while True:
            if passed_over and processes.free:
                block, index = passed_over.popleft()
            elif waiting:
                block = waiting[0]
                index = block.next
                block.next = index + 1
                if index + 1 >= block.count:
                    waiting.popleft()
            else:
                return
            if block.dropped and index in block.dropped:
                continue
            handler = block.handlers[block.kind_indexes[index] if block.kind_indexes else 0]
            mode = handler.mode
            if mode is PROCESS and not processes.free:
                passed_over.append((block, index))
                continue
            context = Context(block, index, started_ms)
            runner.block = block
            runner.index = index
            runner.mode = mode
            runner.current = context
            set_current(context)
            finished_before = self.finished
            error: BaseException | None = None
            result = b""
            try:
                if blockers:
                    self._refuse_blocker(context)
                if tracing.spans is not None:
                    with tracing.spans.attempt(block.single(index)):
                        returned: object = encode_result(await self._call(handler, context))
                elif mode is ASYNC:
                    returned = await handler.function(context, block.payloads[index] if block.payloads else b"")
                elif mode is INLINE:
                    returned = handler.function(context, block.payloads[index] if block.payloads else b"")
                elif mode is THREAD:
                    call = partial(clean.copy().run, _call_as_current, handler.function, context)
                    returned = await self._threads.run_series(call, partial(self._go_on_in_thread, runner))
                else:
                    returned = await self._call(handler, context)
                if returned is not None:
                    result = encode_result(returned)
            except BaseException as raised:  # noqa: BLE001 - whatever a handler raises is its failure, SystemExit too
                error = as_raised(raised)
            if mode is THREAD and runner.current is not None:
                # The series may have gone on to other executions.
                context, block, index = runner.current, runner.block, runner.index
                started_ms = context.started_ms
            set_current(None)
            runner.current = None
            ended_ms = time_ns() // 1_000_000
            self.finished += 1
            if context.stop_reason is None or context.stop_reason is StopReason.CANCELLED:
                if error is None:
                    if (notes := context.notes) is not None:
                        block.send_note(index, notes.take_final(with_output=notes.keeps_output_on_success))
                    block.outbox.succeeded(block, block.ids[index], started_ms, ended_ms, result)
                else:
                    self._failed(runner, context, error, ended_ms)
            else:
                _send_notes(runner, context)
            if error is not None:
                # The traceback refers to this frame: the cycle would keep the handler's variables alive.
                closed, error = isinstance(error, GeneratorExit), None
                if closed:
                    # It may be this coroutine that is being closed: it must not wait for anything any more.
                    return
            if cancelling() or copy_context() != clean:
                return
            started_ms = ended_ms
            if self.finished > finished_before + 1:
                # Other handlers have ended meanwhile, so the loop has had its turn.
                slice_began_ms = ended_ms
                if ended_ms != self._awake_ms:
                    self._awake_ms = ended_ms
                    self._watcher.notice_sleep()
            elif not 0 <= ended_ms - slice_began_ms < _SLICE_MS:
                if waiting:
                    self._watcher.notice_sleep()
                    await self._breathe()
                started_ms = slice_began_ms = time_ns() // 1_000_000

    def _go_on_in_thread(self, runner: Runner, returned: object) -> Call | None:
        """Ends a plain success and begins the next execution, if that runs in a thread too. `_run` does all else."""
        done, now_ms = runner.current, time.time_ns() // 1_000_000
        if now_ms != self._awake_ms:
            self._awake_ms = now_ms
            self._watcher.notice_sleep()
        if done is None or done.stop_reason is not None or done.notes is not None:
            return None
        if not self._waiting or self._passed_over or self._blockers or (block := self._waiting[0]).dropped:
            return None
        index = block.next
        handler = block.handlers[block.kind_indexes[index] if block.kind_indexes else 0]
        if handler.mode is not THREAD or tracing.spans is not None:
            return None
        result, done_block = b"" if returned is None else encode_result(returned), runner.block
        done_id = done_block.ids[runner.index]
        block.next = index + 1
        if index + 1 >= block.count:
            self._waiting.popleft()
        runner.block, runner.index = block, index
        runner.current = context = Context(block, index, now_ms)
        self.finished += 1
        done_block.outbox.succeeded(done_block, done_id, done.started_ms, now_ms, result)
        return partial(self._context.copy().run, _call_as_current, handler.function, context)

    async def _breathe(self) -> None:
        self._breathing += 1
        try:
            await asyncio.sleep(0)
        finally:
            self._breathing -= 1

    def _refuse_blocker(self, context: Context) -> None:
        where = self._blockers.pop((context.execution_id, context.attempt), None)
        if where is not None:
            raise EventLoopBlocked(
                "the last run of this attempt blocked its worker's event loop until the lease was lost: what blocks"
                f" belongs in a plain function, which runs in a thread. It was at:\n{where}"
            )

    async def _call(self, handler: Handler, context: Context) -> object:
        if handler.mode is Mode.THREAD:
            return await self._threads.run(handler.function, context, context.payload)
        if handler.mode is Mode.PROCESS:
            return await self._processes.run(handler.function, context, handler.process_hooks)
        returned = handler.function(context, context.payload)
        return await returned if handler.mode is Mode.ASYNC else returned

    def _failed(self, runner: Runner, context: Context, error: BaseException, ended_ms: int) -> None:
        block, index = runner.block, runner.index
        if self._closing and isinstance(error, asyncio.CancelledError | GeneratorExit):
            # The handler is not to blame: the event loop is being shut down. The session gives the execution back.
            context.mark_stopped(StopReason.SHUTDOWN)
            return
        report = report_of(error)
        _send_notes(runner, context, with_output=not report.snooze, precedes_failure=True)
        # Before the log, which may raise: filters and the error's text are the user's.
        block.outbox.failed(block, block.ids[index], context.started_ms, ended_ms, report)
        self._failures.add(block, context, error, report)

    def _time_out(self, runner: Runner, context: Context, timeout_ms: int) -> None:
        block, index = runner.block, runner.index
        # The cluster does the same by its own clock; whichever is first counts.
        _send_notes(runner, context, precedes_failure=True)
        block.outbox.failed(block, block.ids[index], context.started_ms, _wall_ms(), timeout_report(timeout_ms))
        self._stop(runner, context, StopReason.RUN_TIMEOUT)


def _call_as_current(function: Callable[[Context, bytes], object], context: Context) -> object:
    current_execution.set(context)
    return function(context, context.payload)


def _send_notes(runner: Runner, context: Context, *, with_output: bool = True, precedes_failure: bool = False) -> None:
    if context.notes is not None:
        note = context.notes.take_final(with_output=with_output)
        runner.block.send_note(runner.index, note, precedes_failure=precedes_failure)


def _wall_ms() -> int:
    return int(time.time() * 1000)
