"""Produces the response to a Prometheus scrape of the HTTP port's /metrics.

The core thread supplies only a small snapshot of its own measurements (`Vitals`). Reading the state and formatting the
text happen on a pool thread, so that a scrape blocks neither the core thread nor the event loop.
"""

import asyncio
import logging
from collections.abc import Hashable, Iterator
from dataclasses import dataclass

from prometheus_client import PROCESS_COLLECTOR, generate_latest
from prometheus_client.core import Metric

from raftsched.api.metrics import job_families, node_families
from raftsched.api.metrics.calls import CallMeters
from raftsched.api.ports import Core
from raftsched.model.errors import RaftschedError
from raftsched.model.meters import Labels, Meter, Reader, Series
from raftsched.node.vitals import Vitals
from raftsched.state.machine import Machine
from raftsched.state.queries.backlogs import queue_figures
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2

log = logging.getLogger(__name__)

# Every version of Prometheus reads this format.
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

_MAX_SCRAPERS = 32
# The first time that a Prometheus server scrapes this node, only series younger than this count as new, and so are
# reported as 0 (see `Scraper`). Zeroing older series would make old events look like a sudden increase.
NEW_MS = 5 * 60_000


class Scraper:
    """Makes each new series appear as 0 in the first scrape in which one Prometheus server sees it.

    Prometheus's increase() and rate() ignore a series' first sample, so a counter that first appears as 1 would lose
    that event. The real value follows in the next scrape. Only one thread at a time may use a Scraper.
    """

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
        if len(self._known) > _MAX_SCRAPERS:
            del self._known[next(iter(self._known))]
        return scraper


class Metrics:
    """Serves scrapes, on the event loop. It serves one at a time, so that scrapes never occupy more than one thread."""

    def __init__(self, core: Core, calls: CallMeters) -> None:
        self._core = core
        self._calls = calls
        self._lock = asyncio.Lock()
        self._scrapers = Scrapers()

    async def scrape(self, scraper: Hashable | None = None) -> bytes:
        """Returns the metrics in Prometheus's text format.

        `scraper` identifies a Prometheus server, for which each new series first appears as 0 (see `Scraper`). With
        None, all series have their current values.
        """
        async with self._lock:
            core, read = self._core, Meter.read if scraper is None else self._scrapers.of(scraper).read
            scrape = Scrape(await core.vitals(), core.machine, core.store, self._calls, read)
            return await asyncio.to_thread(generate_latest, scrape)


@dataclass(frozen=True)
class Scrape:
    """A prometheus_client collector for a single scrape. It may run on any thread."""

    vitals: Vitals
    machine: Machine
    store: Store
    calls: CallMeters
    read: Reader = Meter.read

    def collect(self) -> Iterator[Metric]:
        yield from node_families.consensus(self.vitals)
        yield from node_families.load(self.vitals)
        yield from node_families.disk(self.vitals, self.store)
        yield from node_families.storage(self.vitals)
        yield from node_families.setup(self.vitals)
        yield from self.calls.collect(self.read)
        yield from PROCESS_COLLECTOR.collect()
        yield from job_families.events(self.machine.job_metrics, self.vitals.now_ms, self.read)
        # Export the replicated state only while serving. A partitioned node's stale state would raise false alerts
        # about a healthy cluster.
        if self.vitals.view.health == cluster_pb2.NODE_HEALTH_SERVING:
            yield from self._state_metrics(self.vitals.now_ms)

    def _state_metrics(self, now_ms: int) -> list[Metric]:
        try:
            with self.store.read() as view:
                return [
                    *job_families.queues(queue_figures(view, self.machine.queues, now_ms), view),
                    *job_families.workers(view),
                    *job_families.limits(self.machine.queues.limits),
                    *job_families.circuits(view, self.machine.queues.limits),
                    *job_families.stored(view, now_ms),
                    *job_families.watched(view, now_ms),
                ]
        except RaftschedError as error:
            log.warning("cannot read the state, omitting its metrics from this scrape: %s", error)
            return []
