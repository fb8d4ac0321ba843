"""Equal arguments with one request id give one job, and a handle reads only the jobs of its task."""

import gc
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import (
    IdempotencyConflict,
    JobNotFound,
    JobSpec,
    Retention,
    RetryPolicy,
    Role,
    SyncClient,
    Task,
    TaskCall,
    Worker,
)
from raftsched.client.internal.stored_jobs import create_each
from raftsched.client.messages import batches
from raftsched.client.messages.task_payloads import known_tasks
from raftsched.client.tasks.settings import SharedSettings
from raftsched.client.transport.repeats import TASK_SETTINGS
from raftsched.outbox.table import new_rows
from raftsched.testing import LocalCluster
from tests.unit.api.access.support import two_teams

NOON = datetime(2099, 1, 1, 12, tzinfo=UTC)
FIRST_SETTINGS = {"run_timeout": 30, "labels": {"release": "1", "old": "yes"}, "concurrency_key": "bank"}
NEXT_SETTINGS = {
    "queue": "payments",
    "priority": 3,
    "tenant": "shop",
    "labels": {"release": "2"},
    "retry": RetryPolicy(max_attempts=9),
    "start_deadline": 600,
    "retention": Retention(3_600),
}
# Sends a call with a request id, and returns the ids of the jobs.
Way = Callable[[Task[..., Any], dict[str, Any], str], list[int]]


def released(name: str = "charge", **settings: Any) -> Task[..., Any]:
    @Worker().task(name=name, **settings)
    def charge(
        cards: frozenset[str] = frozenset(),
        items: dict[str, list[int]] | None = None,
        amount: Decimal = Decimal(0),
        at: datetime = NOON,
    ) -> str:
        return f"{name} {len(cards)} {items} {amount} {at.year}"

    return charge


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


def send_row(cluster: LocalCluster, call: TaskCall[Any], request_id: str) -> None:
    (row,) = new_rows([call.spec], "default", request_id)
    (error,) = create_each(cluster.client, [(row["request_id"], row["job"])])
    if error is not None:
        raise error


@pytest.fixture(params=["send", "send_many", "outbox"])
def way(request: pytest.FixtureRequest, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Way:
    monkeypatch.setattr(batches, "BATCH_JOBS", 2)

    def send(task: Task[..., Any], arguments: dict[str, Any], request_id: str) -> list[int]:
        if request.param == "send":
            return [task.using(request_id=request_id).send(**arguments).job_id]
        if request.param == "send_many":
            calls = [task.prepare(amount=Decimal(n)) for n in range(3)] + [task.prepare(**arguments)]
            return [sent.job_id for sent in task._origin.send_many(calls, request_id=request_id)]
        send_row(cluster, task.prepare(**arguments), request_id)
        return [job.id for job in cluster.jobs()]

    return send


def test_equal_arguments_give_one_job_in_any_release_of_the_task(way: Way, cluster: LocalCluster) -> None:
    first = {"cards": frozenset("abc"), "items": {"a": [1, 2], "b": []}, "amount": Decimal("1.0")}
    equal = [
        {},
        {"items": {"b": [], "a": [1, 2]}},
        {"amount": Decimal("1.00")},
        {"at": NOON.astimezone(timezone(timedelta(hours=2)))},
    ]
    own = {"delay": 60, "labels": {"order": "7"}}
    ids = way(released(**FIRST_SETTINGS).using(**own), first, "once")
    for settings in (FIRST_SETTINGS, NEXT_SETTINGS):
        for change in equal:
            assert way(released(**settings).using(**own), first | change, "once") == ids
    assert [job.id for job in cluster.jobs()] == ids


def test_another_task_argument_or_setting_of_the_send_is_a_conflict(way: Way, cluster: LocalCluster) -> None:
    first, own = {"items": {"a": [1, 2]}}, {"tenant": "ada", "labels": {"order": "7"}}
    ids = way(released(**FIRST_SETTINGS).using(**own), first, "once")
    for settings in (FIRST_SETTINGS, NEXT_SETTINGS):
        task = released(**settings).using(**own)
        others = [
            (task, {"items": {"a": [2, 1]}}),
            (task, first | {"amount": Decimal(1)}),
            (task.using(tenant="bob"), first),
            (task.using(labels={"order": "8"}), first),
            (task.using(delay=60), first),
            (task.using(queue="other"), first),
            (released("refund", **settings).using(**own), first),
        ]
        for other, arguments in others:
            with pytest.raises(IdempotencyConflict):
                way(other, arguments, "once")
    assert [job.id for job in cluster.jobs()] == ids


def test_a_relay_without_the_task_recognizes_a_repeat(cluster: LocalCluster) -> None:
    cluster.client.create(
        "charge", payload={"cards": ["c", "a", "b"], "items": {"b": [], "a": [1, 2]}}, run_timeout=30, request_id="once"
    )
    rows = [
        new_rows([released().prepare(frozenset("abc"), {"a": items, "b": []}).spec], "default", "once")[0]
        for items in ([1, 2], [2, 1])
    ]
    gc.collect()
    assert "charge" not in known_tasks
    same, other = create_each(cluster.client, [(row["request_id"], row["job"]) for row in rows])
    assert (same, type(other), len(cluster.jobs())) == (None, IdempotencyConflict, 1)


def test_a_job_that_no_task_has_made_must_keep_its_settings(cluster: LocalCluster) -> None:
    job_id = released(run_timeout=30).using(request_id="once").send().job_id
    with pytest.raises(IdempotencyConflict):
        cluster.client.create_spec(JobSpec("charge", payload={}), request_id="once")
    assert [job.id for job in cluster.jobs()] == [job_id]


def test_every_setting_of_a_task_may_change() -> None:
    assert {*TASK_SETTINGS} == SharedSettings.__optional_keys__


async def test_an_editor_of_only_the_new_queue_may_repeat_a_send(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        ids = []
        for task, queue in ((released(), "default"), (released(**NEXT_SETTINGS), "payments")):
            app, token = task._origin, await teams.token(Role.EDITOR, queues=[queue])
            with SyncClient([teams.api.address], "shop", token=token) as app.client:
                app.namespace = "shop"
                many = await app.asend_many([task.prepare(), task.prepare(frozenset("a"))], request_id="many")
                ids.append([sent.job_id for sent in (await task.using(request_id="once").asend(), *many)])
                with pytest.raises(IdempotencyConflict):
                    await app.asend_many([task.prepare(), task.prepare(frozenset("b"))], request_id="many")
    assert ids[0] == ids[1]


async def test_a_handle_does_not_find_the_job_of_another_task(cluster: LocalCluster) -> None:
    charge, refund = released(), released("refund")
    cluster.add_worker(refund._origin)
    job_id = refund.send().job_id
    with pytest.raises(JobNotFound):
        charge.sent(job_id).result(0)
    await cluster.arun_until_idle()
    with pytest.raises(JobNotFound):
        await charge.sent(job_id).aresult(0)
    assert refund.sent(job_id).result(0) == "refund 0 None 0 2099"
