"""Tasks with a real node: sends, results, senders and schedules."""

import asyncio
import logging
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

from raftsched.client import (
    InvalidField,
    JobFailed,
    JobState,
    NotSentYet,
    Outgoing,
    RetryPolicy,
    Role,
    SyncClient,
    WaitTimeout,
    Worker,
)
from tests.unit.client.scripted_cluster import serving
from tests.unit.client.tasks import shop
from tests.unit.client.tasks.shop import ADA, Receipt
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster


@pytest.fixture
def client(address: str, request: pytest.FixtureRequest) -> Iterator[SyncClient]:
    """A client in a namespace named after the test."""
    with SyncClient([address], request.function.__name__[:60].replace("_", "-")) as client:
        yield client


def deployed(client: SyncClient, application: str = "", **tasks: dict[str, Any]) -> Worker:
    """Returns an application with tasks of these names and settings. Each task returns the sum of its arguments."""
    app = Worker(client.addresses, namespace=client.namespace, application=application, queues=[client.namespace])
    app.client = client
    for name, settings in tasks.items():

        @app.task(name=f"shop.{name}", **settings)
        def add(x: int = 0, y: int = 0) -> int:
            return x + y

    return app


def jobs_of(client: SyncClient) -> list[int]:
    """Returns the job ids of the client's namespace. It lists all namespaces, because an unused one is rejected."""
    return [job.id for job in client.list(namespace="*", linearizable=True) if job.namespace == client.namespace]


def schedules(client: SyncClient) -> dict[str, Any]:
    return {job.name: job.cron or job.every for job in client.list(state=JobState.SCHEDULED, linearizable=True)}


@pytest.mark.suite("long")
async def test_a_task_runs_in_a_thread_a_process_or_on_the_loop(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shop.app, "addresses", (address,))
    with shop.app.client:
        async with serving(shop.app):
            for task in (shop.in_thread, shop.in_process, shop.on_loop):
                sent = await task.asend(ADA)
                assert await sent.aresult(2 * DEADLINE_S) == Receipt(Decimal("0.70"), 185, sent.job_id)
                old = task.sent(shop.app.client.create(task.name, payload={"user": "Ada"}).id)
                with pytest.raises(JobFailed, match="the payload does not fit"):
                    await old.aresult(DEADLINE_S)
                assert [execution.attempt for execution in shop.app.client.executions(old.job_id)] == [1]
            another = await shop.send_another.send().aresult(2 * DEADLINE_S)
            assert (await shop.in_thread.sent(another).aresult(DEADLINE_S)).job_id == another
    assert shop.on_loop.sent(sent.job_id).result(0).age == 185, "a closed client is replaced"
    shop.app.client.close()


def test_a_job_has_the_settings_of_its_task_and_of_its_send(client: SyncClient) -> None:
    retry = RetryPolicy(max_attempts=10, initial_backoff=2, max_backoff=60)
    settings = {"retry": retry, "run_timeout": 30, "labels": {"a": "1"}, "cron": "@daily", "jitter": 5}
    add = deployed(client, add=settings).tasks["shop.add"]
    began, noon = datetime.now(UTC), datetime(2099, 1, 1, 12, tzinfo=UTC)
    delayed = client.get(add.using(delay=3_600, priority=4).using(labels={"b": "2"}).send(1, y=2).job_id)
    assert (delayed.retry, delayed.run_timeout, delayed.cron) == (retry, timedelta(seconds=30), None)
    assert (delayed.priority, delayed.labels, delayed.queue) == (4, {"a": "1", "b": "2"}, client.namespace)
    assert abs(delayed.run_at - began - timedelta(hours=1)) < timedelta(seconds=DEADLINE_S)
    once = add.using(run_at=noon, request_id="once", job_name="noon")
    assert once.send().job_id == once.send().job_id == client.get("noon").id
    assert (client.get("noon").run_at, client.get("noon").priority) == (noon, 0)
    with pytest.raises(WaitTimeout):
        once.send().result(0)


def test_seconds_work_wherever_a_duration_does(client: SyncClient) -> None:
    names = ("every", "run_timeout", "jitter", "catch_up_window")
    job = client.create("h", start=600, end=6_000, start_deadline=100, **dict.fromkeys(names, 90))
    assert {getattr(job, name) for name in names} == {timedelta(seconds=90)}
    assert client.update(job.id, every=120.5, retry={"max_elapsed": 9}).every == timedelta(seconds=120.5)
    assert [*client.find_executions(since=60)] == []
    for wrong in ({"every": True}, {"every": -1}, {"every": float("nan")}, {"every": 60, "start": time.time()}):
        with pytest.raises(InvalidField):
            client.create("h", **wrong)


async def test_send_many_sends_nothing_if_any_call_is_invalid(client: SyncClient) -> None:
    app = deployed(client, add={})
    add = app.tasks["shop.add"]
    for wrong in (lambda: add.prepare("1"), lambda: 1, lambda: add.using(request_id="own").prepare()):
        with pytest.raises(InvalidField):
            app.send_many(call() for call in (add.prepare, wrong))
    assert app.send_many([]) == jobs_of(client) == []
    sent = app.send_many((add.prepare(number, 1) for number in range(5)), request_id="five")
    again = await app.asend_many((add.prepare(number, 1) for number in range(5)), request_id="five")
    assert [one.job_id for one in sent] == [one.job_id for one in again]
    async with serving(app):
        assert await asyncio.gather(*(one.aresult(DEADLINE_S) for one in sent)) == [1, 2, 3, 4, 5]


