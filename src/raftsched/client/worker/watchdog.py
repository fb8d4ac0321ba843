"""The watchdog for running handlers, which `RunnerPool` starts whenever it has work.

A timer on the event loop checks every running handler. It sends the handler's progress reports and checkpoints, has the
cluster record long attempts and steps as started, enforces run timeouts and grace times, and detects *stuck* handlers,
which keep running after they were stopped.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence

from raftsched.client.context import Context, StopReason
from raftsched.client.messages.failure_reports import Report
from raftsched.client.worker.failures import LAPSE_REPORT, outage_report, timeout_report
from raftsched.client.worker.handlers import Mode
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.live_output import Checkpoints, Writer
from raftsched.client.worker.logs import logger
from raftsched.client.worker.pool_listener import PoolListener, Running

# The interval between two checks.
_CHECK_INTERVAL_S = 0.05
# The maximum number of executions reported as started per check. Each may need its own message, and nodes rate-limit
# messages.
_MAX_STARTED_PER_CHECK = 100
# By default, a handler that is still running this long after it was stopped is logged as stuck.
DEFAULT_STUCK_AFTER_S = 60.0
# If every slot holds a handler that was stopped this many times as long ago, the worker exits, to be restarted.
_EXIT_FACTOR = 10


class Runner:
    """The state of one runner: an asyncio task of `RunnerPool` that runs one handler after another.

    The pool writes these fields on the event loop, except for `observed`, `observed_s` and `reported`, which belong to
    the watchdog. While the event loop is blocked, the `LoopWatch` thread reads them and may set `stopped_s`.

    Invariant: while `current` is not None, `block`, `index` and `mode` describe that execution.
    """

    __slots__ = ("block", "current", "index", "mode", "observed", "observed_s", "reported", "stopped_s", "task")

    def __init__(self) -> None:
        # The running execution, its block and its index there. `current` is None between two handlers, and `block` is
        # unset before the first.
        self.current: Context | None = None
        self.block: HeldLeaseBlock
        self.index = 0
        self.mode = Mode.ASYNC
        # The execution that was running at the watchdog's last check, when the watchdog first saw it, and whether it
        # has been reported as started.
        self.observed: Context | None = None
        self.observed_s = 0.0
        self.reported = False
        # When this runner's handler was last stopped, by the monotonic clock.
        self.stopped_s = 0.0
        self.task: asyncio.Task[None] | None = None


class HandlerWatchdog:
    """Checks `runners` periodically, from a call of `start` until no runner is left. Only the event loop uses it.

    `runners` is the pool's live set. `fail` is called for each handler that exceeds its run timeout or its grace time,
    and must stop it for the given reason. `now_s` is the pool's monotonic clock.
    """

    def __init__(
        self,
        runners: Collection[Runner],
        concurrency: int,
        listener: PoolListener,
        fail: Callable[[Runner, Context, Report, StopReason], None],
        now_s: Callable[[], float],
        stuck_after_s: float,
    ) -> None:
        self._stuck_after_s = stuck_after_s
        self._runners = runners
        # The pool keeps this equal to its own concurrency. It is 0 while the worker is paused.
        self.concurrency = concurrency
        self._listener = listener
        self._fail = fail
        self._now_s = now_s
        # The timer of the next check; None while the watchdog is idle.
        self._timer: asyncio.TimerHandle | None = None
        # The number of stuck handlers at the last check. An error is logged only when the number grows.
        self._stuck = 0
        self._checkpoints = Checkpoints()

    def start(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_CHECK_INTERVAL_S, self._check)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        self._timer = None
        if self._runners:
            self.start()
        self._listener.check_clock()
        now_s = self._now_s()
        started: list[Running] = []
        stuck: list[Runner] = []
        writers: list[Writer] = []
        for runner in self._runners:
            context = runner.current
            if context is None:
                continue
            if context.stop_reason not in (None, StopReason.CANCELLED):
                if now_s - runner.stopped_s >= self._stuck_after_s:
                    stuck.append(runner)
                continue
            if runner.observed is not context:
                runner.observed, runner.observed_s, runner.reported = context, now_s, False
            if (notes := context.notes) is not None and not runner.block.ack_buffer.is_backed_up:
                runner.block.send_note(runner.index, notes.take_interim(now_s))
                if notes.output is not None:
                    writers.append(Writer(runner.block, runner.index, notes, runner.observed_s))
            if context.family is not None:
                context.family.steps.unclaimed.claim_if_long()
            long = now_s - runner.observed_s >= self._listener.started_after_s
            grace_ms = runner.block.grace_ms(runner.index) if runner.block.has_at_most_once else 0
            # The cluster would take a Started report for the claim.
            needs_claim = grace_ms or runner.block.session.has_own_starts
            awaits_claim = needs_claim and runner.index not in runner.block.claimed
            if long and not (runner.reported or awaits_claim) and len(started) < _MAX_STARTED_PER_CHECK:
                runner.reported = True
                started.append(Running(runner.block, runner.index, context.started_ms))
            timeout_ms = runner.block.settings_of(runner.index).run_timeout_ms
            if timeout_ms and now_s >= runner.block.received_s + timeout_ms / 1000:
                self._fail(runner, context, timeout_report(timeout_ms), StopReason.RUN_TIMEOUT)
            elif grace_ms and now_s >= runner.block.stop_by_s(runner.index):
                report = LAPSE_REPORT if awaits_claim else outage_report(grace_ms)
                self._fail(runner, context, report, StopReason.LEASE_LOST)
        if writers:
            self._checkpoints.send_due(writers, now_s)
        if started:
            self._listener.report_started(started)
        if stuck:
            self._report_stuck(stuck, now_s)
        self._stuck = len(stuck)

    def _report_stuck(self, stuck: Sequence[Runner], now_s: float) -> None:
        names = ", ".join(sorted({runner.block.settings_of(runner.index).handler for runner in stuck}))
        # After the concurrency was lowered, there may be more runners than that.
        slots = max(self.concurrency, len(self._runners))
        if len(stuck) > self._stuck:
            logger.error(
                "%d of %d handler slots are held by stuck handlers that ignore being stopped: %s",
                len(stuck),
                slots,
                names,
            )
        exit_after_s = _EXIT_FACTOR * self._stuck_after_s
        is_full = self.concurrency > 0 and len(stuck) >= slots
        if is_full and all(now_s - runner.stopped_s >= exit_after_s for runner in stuck):
            self._listener.all_stuck(names)
