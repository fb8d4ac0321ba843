"""The sends, signals and cancels that the previous release has left in an outbox are relayed in their order."""

import sys
from pathlib import Path

import sqlalchemy as sql

from raftsched.client import App, JobState, current_context
from raftsched.outbox import Backlog
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.released.releases import PREVIOUS, output_of
from tests.waiting import DEADLINE_S

# The release is imported from its wheel, because its own environment lacks SQLAlchemy.
WRITER = """
import sys
wheel, url = sys.argv[1:]
sys.path.insert(0, wheel)
import sqlalchemy as sql
from raftsched.client import App
from raftsched.outbox.sqlalchemy import Outbox
task = App().task(name="checkout")(lambda order: None)
rows = [task.using(job_name=f"order-{order}").prepare(order) for order in (7, 8)]
rows += [task.prepare_signal("paid", {"cents": 999}, job="order-7"), task.prepare_cancel(job="order-8")]
metadata = sql.MetaData()
outbox, engine = Outbox(metadata), sql.create_engine(url)
metadata.create_all(engine)
with engine.begin() as connection:
    outbox.add(connection, *rows)
"""


def test_a_stored_signal_and_a_stored_cancel_reach_their_jobs(tmp_path: Path) -> None:
    url, app = f"sqlite:///{tmp_path}/shop.db", App()

    @app.task(name="checkout")
    def checkout(order: int) -> list[int]:
        return [order, current_context().wait(signal="paid")["cents"]]

    output_of(sys.executable, "-c", WRITER, PREVIOUS.wheel, url)
    with LocalCluster(app) as cluster:
        relay = Outbox(sql.MetaData()).relay(sql.create_engine(url, poolclass=sql.NullPool), app.client)
        assert (relay.hand_over(), relay.backlog()) == (4, Backlog(0, None, 0))
        cluster.run_until_idle()
        jobs = {job.name: job for job in app.client.list(linearizable=True)}
        assert checkout.sent(jobs["order-7"].id).result(DEADLINE_S) == [7, 999]
        assert jobs["order-8"].state == JobState.CANCELLED
