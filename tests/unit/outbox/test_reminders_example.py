"""examples/reminders.py keeps the instant of a date, and sends what its row says at the time of the run."""

import runpy
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import sqlalchemy as sql

from raftsched.testing import LocalCluster

EXAMPLE = Path(__file__).parents[3] / "examples" / "reminders.py"
MONDAY, HOUR = datetime(2030, 3, 18, tzinfo=UTC), timedelta(hours=1)


def test_only_the_rows_that_are_still_due_are_sent(tmp_path: Path) -> None:
    example = SimpleNamespace(**runpy.run_path(str(EXAMPLE), run_name="__example__"))
    engine = sql.create_engine(f"sqlite:///{tmp_path}/reminders.db", poolclass=sql.NullPool)
    example.Base.metadata.create_all(engine)
    date = (MONDAY + HOUR).astimezone(ZoneInfo("Asia/Tokyo"))
    with LocalCluster(example.app, now=MONDAY) as cluster:
        relay = example.outbox.relay(engine, example.app.client)
        for user in range(4):
            example.save(engine, f"{user}/call", text="old", date=date)
        relay.hand_over()
        # These edits are still in the outbox when the date comes.
        example.save(engine, "0/call", text="corrected")
        example.save(engine, "1/call", is_on=False)
        example.save(engine, "2/call", date=date + 2 * HOUR)
        example.delete_user(engine, 3)
        cluster.advance(1.5 * HOUR)
        assert [*example.mailbox.queue] == ["to user 0: corrected"]
        example.reconcile(engine)
        relay.hand_over()
        assert [one.time for one in cluster.advance(24 * HOUR)] == [MONDAY + 3 * HOUR]
        assert [*example.mailbox.queue][1:] == ["to user 2: old"]


def test_a_date_that_the_database_has_rounded_up_is_sent_once(tmp_path: Path) -> None:
    example = SimpleNamespace(**runpy.run_path(str(EXAMPLE), run_name="__example__"))
    engine = sql.create_engine(f"sqlite:///{tmp_path}/reminders.db", poolclass=sql.NullPool)
    example.Base.metadata.create_all(engine)
    with engine.begin() as db:
        rounding = "UPDATE reminder SET date = datetime(date, '+0.5 seconds')"
        db.exec_driver_sql(f"CREATE TRIGGER like_mysql AFTER INSERT ON reminder BEGIN {rounding}; END")
    with LocalCluster(example.app, now=MONDAY) as cluster:
        example.save(engine, "7/call", text="call", date=MONDAY + timedelta(seconds=60.7))
        for _ in range(2):
            example.outbox.relay(engine, example.app.client).hand_over()
            cluster.advance(HOUR / 4)
            example.reconcile(engine)
        assert [*example.mailbox.queue] == ["to user 7: call"]
