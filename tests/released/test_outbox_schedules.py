"""A relay of an earlier release leaves the changes of named schedules in the outbox, for a newer relay."""

import sys
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import Worker
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.released.releases import FIFTH, SIXTH, Released, output_of

# The release is imported from its wheel, because its own environment lacks SQLAlchemy. It gets no client, so it fails
# if it tries to send a row.
RELAY = """
import sys
wheel, url = sys.argv[1:]
sys.path.insert(0, wheel)
import sqlalchemy as sql
from raftsched.outbox import sqlalchemy
assert sqlalchemy.__file__.startswith(wheel)
print(sqlalchemy.Outbox(sql.MetaData()).relay(sql.create_engine(url), None).hand_over())
"""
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


@pytest.mark.parametrize("release", [FIFTH, SIXTH], ids=str)
def test_an_earlier_relay_does_not_touch_the_changes_of_schedules(tmp_path: Path, release: Released) -> None:
    metadata, url = sql.MetaData(), f"sqlite:///{tmp_path}/shop.db"
    outbox, engine = Outbox(metadata), sql.create_engine(url, poolclass=sql.NullPool)
    task = Worker().task(name="digest")(lambda: None)
    metadata.create_all(engine)
    with engine.begin() as connection:
        outbox.add(connection, task.recurring("ada", every=60).prepare(), task.prepare_unschedule("ada"))
    # The first row is as a newer relay leaves it when it dies.
    assert outbox.relay(engine, Worker().client)._table.claim([1], "dead", 0, 1)
    with engine.begin() as connection:
        before = connection.execute(outbox.table.select()).all()
    assert output_of(sys.executable, "-c", RELAY, release.wheel, url).strip() == "0"
    with engine.begin() as connection:
        assert connection.execute(outbox.table.select()).all() == before
