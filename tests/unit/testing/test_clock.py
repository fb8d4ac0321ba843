"""The clock of a LocalCluster: delays, schedules, clock changes, retries, rates and outages."""

import logging
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from raftsched.client import (
    BulkKind,
    CatchUpPolicy,
    Context,
    InvalidField,
    LimitScope,
    OverlapPolicy,
    RetryPolicy,
    Worker,
)
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY


@pytest.fixture(autouse=True)
def _worker(app: Worker, cluster: LocalCluster) -> None:
    app.handler("nothing")(lambda _context: None)
    cluster.add_worker(app)


@pytest.mark.parametrize("seconds", [5, 3_600, 400 * 86_400])
def test_moving_the_clock_logs_no_warning(
    cluster: LocalCluster, caplog: pytest.LogCaptureFixture, seconds: int
) -> None:
    cluster.client.create("nothing", cron="@monthly")
    for move in (cluster.advance, cluster.jump):
        cluster.client.create("nothing", delay=seconds)
        move(seconds)
        cluster.run_until_idle()
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []


def test_a_delayed_job_runs_at_its_millisecond(cluster: LocalCluster) -> None:
    cluster.client.create("nothing", delay=60)
    assert cluster.advance(59.999) == []
    assert [ran.time for ran in cluster.advance(0.001)] == [cluster.now] == [MONDAY + timedelta(seconds=60)]


def test_a_tasks_schedule_keeps_its_local_time_when_the_clocks_change(cluster: LocalCluster) -> None:
    other = Worker()

    @other.task(cron="0 9 * * *", time_zone="Europe/Berlin")
    def report() -> None:
        pass

    cluster.add_worker(other)
    assert (len(cluster.jobs(report)), cluster.sent(report)) == (1, [])
    ran = cluster.advance(datetime(2025, 4, 1, tzinfo=ZoneInfo("Europe/Berlin")))
    assert [one.time.hour for one in ran] == [8] * 6 + [7] * 2
    assert all(one.time == one.scheduled_for for one in ran)


@pytest.mark.suite("long")
def test_rare_ticks_are_planned_in_time(cluster: LocalCluster) -> None:
    cluster.client.create("nothing", cron="0 0 1 */3 *")
    assert [ran.time.month for ran in cluster.advance(timedelta(days=400))] == [4, 7, 10, 1, 4]


@pytest.mark.suite("long")
def test_no_tick_is_lost_beyond_the_ticks_that_were_planned_at_first(cluster: LocalCluster) -> None:
    cluster.client.create("nothing", cron="0 3 * * *")
    ran = cluster.advance(timedelta(days=110))
    assert [one.time for one in ran] == [MONDAY + timedelta(days=day, hours=3) for day in range(110)]


def test_retries_wait_for_their_backoff_and_end_as_a_dead_letter(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("down")
    def down(_context: Context) -> None:
        raise ConnectionError

    cluster.raise_errors = False
    cluster.client.create("down", retry=RetryPolicy(max_attempts=4, initial_backoff=timedelta(minutes=1)))
    assert len(cluster.run_until_idle()) == 1
    ran = cluster.advance(timedelta(days=1))
    assert [(one.attempt, type(one.error)) for one in ran] == [(attempt, ConnectionError) for attempt in (2, 3, 4)]
    assert MONDAY < ran[0].time < ran[1].time < ran[2].time
    assert [letter.dead_time for letter in cluster.client.dead_letters()] == [ran[-1].time]


def test_a_rate_lets_executions_through_as_time_passes(cluster: LocalCluster) -> None:
    cluster.client.put_limit(LimitScope.HANDLER, "nothing", rate_per_s=0.1, burst=1)
    for _ in range(4):
        cluster.client.create("nothing")
    assert len(cluster.run_until_idle()) == 1
    times = [MONDAY, *(ran.time for ran in cluster.advance(3_600))]
    assert [(later - earlier).total_seconds() for earlier, later in pairwise(times)] == [10, 10, 10]


@pytest.mark.parametrize(("policy", "runs"), [(CatchUpPolicy.ALL, 3), (CatchUpPolicy.LATEST, 1)])
def test_schedules_catch_up_after_a_jump(cluster: LocalCluster, policy: CatchUpPolicy, runs: int) -> None:
    cluster.client.create("nothing", cron="10 * * * *", catch_up=policy, overlap=OverlapPolicy.ALLOW)
    cluster.jump(timedelta(hours=3))
    assert [ran.scheduled_for.hour for ran in cluster.advance(60)] == [0, 1, 2][-runs:]


def test_a_schedule_catches_up_after_a_jump_past_all_planned_ticks(cluster: LocalCluster) -> None:
    cluster.client.create("nothing", cron="10 * * * *")
    cluster.jump(timedelta(days=400))
    assert [cluster.now - ran.scheduled_for for ran in cluster.run_until_idle()] == [timedelta(minutes=50)]


def test_backfills_and_bulk_actions_progress_unaided(cluster: LocalCluster) -> None:
    job = cluster.client.create("nothing", cron="10 * * * *")
    cluster.client.create_backfill(job.id, MONDAY - timedelta(hours=3), MONDAY)
    assert [ran.scheduled_for.hour for ran in cluster.advance(300)] == [21, 22, 23]

    action = cluster.client.create_bulk_action(BulkKind.PAUSE_JOBS, handler="nothing")
    cluster.client.wait_bulk_action(action.id)
    assert cluster.advance(timedelta(days=1)) == []


@pytest.mark.parametrize("until", [-1, "1h", datetime(2030, 1, 1), datetime(2020, 1, 1, tzinfo=UTC), float("nan")])
def test_the_clock_refuses_an_invalid_or_past_time(cluster: LocalCluster, until: float) -> None:
    with pytest.raises(InvalidField) as raised:
        cluster.advance(until)
    assert (raised.value.field, cluster.now) == ("until", MONDAY)


@pytest.mark.suite("long")
def test_a_failing_handler_is_not_paced_while_the_clock_stands_still(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("refuses")
    def refuses(context: Context) -> None:
        if context.job_id > 1:
            raise ConnectionError

    cluster.raise_errors = False
    for _ in range(31):
        cluster.client.create("refuses", delay=0, retry=RetryPolicy(max_attempts=3))
    assert [len(cluster.advance(seconds)) for seconds in (0, 1, 2)] == [31, 30, 30]
