"""Keeps dashboard pages open in Chromium during a benchmark, or replays their requests without a browser."""

import http.client
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from tests.cluster.harness import Cluster
from tests.dashboard.browser import chromium

VIEWS = ("", "jobs", "", "failures", "", "queues", "", "runs")
SCREEN = {"width": 1440, "height": 900}
REQUESTS = "performance.getEntriesByType('resource').map((one) => [performance.timeOrigin + one.startTime, one.name])"

# The requests that the last `open_pages` recorded, as (seconds since all pages were open, node id, path).
_recorded: list[tuple[float, int, str]] = []


@contextmanager
def open_pages(cluster: Cluster, count: int) -> Iterator[None]:
    """Opens `count` visible dashboard pages, spread over the nodes, and records their requests.

    Half of the pages show the overview.
    """
    with chromium() as browser:
        for _, node, view in zip(range(count), itertools.cycle(cluster.nodes), itertools.cycle(VIEWS)):
            page = browser.new_page(viewport=SCREEN)
            page.goto(f"{cluster.http_url(node)}/#/{view}")
            page.get_by_text("as of entry").wait_for()
        began_s, urls = time.time(), {node: cluster.http_url(node) for node in cluster.nodes}
        yield
        _recorded[:] = sorted(
            (at_ms / 1000 - began_s, node, address.removeprefix(url))
            for context in browser.contexts
            for at_ms, address in context.pages[0].evaluate(REQUESTS)
            for node, url in urls.items()
            # Event streams are not replayed, because a page opens one only while the cluster is quiet.
            if address.startswith(f"{url}/api/") and "/api/events" not in address and at_ms / 1000 > began_s
        )


@contextmanager
def repeated_requests(cluster: Cluster) -> Iterator[None]:
    """Replays the requests of the last `open_pages` with their original timing, like browsers on other machines."""
    assert _recorded, "a run with --pages must come first"
    hosts = {node: cluster.http_url(node).removeprefix("http://") for node in cluster.nodes}
    began_s, stop = time.time(), threading.Event()

    def send(at_s: float, node: int, path: str) -> None:
        if not stop.wait(began_s + at_s - time.time()):
            with closing(http.client.HTTPConnection(hosts[node])) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                body = response.read()
                assert response.status == 200, (path, body)

    with ThreadPoolExecutor(16) as pool:
        sent = [pool.submit(send, *request) for request in _recorded]
        try:
            yield
        finally:
            stop.set()
    for request in sent:
        request.result()
