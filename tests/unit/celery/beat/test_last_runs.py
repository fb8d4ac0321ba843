"""A scheduler continues from a last run that another beat has stored."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, beat
from celery.schedules import crontab

from raftsched.celery.internals import BeatService

BERLIN = ZoneInfo("Europe/Berlin")
# The clocks have gone forward in the night before.
NOW = datetime(2026, 3, 29, 9, 0, 1, tzinfo=BERLIN)


class Recording(beat.Scheduler):
    sent, producer = 0, None

    def apply_entry(self, *_entry: object, **_options: object) -> None:
        self.sent += 1


@pytest.fixture
def scheduler() -> Iterator[Recording]:
    with Celery(set_as_current=False) as app:
        app.conf.update(timezone=BERLIN, result_expires=None)
        scheduler = Recording(app)
        scheduler.add(name="daily", task="shop.bill", schedule=crontab(0, 9, nowfun=lambda: NOW))
        yield scheduler


def test_an_overdue_entry_is_sent_at_the_next_tick_and_keeps_its_zone(scheduler: Recording) -> None:
    service = BeatService(SimpleNamespace(app=scheduler.app, scheduler=scheduler))
    scheduler.tick()
    assert scheduler.sent == 0
    service.set_last_run("daily", datetime.fromisoformat("2026-03-28T09:00:00+01:00"))
    assert (service.entries["daily"].last_run_at + timedelta(days=1)).utcoffset() == timedelta(hours=2)
    scheduler.tick()
    assert scheduler.sent == 1
