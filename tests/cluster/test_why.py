"""A queue's pause is replicated to every node, and `why` still explains it on a node without a quorum."""

from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.waiting import until


def test_why_works_without_a_quorum(cluster: Cluster) -> None:
    first, last = [cluster.addresses[1]], [cluster.addresses[3]]
    command("queue", "pause", "default", nodes=first)
    command("job", "create", "h", "--name", "report", nodes=first)

    def reasons() -> list[str]:
        outcome = command("why", "report", "--json", nodes=last, exit_code=None)
        return [] if outcome.exit_code else [one["reason"] for one in (outcome.document, *outcome.document["also"])]

    until(lambda: reasons() == ["QUEUE_PAUSED", "NO_WORKER"], "node 3 knows the pause")
    for number in (1, 2):
        cluster.nodes[number].kill()
    until(lambda: reasons() == ["NO_QUORUM", "QUEUE_PAUSED", "NO_WORKER"], "node 3 misses the others")
    for number in (1, 2):
        cluster.nodes[number].start()
    cluster.wait_serving()
    assert command("queue", "get", "default", "--json", nodes=first).document["paused"]
