"""The chain of dates in docs/user-schedules.md, as printed, charges each period once and ends with its row."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import sqlalchemy as sql
from sqlalchemy.orm import Session

from raftsched.client import Worker, current_context
from raftsched.testing import LocalCluster

PAGE = Path(__file__).parents[3] / "docs" / "user-schedules.md"
DAY = timedelta(days=1)
# Berlin's clocks skip the hour of the second renewal.
FIRST = datetime.fromisoformat("2030-03-01T02:30:00")
PERIODS = ["2030-03-01T02:30:00", "2030-03-31T02:30:00", "2030-04-30T02:30:00"]


class Shop:
    """The recipe with one subscription. `charges` has the period and the time of each charge that has succeeded."""

    def __init__(self) -> None:
        (code,) = re.findall(r"### A chain of dates.*?```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
        self.app, self.declines = Worker(), 0
        self.charges: list[tuple[str, datetime]] = []
        self.names: dict[str, Any] = {"__name__": __name__, "app": self.app, "timedelta": timedelta, "pay": self._pay}
        exec(code.replace("period: str) -> None: ...", "period: str) -> None: pay(period)"), self.names)
        self.engine = self.names["engine"]
        self.names["Base"].metadata.create_all(self.engine)
        self.cluster = LocalCluster(self.app, now=datetime(2030, 2, 28, tzinfo=UTC), raise_errors=False)

    def _pay(self, period: str) -> None:
        if current_context().attempt <= self.declines:
            raise ConnectionError
        self.charges.append((period, self.cluster.now))

    def save(self, local_date: datetime) -> None:
        with Session(self.engine) as db, db.begin():
            row = db.merge(self.names["Subscription"](user=7, local_date=local_date, time_zone="Europe/Berlin"))
            self.names["mirror"](db, row)

    def periods_after(self, days: int) -> list[str]:
        relay = self.names["outbox"].relay(self.engine, self.app.client)
        for _ in range(days):
            relay.hand_over()
            self.cluster.advance(DAY)
        return [period for period, _ in self.charges]


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.chdir(tmp_path)
    shop = Shop()
    with shop.cluster:
        shop.save(FIRST)
        yield shop
    shop.engine.dispose()


def test_the_local_hour_outlasts_a_clock_change_and_a_failed_charge_is_retried(shop: Shop) -> None:
    shop.declines = 1
    assert shop.periods_after(65) == PERIODS
    assert [one.next_run_time for one in shop.names["renew"].schedules()] == [datetime(2030, 5, 30, 0, 30, tzinfo=UTC)]


def test_a_trigger_neither_charges_nor_shifts_the_chain(shop: Shop) -> None:
    shop.periods_after(20)
    shop.app.client.trigger("renew@7/renewal")
    assert (shop.periods_after(5), shop.periods_after(40)) == (PERIODS[:1], PERIODS)


def test_a_retry_after_the_commit_charges_nothing_more(shop: Shop) -> None:
    def fail_once(_session: Session) -> None:
        raise ConnectionError

    shop.periods_after(1)
    sql.event.listen(Session, "after_commit", fail_once, once=True)
    try:
        assert shop.periods_after(3) == PERIODS[:1]
    finally:
        sql.event.remove(Session, "after_commit", fail_once)
    assert max(one.attempt for one in shop.app.client.executions("renew@7/renewal")) == 2
    assert shop.periods_after(61) == PERIODS


@pytest.mark.parametrize("has_run", [False, True], ids=["before the run", "before the run's save arrives"])
def test_a_cancellation_ends_the_chain_although_the_outbox_lags(shop: Shop, has_run: bool) -> None:
    shop.periods_after(1)
    shop.cluster.advance(has_run * DAY)
    shop.names["cancel"](7)
    shop.cluster.advance(DAY)
    assert (shop.periods_after(40), [*shop.names["renew"].schedules()]) == (PERIODS[:has_run], [])


def test_a_postponed_date_is_charged_only_then(shop: Shop) -> None:
    shop.periods_after(1)
    shop.save(FIRST + 30 * DAY)
    shop.cluster.advance(DAY)
    assert (shop.periods_after(20), shop.periods_after(43)) == ([], PERIODS[1:])


def test_the_periods_of_an_outage_are_charged(shop: Shop) -> None:
    shop.periods_after(1)
    shop.cluster.jump(65 * DAY)
    assert shop.periods_after(5) == PERIODS


def test_a_restored_row_continues_its_chain(shop: Shop) -> None:
    shop.periods_after(35)
    # The recipe reads the machine's clock, which is not the test cluster's.
    shop.names["datetime"] = SimpleNamespace(now=lambda _zone: shop.cluster.now)
    shop.save(FIRST)
    assert shop.periods_after(30)[2:] == PERIODS


def test_a_trigger_continues_a_chain_whose_date_fell_into_a_pause(shop: Shop) -> None:
    shop.periods_after(1)
    shop.names["renew"].pause("7/renewal")
    shop.cluster.advance(40 * DAY)
    shop.names["renew"].resume("7/renewal")
    assert shop.periods_after(1) == []
    shop.app.client.trigger("renew@7/renewal")
    assert shop.periods_after(23) == PERIODS
