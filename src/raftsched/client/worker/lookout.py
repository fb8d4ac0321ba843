"""Watches the handlers that run for long: reports them as started, and notices timeouts and stuck handlers."""

import asyncio
import time
from collections.abc import Callable, Collection, Sequence

from raftsched.client.context import Context, StopReason
from raftsched.client.worker.handlers import Mode
from raftsched.client.worker.leases import HeldBlock
from raftsched.client.worker.logs import logger
from raftsched.client.worker.watcher import Running, Watcher

# How often running handlers are looked at for their run timeout and for being reported as started.
_LOOK_EVERY_S = 0.05
# Executions reported as started at one look: each may take a message, and a node takes only so many a second.
_MOST_REPORTED = 100
# A handler that goes on for so long after it was stopped is told of.
_STUCK_AFTER_S = 60.0
# If such handlers hold all slots for so long, the worker ends: a new process can work again.
_HOPELESS_AFTER_S = 600.0


class Runner:
    """A task of runners.py, with the execution that it runs."""

    __slots__ = ("block", "current", "index", "mode", "noticed", "noticed_s", "reported", "stopped_s", "task")

    def __init__(self) -> None:
        # The execution and its place; `current` is None between two handlers, and `block` unset before the first.
        self.current: Context | None = None
        self.block: HeldBlock
        self.index = 0
        self.mode = Mode.ASYNC
        # The execution that was running at the last look, since when, and whether that was reported.
        self.noticed: Context | None = None
        self.noticed_s = 0.0
        self.reported = False
        # The time at which an execution was last stopped here.
        self.stopped_s = 0.0
        self.task: asyncio.Task[None] | None = None


class Lookout:
    """Looks at `runners` from `begin` on, until there are none. `time_out` gets the run timeout in milliseconds."""

    def __init__(
        self,
        runners: Collection[Runner],
        concurrency: int,
        watcher: Watcher,
        time_out: Callable[[Runner, Context, int], None],
    ) -> None:
        self._runners = runners
        self._concurrency = concurrency
        self._watcher = watcher
        self._time_out = time_out
        self._timer: asyncio.TimerHandle | None = None
        # How many handlers were stuck at the last look.
        self._stuck = 0

    def begin(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_LOOK_EVERY_S, self._look)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _look(self) -> None:
        self._timer = None
        if self._runners:
            self.begin()
        self._watcher.notice_sleep()
        now_s = time.monotonic()
        started: list[Running] = []
        stuck: list[Runner] = []
        for runner in self._runners:
            context = runner.current
            if context is None:
                continue
            if context.stop_reason not in (None, StopReason.CANCELLED):
                if now_s - runner.stopped_s >= _STUCK_AFTER_S:
                    stuck.append(runner)
                continue
            if context.notes is not None and not runner.block.outbox.is_backed_up:
                runner.block.send_note(runner.index, context.notes.take_interim(now_s))
            if runner.noticed is not context:
                runner.noticed, runner.noticed_s, runner.reported = context, now_s, False
            long = now_s - runner.noticed_s >= self._watcher.started_after_s
            if long and not runner.reported and len(started) < _MOST_REPORTED:
                runner.reported = True
                started.append(Running(runner.block, runner.index, context.started_ms))
            timeout_ms = runner.block.kind(runner.index).run_timeout_ms
            if timeout_ms and now_s >= runner.block.received_s + timeout_ms / 1000:
                self._time_out(runner, context, timeout_ms)
        if started:
            self._watcher.report_started(started)
        if stuck:
            self._tell_stuck(stuck, now_s)
        self._stuck = len(stuck)

    def _tell_stuck(self, stuck: Sequence[Runner], now_s: float) -> None:
        names = ", ".join(sorted({runner.block.kind(runner.index).handler for runner in stuck}))
        if len(stuck) > self._stuck:
            logger.error(
                "%d of %d handler slots are held by handlers that were stopped and do not end: %s",
                len(stuck),
                self._concurrency,
                names,
            )
        if len(stuck) >= self._concurrency and all(now_s - runner.stopped_s >= _HOPELESS_AFTER_S for runner in stuck):
            self._watcher.all_stuck(names)
