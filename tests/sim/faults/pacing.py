"""Decides when faults start and end: either continuously, or in bursts with a quiet period between them.

Continuous faults leave a cluster without a leader most of the time, and such a cluster exposes few bugs. A burst hits a
working cluster, and often hits again just after a new leader is elected.
"""

import random
from collections.abc import Callable

from tests.sim.world.timeline import SECOND_US, Timeline

BURST_FAULTS = (2, 4)
# Ranges in seconds: between the faults of a burst, from its last fault to its end, over which its faults end, and of
# the quiet period.
APART_S, LASTS_S, ENDS_S, RESTS_S = (0.0, 2.5), (0.3, 2.0), (0.0, 3.0), (2.5, 4.0)
POLL_S = (0.0, 0.1)


class Pacing:
    """Schedules the starts and ends of faults, until `is_over` is set."""

    def __init__(
        self, timeline: Timeline, rng: random.Random, *, begin: Callable[[], None], led_term: Callable[[], int]
    ) -> None:
        """`begin` starts a random fault. `led_term` returns the newest leader's term, or 0 without a leader."""
        self._timeline, self._rng, self._begin, self._led_term = timeline, rng, begin, led_term
        self.is_over = False
        # The calls that `later` has scheduled and not yet made.
        self._planned: dict[Callable[[], None], None] = {}

    def later(self, seconds: tuple[float, float], call: Callable[[], None]) -> None:
        """Schedules a fault's end, which comes sooner if a burst ends. Nothing is called once `is_over` is set."""

        def due() -> None:
            if due in self._planned:
                del self._planned[due]
                call()

        self._planned[due] = None
        self._after(seconds, due)

    def one_by_one(self, every_s: tuple[float, float]) -> None:
        def strike() -> None:
            self._begin()
            self.one_by_one(every_s)

        self._after(every_s, strike)

    def in_bursts(self, before_each: Callable[[], None]) -> None:
        self._before_burst = before_each
        self._rest()

    def _rest(self) -> None:
        self._before_burst()
        self._after(RESTS_S, lambda: self._strike(self._rng.randint(*BURST_FAULTS)))

    def _strike(self, left: int) -> None:
        term = self._led_term()
        self._begin()
        if left == 1:
            self._after(LASTS_S, self._end_burst)
        else:
            self._wait(left - 1, term, self._timeline.now_s + self._rng.uniform(*APART_S))

    def _wait(self, left: int, term: int, until_s: float) -> None:
        """Waits for the next fault of a burst. A new leader ends the wait early, and a running election extends it."""
        led_term = self._led_term()
        if led_term > term or self._timeline.now_s >= until_s + (0.0 if led_term else APART_S[1]):
            self._strike(left)
        else:
            self._after(POLL_S, lambda: self._wait(left, term, until_s))

    def _end_burst(self) -> None:
        for due in self._planned:
            self._after(ENDS_S, due)
        self._rest()

    def _after(self, seconds: tuple[float, float], call: Callable[[], None]) -> None:
        self._timeline.after(int(self._rng.uniform(*seconds) * SECOND_US), lambda: None if self.is_over else call())
