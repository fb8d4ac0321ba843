"""Starts each new series at 0 for each Prometheus server. increase() and rate() do not count a first sample."""

from collections.abc import Hashable

from raftsched.model.meters import Labels, Meter, Series

MAX_SCRAPERS = 32
# A server that scrapes for the first time is not told of older events as if they were new.
NEW_MS = 5 * 60_000


class Scraper:
    """The series that one server has seen. One thread at a time may use it."""

    def __init__(self) -> None:
        self._seen: dict[Meter, dict[Labels, Series]] = {}

    def read(self, meter: Meter, now_ms: int) -> dict[Labels, Series]:
        """Like `meter.read`, but a series that is new to this server is still empty."""
        present, seen = meter.read(now_ms), self._seen.get(meter)
        if seen is None:
            seen = {labels: one for labels, one in present.items() if now_ms - one.first_ms > NEW_MS}
        self._seen[meter] = present
        return {labels: one if seen.get(labels) is one else Series(one.bounds) for labels, one in present.items()}


class Scrapers:
    """Remembers the servers that scraped last."""

    def __init__(self) -> None:
        self._known: dict[Hashable, Scraper] = {}

    def of(self, identity: Hashable) -> Scraper:
        scraper = self._known[identity] = self._known.pop(identity, Scraper())
        if len(self._known) > MAX_SCRAPERS:
            del self._known[next(iter(self._known))]
        return scraper
