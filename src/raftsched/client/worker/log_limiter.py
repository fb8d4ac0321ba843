"""Rate-limits similar log events: the first few in each period are logged, and one line summarizes the rest.

The worker uses it for handler failures, which can arrive by the thousands per second.
"""

import asyncio
from collections.abc import Callable

PERIOD_S = 10.0
# The maximum number of events of one kind that are logged per period. The caller chooses the kinds, such as a handler's
# name together with an error class.
MAX_PER_KIND = 20
# The first event of each kind is always logged. This limits the repeats per period over all kinds, because logging a
# traceback costs as much as running fifty executions.
MAX_REPEATS = 60
# Kinds beyond this number in one period are counted together under OTHERS.
MAX_KINDS = 100
OTHERS = "other kinds"


class LogRateLimiter:
    """A log rate limiter for one event loop. A period starts with its first event.

    When the period ends, `summarize` is called for each kind with suppressed events. It receives the kind, the number
    of suppressed events, and the first line of the last one.
    """

    def __init__(self, summarize: Callable[[str, int, str], None]) -> None:
        self._summarize = summarize
        # The number of events in this period, by kind.
        self._counts: dict[str, int] = {}
        # The number of events logged in this period that were not the first of their kind.
        self._repeats = 0
        # By kind: the number of suppressed events, and the text of the last one.
        self._suppressed: dict[str, tuple[int, str]] = {}
        # Ends the period. Invariant: it is None exactly while `_counts` is empty.
        self._timer: asyncio.TimerHandle | None = None

    def admits(self, kind: str, text: str) -> bool:
        """Counts an event, and returns whether to log it."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        if kind not in self._counts and len(self._counts) >= MAX_KINDS:
            kind = OTHERS
        count = self._counts[kind] = self._counts.get(kind, 0) + 1
        if count == 1 or (count <= MAX_PER_KIND and self._repeats < MAX_REPEATS):
            self._repeats += count > 1
            return True
        self._suppressed[kind] = self._suppressed.get(kind, (0, ""))[0] + 1, text
        return False

    def end_period(self) -> None:
        """Summarizes the suppressed events and resets the counts. Call it at shutdown too."""
        if self._timer is not None:
            self._timer.cancel()
        suppressed = self._suppressed
        self._counts, self._repeats, self._suppressed, self._timer = {}, 0, {}, None
        for kind, (count, text) in suppressed.items():
            self._summarize(kind, count, text.partition("\n")[0][:200])
