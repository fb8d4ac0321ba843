"""Accumulates the queue waits and run durations that this node has measured.

node/timings_loop.py periodically takes them, and proposes them for the replicated history of queues.
"""

from collections import defaultdict

from raftsched.store.queues.history_rows import STEP_MS, Figures


class _Measurements:
    """Keeps [count, sum, maximum] of the measurements, by (number of the ten-minute step, queue)."""

    def __init__(self) -> None:
        self.found: defaultdict[tuple[int, str], list[int]] = defaultdict(lambda: [0, 0, 0])

    def observe(self, queue: str, now_ms: int, length_ms: int, count: int) -> None:
        summary = self.found[now_ms // STEP_MS, queue]
        summary[0] += count
        summary[1] += length_ms * count
        if length_ms > summary[2]:
            summary[2] = length_ms


class Timings:
    """The measurements since the last `take`. Only the core thread uses it, and no decision reads it."""

    def __init__(self) -> None:
        self.waits, self.durations = _Measurements(), _Measurements()

    def __bool__(self) -> bool:
        return bool(self.waits.found or self.durations.found)

    def take(self) -> dict[int, dict[str, Figures]]:
        """Returns the figures by the start time of their step and by queue, and resets them."""
        waits, durations = self.waits.found, self.durations.found
        self.waits, self.durations = _Measurements(), _Measurements()
        steps: dict[int, dict[str, Figures]] = {}
        for place in waits | durations:
            number, queue = place
            steps.setdefault(number * STEP_MS, {})[queue] = Figures(0, 0, *waits[place], *durations[place])
        return steps
