"""Every node reports the demand of a queue that is between two jobs, as an autoscaler reads it."""

import json
from urllib.request import urlopen

from raftsched.client import SyncClient
from tests.cluster.harness import Cluster
from tests.released.caller import order
from tests.waiting import DEADLINE_S


def test_all_nodes_keep_a_pool_between_jobs_even_after_a_restart(cluster: Cluster) -> None:
    def demands() -> set[tuple[int, int]]:
        found = set()
        for number in cluster.nodes:
            url = f"{cluster.http_url(number)}/api/demand?queues=default&linearizable=true"
            with urlopen(url, timeout=DEADLINE_S) as response:
                figures = json.load(response)
            found.add((figures["demand"], figures["recent"]))
        return found

    cluster.start_worker("worker-1")
    assert demands() == {(0, 0)}
    with SyncClient([*cluster.addresses.values()], timeout_s=DEADLINE_S) as client:
        client.wait_result(client.create("record", payload=order("only")).id, DEADLINE_S)
        assert demands() == {(1, 1)}
        cluster.commit_states()
        cluster.nodes[1].kill()
        cluster.nodes[1].start()
        cluster.wait_serving()
        assert demands() == {(1, 1)}
        client.pause_queue("default")
        assert demands() == {(0, 0)}
