"""Named schedules mirror an application's rows: saving repeats no run, and a removal starts nothing more."""

import asyncio
import logging
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from raftsched.client import (
    CatchUpPolicy,
    InvalidField,
    JobSpec,
    OverlapPolicy,
    OwnedByOther,
    Refreshed,
    RetryPolicy,
    Snooze,
    Worker,
    current_context,
)
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.tasks import named_schedules
from raftsched.client.tasks.task_schedules import warn_of_stale_schedules
from raftsched.testing import LocalCluster

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
MONDAY = datetime(2030, 3, 18, tzinfo=UTC)

app = Worker()


@app.task(name="remind", retry=RetryPolicy(max_attempts=3, initial_backoff=HOUR))
def remind(outcome: str = "") -> None:
    if outcome == "leaves":
        remind.unschedule("a")
    if outcome == "pauses":
        remind.pause("a")
        remind.resume("a")
    if outcome == "moves":
        remind.recurring("a", run_at=MONDAY + DAY).schedule()
    if outcome == "snoozes":
        raise Snooze(HOUR)
    if outcome in ("fails", "leaves", "pauses", "moves"):
        raise ValueError(current_context().attempt)


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(app, now=MONDAY, raise_errors=False) as cluster:
        yield cluster


def hours(cluster: LocalCluster, span: timedelta) -> list[float]:
    """Advances the clock, and returns the times of the attempts in hours since Monday."""
    return [(one.time - MONDAY) / HOUR for one in cluster.advance(span)]


def names(prefix: str = "") -> list[str]:
    return [one.name for one in remind.schedules(prefix)]


def test_a_save_stores_the_pause_and_returns_the_next_run(cluster: LocalCluster) -> None:
    daily: Any = {"cron": "0 8 * * *", "time_zone": "Europe/Berlin"}
    assert remind.recurring("a", paused=True, **daily).schedule() is None
    assert remind.recurring("a", **daily).schedule() is None
    assert ([one.paused for one in remind.schedules()], hours(cluster, DAY)) == ([True], [])
    assert remind.recurring("a", paused=False, **daily).schedule() == MONDAY + 31 * HOUR
    assert hours(cluster, DAY) == [31]
    assert (remind.pause("a"), remind.pause("b"), asyncio.run(remind.aresume("b"))) == (True, False, False)
    assert (hours(cluster, DAY), names()) == ([], ["a"])


@pytest.mark.parametrize(
    ("timing", "ran"),
    [
        ({"cron": "0 8 * * *"}, [32]),
        ({"every": DAY, "start": MONDAY + 8 * HOUR}, [32]),
        ({"run_at": MONDAY + 8 * HOUR}, []),
        ({"cron": "0 8 * * *", "catch_up": CatchUpPolicy.LATEST}, [23, 32]),
        ({"run_at": MONDAY + 8 * HOUR, "catch_up": CatchUpPolicy.LATEST}, [23]),
    ],
)
def test_a_resume_runs_what_was_missed_only_on_request(cluster: LocalCluster, timing: Any, ran: list[int]) -> None:
    remind.recurring("a", paused=True, **timing).schedule()
    cluster.advance(23 * HOUR)
    assert remind.resume("a")
    assert hours(cluster, DAY) == ran


def test_an_operators_resume_runs_a_single_date_that_fell_into_the_pause(cluster: LocalCluster) -> None:
    remind.recurring("a", run_at=MONDAY + HOUR).schedule()
    app.client.pause("remind@a")
    cluster.advance(2 * HOUR)
    app.client.resume("remind@a")
    assert hours(cluster, DAY) == [2]


@pytest.mark.parametrize(("waited", "ran"), [(HOUR / 2, []), (HOUR * 1.5, [2])])
@pytest.mark.parametrize("saves", [False, True])
def test_a_resume_that_has_waited_skips_only_a_date_before_its_commit(
    cluster: LocalCluster, waited: timedelta, ran: list[int], saves: bool
) -> None:
    remind.recurring("a", run_at=MONDAY + HOUR, paused=True).schedule()
    cluster.advance(2 * HOUR)
    resume = (
        remind.recurring("a", run_at=MONDAY + HOUR, paused=False).prepare() if saves else remind.prepare_resume("a")
    )
    resume.change.age.FromTimedelta(waited)
    resume.submit()
    assert hours(cluster, DAY) == ran


