"""Keeps pages of the dashboard open beside a benchmark."""

import itertools
from collections.abc import Iterator
from contextlib import contextmanager

from tests.cluster.harness import Cluster
from tests.dashboard.browser import chromium

VIEWS = ("", "jobs", "", "failures", "", "queues", "", "runs")
SCREEN = {"width": 1440, "height": 900}


@contextmanager
def open_pages(cluster: Cluster, count: int) -> Iterator[None]:
    """Spreads the pages over the nodes. Every second page shows the overview, and all are visible."""
    with chromium() as browser:
        for _, node, view in zip(range(count), itertools.cycle(cluster.nodes), itertools.cycle(VIEWS)):
            page = browser.new_page(viewport=SCREEN)
            page.goto(f"{cluster.http_url(node)}/#/{view}")
            page.get_by_text("as of entry").wait_for()
        yield
