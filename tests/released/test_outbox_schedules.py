"""The changes of named schedules that an earlier release has left in an outbox are relayed."""

import sys
from pathlib import Path

import sqlalchemy as sql

from raftsched.client import Worker
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.released.releases import SIXTH, output_of

# The release is imported from its wheel, because its own environment lacks SQLAlchemy.
WRITER = """
import sys
wheel, url = sys.argv[1:]
sys.path.insert(0, wheel)
import sqlalchemy as sql
from raftsched.client import Worker
from raftsched.outbox.sqlalchemy import Outbox
task = Worker().task(name="digest")(lambda: None)
saves = [task.recurring(name, every=60).prepare() for name in ("7/a", "8/a")]
with sql.create_engine(url).begin() as connection:
    Outbox(sql.MetaData()).add(connection, *saves, task.prepare_unschedule("9/a"))
"""


def test_the_rows_of_both_releases_keep_their_order(tmp_path: Path) -> None:
    metadata, url, app = sql.MetaData(), f"sqlite:///{tmp_path}/shop.db", Worker()
    outbox, engine = Outbox(metadata), sql.create_engine(url, poolclass=sql.NullPool)
    task = app.task(name="digest")(lambda: None)
    metadata.create_all(engine)
    with engine.begin() as connection:
        outbox.add(connection, task.recurring("9/a", every=60).prepare())
    output_of(sys.executable, "-c", WRITER, SIXTH.wheel, url)
    with engine.begin() as connection:
        outbox.add(connection, task.prepare_unschedule_all("7/"), task.prepare_pause("8/a"))
    with LocalCluster(app):
        assert outbox.relay(engine, app.client).hand_over() == 6
        assert [(one.name, one.paused) for one in task.schedules()] == [("8/a", True)]
