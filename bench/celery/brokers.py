"""Runs an empty broker with durable writes."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.compare.servers import Redis
from tests.cluster.harness import Cluster

BROKERS = ("redis", "raftsched")


@dataclass(frozen=True, slots=True)
class Broker:
    """A running broker. `unfinished` returns the number of its tasks that are waiting or not yet acknowledged."""

    url: str
    pids: Sequence[int]
    unfinished: Callable[[], int]


@contextmanager
def running_broker(name: str, nodes: int, directory: Path) -> Iterator[Broker]:
    """Redis always has one server, whatever `nodes` says."""
    if name == "redis":
        with closing(Redis(directory / "redis", "--auto-aof-rewrite-percentage", "0")) as redis:
            # kombu keeps a queue in a list of the same name, and the delivered messages in a hash.
            yield Broker(
                redis.url, [redis.pid], lambda: redis.run_query("LLEN", "celery") + redis.run_query("HLEN", "unacked")
            )
    else:
        with closing(Cluster(directory, nodes=nodes, session_ttl_ms=10_000)) as cluster:
            cluster.start()
            url = "raftsched://" + "/".join(cluster.addresses.values())
            yield Broker(url, [node.pid for node in cluster.nodes.values()], lambda: _unfinished(cluster))


def _unfinished(cluster: Cluster) -> int:
    status = cluster.node(cluster.leader()).status(linearizable=True)
    assert status is not None, "the leader does not respond"
    # A job has no execution until it has fired.
    unfired = status.jobs - status.executions
    return unfired + sum(queue.ready for queue in status.queues) + sum(worker.leased for worker in status.workers)
