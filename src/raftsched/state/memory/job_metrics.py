"""The counters and histograms about jobs that a node exports as metrics.

They belong to one node and are not replicated. No decision reads them, and a restart resets them.
"""

from raftsched.model.meters import Meter
from raftsched.state.memory.timings import Timings


class JobMetrics:
    """The state machine's rules count on the core thread, and a scrape reads from another thread.

    Each meter's `most` bounds its number of label sets, which keeps a scrape below 1,000 series.
    """

    def __init__(self) -> None:
        # By namespace, outcome and reason.
        self.occurrences = Meter(most=30, names=1)
        # By handler, queue and outcome.
        self.finished = Meter(most=70, names=2)
        self.durations = Meter(most=14, names=2, bounds=(0.01, 0.1, 1, 10, 60, 600, 3_600))
        # By queue.
        self.start_delays = Meter(most=8, names=1, bounds=(0.025, 0.1, 0.5, 1, 5, 15, 60, 600))
        # By namespace.
        self.leases_lost = Meter(most=8, names=1)
        self.stale_results = Meter(most=8, names=1)
        # The measurements that go into the history of queues.
        self.timings = Timings()
