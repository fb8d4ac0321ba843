"""A task has any number of named schedules, which the application creates, changes and removes."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import (
    BulkKind,
    CannotCallHere,
    InvalidField,
    JitterMode,
    Job,
    JobSpec,
    JobState,
    OverlapPolicy,
    PermissionDenied,
    RetryPolicy,
    Role,
    Worker,
    current_context,
)
from raftsched.testing import LocalCluster
from tests.shop.roles import ClusterWithRoles
from tests.unit.client.scripted_cluster import serving
from tests.unit.client.tasks.collected import Collected
from tests.waiting import DEADLINE_S, eventually

HOUR = timedelta(hours=1)

app = Worker(namespace="named", application="shop")
runs: list[int] = []


@app.task(name="digest", priority=3, key=lambda user: str(user))
def digest(user: int) -> None:
    runs.append(user)


@app.task(name="count_down")
def count_down(left: int, *, restarts: bool = False) -> None:
    runs.append(left)
    if restarts or not left:
        count_down.unschedule("a")
    if left:
        count_down.recurring("a", every=HOUR).schedule(left - 1, restarts=restarts)


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    runs.clear()
    with LocalCluster(app, now=datetime(2030, 1, 1, 0, 10, tzinfo=UTC)) as cluster:
        yield cluster


def test_each_name_runs_with_its_arguments_and_the_settings_of_the_task(cluster: LocalCluster) -> None:
    digest.recurring("a", cron="0 2 * * *", time_zone="Europe/Berlin").schedule(1)
    asyncio.run(digest.using(labels={"plan": "pro"}).recurring("b", every=2 * HOUR).aschedule(2))
    app.register_schedules()
    cluster.advance(2 * HOUR)
    assert runs == [1, 2]
    assert [(job.name, job.priority) for job in cluster.jobs(digest)] == [("digest@a", 3), ("digest@b", 3)]


def test_an_unchanged_repeat_writes_nothing(cluster: LocalCluster) -> None:
    digest.recurring("a", every=HOUR).schedule(1)
    cluster.advance(HOUR / 2)
    before = cluster.jobs(digest), [*app.client.audit()]
    digest.recurring("a", every=HOUR).schedule(user=1)
    digest.unschedule("unknown")
    count_down.unschedule("a")
    assert (cluster.jobs(digest), [*app.client.audit()]) == before


def test_a_change_keeps_the_job_and_its_pause(cluster: LocalCluster) -> None:
    digest.recurring("a", every=HOUR).schedule(1)
    app.client.pause("digest@a")
    digest.recurring("a", cron="@daily").schedule(2)
    (job,) = cluster.jobs(digest)
    assert (job.state, job.every, digest.arguments(job.payload)) == (JobState.PAUSED, None, {"user": 2})
    asyncio.run(digest.aunschedule("a"))
    cluster.advance(HOUR)
    assert cluster.jobs(digest)[0].state is JobState.CANCELLED


@pytest.mark.parametrize("timing", [{"cron": "@hourly"}, {"every": HOUR}, {"every": HOUR, "start": HOUR / 2}])
def test_a_completed_schedule_continues_only_if_more_runs_are_allowed(cluster: LocalCluster, timing: Any) -> None:
    for user, max_runs in enumerate((2, 2, 1, 3, 0)):
        digest.recurring("a", max_runs=max_runs, **timing).schedule(user)
        cluster.advance(3 * HOUR)
    assert runs == [0, 0, 3, 4, 4, 4]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_run_changes_and_removes_its_own_schedule(cluster: LocalCluster, restarts: bool) -> None:
    count_down.recurring("a", every=HOUR).schedule(2, restarts=restarts)
    cluster.advance(6 * HOUR)
    assert runs == [2, 1, 0]
    assert {job.state for job in cluster.jobs(count_down)} == {JobState.CANCELLED}


def test_the_repeat_of_a_request_id_does_not_undo_a_later_call(cluster: LocalCluster) -> None:
    first, removal = digest.using(request_id="first").recurring("a", every=HOUR), digest.using(request_id="removal")
    first.schedule(1)
    removal.unschedule("a")
    first.schedule(1)
    cluster.advance(HOUR)
    digest.recurring("a", every=HOUR).schedule(2)
    first.schedule(1)
    removal.unschedule("a")
    cluster.advance(HOUR)
    assert runs == [2]


@pytest.mark.parametrize(
    ("using", "name", "timing", "user", "field"),
    [
        ({}, "", {"every": 60}, 1, "name"),
        ({}, 7, {"every": 60}, 1, "name"),
        ({}, "a" * 194, {"every": 60}, 1, "name"),
        ({}, "a", {}, 1, "cron"),
        ({}, "a", {"cron": "61 * * * *"}, 1, "job.cron"),
        ({}, "a", {"every": 60, "delay": 1}, 1, "delay"),
        ({}, "a", {"every": 60}, "ada", "user"),
        ({"delay": 1}, "a", {"every": 60}, 1, "delay"),
        ({"key": "k"}, "a", {"every": 60}, 1, "key"),
        ({"job_name": "b"}, "a", {"every": 60}, 1, "job_name"),
    ],
)
@pytest.mark.usefixtures("cluster")
def test_a_mistake_is_refused_by_its_field(using: Any, name: Any, timing: Any, user: Any, field: str) -> None:
    with pytest.raises(InvalidField) as refused:
        digest.using(**using).recurring(name, **timing).schedule(user)
    assert field in refused.value.field


def test_a_sender_that_cannot_defer_a_schedule_is_not_bypassed() -> None:
    with pytest.raises(CannotCallHere, match="Collected"):
        digest.using(sender=Collected()).unschedule("a")


@pytest.mark.suite("long")
def test_a_tick_that_jitter_has_fired_early_does_not_run_again_under_its_name(cluster: LocalCluster) -> None:
    ticks: list[datetime] = []

    def restart(name: str) -> None:
        ticks.append(current_context().scheduled_for)
        assert ticks.count(ticks[-1]) <= 4, "a schedule repeats its tick"
        task.unschedule(name)
        task.recurring(name, cron="@hourly", jitter=1200, jitter_mode=JitterMode.AROUND).schedule(name)

    worker = Worker(namespace="early")
    task = worker.task(name="restart")(restart)
    cluster.add_worker(worker)
    for name in "abcd":
        task.recurring(name, cron="@hourly", jitter=1200, jitter_mode=JitterMode.AROUND).schedule(name)
    ran = cluster.advance(3 * HOUR + HOUR / 4)
    assert any(one.time.minute >= 40 for one in ran), "some runs are early"
    assert sorted(tick.hour for tick in ticks) == [1] * 4 + [2] * 4 + [3] * 4


@pytest.mark.usefixtures("cluster")
def test_a_deployment_leaves_the_schedules_alone_until_they_are_scheduled_again() -> None:
    digest.recurring("a", cron="@hourly").schedule(1)
    digest.send(2)
    newer = Worker(namespace="named", application="shop")

    @newer.task(name="digest", priority=5, cron="@daily")
    def changed(user: int = 0, language: str = "en") -> None: ...

    without_task = Worker(namespace="named", application="shop")
    without_task.task(name="other", cron="@daily")(lambda: None)
    for deployed in (newer, without_task):
        deployed.register_schedules()
    (job,) = (one for one in app.client.list(handler="digest", recurring=True, state=JobState.SCHEDULED))
    assert (job.name, job.priority) == ("digest@a", 3)
    changed.recurring(job.name.partition("@")[2], cron=job.cron).schedule(**changed.arguments(job.payload))
    after = app.client.get("digest@a")
    assert (after.id, after.priority, after.next_run_time) == (job.id, 5, job.next_run_time)


@pytest.mark.parametrize("field", ["handler", "name"])
def test_an_update_by_hand_cannot_take_a_schedule_from_its_task(cluster: LocalCluster, field: str) -> None:
    changes: Any = {field: "count_down"}
    digest.recurring("a", every=HOUR).schedule(1)
    with pytest.raises(InvalidField, match="named schedule") as refused:
        app.client.update("digest@a", **changes)
    assert refused.value.field == f"job.{field}"
    app.client.update("digest@a", handler="digest", name="digest@a", priority=4)
    cluster.advance(HOUR)
    digest.unschedule("a")
    cluster.advance(HOUR)
    assert runs == [1]

    similar = app.client.ensure_job(JobSpec("digest", name="digest@b", every=HOUR))
    assert getattr(app.client.update(similar.id, **changes), field) == "count_down"


def test_a_schedule_meets_bulk_actions_and_a_replay() -> None:
    worker, failing = Worker(namespace="replayed"), {"a", "b"}

    @worker.task(name="report", retry=RetryPolicy(max_attempts=1))
    def report(name: str) -> None:
        if name in failing:
            raise ValueError(name)
        ran.append(name)

    ran: list[str] = []
    with LocalCluster(worker, raise_errors=False) as cluster:

        def after_an_hour(kind: BulkKind) -> list[str]:
            ran.clear()
            worker.client.create_bulk_action(kind, handler="report")
            cluster.advance(HOUR / 2)
            report.recurring("a", every=HOUR).schedule("new")
            cluster.advance(HOUR / 2)
            return sorted(ran)

        for name in "ab":
            report.recurring(name, every=HOUR).schedule(name)
        cluster.advance(HOUR + HOUR / 4)
        failing.clear()
        # A replay keeps its arguments, and `schedule` keeps a pause.
        assert after_an_hour(BulkKind.REPLAY_DEAD_LETTERS) == ["a", "b", "b", "new"]
        assert after_an_hour(BulkKind.PAUSE_JOBS) == []
        # The new job of "a" has its first tick half an hour after this hour.
        assert after_an_hour(BulkKind.CANCEL_JOBS) == []
        cluster.advance(HOUR)
        assert ran == ["new"]


def test_the_role_application_changes_the_schedules_of_its_own_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    with ClusterWithRoles(app) as cluster:
        app.token = cluster.client.create_token("shop", Role.APPLICATION, namespace="named", queues=["default"]).token
        digest.recurring("a", every=HOUR).schedule(1)
        digest.recurring("b", every=HOUR).schedule(2)
        digest.unschedule("a")
        monkeypatch.setattr(app, "namespace", "other")
        with pytest.raises(PermissionDenied):
            digest.unschedule("b")
        app.token = cluster.tokens.admin
        digest.unschedule("b")
        assert [job.name for job in cluster.jobs() if job.state is JobState.SCHEDULED] == ["digest@b"]


@pytest.mark.suite("long")
@pytest.mark.cluster
async def test_a_run_on_a_node_changes_restarts_and_removes_its_schedule(address: str) -> None:
    remote = Worker([address], namespace="own-schedule", queues=["own-schedule"], send_timeout=DEADLINE_S)
    ran: list[tuple[str, datetime]] = []

    @remote.task(name="own", queue="own-schedule")
    async def own(step: str) -> None:
        ran.append((step, current_context().scheduled_for))
        if step != "change":
            await asyncio.gather(own.aunschedule("a"), own.aunschedule("a"))
        if step != "remove":
            following = "restart" if step == "change" else "remove"
            await asyncio.gather(*(each_second.aschedule(following) for _ in range(4)))
        if step == "restart":
            await eventually(has_skipped, "the new job skips a tick, because this run is active")

    async def has_skipped() -> bool:
        return await asyncio.to_thread(lambda: any(remote.client.skipped("own@a")))

    async def ended_jobs() -> list[Job]:
        jobs = await asyncio.to_thread(lambda: [*remote.client.list(linearizable=True)])
        return jobs if ran[2:] and all(job.state is JobState.CANCELLED for job in jobs) else []

    each_second = own.recurring("a", cron="* * * * * *", overlap=OverlapPolicy.SKIP)
    async with serving(remote):
        await asyncio.gather(*(each_second.aschedule("change") for _ in range(4)))
        jobs = await eventually(ended_jobs, "the last run removes the schedule")
    assert [step for step, _ in ran] == ["change", "restart", "remove"]
    assert ran[0][1] < ran[1][1] < ran[2][1]
    states = [[(one.state, one.attempt) for one in remote.client.executions(job.id)] for job in jobs]
    assert states == [[("SUCCEEDED", 1)] * 2, [("SUCCEEDED", 1)]]
