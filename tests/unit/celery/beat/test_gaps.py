"""Which run beat sends itself when an entry gets its schedule."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from celery import Celery
from celery.schedules import crontab

from raftsched.celery import internals
from raftsched.celery.beat.gaps import was_due_before

HOUR = timedelta(hours=1)


def test_a_run_that_was_due_before_the_registration_is_beats_until_the_schedule_ticks_or_is_paused() -> None:
    now = datetime.now(UTC)

    def is_beats(schedule: object, **fields: object) -> bool:
        job: Any = SimpleNamespace(**{"create_time": now, "last_execution_id": None, "pause_time": None} | fields)
        entry = {"task": "shop.bill", "schedule": schedule, "last_run_at": now - 3 * HOUR}
        return was_due_before(internals.beat_entry(Celery(set_as_current=False), "bill", entry), job)

    for hourly in (HOUR, crontab(0)):
        assert is_beats(hourly)
        assert not is_beats(hourly, create_time=now - 4 * HOUR)
        assert not is_beats(hourly, last_execution_id=7)
        assert not is_beats(hourly, pause_time=now)