async def test_a_sender_may_defer_jobs(client: SyncClient) -> None:
    class DeferringSender(list[Outgoing]):
        send = list.append

        async def asend(self, outgoing: Outgoing) -> None:
            self.append(outgoing)

    app = deployed(client, add={})
    add = app.tasks["shop.add"]
    held, other = app.sender, _ = DeferringSender(), DeferringSender()
    sent = [add.send(1), await add.asend(2), *app.send_many([add.prepare(3), add.prepare(4)])]
    add.using(sender=other).send(5)
    assert (len(held), len(other), jobs_of(client)) == (3, 1, [])
    with pytest.raises(NotSentYet):
        sent[0].result()
    for outgoing in held:
        outgoing.deliver()
        await outgoing.adeliver()
    assert {job.id: add.arguments(job.payload)["x"] for job in client.list()} == {
        one.job_id: number for number, one in enumerate(sent, 1)
    }


async def test_a_schedule_is_registered_once_however_many_workers_start(client: SyncClient) -> None:
    apps = [deployed(client, tick={"every": 3_600}, plain={}) for _ in range(5)]
    effects = await asyncio.gather(*(app.aregister_schedules() for app in apps))
    assert sorted(effect.outcome for (effect,) in effects) == ["CREATED", *["UNCHANGED"] * 4]
    assert schedules(client) == {"shop.tick": timedelta(hours=1)}


async def test_a_worker_registers_and_runs_its_schedule(client: SyncClient) -> None:
    app = deployed(client)
    ran = asyncio.Event()

    @app.task(every=1)
    async def tick() -> None:
        ran.set()

    async with serving(app):
        await asyncio.wait_for(ran.wait(), DEADLINE_S)
    client.cancel(tick.name)


@pytest.mark.parametrize("schedule", [{"every": 1}, {"cron": "* * * * * *"}])
async def test_a_schedule_is_removed_while_its_task_runs(client: SyncClient, schedule: dict[str, Any]) -> None:
    app = deployed(client)
    began, may_end = asyncio.Event(), asyncio.Event()

    @app.task(name="shop.tick", **schedule)
    async def tick() -> None:
        began.set()
        await may_end.wait()

    async def has_state(state: str) -> bool:
        job = await asyncio.to_thread(client.get, "shop.tick", linearizable=True)
        return job.last_run is not None and state in (job.state, job.last_run.outcome)

    async with serving(app):
        await asyncio.wait_for(began.wait(), DEADLINE_S)
        await eventually(lambda: has_state("RUNNING"), "the run is recorded")
        (effect,) = await deployed(client, tick={}).aregister_schedules()
        may_end.set()
        await eventually(lambda: has_state("CANCELLED"), "the job is cancelled")
    assert effect.outcome == "PRUNED"
    assert [one.state for one in client.executions(effect.id)] == ["SUCCEEDED"]


async def test_an_invalid_schedule_ends_the_worker(client: SyncClient) -> None:
    with pytest.raises(InvalidField, match=r"^shop\.tick\.cron"):
        await asyncio.wait_for(deployed(client, tick={"cron": "61 * * * *"}).serve(), DEADLINE_S)


@pytest.mark.parametrize("application", ["", "shop"])
def test_later_deploys_change_and_remove_schedules(
    address: str, application: str, caplog: pytest.LogCaptureFixture
) -> None:
    daily, weekly = {"cron": "0 1 * * *"}, {"cron": "0 1 * * 1"}
    with SyncClient([address], f"deploys-{application}") as client:
        deployed(client, "another" if application else "", foreign=daily).register_schedules()
        deployed(client, application, changed=daily, unscheduled=daily, deleted=daily).register_schedules()
        before = client.get("shop.changed")
        with caplog.at_level(logging.WARNING):
            deployed(client, application, changed=weekly, unscheduled={}).register_schedules()
        left = {"shop.changed": weekly["cron"], "shop.foreign": daily["cron"]}
        assert schedules(client) == (left if application else left | {"shop.deleted": daily["cron"]})
        assert ("shop.deleted has no task here" in caplog.text) == (not application)
        assert client.get("shop.changed").id == before.id
        for name in schedules(client).keys() - {"shop.changed"}:
            client.cancel(name)
        caplog.clear()
        again = deployed(client, application, changed=weekly, unscheduled={}).register_schedules()
        assert ([effect.outcome for effect in again], caplog.text) == (["UNCHANGED"], "")


def test_tasks_use_the_token_of_their_application(address: str) -> None:
    with SyncClient([address]) as admin:
        token = admin.create_token("mailer", Role.WORKER).token
    app = Worker([address], token=token)
    app.task(name="plain")(lambda: None)
    with app.client as client:
        assert client.who_am_i(linearizable=True).grant.name == "mailer"
        assert app.register_schedules() == []


def test_a_worker_serves_the_queues_of_its_tasks_unless_it_names_queues() -> None:
    assert shop.app.queues == ("default", "other")
    app = Worker(queues=["mail"])
    specs = [app.task(name=f"in.{queue}", queue=queue)(lambda: None).prepare().spec for queue in ("", "video")]
    assert ([spec.queue for spec in specs], app.queues) == (["mail", "video"], ("mail",))
