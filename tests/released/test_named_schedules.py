"""Named schedules keep their jobs and ticks through a conversion, and programs of two releases change them."""

import pytest

from raftsched.client import CatchUpPolicy, OverlapPolicy, SyncClient, Worker
from raftsched.model import levels
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import PREVIOUS, SIXTH, output_of
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster

# Saves the schedules that follow the address, or removes those that begin with a minus.
PROGRAM = """
import sys
from raftsched.client import CatchUpPolicy, OverlapPolicy, Worker

task = Worker([sys.argv[1]], send_timeout=30).task(name="remind")(lambda: None)
every_tick = {"every": 1, "catch_up": CatchUpPolicy.ALL, "overlap": OverlapPolicy.ALLOW}
for name in sys.argv[2:]:
    task.unschedule(name[1:]) if name.startswith("-") else task.recurring(name, **every_tick).schedule()
"""


@pytest.mark.parametrize("release", [SIXTH], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_no_tick_is_doubled_or_missed(cluster: MixedCluster, old: str) -> None:
    def save(name: str) -> None:
        assert task.recurring(name, every=1, catch_up=CatchUpPolicy.ALL, overlap=OverlapPolicy.ALLOW).schedule()

    def ticks(name: str) -> list[float]:
        return sorted(one.scheduled_for.timestamp() for one in client.executions(jobs[name]))

    cluster.start_all(old)
    cluster.wait_level(6)
    address = cluster.addresses[1]
    task = Worker([address], send_timeout=DEADLINE_S).task(name="remind")(lambda: None)
    with SyncClient([address]) as client:
        output_of(old, "-c", PROGRAM, address, "old", "removed", "new")
        jobs = {name: client.get(f"remind@{name}", linearizable=True).id for name in ("new", "old")}
        cluster.replace(1, NEW)
        cluster.wait_level(levels.HIGHEST)
        for name in ("old", "later"):
            save(name)
        output_of(PREVIOUS.python, "-c", PROGRAM, address, "new", "old", "-later")
        assert task.unschedule("removed")
        assert {one.name: one.job.id for one in task.schedules()} == jobs
        ran = len(ticks("new"))
        until(lambda: len(ticks("new")) > ran, "a tick follows the last save")
        for times in map(ticks, jobs):
            assert [round(one - times[0], 3) for one in times] == [*range(len(times))]
