"""Named schedules that change through an outbox run as a dictionary of the committed changes predicts.

Transactions commit or roll back, runs change their own schedules, and relays stall and resume at any later time.
"""

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import Worker, current_context
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.soak import seeds
from tests.unit.outbox.contract import EMPTY, later

HOUR = timedelta(hours=1)
NAMES = "abc"


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 6, first=1))
def test_the_runs_are_those_of_the_committed_schedules(seed: int, tmp_path: Path) -> None:
    rng, app, metadata = random.Random(seed), Worker(), sql.MetaData()
    outbox, engine = Outbox(metadata), sql.create_engine(f"sqlite:///{tmp_path}/shop.db")
    metadata.create_all(engine)
    # The argument and the period in hours of each schedule. Few values make many changes repeats.
    model: dict[str, tuple[int, int]] = {}
    ran: list[tuple[str, int, datetime]] = []

    def transact(names: list[str]) -> None:
        changed = dict(model)
        with engine.connect() as connection:
            for name in names:
                if rng.random() < 0.4:
                    outbox.add(connection, digest.prepare_unschedule(name))
                    changed.pop(name, None)
                else:
                    version, hours = changed[name] = rng.randrange(2), rng.choice((1, 2))
                    outbox.add(connection, digest.recurring(name, cron=f"0 */{hours} * * *").prepare(name, version))
            if rng.random() < 0.8:
                connection.commit()
                model.clear()
                model.update(changed)

    @app.task(name="digest")
    def digest(name: str, version: int) -> None:
        ran.append((name, version, current_context().scheduled_for))
        if rng.random() < 0.3:
            transact([name] * rng.randint(1, 2))
            catch_up()

    def catch_up() -> None:
        """Lets the claims of all stalled relays expire, and sends every row."""
        with later(minutes=1):
            relay.hand_over()
        assert relay.backlog() == EMPTY

    with LocalCluster(app, now=datetime(2030, 1, 1, 0, 30, tzinfo=UTC)) as cluster:
        relay, stalled = outbox.relay(engine, app.client), []
        for _ in range(12):
            for _ in range(rng.randrange(4)):
                transact(rng.choices(NAMES, k=rng.randint(1, 3)))
                if rng.random() < 0.6:
                    stalled.append(relay._claim())
                else:
                    relay.hand_over()
            catch_up()
            while stalled and rng.random() < 0.6:
                relay._send(stalled.pop(rng.randrange(len(stalled))))
            tick = cluster.now + HOUR / 2
            wanted = sorted((name, version, tick) for name, (version, hours) in model.items() if not tick.hour % hours)
            ran.clear()
            cluster.advance(HOUR)
            assert sorted(ran) == wanted
    engine.dispose()
