"""Named schedules keep their jobs and ticks through an upgrade, while programs of both releases change them."""

import sys
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import CatchUpPolicy, OverlapPolicy, SyncClient, Worker
from raftsched.model import levels
from raftsched.outbox.sqlalchemy import Outbox
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import SIXTH, output_of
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
# Removes a schedule through the outbox, and relays that. The release's own environment lacks SQLAlchemy.
RELAYING_PROGRAM = """
import sys
wheel, address, url = sys.argv[1:]
sys.path.insert(0, wheel)
import sqlalchemy as sql
from raftsched.client import Worker
from raftsched.outbox.sqlalchemy import Outbox

app, outbox, engine = Worker([address]), Outbox(sql.MetaData()), sql.create_engine(url)
with engine.begin() as connection:
    outbox.add(connection, app.task(name="remind")(lambda: None).prepare_unschedule("overtaken"))
outbox.relay(engine, app.client).hand_over()
"""


@pytest.mark.parametrize("release", [SIXTH], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_no_tick_is_doubled_or_missed(cluster: MixedCluster, old: str, tmp_path: Path) -> None:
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
        output_of(old, "-c", PROGRAM, address, "new", "old", "-later")
        assert task.unschedule("removed")
        metadata, engine = sql.MetaData(), sql.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sql.NullPool)
        outbox = Outbox(metadata)
        metadata.create_all(engine)
        with engine.begin() as connection:
            outbox.add(connection, task.recurring("overtaken", every=60).prepare())
        output_of(sys.executable, "-c", RELAYING_PROGRAM, SIXTH.wheel, address, str(engine.url))
        assert outbox.relay(engine, client).hand_over() == 0
        assert {one.name: one.job.id for one in task.schedules()} == jobs
        ran = len(ticks("new"))
        until(lambda: len(ticks("new")) > ran, "a tick follows the last save")
        for times in map(ticks, jobs):
            assert [round(one - times[0], 3) for one in times] == [*range(len(times))]
