"""The leader's background loop that proposes Sweep, which removes unused profiles, schedules and names.

A sweep may have to scan every job and execution. The pause after it therefore grows with the number of slices that
removed nothing, and shrinks with those that removed something. The loop runs on the core thread.
"""

import logging
from typing import Protocol

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.raft.ports import Clock
from raftsched.state.results import Reclaimed, Result

logger = logging.getLogger(__name__)

# The work limit of one slice, so that it applies in a few milliseconds.
LIMIT = 4_000
# The pauses between the slices of a sweep: after a slice that removed nothing, removed something, or failed.
SCANNING_WAIT_S = 0.05
REMOVING_WAIT_S = 0.01
FAILED_WAIT_S = 1.0
# The pause after InternProfiles, the command that stores the profiles of a large batch of jobs in advance. They are
# unused until the jobs are created, so a sweep would remove them.
INTERNED_WAIT_S = 2.0
# One sweep makes at most this many such pauses, so that a stream of batches cannot starve it.
MOST_INTERNED_WAITS = 5
# A slice that removes nothing is *fruitless*. The pause after a sweep is about twenty times as long as its fruitless
# slices took, and at least LEAST_PAUSE_S.
LEAST_PAUSE_S = 10.0
PAUSE_PER_FRUITLESS_SLICE_S = 20 * SCANNING_WAIT_S
# One slice that removes something offsets this many fruitless slices.
FRUITLESS_SLICES_PER_REMOVAL = 10


class SweepViews(Protocol):
    def sweep_is_due(self) -> bool: ...

    def interned_ahead_index(self) -> int: ...


class SweepLoop:
    """Paces the Sweep commands, one in flight at a time.

    `poll` is called at least once a second while this node leads.
    """

    def __init__(self, *, machine: SweepViews, submit: Submit, clock: Clock) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._in_flight = False
        # The monotonic time at which the current pause ends.
        self._not_before_s = clock.monotonic() + LEAST_PAUSE_S
        # The current sweep's fruitless slices, less FRUITLESS_SLICES_PER_REMOVAL for each slice that removed something.
        self._fruitless_slices = 0
        # The rows that the current sweep has removed.
        self._removed = 0
        # The last InternProfiles for which the loop has paused, and the number of such pauses since the last sweep.
        self._interned_index = self._interned_waits = 0

    def poll(self, now_s: float) -> float | None:
        """Proposes the next slice if it is due.

        Returns the seconds until the current pause ends, or None outside a pause.
        """
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        if not self._in_flight and self._machine.sweep_is_due():
            index = self._machine.interned_ahead_index()
            if index != self._interned_index and self._interned_waits < MOST_INTERNED_WAITS:
                self._interned_waits += 1
                self._interned_index, self._not_before_s = index, now_s + INTERNED_WAIT_S
                return INTERNED_WAIT_S
            self._in_flight = True
            self._submit(command_pb2.Command(sweep=command_pb2.Sweep(limit=LIMIT)), LIMIT // 2, self._on_result)
        return None

    def _on_result(self, result: Result) -> None:
        self._in_flight = False
        self._not_before_s = self._clock.monotonic() + self._wait_s(result)

    def _wait_s(self, result: Result) -> float:
        if not isinstance(result, Reclaimed):
            return FAILED_WAIT_S
        self._removed += result.removed
        self._fruitless_slices += -FRUITLESS_SLICES_PER_REMOVAL if result.removed else 1
        if not result.done:
            return REMOVING_WAIT_S if result.removed else SCANNING_WAIT_S
        if self._removed:
            logger.info("removed unused profiles, schedules and names", extra={"rows": self._removed})
        pause_s = max(LEAST_PAUSE_S, PAUSE_PER_FRUITLESS_SLICE_S * self._fruitless_slices)
        self._fruitless_slices = self._removed = self._interned_waits = 0
        return pause_s
