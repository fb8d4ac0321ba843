"""A relay delivers signals while the cluster is below the level at which each row is an event of its own."""

from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import App
from raftsched.outbox import Backlog
from raftsched.outbox.sqlalchemy import Outbox
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import PREVIOUS

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("release", [PREVIOUS], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
@pytest.mark.parametrize("nodes", ["old", "held"])
def test_an_equal_repeat_is_dropped(cluster: MixedCluster, old: str, nodes: str, tmp_path: Path) -> None:
    cluster.install(1, old)
    cluster.start()
    if nodes == "held":
        cluster.wait_level(PREVIOUS.level)
        cluster.configure(1, "[upgrade]\nhold = true")
        cluster.replace(1, NEW)
    metadata, app = sql.MetaData(), App([cluster.addresses[1]])
    outbox, engine = Outbox(metadata), sql.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sql.NullPool)
    task = app.task(name="checkout")(lambda: None)
    metadata.create_all(engine)
    with app.client as client:
        job_id = task.send().job_id
        signal = task.prepare_signal("paid", 1, job=job_id)
        with engine.begin() as connection:
            outbox.add(connection, signal, signal, task.prepare_cancel(key="none"))
        relay = outbox.relay(engine, client)
        assert (relay.hand_over(), relay.backlog()) == (3, Backlog(0, None, 0))
        assert not client.signal(job_id, "paid", 1)
