"""The task schedules that a worker of 0.4.0 has stored, with its votes in their labels, pass to a new worker."""

import pytest

from raftsched.client import JobState, SyncClient
from raftsched.model.levels import HIGHEST
from tests.cluster.processes import Process
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import FOURTH
from tests.waiting import until

pytestmark = pytest.mark.cluster

# A worker with quick rounds, the schedule "shared" at the given priority, and one schedule of its own.
PROGRAM = """
import sys
from raftsched.client import CatchUpPolicy, OverlapPolicy, Worker
from raftsched.client.tasks import schedules

schedules.ROUND_S = 0.2
app = Worker([sys.argv[1]], application="shop")
every_tick = {"catch_up": CatchUpPolicy.ALL, "overlap": OverlapPolicy.ALLOW}
app.task(name="shared", every=1, priority=int(sys.argv[2]), **every_tick)(lambda: None)
app.task(name=sys.argv[3], every=3600)(lambda: None)
app.run()
"""


@pytest.mark.parametrize("release", [FOURTH], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_schedules_survive_a_conversion(cluster: MixedCluster, old: str, request: pytest.FixtureRequest) -> None:
    def start(python: str, name: str, priority: int) -> Process:
        command = [python, "-c", PROGRAM, cluster.addresses[1], str(priority), name]
        worker = Process(name, command, cluster.directory / f"{name}.log", {})
        worker.start()
        request.addfinalizer(worker.kill)
        return worker

    def stored() -> dict[str, int]:
        return {job.name: job.priority for job in client.list(state=JobState.SCHEDULED, linearizable=True)}

    def ticks() -> list[float]:
        return sorted(one.scheduled_for.timestamp() for one in client.executions(shared.id))

    cluster.start_all(old)
    cluster.wait_level(4)
    with SyncClient([cluster.addresses[1]]) as client:
        first = start(old, "first", 2)
        until(lambda: stored() == {"shared": 2, "first": 0}, "an old worker has registered with the old node")
        shared = client.get("shared")
        assert shared.labels
        assert first.terminate() == 0
        cluster.replace(1, NEW)
        cluster.wait_level(HIGHEST)
        start(NEW, "new", 2)
        until(lambda: stored() == {"shared": 2, "new": 0}, "the new worker's schedules have replaced the first's")
        assert not client.get("shared", linearizable=True).labels
        ran = len(ticks())
        until(lambda: len(ticks()) > ran, "a tick follows the change")
        assert client.get("shared").id == shared.id
        times = ticks()
        assert [round(one - times[0], 3) for one in times] == [*range(len(times))]
