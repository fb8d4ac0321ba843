"""Adds monitoring load to a benchmark: a metrics scrape of every node each second, and open event streams."""

import http.client
import socket
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from itertools import cycle, islice

from tests.cluster.harness import Cluster


@contextmanager
def observed(cluster: Cluster, streams: int) -> Iterator[dict[str, int]]:
    """Runs the scrapes and streams during the `with` block.

    Yields a dict that gets their counts when the block ends.
    """
    addresses = [cluster.http_url(number).removeprefix("http://") for number in cluster.nodes]
    connections = [http.client.HTTPConnection(address) for address in islice(cycle(addresses), streams)]
    counts: dict[str, int] = {}
    stop = threading.Event()
    with ThreadPoolExecutor(streams + 1) as pool:
        readers = [pool.submit(_read, _get(connection, "/api/events")) for connection in connections]
        scraper = pool.submit(_scrape, addresses, stop)
        try:
            yield counts
        finally:
            counts["streams_still_open"] = sum(not reader.done() for reader in readers)
            stop.set()
            for connection in connections:
                connection.sock.shutdown(socket.SHUT_RDWR)
        counts.update(scrapes=scraper.result(), least_stream_bytes=min(reader.result() for reader in readers))
    for connection in connections:
        connection.close()


def _get(connection: http.client.HTTPConnection, path: str) -> http.client.HTTPResponse:
    connection.request("GET", path)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return response


def _read(response: http.client.HTTPResponse) -> int:
    """Reads an event stream to its end, and returns its size.

    Parsing is skipped, because real readers would not use the nodes' cores.
    """
    size = 0
    with suppress(http.client.IncompleteRead, ConnectionError):
        while piece := response.read1(1 << 20):
            size += len(piece)
    return size


def _scrape(addresses: Sequence[str], stop: threading.Event) -> int:
    scrapes = 0
    while not stop.wait(1 / len(addresses)):
        with closing(http.client.HTTPConnection(addresses[scrapes % len(addresses)])) as connection:
            _get(connection, "/metrics").read()
        scrapes += 1
    return scrapes