@pytest.mark.usefixtures("cluster")
def test_a_deployment_gets_a_schedule_only_by_taking_it_over() -> None:
    remind.recurring("a", every=DAY).schedule()
    jobs = [JobSpec("remind", name="remind@a", every=HOUR)]
    with pytest.raises(OwnedByOther):
        app.client.apply(jobs, application="files")
    app.client.apply(jobs, application="files", take_over=True)
    with pytest.raises(OwnedByOther):
        remind.recurring("a", every=DAY).schedule()


def test_a_single_date_runs_once_for_each_new_date_even_after_retention(cluster: LocalCluster) -> None:
    def save(hour: int) -> list[float]:
        remind.recurring("a", run_at=MONDAY + hour * HOUR, time_zone="Asia/Tokyo").schedule()
        return hours(cluster, DAY)

    assert [save(9), save(9), save(1), save(80)] == [[9], [], [], [80]]
    cluster.advance(60 * DAY)
    assert not [*app.client.executions("remind@a")]
    assert (save(80), names(), remind.unschedule("a"), names()) == ([], ["a"], True, [])


def test_retention_keeps_every_finished_schedule(cluster: LocalCluster) -> None:
    once = MONDAY + HOUR
    saves = [
        remind.recurring("dead", run_at=once).prepare("fails"),
        remind.recurring("discarded", run_at=once).prepare("fails"),
        remind.recurring("cancelled", run_at=once).prepare("snoozes"),
        remind.using(start_deadline=60).recurring("late", run_at=MONDAY - HOUR).prepare(),
        remind.recurring("course", every=HOUR, max_runs=1).prepare(),
        remind.recurring("ended", cron="@hourly", end=once + HOUR).prepare(),
    ]
    app.schedule_many(saves)
    cluster.advance(5 * HOUR)
    app.client.discard([app.client.get("remind@discarded").last_execution_id or 0])
    app.client.cancel_execution(app.client.get("remind@cancelled").last_execution_id or 0)
    cluster.advance(400 * DAY)
    assert len(names()) == len(saves)
    app.schedule_many(saves)
    assert hours(cluster, DAY) == []


@pytest.mark.parametrize("timing", [{"cron": "0 1 * * *"}, {"run_at": MONDAY + HOUR}])
@pytest.mark.parametrize("outcome", ["fails", "snoozes", "leaves"])
def test_a_removed_schedule_starts_no_further_attempt(cluster: LocalCluster, outcome: str, timing: Any) -> None:
    remind.recurring("a", **timing).schedule(outcome)
    assert hours(cluster, 1.5 * HOUR) == [1]
    assert remind.unschedule("a") is (outcome != "leaves")
    assert (hours(cluster, 2 * DAY), [*app.client.dead_letters()]) == ([], [])


@pytest.mark.parametrize("timing", [{"cron": "0 1 * * *"}, {"run_at": MONDAY + HOUR}])
@pytest.mark.parametrize(("catch_up", "ran"), [(CatchUpPolicy.UNSPECIFIED, []), (CatchUpPolicy.ALL, [2, 3])])
def test_a_pause_cancels_a_retry_unless_the_schedule_catches_up(
    cluster: LocalCluster, timing: Any, catch_up: CatchUpPolicy, ran: list[int]
) -> None:
    remind.recurring("a", catch_up=catch_up, **timing).schedule("fails")
    assert hours(cluster, 1.5 * HOUR) == [1]
    remind.pause("a")
    assert hours(cluster, 5 * HOUR) == ran


def test_a_pause_during_an_attempt_ends_its_retries_but_no_later_run(cluster: LocalCluster) -> None:
    remind.recurring("a", every=2, max_runs=3, overlap=OverlapPolicy.ALLOW).schedule("pauses")
    assert [one.time for one in cluster.advance(DAY)] == [MONDAY + timedelta(seconds=at) for at in (2, 4, 6)]


def test_a_pause_by_name_ends_a_retry_that_an_operators_pause_has_left(cluster: LocalCluster) -> None:
    remind.recurring("a", every=HOUR).schedule("fails")
    cluster.advance(1.5 * HOUR)
    app.client.pause("remind@a")
    remind.recurring("a", every=HOUR, paused=True).schedule("fails")
    assert hours(cluster, DAY) == []


def test_a_pause_spares_an_operators_run(cluster: LocalCluster) -> None:
    remind.recurring("a", cron="@yearly").schedule()
    app.client.trigger("remind@a")
    assert (remind.pause("a"), hours(cluster, DAY)) == (True, [0])


def test_a_date_that_an_operator_has_run_early_does_not_run_again(cluster: LocalCluster) -> None:
    once = remind.recurring("a", run_at=MONDAY + 9 * HOUR)
    once.schedule()
    app.client.reschedule("remind@a", MONDAY + HOUR)
    assert hours(cluster, 2 * HOUR) == [1]
    assert (once.schedule(), hours(cluster, DAY)) == (None, [])


