"""The counters, histograms and timings about jobs that one node measures as it applies commands.

They are not replicated. No decision reads them, and a restart resets them. The node exports the counters and histograms
as metrics. It periodically proposes the timings as a command, which adds them to each queue's replicated statistics by
*bucket* of ten minutes (store/queues/history_rows.py), and to each handler's (handler_timings.py).
"""

from collections import defaultdict
from collections.abc import Sequence

from raftsched.model.growth import KeyLifetimes
from raftsched.model.meters import Meter
from raftsched.state.memory.handler_timings import HandlerTimings
from raftsched.store.queues.history_rows import BUCKET_MS, Figures


class _Measurements:
    """Keeps [count, sum, maximum] of the measurements, by (number of the ten-minute bucket, queue)."""

    def __init__(self) -> None:
        self.found: defaultdict[tuple[int, str], list[int]] = defaultdict(lambda: [0, 0, 0])

    def observe(self, queue: str, now_ms: int, sorted_ms: Sequence[int], total_ms: int) -> None:
        summary = self.found[now_ms // BUCKET_MS, queue]
        summary[0] += len(sorted_ms)
        summary[1] += total_ms
        summary[2] = max(summary[2], sorted_ms[-1])


class Timings:
    """The waits and run durations that have not been taken yet. Only the core thread uses it."""

    def __init__(self) -> None:
        self.clear()

    def __bool__(self) -> bool:
        return bool(self.waits.found or self.durations.found or self.handlers)

    def clear(self) -> None:
        self.waits, self.durations, self.handlers = _Measurements(), _Measurements(), HandlerTimings()

    def take(self) -> dict[int, dict[str, Figures]]:
        """Returns the queues' figures by the start time of their bucket and by queue, and resets them."""
        waits, durations = self.waits.found, self.durations.found
        self.waits, self.durations = _Measurements(), _Measurements()
        buckets: dict[int, dict[str, Figures]] = {}
        for place in waits | durations:
            number, queue = place
            buckets.setdefault(number * BUCKET_MS, {})[queue] = Figures(0, 0, *waits[place], *durations[place])
        return buckets


class JobMetrics:
    """One node's metrics about jobs. The state machine counts on the core thread, and a scrape reads from another.

    Each meter's `most` bounds its number of label sets, which keeps a scrape below 1,000 series. In further label sets,
    the first `names` labels are replaced by a placeholder. For example, `finished` has `most=70, names=2`: from its
    71st label set on, it replaces the handler and the queue, and keeps only the outcome.
    """

    def __init__(self) -> None:
        # The occurrences, by namespace, outcome and reason.
        self.occurrences = Meter(most=30, names=1)
        # The counts of outcomes, and in `durations` the run times in seconds, by handler, queue and outcome.
        self.finished = Meter(most=70, names=2)
        self.durations = Meter(most=14, names=2, bounds=(0.01, 0.1, 1, 10, 60, 600, 3_600))
        # The seconds from an execution's due time to its lease, by queue.
        self.start_delays = Meter(most=8, names=1, bounds=(0.025, 0.1, 0.5, 1, 5, 15, 60, 600))
        # The lost leases, and in `stale_results` the results that arrived after their lease had ended, by namespace.
        self.leases_lost = Meter(most=8, names=1)
        self.stale_results = Meter(most=8, names=1)
        # The measurements that go into the history of queues and handlers.
        self.timings = Timings()
        # For the disk forecast.
        self.key_lifetimes = KeyLifetimes()
