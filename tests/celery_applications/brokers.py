"""Runs a broker behind proxies, with which the scenarios interrupt the network."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.compare.servers import Redis
from tests.cluster.harness import Cluster
from tests.cluster.links import Routes

_DEFAULT_SESSION_TTL_MS = 10_000


@dataclass(frozen=True, slots=True)
class Broker:
    """The `url` is all that an application learns about its broker. It leads through `routes`."""

    url: str
    routes: Routes
    server: Cluster | Redis


@contextmanager
def running_broker(name: str, directory: Path) -> Iterator[Broker]:
    """Runs "redis", or three nodes of "raftsched"."""
    if name == "redis":
        with closing(Redis(directory / "redis")) as redis, closing(Routes({1: f"127.0.0.1:{redis.port}"})) as routes:
            yield Broker(f"redis://{routes.addresses[0]}/0", routes, redis)
    else:
        cluster = Cluster(directory, session_ttl_ms=_DEFAULT_SESSION_TTL_MS)
        with cluster.running(), closing(Routes(cluster.addresses)) as routes:
            yield Broker("raftsched://" + "/".join(routes.addresses), routes, cluster)