def test_a_run_that_saves_its_next_date_keeps_its_retries(cluster: LocalCluster) -> None:
    remind.recurring("a", run_at=MONDAY + HOUR).schedule("moves")
    assert hours(cluster, 2 * DAY) == [1, 2, 3, 24]


def test_a_save_undoes_an_operators_change_of_the_time(cluster: LocalCluster) -> None:
    start = MONDAY + 5 * HOUR
    saves = [remind.recurring("a", run_at=start).prepare(), remind.recurring("b", every=DAY, start=start).prepare()]
    app.schedule_many(saves)
    app.client.reschedule("remind@a", MONDAY + 9 * HOUR)
    app.client.update("remind@b", start=MONDAY + 9 * HOUR)
    app.schedule_many(saves)
    assert hours(cluster, DAY) == [5, 5]


def test_a_run_that_waits_for_a_worker_ends_with_a_pause_or_a_later_date() -> None:
    other = Worker(queues=["other"])
    other.task(name="other")(lambda: None)
    with LocalCluster(other, now=MONDAY) as cluster:
        queued = remind.recurring("queued", cron="@hourly", overlap=OverlapPolicy.QUEUE)
        app.schedule_many(
            [queued.prepare(), *(remind.recurring(name, run_at=MONDAY + HOUR).prepare() for name in "abcd")]
        )
        cluster.advance(3.5 * HOUR)
        for name in ("a", "queued"):
            assert (remind.pause(name), remind.resume(name)) == (True, True)
        remind.recurring("b", run_at=MONDAY + 3.75 * HOUR).schedule()
        remind.recurring("c", run_at=MONDAY + HOUR / 2).schedule()
        for date in (MONDAY + DAY, MONDAY + HOUR):
            remind.recurring("d", run_at=date).schedule()
        cluster.add_worker(app)
        assert hours(cluster, HOUR) == [3.5, 3.5, 3.75, 4]


@pytest.mark.parametrize("before", [{"cron": "@yearly"}, {"run_at": MONDAY + DAY}])
@pytest.mark.parametrize(("late", "ran"), [(HOUR / 2, [0]), (2 * HOUR, [])])
def test_an_edit_to_a_past_date_keeps_the_deadline(cluster: LocalCluster, before: Any, late: Any, ran: Any) -> None:
    remind.recurring("a", **before).schedule()
    remind.using(start_deadline=HOUR).recurring("a", run_at=MONDAY - late).schedule()
    assert hours(cluster, 2 * DAY) == ran


def test_a_removal_discards_the_dead_letters(cluster: LocalCluster) -> None:
    for name in "ab":
        remind.recurring(name, cron="0 1 * * *").schedule("fails")
    cluster.advance(2 * DAY)
    remind.unschedule("a")
    assert [one.job_name for one in app.client.dead_letters()] == ["remind@b"] * 2


def test_a_deployment_that_prunes_a_similar_name_keeps_its_dead_letters(cluster: LocalCluster) -> None:
    failing = remind.recurring("eu", cron="0 1 * * *").prepare("fails").spec
    assert failing
    app.client.apply([failing], application="files")
    cluster.advance(DAY)
    app.client.apply([], application="files", prune=True)
    assert (hours(cluster, DAY), len([*app.client.dead_letters()])) == ([], 1)


@pytest.mark.usefixtures("cluster")
def test_a_prefix_selects_one_users_schedules_whichever_call_has_created_them() -> None:
    app.schedule_many(remind.recurring(f"7/{number:03}", every=HOUR).prepare() for number in range(300))
    app.client.create_many([JobSpec("remind", name=f"remind@{name}", every=HOUR) for name in ("7/x", "70/x")])
    assert names("7/") == [*(f"7/{number:03}" for number in range(300)), "7/x"]
    with pytest.raises(InvalidField, match=r'^prefix: must end in "/"'):
        remind.unschedule_all("7")
    assert (remind.unschedule_all("7/"), remind.unschedule_all("7/"), names("7")) == (301, 0, ["70/x"])


