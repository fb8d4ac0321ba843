"""A relay of release 0.5.0 leaves the changes of named schedules in the outbox, for a newer relay."""

import sys
from pathlib import Path

import sqlalchemy as sql

from raftsched.client import Worker
from raftsched.outbox.sqlalchemy import Outbox
from tests.released.releases import HERE, output_of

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


def test_an_earlier_relay_does_not_touch_the_changes_of_schedules(tmp_path: Path) -> None:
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
    (wheel,) = (HERE / "0.5.0").glob("*.whl")
    assert output_of(sys.executable, "-c", RELAY, wheel, url).strip() == "0"
    with engine.begin() as connection:
        assert connection.execute(outbox.table.select()).all() == before
