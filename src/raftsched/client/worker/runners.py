"""The runner pool, which runs a worker's leased executions, up to `concurrency` handlers at a time.

A *runner* is an asyncio task that runs one handler after another, so a handler that never suspends needs no task of its
own. While a runner is suspended in a handler, the pool starts more runners for the waiting executions. Each runner
occupies one of the `concurrency` *slots*.

Handlers still behave as if each had its own task: `asyncio.current_task()` works, and each starts with the same
`contextvars` context. To keep that true, a runner exits and is replaced if a handler changed a context variable or its
task was cancelled.
"""

import asyncio
import contextvars
import logging
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from functools import cache, partial

from raftsched.client import tracing
from raftsched.client.attempt import current
from raftsched.client.attempt.attempt_output import AttemptOutput
from raftsched.client.attempt.draining import Draining
from raftsched.client.context import CANCELS, Context, StopReason, log_fields
from raftsched.client.messages.failure_reports import PlainFailure, Report, as_raised, report_of
from raftsched.client.messages.results import MAX_RESULT_BYTES, encode_result
from raftsched.client.worker import sentry
from raftsched.client.worker.failures import FailureReporter, shutdown_report, timeout_report, while_draining
from raftsched.client.worker.handlers import Handler, Mode
from raftsched.client.worker.interrupts import Interrupts
from raftsched.client.worker.leases import HeldLeaseBlock, Released
from raftsched.client.worker.live_output import EndedOutputs
from raftsched.client.worker.logs import current_execution
from raftsched.client.worker.pool_listener import PoolListener
from raftsched.client.worker.processes import HandlerProcesses
from raftsched.client.worker.recycling import Recycling
from raftsched.client.worker.stacks import awaiting_frames
from raftsched.client.worker.start_claims import claim_start
from raftsched.client.worker.threads import Call, DaemonThreads
from raftsched.client.worker.time_slices import Sliced, TimeSlices
from raftsched.client.worker.watchdog import DEFAULT_STUCK_AFTER_S, HandlerWatchdog, Runner

logger = logging.getLogger(__name__)

# A runner yields to the event loop after this long, so that heartbeats and other handlers can run.
_SLICE_MS = 5
# The maximum number of runners started per event loop iteration. The number starts at 1, and doubles in each iteration
# while work is waiting.
_MAX_BURST = 64
# Runners that `skip_ramp` lets start all at once may together occupy the event loop for this long. Those that have not
# run by then exit without taking an execution.
_UNRAMPED_SLICE_S = 0.05
# More waiting executions than this count as a backlog.
_MIN_BACKLOG = 128
# The maximum size of `RunnerPool._blockers`. The oldest entry is evicted first.
_MAX_BLOCKERS = 1_000
# When the worker closes, cancelled handlers get this long to finish.
_CLOSE_TIMEOUT_S = 2.0

# These are read for every execution, and module globals are faster than enum attributes.
ASYNC, INLINE, THREAD, PROCESS = Mode.ASYNC, Mode.INLINE, Mode.THREAD, Mode.PROCESS


class EventLoopBlocked(PlainFailure):
    """This attempt, under an earlier lease, blocked the worker's event loop until that lease was lost."""


# Identifies an attempt as (execution id, attempt number). A lost lease does not change the attempt number.
AttemptId = tuple[int, int]


