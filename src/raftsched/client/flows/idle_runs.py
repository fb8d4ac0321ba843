"""Frees the slot of a run whose steps all pause in place for a long time (rule J20)."""

import time

from raftsched.client.attempt.dedup import Calls
from raftsched.client.flows import timeouts
from raftsched.client.flows.operations import Operation
from raftsched.client.flows.run import Run
from raftsched.client.outcomes import Paused, Suspended

# A run frees its slot for a pause of this length, once the handler has had `_IDLE_S` to make another call.
_LONG_PAUSE_S = 30
_IDLE_S = 1


class IdleWatch:
    """Finds out when one run is idle. The run's lock guards `_looked_s`, and each operation's `pause_end_s`."""

    def __init__(self, run: Run) -> None:
        self._run = run
        # Whether the run has claimed a try. If it is idle without one, an operator or a restart has woken it early.
        self.has_claimed = False
        # When a step has last looked, or has begun or ended a pause, by the monotonic clock.
        self._looked_s = 0.0

    def set_pause(self, operation: Operation, end_s: float | None) -> None:
        """Notes that a step pauses in place until then, or with None that it no longer does."""
        with self._run.lock:
            operation.pause_end_s, self._looked_s = end_s, time.monotonic()

    async def look(self, calls: Calls) -> None:
        """Snoozes an idle run until its first pause ends. A run that was woken early ends that pause instead."""
        run, running = self._run, self._run.operations.running
        with run.lock:
            if time.monotonic() < max(self._looked_s, run.operations.ended_s) + _IDLE_S:
                return
            self._looked_s = time.monotonic()
            tasks = [one.task for one in running] if self._is_idle() else []
        if not tasks or await timeouts.is_any_in_timeout(calls, tasks):
            return
        with run.lock:
            if not self._is_idle():
                return
            first, now_s = min(running, key=lambda one: one.pause_end_s or 0), time.monotonic()
            if self.has_claimed:
                paused = Paused((first.pause_end_s or 0) - now_s, first.name or "")
                run.end(paused, Suspended(f"the next try of the step {first.name!r}"))
            first.pause_end_s = now_s

    def _is_idle(self) -> bool:
        """A call that is held may be a compensation, which a later run could begin before these steps (J19)."""
        run, long_s = self._run, time.monotonic() + _LONG_PAUSE_S
        return not (run.siblings.held or run.loose_send or run.is_closed) and all(
            (one.pause_end_s or 0) >= long_s for one in run.operations.running
        )