@pytest.mark.usefixtures("cluster")
def test_a_job_of_a_deployment_can_be_removed_but_not_taken_over() -> None:
    app.client.apply([JobSpec("remind", name="remind@a", every=HOUR)], application="files")
    with pytest.raises(OwnedByOther):
        remind.recurring("a", every=DAY).schedule()
    assert (remind.unschedule("a"), names()) == (True, [])


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.usefixtures("cluster")
def test_an_import_keeps_its_order_and_names_a_refused_row(monkeypatch: pytest.MonkeyPatch, is_async: bool) -> None:
    monkeypatch.setattr(named_schedules, "_BATCH_CHANGES", 100)
    changes = [remind.recurring(f"{number % 5}/a", every=HOUR).prepare(str(number)) for number in range(120)]
    changes += [remind.prepare_unschedule_all("1/"), remind.prepare_pause("2/a"), remind.prepare_unschedule("3/a")]
    changes += [remind.prepare_unschedule_all("4/"), remind.recurring("5/a", cron="61 * * * *").prepare()]
    with pytest.raises(InvalidField, match=r"^changes\[124\]\.cron"):
        asyncio.run(app.aschedule_many(changes)) if is_async else app.schedule_many(changes)
    stored = [(one.name, one.paused, remind.arguments(one.job.payload)["outcome"]) for one in remind.schedules()]
    assert stored == [("0/a", False, "115"), ("2/a", True, "117")]


@pytest.mark.usefixtures("cluster")
def test_a_refused_import_says_from_where_to_repeat_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(named_schedules, "_BATCH_CHANGES", 100)
    changes = (remind.recurring(f"{at}/a", cron=f"{61 * (at == 150)} * * * *").prepare() for at in range(250))
    with pytest.raises(InvalidField, match=r"^changes\[150\]") as raised:
        app.schedule_many(changes)
    assert "The changes from position 100 on may not have been made" in raised.value.__notes__[-1]
    assert len([*remind.schedules()]) == 100


def test_an_interval_of_days_keeps_its_local_time_through_a_clock_change(cluster: LocalCluster) -> None:
    start = datetime(2030, 3, 19, 9, tzinfo=(berlin := ZoneInfo("Europe/Berlin")))
    remind.recurring("a", every=14 * DAY, time_zone="Europe/Berlin", start=start).schedule()
    ran = [f"{one.time.astimezone(berlin):%a %d %b %H:%M}" for one in cluster.advance(30 * DAY)]
    assert ran == ["Tue 19 Mar 09:00", "Tue 02 Apr 09:00", "Tue 16 Apr 09:00"]
    assert app.client.update("remind@a", cron="@every 7d").next_run_time == start + 35 * DAY
    for field, wrong in (("time_zone", {"every": 36 * HOUR, "start": start}), ("start", {"every": DAY})):
        with pytest.raises(InvalidField, match=f"^{field}: "):
            remind.recurring("b", time_zone="Europe/Berlin", **wrong).schedule()


@pytest.mark.usefixtures("cluster")
def test_a_refresh_applies_the_tasks_settings_and_keeps_a_schedules_own(caplog: pytest.LogCaptureFixture) -> None:
    def deployed(**settings: Any) -> Any:
        return Worker().task(name="remind", **settings)(lambda: None)

    def warnings(task: Any) -> list[str]:
        caplog.clear()
        AppRpc(app).call(lambda client: warn_of_stale_schedules([task], "default", ["new"], client))
        return [one.getMessage() for one in caplog.records if one.levelno == logging.WARNING]

    def stored() -> dict[str, Any]:
        return {one.name: (one.job.queue, one.job.priority, one.job.labels, one.paused) for one in old.schedules()}

    old = deployed(queue="old", labels={"team": "a", "gone": ""}, concurrency_key="k")
    new = deployed(queue="new", priority=2, labels={"team": "b"})
    old.recurring("plain", cron="@daily", paused=True).schedule()
    old.using(priority=5, labels={"plan": "pro"}).recurring("own", run_at=MONDAY + DAY).schedule()
    old.using(concurrency_limit=3).recurring("conflict", every=HOUR).schedule()
    app.client.create("remind", name="remind@unknown", every=HOUR, queue="old", priority=7)
    refresh, queue = warnings(new)
    assert ("refresh_schedules()" in refresh, "the queue old" in queue) == (True, True)
    assert new.refresh_schedules() == Refreshed(2, {"conflict": "concurrency_limit: needs a concurrency_key"})
    assert old.unschedule("conflict")
    assert stored() == {
        "own": ("new", 5, {"team": "b", "plan": "pro"}, False),
        "plain": ("new", 2, {"team": "b"}, True),
        "unknown": ("old", 7, {}, False),
    }
    assert (new.refresh_schedules("queue").changed, stored()["unknown"]) == (1, ("new", 7, {}, False))
    assert (len(warnings(new)), new.refresh_schedules("priority").changed, warnings(new)) == (1, 1, [])
    with pytest.raises(InvalidField, match=r"^settings\[0\]: "):
        new.refresh_schedules("cron")