class RunnerPool:
    """Runs the executions of leased blocks in arrival order, and passes their results to the ack buffer.

    An execution waits in `_waiting`, and then in `_awaiting_process` if it needs a process and none is free. It leaves
    the pool either by being dropped before it starts, or when its handler returns or raises. A stopped handler keeps
    its slot until it really ends.

    The event loop owns all state. The exceptions are `attempt_on_loop`, `blame` and the methods with `off_loop` in
    their names, which the `LoopWatch` thread calls while the loop is blocked. The loop may resume during such a call.

    Invariant: a handler starts only while `len(_runners) <= concurrency`, and a runner runs at most one handler. So
    `concurrency` bounds the running handlers of all modes together, except for those from before it was lowered.

    Invariant: `_accepted - finished` is the number of executions that are waiting or running.
    """

    def __init__(
        self,
        *,
        concurrency: int,
        processes: int,
        listener: PoolListener,
        recycling: Recycling | None = None,
        stuck_after_s: float = DEFAULT_STUCK_AFTER_S,
        slots: int | None = None,
    ) -> None:
        # The number of handlers that can run at once. It is below `concurrency` if they all need a process.
        self._slots = slots or concurrency
        # The total that `occupied_s` last returned, the time of that call, and the slots that were occupied then.
        self._occupied_s = 0.0
        self._measured_s = 0.0
        self._occupied = 0
        # The total of executions added to the pool, minus those that were dropped before they started.
        self._accepted = 0
        # The total of executions whose handlers have ended, with any outcome, and of those that have failed.
        self.finished = self.failed = 0
        self._concurrency = concurrency
        self._listener = listener
        # Set by `close`, and never cleared. A handler that is cancelled afterwards is not reported as failed.
        self._closing = False
        # Whether `close` has run to its end.
        self._closed = False
        # Every handler's `Context.draining`.
        self._draining = Draining()
        # The runners whose handlers were stopped for SHUTDOWN and still hold their leases. `_release` removes a runner
        # when its handler ends, or when `close` gives up on it, so each lease is released once.
        self._unreleased: set[Runner] = set()
        self._failures = FailureReporter()
        self._ended_outputs = EndedOutputs()
        self._slices = TimeSlices(self.now_s)
        # Whether Sentry was active when the latest block arrived. It is not checked for each execution, to save time.
        self._has_sentry = False
        self._threads = DaemonThreads(concurrency, "raftsched-handler")
        self._processes = HandlerProcesses(processes, self._threads, recycling)
        self._interrupts = Interrupts(self._processes, self.now_s)
        # The lease blocks that still have executions for a runner to take (`next < count`), oldest first.
        self._waiting: deque[HeldLeaseBlock] = deque()
        # Unstarted executions that a runner skipped because no process was free, as (block, index), oldest first. They
        # go before `_waiting` once a process is free.
        self._awaiting_process: deque[tuple[HeldLeaseBlock, int]] = deque()
        # The runners whose tasks have not ended. The watchdog reads this same set.
        self._runners: set[Runner] = set()
        # Attempts that blocked the event loop until their lease was lost, each with the stack at which it blocked. If
        # such an attempt is leased again, it fails without running.
        self._blockers: dict[AttemptId, str] = {}
        # Handlers that the `LoopWatch` thread has stopped. The next `stop_all` returns them and clears the list.
        self._stopped_off_loop: Released = []
        # Executions that this thread has dropped. They count as accepted until `drop_unstarted` returns them.
        self._dropped_off_loop: Released = []
        # Held while either thread drops executions. Outside it, an index in `HeldLeaseBlock.dropped` may be tentative.
        self._dropping = threading.Lock()
        # Handlers that `interrupt_off_loop` has told to stop. `_stop` still treats them as running, once.
        self._interrupted: set[Context] = set()
        # The number of runners that have yielded between two handlers. They resume shortly, so no new runner is started
        # meanwhile.
        self._yielding = 0
        # The wall-clock time of the last call of `check_clock`. It limits the checks to one per millisecond.
        self._clock_checked_ms = 0
        # The number of runners that the next `_spawn` may start.
        self._burst = 1
        # The number of runners that may still start regardless of `_burst`. `skip_ramp` sets it.
        self._unramped = 0
        # Whether a call of `_spawn` is already scheduled for the next event loop iteration.
        self._spawn_soon = False
        self._watchdog = HandlerWatchdog(
            self._runners, concurrency, listener, self._fail_running, self.now_s, stuck_after_s
        )
        # The `contextvars` context as it was when the pool was created. Each runner and each call in a thread starts
        # from a copy of it.
        self._context = contextvars.copy_context()
        self._context.run(current_execution.set, None)
        # Cleared when a runner starts, and set when the last runner exits and nothing is waiting.
        self._idle = asyncio.Event()
        self._idle.set()
        current.add_host(self)

    @property
    def unfinished(self) -> int:
        """The number of executions that are waiting or running."""
        return self._accepted - self.finished

    @property
    def running(self) -> int:
        """The number of handlers that are running."""
        return sum(runner.current is not None for runner in self._runners)

    @property
    def awaiting_process(self) -> int:
        """The number of executions that found a free slot, but no free process."""
        return len(self._awaiting_process)

    @property
    def unfinished_in_processes(self) -> int:
        """The number of executions that run in a process, or are known to wait for one."""
        waiting = sum(len(block.unstarted()) for block in self._waiting if block.batch.is_pooled)
        return self._processes.running + len(self._awaiting_process) + waiting

    @property
    def process_totals(self) -> tuple[int, float]:
        """The arguments of `CreditPolicy.observe` for the handlers in processes."""
        return self._processes.succeeded, self._processes.occupied_s

    def now_s(self) -> float:
        """Reads the monotonic clock by which run timeouts are measured. `raftsched.testing` overrides it."""
        return time.monotonic()

    def occupied_s(self) -> float:
        """Updates and returns the total time for which slots have been occupied.

        An execution occupies a free slot even while it waits for the CPU. So 100 slots do not seem a hundred times as
        fast as one, if their handlers compute. The pool calls this when work arrives or is released, and when a runner
        exits, which keeps the measurement off the hot path.
        """
        now_s = self.now_s()
        self._occupied_s += self._occupied * (now_s - self._measured_s)
        self._measured_s, self._occupied = now_s, min(self.unfinished, self._slots)
        return self._occupied_s

    def is_streaming(self, results: int) -> bool:
        """Whether executions wait for a slot, and their number plus `results` exceeds `_MIN_BACKLOG`.

        `results` is the number of results in the ack buffer. Many more will follow soon if this is true, so the buffer
        delays its flush.
        """
        return self.unfinished - self._concurrency > max(0, _MIN_BACKLOG - results)

    def running_contexts(self) -> list[Context]:
        """Returns the contexts of the running handlers. Any thread may call it."""
        return [context for runner in self._runners.copy() if (context := runner.current) is not None]

    def output_of(self, token: int, execution_id: int) -> AttemptOutput | None:
        """Returns the output of a running or recently ended attempt, if it has any."""
        for context in self.running_contexts():
            if context.notes is not None and context.execution_id == execution_id and context.token == token:
                return context.notes.output
        return self._ended_outputs.find(token, execution_id)

    def longest_grace_ms(self) -> int:
        """Returns the longest grace time among the running handlers that were called, or 0."""
        called = (one for one in self._runners if one.current is not None and one.index in one.block.claimed)
        return max((one.block.grace_ms(one.index) for one in called), default=0)

    def add(self, block: HeldLeaseBlock) -> None:
        """Queues the lease block's executions, which start as slots become free."""
        self._accepted += block.count - len(block.dropped)
        self.occupied_s()
        self._has_sentry = sentry.is_active()
        block.draining = self._draining
        self._waiting.append(block)
        if not self._spawn_soon:
            self._spawn()

    def set_concurrency(self, concurrency: int, slots: int) -> None:
        """Changes the number of slots. Surplus runners exit when their handlers have ended."""
        self._concurrency = self._watchdog.concurrency = concurrency
        self._slots = slots
        self.occupied_s()
        self._threads.raise_limit(concurrency)
        if not self._spawn_soon:
            self._spawn()

    def skip_ramp(self) -> None:
        """Lets the pool start runners for all currently free slots at once, when the next executions arrive.

        Normally the number of new runners ramps up over several event loop iterations (see `_MAX_BURST`). If a
        CPU-bound handler makes each iteration slow, the waiting executions would be released before they could start.
        """
        self._unramped = max(0, self._concurrency - self.running)

    def drop(self, block: HeldLeaseBlock, index: int) -> bool:
        """Drops an execution so that it never starts. Returns False if it has started or was already dropped."""
        with self._dropping:
            if index in block.dropped:
                return False
            if (block, index) in self._awaiting_process:
                self._awaiting_process.remove((block, index))
            elif index < block.next:
                return False
            block.dropped.add(index)
        self._accepted -= 1
        return True

    def is_dropped(self, block: HeldLeaseBlock, index: int) -> bool:
        with self._dropping:
            return index in block.dropped

    def report_unstarted_timeout(self, block: HeldLeaseBlock, index: int) -> None:
        """Reports a dropped execution whose run timeout expired while it was waiting, to the log and to Sentry."""
        self._failures.add_timeout(block, Context(block, index, _wall_ms()), ())

    def drop_unstarted(self) -> Released:
        """Drops all executions that have not started, and returns them."""
        with self._dropping:
            dropped, self._dropped_off_loop = self._dropped_off_loop + self._mark_unstarted(), []
            self._awaiting_process.clear()
            self._waiting.clear()
        self._accepted -= sum(len(indexes) for _, indexes in dropped)
        self.occupied_s()
        return dropped

    def drop_unstarted_off_loop(self) -> Released:
        """Like `drop_unstarted`, for a blocked event loop, which must call that method too once it is unblocked.

        Runners take executions without a lock, and only then look whether they are dropped. So this marks executions
        first, and then unmarks those that a runner has taken meanwhile.
        """
        with self._dropping:
            dropped: Released = []
            for block, indexes in self._mark_unstarted():
                first = block.next
                skipped = {index for one, index in tuple(self._awaiting_process) if one is block}
                block.dropped.difference_update(index for index in indexes if index < first and index not in skipped)
                if kept := [index for index in indexes if index in block.dropped]:
                    dropped.append((block, kept))
            self._dropped_off_loop += dropped
        return dropped

    def _mark_unstarted(self) -> Released:
        """Adds the waiting executions to their blocks' `dropped`, and returns those that were not there yet."""
        marked: dict[HeldLeaseBlock, list[int]] = {}
        for block, indexes in self.waiting():
            if fresh := [index for index in indexes if index not in block.dropped]:
                block.dropped.update(fresh)
                marked.setdefault(block, []).extend(fresh)
        return list(marked.items())

    def waiting(self) -> list[tuple[HeldLeaseBlock, range]]:
        """Returns the executions that wait for a process or a slot. The ranges of indexes may include dropped ones."""
        skipped = [(block, range(index, index + 1)) for block, index in tuple(self._awaiting_process)]
        return skipped + [(block, range(block.next, block.count)) for block in tuple(self._waiting)]

    def stop(self, block: HeldLeaseBlock, index: int, reason: StopReason) -> bool:
        """Stops the handler of this execution. Returns False if it is not running or was already stopped."""
        for runner in self._runners:
            if runner.current is not None and runner.block is block and runner.index == index:
                return self._stop(runner, runner.current, reason)
        return False

    def announce_drain(self) -> None:
        """Sets `Context.draining` for the running handlers. No handler may start afterwards."""
        self._draining.set()
        self._processes.announce_drain()

    def stop_all(self, reason: StopReason, *, spares_at_most_once: bool = False) -> Released:
        """Stops every running handler. Returns the executions stopped by this call or by `stop_off_loop_handlers`."""
        stopped, self._stopped_off_loop = self._stopped_off_loop, []
        for runner in self._runners:
            if runner.current is None or (spares_at_most_once and runner.block.grace_ms(runner.index)):
                continue
            if self._stop(runner, runner.current, reason):
                stopped.append((runner.block, [runner.index]))
        return stopped

    def attempt_on_loop(self, loop: asyncio.AbstractEventLoop) -> AttemptId | None:
        """Returns the attempt that the event loop is executing right now, or None. Any thread may call this."""
        task = asyncio.current_task(loop)
        for runner in tuple(self._runners):
            if runner.task is task and (context := runner.current) is not None:
                return context.execution_id, context.attempt
        return None

    def stop_off_loop_handlers(self, reason: StopReason) -> None:
        """Stops the handlers that run in threads and processes, on behalf of a blocked event loop.

        It spares runs that start at most once, until their grace time has passed. Any thread may call this. The event
        loop must call `stop_all` once it is unblocked.
        """
        for runner in tuple(self._runners):
            context = runner.current
            if context is None or context.stop_reason is not None or runner.mode in (ASYNC, INLINE):
                continue
            stopped = (runner.block, [runner.index])
            if runner.block.grace_ms(runner.index) and self.now_s() < runner.block.stop_by_s(runner.index):
                continue
            if runner.current is context:
                runner.stopped_s = self.now_s()
                context.mark_stopped(reason)
                self._processes.stop(context)
                self._stopped_off_loop.append(stopped)

    def interrupt_off_loop(self, context: Context, reason: StopReason, schedule_stop: Callable[[], object]) -> bool:
        """Stops a handler if it still runs in a thread or process, and returns whether it does.

        It first calls `schedule_stop`, which must make the event loop stop the handler in the usual way.
        """
        if context.stop_reason is not None or not self._threads.frames_of(context):
            return False
        self._interrupted.add(context)
        schedule_stop()
        context.mark_stopped(reason)
        self._processes.stop(context)
        return True

    def enforce_timeouts_off_loop(self, loop: asyncio.AbstractEventLoop, handled: set[Context]) -> None:
        """Stops the handlers in threads and processes whose run timeouts have expired, and adds them to `handled`.

        The loop reports the failures when it resumes. A handler that has already returned keeps its outcome.
        """

        def report(runner: Runner, context: Context, timeout_ms: int) -> None:
            if runner.current is context and context in self._interrupted:
                self._fail_running(runner, context, timeout_report(timeout_ms), StopReason.RUN_TIMEOUT)

        for runner in tuple(self._runners):
            if (context := runner.current) is None or context in handled or runner.mode in (ASYNC, INLINE):
                continue
            block, index = context.location
            timeout_ms = block.settings_of(index).run_timeout_ms
            if timeout_ms and self.now_s() >= runner.block.received_s + timeout_ms / 1000:
                handled.add(context)
                schedule = partial(loop.call_soon_threadsafe, report, runner, context, timeout_ms)
                self.interrupt_off_loop(context, StopReason.RUN_TIMEOUT, schedule)

    def blame(self, blocker: AttemptId, where: str) -> None:
        """Records that an attempt blocked the event loop, so that it fails if it is leased again. Thread-safe."""
        if len(self._blockers) >= _MAX_BLOCKERS:
            self._blockers.pop(next(iter(self._blockers)), None)
        self._blockers[blocker] = where

    def report_again(self) -> None:
        """Marks all running executions as unreported, so that the watchdog repeats its Started reports.

        It is called when an earlier report could not be sent, or may have been lost with its stream.
        """
        for runner in self._runners:
            runner.reported = False

    async def wait_idle(self) -> None:
        """Waits until no handler is running and no execution is waiting."""
        await self._idle.wait()

    async def close(self) -> None:
        """Cancels the runners and kills the processes. Threads that ignore `Context.cancelled` are abandoned.

        The leases of handlers that were stopped for SHUTDOWN are released. Safe to repeat.
        """
        if self._closed:
            return
        self._closing = True
        self._watchdog.close()
        self._awaiting_process.clear()
        self._waiting.clear()
        for runner in self._runners:
            # A handler may have chosen to continue after a caller's cancel, and must now learn that it has to end.
            if (context := runner.current) is not None and context.stop_reason is StopReason.CANCELLED:
                self._stop(runner, context, StopReason.SHUTDOWN)
        self._processes.close()
        tasks = [runner.task for runner in self._runners if runner.task is not None]
        for task in tasks:
            # Do not cancel a task twice yet, because that would interrupt the cleanup that the first cancel started.
            if not task.cancelling():
                task.cancel()
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=_CLOSE_TIMEOUT_S)
            for task in late:
                task.cancel()
        for runner in tuple(self._unreleased):
            if runner.current is not None:
                self._release(runner, runner.current, None)
        self._threads.close()
        self._failures.close()
        self._closed = True

    def _stop(self, runner: Runner, context: Context, reason: StopReason) -> bool:
        """Stops a running handler, and returns False if it was already stopped.

        A handler that was stopped as CANCELLED still holds its lease, so it can be stopped once more for another
        reason.
        """
        earlier = None if context in self._interrupted else context.stop_reason
        self._interrupted.discard(context)
        if earlier is not None and (earlier is not StopReason.CANCELLED or reason is StopReason.CANCELLED):
            if reason not in CANCELS:
                self._interrupts.end_wait(runner, context)
            return False
        stack_frames = None
        if reason is StopReason.RUN_TIMEOUT and earlier is None and runner.task is not None:
            # Capture the stack before the handler sees the stop and unwinds, to show where it spent its time.
            stack_frames = [*awaiting_frames(runner.task)] if runner.mode is ASYNC else self._threads.frames_of(context)
            stack_frames = [] if runner.mode is PROCESS else stack_frames
        runner.stopped_s = self.now_s()
        context.mark_stopped(reason)
        # Send output and progress now, because a handler in a thread may never return. At a shutdown the output waits
        # for the release, which could otherwise overtake it on another stream.
        if reason is StopReason.SHUTDOWN:
            runner.block.send_note(runner.index, context.open_notes().take_progress())
            self._unreleased.add(runner)
        else:
            _send_notes(runner, context)
        self._interrupts.after_stop(runner, context)
        extra = {**log_fields(runner.block, runner.index), "reason": str(reason)}
        logger.warning("stopping a handler: %s", reason, extra=extra)
        if stack_frames is not None:
            self._failures.add_timeout(runner.block, context, stack_frames)
        return True

    def _spawn(self) -> None:
        """Starts runners for the waiting executions, and reschedules itself while work waits and slots are free."""
        self._spawn_soon = False
        free = self._concurrency - len(self._runners)
        resumable = len(self._awaiting_process) if self._processes.has_capacity else 0
        if not self._waiting and not resumable:
            self._burst = 1
            return
        if free <= 0:
            # The next runner that finishes a handler or exits takes care of the waiting executions.
            return
        if self._unramped:
            count = min(free, self._unramped, resumable + sum(block.count - block.next for block in self._waiting))
            self._unramped -= count
            # These runners share one `_UNRAMPED_SLICE_S`, which begins when the first of them runs.
            burst_began_s = cache(self.now_s)
            for _ in range(count):
                self._begin_runner(burst_began_s)
        elif not self._yielding:
            unstarted = resumable + sum(block.count - block.next for block in self._waiting)
            for _ in range(min(free, self._burst, unstarted)):
                self._begin_runner()
            self._burst = min(self._burst * 2, _MAX_BURST)
        self._spawn_soon = True
        asyncio.get_running_loop().call_soon(self._spawn)
        self._watchdog.start()

    def _begin_runner(self, burst_began_s: Callable[[], float] | None = None) -> None:
        runner = Runner()
        # Each runner gets its own copy, so that a handler's changes to context variables end with that runner.
        context = self._context.copy()
        sliced = Sliced(self._run(runner, burst_began_s), self._slices)
        runner.task = asyncio.get_running_loop().create_task(sliced, context=context)
        self._runners.add(runner)
        self._idle.clear()
        runner.task.add_done_callback(lambda _task: self._runner_ended(runner))

    def _runner_ended(self, runner: Runner) -> None:
        self._runners.discard(runner)
        self.occupied_s()
        if not self._spawn_soon:
            self._spawn()
        if not self._runners and not self._waiting and not self._awaiting_process:
            self._idle.set()
        task = runner.task
        if task is not None and not task.cancelled() and (error := task.exception()) is not None:
            logger.error("a runner failed", exc_info=error)

    async def _run(self, runner: Runner, burst_began_s: Callable[[], float] | None) -> None:
        """Runs handlers until no execution is waiting, or the runner must be replaced (see the module's docstring).

        This loop is the worker's hot path.
        """
        if burst_began_s is not None and burst_began_s() + _UNRAMPED_SLICE_S < self.now_s():
            return
        waiting, awaiting_process, processes = self._waiting, self._awaiting_process, self._processes
        runners, clean, blockers, set_current = self._runners, self._context, self._blockers, current_execution.set
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a runner is a task")
        cancelling, copy_context, time_ns = task.cancelling, contextvars.copy_context, time.time_ns
        started_ms = slice_began_ms = time_ns() // 1_000_000
        while len(runners) <= self._concurrency:
            if awaiting_process and processes.has_capacity:
                block, index = awaiting_process.popleft()
            elif waiting:
                block = waiting[0]
                index = block.next
                block.next = index + 1
                if index + 1 >= block.count:
                    waiting.popleft()
            else:
                return
            if block.dropped and self.is_dropped(block, index):
                continue
            handler = block.handlers[block.settings_indexes[index] if block.settings_indexes else 0]
            mode = handler.mode
            if mode is PROCESS and not processes.has_capacity:
                awaiting_process.append((block, index))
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
                if tracing.spans is not None or self._has_sentry:
                    with (
                        sentry.attempt_scopes(context) if self._has_sentry else nullcontext(),
                        nullcontext() if tracing.spans is None else tracing.spans.attempt(block.single(index)),
                    ):
                        returned: object = await self._call_and_conclude(handler, context)
                elif block.with_prelude and block.ids[index] in block.with_prelude:
                    returned = await self._call(handler, context)
                elif mode is ASYNC:
                    returned = await handler.function(context, block.payloads[index] if block.payloads else b"")
                elif mode is INLINE:
                    returned = handler.function(context, block.payloads[index] if block.payloads else b"")
                elif mode is THREAD:
                    call = partial(clean.copy().run, _call_as_current, handler.function, context)
                    returned = await self._threads.run_series(call, partial(self._continue_in_thread, runner))
                else:
                    returned = await self._call(handler, context)
                if returned is not None:
                    result = encode_result(returned, max_bytes=MAX_RESULT_BYTES)
            except BaseException as raised:  # noqa: BLE001 - whatever a handler raises is its failure, SystemExit too
                error = as_raised(raised)
            if mode is THREAD and runner.current is not None:
                # `_continue_in_thread` may have moved this runner on to a later execution.
                context, block, index = runner.current, runner.block, runner.index
                started_ms = context.started_ms
            if context.family is not None:
                set_current(context)
                error = await _concluded(context, error)
            set_current(None)
            runner.current = None
            ended_ms = time_ns() // 1_000_000
            self.finished += 1
            if context.stop_reason is None or context.stop_reason is StopReason.CANCELLED:
                if (notes := context.notes) is not None:
                    self._end_output(runner, context)
                    if notes.wait:
                        error = error if isinstance(error, GeneratorExit) else context.suspension
                    elif error is None:
                        with_output = notes.keeps_output_on_success or block.handler(index).keep_success_output
                        block.send_final_note(index, notes, with_output=with_output)
                if error is None:
                    block.ack_buffer.succeeded(block, block.ids[index], started_ms, ended_ms, result)
                else:
                    self._failed(runner, context, error, ended_ms)
            elif runner in self._unreleased:
                self._release(runner, context, error)
            else:
                self._end_output(runner, context)
                _send_notes(runner, context)
                block.ack_buffer.stopping.ended(block.token, block.ids[index])
            if error is not None:
                # Drop the error, because its traceback refers to this frame. The cycle would keep the handler's
                # variables alive.
                closed, error = isinstance(error, GeneratorExit), None
                if closed:
                    # GeneratorExit may mean that this coroutine itself is being closed, and then it must not await
                    # again.
                    return
            if cancelling() or copy_context() != clean:
                return
            started_ms = ended_ms
            if self.finished > finished_before + 1:
                # Other handlers have finished while this one ran, so it must have yielded to the event loop. A new time
                # slice begins: the time for which this runner may call handlers without yielding.
                slice_began_ms = ended_ms
                if ended_ms != self._clock_checked_ms:
                    self._clock_checked_ms = ended_ms
                    self._listener.check_clock()
            elif not 0 <= ended_ms - slice_began_ms < _SLICE_MS:
                if waiting:
                    self._listener.check_clock()
                    await self._yield_to_loop()
                started_ms = slice_began_ms = time_ns() // 1_000_000

    def _continue_in_thread(self, runner: Runner, returned: object) -> Call | None:
        """The fast path for consecutive handlers in threads, which avoids resuming the runner's task between them.

        Without it, empty handlers run about a quarter slower.

        It runs on the event loop with the value that a handler returned. If that handler was not stopped and has no
        output or progress to send, and the next execution also runs in a thread, it normally buffers the success and
        returns the next call. Otherwise it returns None, and `_run` handles the outcome.
        """
        done, now_ms = runner.current, time.time_ns() // 1_000_000
        if now_ms != self._clock_checked_ms:
            self._clock_checked_ms = now_ms
            self._listener.check_clock()
        if done is None or done.stop_reason is not None or done.notes is not None:
            return None
        if len(self._runners) > self._concurrency:
            return None
        if not self._waiting or self._awaiting_process or self._blockers:
            return None
        block = self._waiting[0]
        index = block.next
        handler = block.handlers[block.settings_indexes[index] if block.settings_indexes else 0]
        if handler.mode is not THREAD or tracing.spans is not None or self._has_sentry:
            return None
        if block.with_prelude and block.ids[index] in block.with_prelude:
            return None
        result = b"" if returned is None else encode_result(returned, max_bytes=MAX_RESULT_BYTES)
        done_block = runner.block
        done_id = done_block.ids[runner.index]
        block.next = index + 1
        if index + 1 >= block.count:
            self._waiting.popleft()
        if block.dropped and self.is_dropped(block, index):
            return None
        runner.block, runner.index = block, index
        runner.current = context = Context(block, index, now_ms)
        self.finished += 1
        done_block.ack_buffer.succeeded(done_block, done_id, done.started_ms, now_ms, result)
        return partial(self._context.copy().run, _call_as_current, handler.function, context)

    async def _yield_to_loop(self) -> None:
        self._yielding += 1
        try:
            await asyncio.sleep(0)
        finally:
            self._yielding -= 1

    def _refuse_blocker(self, context: Context) -> None:
        """Raises EventLoopBlocked if this attempt blocked the event loop under an earlier lease."""
        where = self._blockers.pop((context.execution_id, context.attempt), None)
        if where is not None:
            raise EventLoopBlocked(
                "the last run of this attempt blocked its worker's event loop until the lease was lost: move blocking"
                f" code to a plain function, which runs in a thread. It blocked at:\n{where}"
            )

    async def _call_and_conclude(self, handler: Handler, context: Context) -> bytes:
        """Returns or raises what the worker will report, so that a span around the call records the same."""
        try:
            result = encode_result(await self._call(handler, context), max_bytes=MAX_RESULT_BYTES)
        except BaseException as error:
            if (ending := await context.conclude_run(error)) is error:
                raise
        else:
            ending = await context.conclude_run(None)
        if ending is not None:
            raise ending
        return result

    async def _call(self, handler: Handler, context: Context) -> object:
        block, index = context.location
        assert isinstance(block, HeldLeaseBlock)
        block.refuse_surplus_attempt(index)
        claim = partial(claim_start, block, index, context) if block.grace_ms(index) else None
        if handler.mode is Mode.PROCESS:
            return await self._processes.run(handler.function, context, handler.process_hooks, claim)
        await context.begin_run()
        if claim is not None:
            await claim()
        if handler.mode is Mode.THREAD:
            return await self._threads.run(handler.function, context, context.payload)
        returned = handler.function(context, context.payload)
        return await returned if handler.mode is Mode.ASYNC else returned

    def _end_output(self, runner: Runner, context: Context) -> None:
        if context.notes is not None and (output := context.notes.output) is not None:
            self._ended_outputs.add(runner.block.token, runner.block.ids[runner.index], output)

    def _failed(self, runner: Runner, context: Context, error: BaseException, ended_ms: int) -> None:
        if self._closing and isinstance(error, asyncio.CancelledError | GeneratorExit):
            # The handler did not fail: the event loop is shutting down. The execution runs again once the session ends.
            context.mark_stopped(StopReason.SHUTDOWN)
            return
        report = while_draining(report_of(error)) if context.draining else report_of(error)
        self.failed += not (report.snooze or report.cancels)
        _send_notes(runner, context, with_output=not report.snooze, precedes_failure=True)
        # Buffer the failure before logging it. Logging runs user code (filters and the error's `__str__`), which may
        # raise.
        report = runner.block.fail(context, ended_ms, report)
        self._failures.add(runner.block, context, error, report)

    def _release(self, runner: Runner, context: Context, error: BaseException | None) -> None:
        """Snoozes an execution that was stopped for SHUTDOWN, which counts as neither a failure nor a lost lease."""
        self._unreleased.remove(runner)
        self._end_output(runner, context)
        _send_notes(runner, context, precedes_failure=True)
        runner.block.fail(context, _wall_ms(), shutdown_report(context.suspension or error))

    def _fail_running(self, runner: Runner, context: Context, report: Report, reason: StopReason) -> None:
        block, index = runner.block, runner.index
        block.ack_buffer.stopping.add(block.token, block.ids[index], is_awaited=False)
        # The cluster enforces the time limit too, in case this report does not reach it in time.
        _send_notes(runner, context, precedes_failure=True)
        block.fail(context, _wall_ms(), report)
        self._stop(runner, context, reason)


async def _concluded(context: Context, error: BaseException | None) -> BaseException | None:
    try:
        return await context.conclude_run(error)
    except BaseException as raised:  # noqa: BLE001 - such as the cancellation by a stop; the attempt needs its report
        return raised


def _call_as_current(function: Callable[[Context, bytes], object], context: Context) -> object:
    current_execution.set(context)
    return function(context, context.payload)


def _send_notes(runner: Runner, context: Context, *, with_output: bool = True, precedes_failure: bool = False) -> None:
    if context.notes is not None:
        block, notes = runner.block, context.notes
        block.send_final_note(runner.index, notes, with_output=with_output, precedes_failure=precedes_failure)


def _wall_ms() -> int:
    return int(time.time() * 1000)
