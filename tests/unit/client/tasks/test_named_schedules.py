"""A task has any number of named schedules, which the application creates, changes and removes."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import CannotCallHere, InvalidField, JobState, Worker
from raftsched.testing import LocalCluster
from tests.unit.client.tasks.collected import Collected
from tests.waiting import DEADLINE_S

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


@pytest.mark.cluster
def test_a_node_takes_the_changes_over_the_network(address: str) -> None:
    remote = Worker([address], namespace="named", send_timeout=DEADLINE_S)
    task = remote.task(name="remote")(lambda: None)
    task.recurring("a", cron="@yearly").schedule()
    asyncio.run(task.recurring("a", every=HOUR).aschedule())
    assert remote.client.get("remote@a").every == HOUR
    task.unschedule("a")
    assert remote.client.get("remote@a").state is not JobState.SCHEDULED
