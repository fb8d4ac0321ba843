"""Notices that a worker's reports do not get through although its heartbeats do, as behind a wrong MTU: rule W60."""

import math

# The oldest report counts as stalled after this long without progress.
STALLED_AFTER_S = 30.0
# A report of this size may not fit into a packet.
LARGE_BYTES = 1_000
# After it has given up reports, the worker says so for this long, because its next large report will stall too.
_SHOWN_FOR_S = 120.0


class ReportWatch:
    """Measures how long the oldest unconfirmed report has made no progress. Time counts only between renewals."""

    def __init__(self) -> None:
        # When the oldest report was made, as of the last renewal, and how long it has been the oldest.
        self._oldest_s, self._waited_s = math.inf, 0.0
        self._gave_up_s = -math.inf

    def on_renewed(self, oldest_s: float, elapsed_s: float) -> bool:
        """Returns whether reports are stalled. `oldest_s` is infinite if all reports are confirmed."""
        self._waited_s = self._waited_s + elapsed_s if self._oldest_s == oldest_s < math.inf else 0.0
        self._oldest_s = oldest_s
        return self._waited_s >= STALLED_AFTER_S

    def on_progress(self) -> None:
        """Call it when a node has received a report, or a part of one, but cannot confirm it yet."""
        self._waited_s = 0.0

    def on_gave_up(self, now_s: float) -> None:
        self._gave_up_s, self._waited_s = now_s, 0.0

    def is_stalled(self, now_s: float) -> bool:
        """The value of `Heartbeat.is_stalled`."""
        return self._waited_s >= STALLED_AFTER_S or now_s < self._gave_up_s + _SHOWN_FOR_S
