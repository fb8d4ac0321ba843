"""A machine's clocks: the wall clock may be wrong and jump, and the monotonic clock may miss a pause."""

from tests.sim.world.timeline import SECOND_US, Timeline


class SimClock:
    """Implements raft.ports.Clock. `offset_ms` is the wall clock's error."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self.offset_ms = 0
        # The total time for which the monotonic clock was frozen, and the start of the current freeze.
        self._missed_s = 0.0
        self._frozen_at_s: float | None = None
        # The monotonic time at which the machine's latest computation ends.
        self._computed_s = 0.0

    def wall_ms(self) -> int:
        return self._timeline.true_ms + self.offset_ms

    def monotonic(self) -> float:
        # Nothing in a simulation is called more often, so this avoids the calls of `now_s` and `max`.
        now_s = self._timeline.now_us / SECOND_US if self._frozen_at_s is None else self._frozen_at_s
        now_s = now_s - self._missed_s + 1_000.0
        return now_s if now_s > self._computed_s else self._computed_s

    def run_ahead(self, by_us: int) -> None:
        """Advances the monotonic clock within an event. The clock then stands still until the timeline catches up."""
        self._computed_s = self.monotonic() + by_us / SECOND_US

    def freeze(self) -> None:
        self._frozen_at_s = self._timeline.now_s

    def thaw(self) -> None:
        if self._frozen_at_s is not None:
            self._missed_s += self._timeline.now_s - self._frozen_at_s
            self._frozen_at_s = None
