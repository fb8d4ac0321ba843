"""Interrupts stopped handlers: it cancels a coroutine, and kills a process.

A cleanup must begin after the step that it undoes, and a step that is cut off may still take effect later. So a
cancelled flow with a cleanup is interrupted only after its steps in progress (rule J21).
"""

import asyncio
from collections.abc import Callable, Iterator
from itertools import repeat

from raftsched.client.context import Context
from raftsched.client.flows.operations import BUSY_CHECK_S
from raftsched.client.worker.handlers import Mode
from raftsched.client.worker.processes import HandlerProcesses
from raftsched.client.worker.watchdog import Runner

# The cluster waits ten minutes for a stopped handler, and then starts the cleanups anyway.
_MAX_WAIT_S = 570.0


class Interrupts:
    """Only the event loop uses it. `now_s` is the pool's monotonic clock."""

    def __init__(self, processes: HandlerProcesses, now_s: Callable[[], float]) -> None:
        self._processes = processes
        self._now_s = now_s

    def after_stop(self, runner: Runner, context: Context) -> None:
        """Call it after `Context.mark_stopped`."""
        if runner.mode is Mode.PROCESS:
            self._processes.stop(context)
        if not context.finishes_steps:
            self._cancel_task(runner)
        elif runner.mode is Mode.PROCESS:
            # The process knows its steps, and ends itself after them.
            self._look(runner, context, repeat(True))
        else:
            self._look(runner, context, context.family.run.operations.while_busy() if context.family else iter(()))

    def end_wait(self, runner: Runner, context: Context) -> None:
        """Interrupts a handler that is finishing its steps."""
        if context.finishes_steps:
            context.interrupt()
            self._processes.stop(context)
            self._cancel_task(runner)

    def _look(self, runner: Runner, context: Context, is_busy: Iterator[bool]) -> None:
        if runner.current is not context or not context.finishes_steps:
            return
        if self._now_s() - runner.stopped_s < _MAX_WAIT_S and next(is_busy, False):
            asyncio.get_running_loop().call_later(BUSY_CHECK_S, self._look, runner, context, is_busy)
        else:
            self.end_wait(runner, context)

    @staticmethod
    def _cancel_task(runner: Runner) -> None:
        if runner.mode is Mode.ASYNC and runner.task is not None:
            runner.task.cancel()
