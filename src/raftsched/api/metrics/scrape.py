"""Answers a scrape. The core thread gives its vitals, and another thread does the rest, beside the event loop."""

import asyncio
import logging
from collections.abc import Hashable, Iterator
from dataclasses import dataclass

from prometheus_client import PROCESS_COLLECTOR, generate_latest
from prometheus_client.core import Metric

from raftsched.api.metrics import job_families, node_families
from raftsched.api.metrics.calls import CallMeters
from raftsched.api.metrics.scrapers import Scrapers
from raftsched.api.ports import Core
from raftsched.model.errors import RaftschedError
from raftsched.model.meters import Meter, Reader
from raftsched.node.vitals import Vitals
from raftsched.state.machine import Machine
from raftsched.state.queries.backlogs import queue_figures
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2

log = logging.getLogger(__name__)

# Every version of Prometheus reads this format.
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class Metrics:
    """Lives on the event loop. Scrapes take turns, so that they never use more than one thread."""

    def __init__(self, core: Core, calls: CallMeters) -> None:
        self._core = core
        self._calls = calls
        self._lock = asyncio.Lock()
        self._scrapers = Scrapers()

    async def scrape(self, scraper: Hashable | None = None) -> bytes:
        """`scraper` tells apart the servers that scrape again and again. Any other caller gets the present values."""
        async with self._lock:
            core, read = self._core, Meter.read if scraper is None else self._scrapers.of(scraper).read
            scrape = Scrape(await core.vitals(), core.machine, core.store, self._calls, read)
            return await asyncio.to_thread(generate_latest, scrape)


@dataclass(frozen=True)
class Scrape:
    """A prometheus_client collector for one moment. Any thread may run it."""

    vitals: Vitals
    machine: Machine
    store: Store
    calls: CallMeters
    read: Reader = Meter.read

    def collect(self) -> Iterator[Metric]:
        yield from node_families.consensus(self.vitals)
        yield from node_families.disk(self.vitals, self.store)
        yield from node_families.setup(self.vitals)
        yield from self.calls.collect(self.read)
        yield from PROCESS_COLLECTOR.collect()
        yield from job_families.events(self.machine.tally, self.vitals.now_ms, self.read)
        # The stale state of a node that is cut off would raise alerts about a healthy cluster.
        if self.vitals.view.health == cluster_pb2.NODE_HEALTH_SERVING:
            yield from self._state_metrics(self.vitals.now_ms)

    def _state_metrics(self, now_ms: int) -> list[Metric]:
        try:
            with self.store.read() as view:
                return [
                    *job_families.queues(queue_figures(view, self.machine.queues, now_ms), view),
                    *job_families.limits(self.machine.queues.limits),
                    *job_families.stored(view, now_ms),
                    *job_families.watched(view, now_ms),
                ]
        except RaftschedError as error:
            log.warning("a scrape leaves out the state, which cannot be read now: %s", error)
            return []
