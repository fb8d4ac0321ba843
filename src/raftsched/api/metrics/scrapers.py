"""Makes each new series appear as 0 in the first scrape in which a Prometheus server sees it.

Prometheus's increase() and rate() ignore a series' first sample, so a counter that first appears as 1 would lose that
event. The real value follows in the next scrape. Each server is tracked separately.
"""

from collections.abc import Hashable

from raftsched.model.meters import Labels, Meter, Series

MAX_SCRAPERS = 32
# In a server's very first scrape, only series younger than this count as new. Zeroing older series would make old
# events look like a sudden increase.
NEW_MS = 5 * 60_000


class Scraper:
    """The series that one Prometheus server has already seen. Only one thread at a time may use it."""

    def __init__(self) -> None:
        self._seen: dict[Meter, dict[Labels, Series]] = {}

    def read(self, meter: Meter, now_ms: int) -> dict[Labels, Series]:
        """Like `meter.read`, but returns zeros for each series that this server has not seen before."""
        present, seen = meter.read(now_ms), self._seen.get(meter)
        if seen is None:
            seen = {labels: one for labels, one in present.items() if now_ms - one.first_ms > NEW_MS}
        self._seen[meter] = present
        return {labels: one if seen.get(labels) is one else Series(one.bounds) for labels, one in present.items()}


class Scrapers:
    """An LRU cache of the Prometheus servers that have scraped this node."""

    def __init__(self) -> None:
        self._known: dict[Hashable, Scraper] = {}

    def of(self, identity: Hashable) -> Scraper:
        scraper = self._known[identity] = self._known.pop(identity, Scraper())
        if len(self._known) > MAX_SCRAPERS:
            del self._known[next(iter(self._known))]
        return scraper
