"""An edit of a named schedule repeats no finished run, and ends no chain of dates."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
import sqlalchemy as sql

from raftsched.client import (
    Backoff,
    ExecutionState,
    InvalidField,
    JobStateForbids,
    PermanentError,
    RetryPolicy,
    Snooze,
    WaitTimeout,
    Worker,
    current_context,
)
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
MONDAY = datetime(2030, 3, 18, tzinfo=UTC)
DAILY: Any = {"cron": "0 8 * * *"}

app = Worker(queues=["default", "new"])
# The saves that handlers have prepared, and left for the test to deliver.
prepared: list[OutgoingSchedule] = []
# The queue of each attempt of `flow`.
queues: list[str] = []


@app.task(name="remind", retry=RetryPolicy(max_attempts=2, initial_backoff=30 * HOUR, backoff=Backoff.FIXED))
def remind(*actions: str) -> None:
    context = current_context()
    prepare = remind.recurring("a", run_at=context.scheduled_for + DAY).prepare
    with ThreadPoolExecutor() as pool:
        following = pool.submit(prepare, *actions).result() if "in a thread" in actions else prepare(*actions)
    if "anonymous" in actions:
        following.change.ClearField("saved_by_execution_id")
    if "saves" in actions:
        following.submit()
    if "prepares" in actions:
        prepared.append(following)
    if "is postponed" in actions and context.scheduled_for < MONDAY + DAY:
        following.change.saved_by_execution_id = 0
        following.submit()
    if "steps" in actions:
        context.step("first", lambda: None)
    if context.scheduled_for < MONDAY + DAY and context.attempt == 1:
        if "snoozes" in actions:
            raise Snooze(30 * HOUR)
        if "fails" in actions:
            raise ConnectionError
        if "gives up" in actions:
            raise PermanentError("declined")


@app.task(name="renew")
def renew(removes_itself: bool, is_daily: bool) -> None:
    if current_context().scheduled_for < MONDAY + DAY:
        with ThreadPoolExecutor() as web:
            renew.unschedule("a") if removes_itself else web.submit(renew.unschedule, "a").result()
    renew.recurring("a", **(DAILY if is_daily else {"run_at": MONDAY + 2 * DAY})).schedule(removes_itself, is_daily)


@app.task(name="child")
def child() -> None: ...


@app.task(name="flow")
def flow(cause: str, moves_itself: bool) -> None:
    context = current_context()
    queues.append(context.queue)
    if moves_itself:
        move_flow(cause)
    if cause == "timeout":
        with suppress(WaitTimeout):
            context.wait_any("never", timeout=3 * HOUR)
    else:
        context.spawn([child.using(delay=3 * HOUR).prepare()])
        context.wait()


def move_flow(cause: str) -> None:
    flow.using(queue="new").recurring("a", **DAILY).schedule(cause, False)


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    prepared.clear()
    queues.clear()
    with LocalCluster(app, now=MONDAY, raise_errors=False) as cluster:
        yield cluster


def hours(cluster: LocalCluster, span: timedelta) -> list[float]:
    """Advances the clock, and returns the times of the attempts in hours since Monday."""
    return [(one.time - MONDAY) / HOUR for one in cluster.advance(span)]


def runs(cluster: LocalCluster, days: int = 4, **timing: Any) -> int:
    remind.recurring("a", **timing).schedule()
    return len(cluster.advance(days * DAY))


def save_date(hour: float, *actions: str) -> None:
    remind.recurring("a", run_at=MONDAY + hour * HOUR).schedule(*actions)


@pytest.mark.parametrize("timing", [DAILY, {"every": DAY}, {"every": DAY, "start": MONDAY + HOUR, "time_zone": "UTC"}])
def test_a_higher_limit_adds_only_the_difference(cluster: LocalCluster, timing: Any) -> None:
    assert [runs(cluster, max_runs=limit, **timing) for limit in (2, 3, 1, 2, 5)] == [2, 1, 0, 0, 2]


def test_runs_count_from_the_first_limit_on_even_while_it_is_lifted(cluster: LocalCluster) -> None:
    assert [runs(cluster, max_runs=limit, **DAILY) for limit in (0, 2, 0, 0, 11)] == [4, 2, 4, 4, 1]
    remind.unschedule("a")
    assert runs(cluster, max_runs=2, **DAILY) == 2


@pytest.mark.parametrize(
    "edit",
    [
        {"cron": "00 08 * * *"},
        {"cron": "0 9 * * *", "time_zone": "Asia/Tokyo"},
        {"every": HOUR},
        {"every": HOUR, "start": MONDAY + DAY},
        DAILY | {"start": MONDAY + DAY, "end": MONDAY + 90 * DAY},
    ],
)
def test_another_timing_leaves_a_course_finished(cluster: LocalCluster, edit: Any) -> None:
    assert runs(cluster, max_runs=2, **DAILY) == 2
    assert remind.recurring("a", max_runs=2, **edit).schedule() is None
    assert (hours(cluster, DAY), runs(cluster, max_runs=3, **edit)) == ([], 1)


def test_a_single_date_in_between_keeps_the_count(cluster: LocalCluster) -> None:
    assert (runs(cluster, max_runs=2, **DAILY), runs(cluster, run_at=MONDAY + 5 * DAY)) == (2, 1)
    assert runs(cluster, max_runs=3, **DAILY) == 1


@pytest.mark.parametrize("timing", [DAILY, {"every": DAY}, {"every": DAY, "time_zone": "UTC"}])
def test_a_new_future_start_begins_a_course_only_after_the_last(cluster: LocalCluster, timing: Any) -> None:
    def since(day: float, days: int) -> int:
        return runs(cluster, days, max_runs=3, start=MONDAY + day * DAY, **timing)

    assert [since(0.25, 2), since(3.25, 4), since(3.25, 1), since(8.25, 5), since(8.25, 4)] == [2, 1, 0, 3, 0]


@pytest.mark.parametrize("timing", [{"cron": "0 9 * * *"}, {"every": DAY}])
def test_the_same_local_start_in_another_zone_begins_no_course(cluster: LocalCluster, timing: Any) -> None:
    for zone, ran in (("Asia/Tokyo", [24]), ("America/New_York", [])):
        start = datetime(2030, 3, 19, 9, tzinfo=ZoneInfo(zone))
        remind.recurring("a", start=start, time_zone=zone, max_runs=1, **timing).schedule()
        assert hours(cluster, 25 * HOUR) == ran


def test_a_start_that_has_passed_in_the_outbox_begins_a_course(cluster: LocalCluster) -> None:
    assert runs(cluster, max_runs=2, **DAILY) == 2
    save = remind.recurring("a", max_runs=2, start=cluster.now - HOUR, **DAILY).prepare()
    save.change.age.FromTimedelta(2 * HOUR)
    save.submit()
    assert len(cluster.advance(4 * DAY)) == 2


def test_an_operators_update_keeps_the_count_too(cluster: LocalCluster) -> None:
    def after_update(**fields: Any) -> int:
        app.client.update("remind@a", **fields)
        return len(cluster.advance(4 * DAY))

    assert runs(cluster, max_runs=2, **DAILY) == 2
    assert [after_update(cron="0 9 * * *"), after_update(cron="0 8 * * *", max_runs=3)] == [0, 1]
    assert [after_update(max_runs=4), runs(cluster, max_runs=4, **DAILY)] == [0, 1]
    assert after_update(start=cluster.now + HOUR) == 4


@pytest.mark.usefixtures("cluster")
def test_an_unknown_zone_beside_a_start_is_named() -> None:
    with pytest.raises(InvalidField, match="time_zone: "):
        remind.recurring("a", start=MONDAY, time_zone="Europe/Berln", **DAILY).schedule()


@pytest.mark.parametrize(
    ("actions", "ran"),
    [(["fails"], [50]), (["snoozes"], [50]), (["steps", "fails"], [31, 50])],
    ids=["retry", "snooze", "flow"],
)
def test_a_new_date_ends_the_old_run_unless_a_flow_has_begun(cluster: LocalCluster, actions: Any, ran: Any) -> None:
    save_date(1, *actions)
    assert hours(cluster, HOUR) == [1]
    save_date(50)
    assert hours(cluster, 3 * DAY) == ran


def test_a_new_date_during_an_attempt_ends_its_retries(cluster: LocalCluster) -> None:
    save_date(1, "is postponed", "fails")
    assert hours(cluster, 3 * DAY) == [1, 25]


def test_a_date_that_does_not_run_leaves_the_retry_to_the_next_date(cluster: LocalCluster) -> None:
    save_date(1, "fails")
    cluster.advance(2 * HOUR)
    save_date(0.5)
    assert [one.state for one in app.client.executions("remind@a")] == [ExecutionState.FAILED]
    save_date(50)
    assert hours(cluster, 3 * DAY) == [50]


@pytest.mark.parametrize("sdk", ["", "anonymous", "in a thread"])
def test_a_chain_keeps_the_retry_of_a_link_and_outlasts_it(cluster: LocalCluster, sdk: str) -> None:
    save_date(1, "saves", "fails", sdk)
    assert hours(cluster, 4 * DAY) == [1, 25, 31, 49, 73]


@pytest.mark.parametrize("sdk", ["", "anonymous"])
def test_a_chain_outlasts_the_replay_of_an_old_link(cluster: LocalCluster, sdk: str) -> None:
    save_date(1, "saves", "gives up", sdk)
    assert hours(cluster, 30 * HOUR) == [1, 25]
    app.client.replay([min(one.id for one in app.client.executions("remind@a"))])
    assert hours(cluster, 2 * DAY) == [30, 49, 73]


@pytest.mark.parametrize("wait", [DAY, 400 * DAY], ids=["with history", "after retention"])
def test_a_date_that_is_postponed_and_restored_runs_anew(cluster: LocalCluster, wait: timedelta) -> None:
    save_date(-1)
    cluster.advance(wait)
    save_date(1, "fails")
    assert len(cluster.advance(HOUR)) == 1
    save_date(100_000)
    save_date(1)
    assert len(cluster.advance(2 * DAY)) == 1


def test_a_run_that_saves_through_the_outbox_keeps_its_retry(cluster: LocalCluster) -> None:
    metadata, engine = sql.MetaData(), sql.create_engine("sqlite://")
    outbox = Outbox(metadata)
    metadata.create_all(engine)
    save_date(1, "prepares", "fails")
    cluster.advance(2 * HOUR)
    with engine.begin() as connection:
        outbox.add(connection, *prepared)
    outbox.relay(engine, app.client).hand_over()
    engine.dispose()
    assert hours(cluster, 2 * DAY) == [25, 31]


@pytest.mark.parametrize(("age", "ran"), [(HOUR / 2, [25]), (HOUR, [25, 31]), (1.5 * HOUR, [25])])
def test_a_save_without_an_author_is_the_runs_if_made_during_it(cluster: LocalCluster, age: Any, ran: Any) -> None:
    save_date(1, "prepares", "anonymous", "fails")
    cluster.advance(2 * HOUR)
    prepared[0].change.age.FromTimedelta(age)
    prepared[0].submit()
    assert hours(cluster, 2 * DAY) == ran


def test_a_chain_of_dates_makes_up_for_an_outage(cluster: LocalCluster) -> None:
    save_date(1, "saves")
    cluster.advance(2 * HOUR)
    cluster.jump(50 * HOUR)
    assert hours(cluster, DAY) == [52, 52, 73]


@pytest.mark.parametrize("wait", [DAY, 400 * DAY], ids=["with history", "after retention"])
@pytest.mark.parametrize("detour", [False, True])
def test_a_past_date_runs_only_after_the_last_runs_date(cluster: LocalCluster, wait: timedelta, detour: bool) -> None:
    def ran(hour: float) -> int:
        if detour:
            save_date(100_000)
        save_date(hour)
        return len(cluster.advance(wait))

    assert [ran(5), ran(2), ran(3), ran(5), ran(6)] == [1, 0, 0, 0, 1]


def test_a_start_deadline_keeps_an_old_date_from_running_again(cluster: LocalCluster) -> None:
    for hour, ran in ((1, [1]), (2, [])):
        remind.using(start_deadline=HOUR).recurring("a", run_at=MONDAY + hour * HOUR).schedule()
        assert hours(cluster, DAY) == ran


def test_a_trigger_is_not_the_last_run(cluster: LocalCluster) -> None:
    save_date(1)
    cluster.advance(5 * HOUR)
    app.client.trigger("remind@a")
    assert hours(cluster, HOUR) == [5]
    save_date(2)
    assert hours(cluster, HOUR) == [6]


@pytest.mark.parametrize("cause", ["timeout", "child"])
@pytest.mark.parametrize("moves_itself", [False, True], ids=["while it waits", "while it is leased"])
def test_a_flow_wakes_in_its_schedules_new_queue(cluster: LocalCluster, cause: str, moves_itself: bool) -> None:
    flow.recurring("a", **DAILY).schedule(cause, moves_itself)
    cluster.advance(9 * HOUR)
    move_flow(cause)
    cluster.advance(3 * HOUR)
    assert queues == ["default", "new"]
    assert [one.state for one in app.client.executions("flow@a")] == [ExecutionState.SUCCEEDED]


def test_a_new_date_that_has_missed_its_deadline_leaves_the_retry_alone(cluster: LocalCluster) -> None:
    def save(hour: int) -> None:
        remind.using(start_deadline=HOUR).recurring("a", run_at=MONDAY + hour * HOUR).schedule("fails")

    save(1)
    assert hours(cluster, 5 * HOUR) == [1]
    save(2)
    assert len(hours(cluster, 2 * DAY)) == 1


@pytest.mark.parametrize("is_daily", [False, True])
@pytest.mark.parametrize("removes_itself", [False, True])
def test_a_run_saves_a_removed_schedule_only_if_it_has_removed_it(
    cluster: LocalCluster, removes_itself: bool, is_daily: bool
) -> None:
    renew.recurring("a", run_at=MONDAY + 9 * HOUR).schedule(removes_itself, is_daily)
    assert hours(cluster, 10 * HOUR) == [9]
    assert len([*renew.schedules()]) == removes_itself


def test_a_refused_save_names_its_field() -> None:
    worker = Worker()

    @worker.task(name="bill")
    def bill() -> None:
        with ThreadPoolExecutor() as web:
            web.submit(bill.unschedule, "a").result()
            web.submit(bill.recurring("a", run_at=MONDAY + 2 * DAY).schedule).result()

    with LocalCluster(worker, now=MONDAY) as cluster:
        bill.recurring("a", run_at=MONDAY + HOUR).schedule()
        with pytest.raises(JobStateForbids) as refused:
            cluster.advance(DAY)
    assert refused.value.field == "job.saved_by_execution_id"
