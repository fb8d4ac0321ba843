"""Sends with a job key share a job, on a real node and in an application's test."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from raftsched.client import IdempotencyConflict, IfWaiting, InvalidField, JobSpec, JobState, NotSentYet, Task, Worker
from raftsched.client.calls.create_together import key_waves
from raftsched.client.messages import batches
from raftsched.client.tasks.delivery import deliver_together
from raftsched.testing import LocalCluster
from raftsched.v1 import job_pb2
from tests.unit.client.scripted_cluster import serving
from tests.unit.client.tasks.collected import Collected
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster


def keyed_task(app: Worker, **settings: Any) -> Task[..., int]:
    @app.task(name="refresh", key=lambda post, _revision: f"post-{post}", **settings)
    def refresh(post: int, revision: int = 0) -> int:  # noqa: ARG001
        return revision

    return refresh


@pytest.fixture
def app(address: str) -> Worker:
    return Worker([address], namespace="keys", send_timeout=DEADLINE_S)


@pytest.fixture
def refresh(app: Worker) -> Iterator[Task[..., int]]:
    yield (task := keyed_task(app).using(delay=3_600))
    for post in (1, 2):
        task.cancel(key=f"post-{post}")


def test_a_client_merges_and_cancels_by_key(app: Worker) -> None:
    first = app.client.create("plain", key="k", payload="a", delay=3_600)
    second = app.client.create("plain", key="k", payload="b", delay=3_600)
    assert (first.merged, second.merged, second.id, second.key, second.sends) == (False, True, first.id, "k", 2)
    assert app.client.create_many([JobSpec("plain", key="k", if_waiting=IfWaiting.KEEP)] * 2) == [first.id] * 2
    assert app.client.get(first.id).payload == b"b"
    assert [app.client.cancel_by_key("plain", "k") for _ in range(2)] == [(first.id,), ()]


def test_a_cancel_takes_only_the_tenant_that_using_names(app: Worker) -> None:
    refresh = keyed_task(app, tenant="usual").using(delay=3_600)
    for cancelling in (refresh.using(tenant="a"), refresh):
        sent = refresh.using(tenant="a").send(1)
        assert refresh.using(tenant="b").cancel(key="post-1") == ()
        assert cancelling.cancel(key="post-1") == (sent.job_id,)


@pytest.mark.parametrize("way", ["singly", "batches", "deferred"])
def test_the_last_arguments_win_and_a_repeat_changes_nothing(
    app: Worker, refresh: Task[..., int], way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "BATCH_JOBS", 3)
    edits = [(1, 1), (1, 2), (1, 3), (2, 4), (2, 5)]
    for _ in range(2):
        if way == "batches":
            sent = app.send_many([refresh.prepare(*edit) for edit in edits], request_id=way)
        else:
            sender = Collected() if way == "deferred" else None
            sent = [refresh.using(request_id=f"{way}{edit}", sender=sender).send(*edit) for edit in edits]
            assert not deliver_together(sender or [])
        assert [one.is_new for one in sent] == [True, False, False, True, False]
        jobs = [app.client.get(one.job_id) for one in sent]
        assert [(refresh.arguments(job.payload)["revision"], job.sends) for job in jobs] == [(3, 3)] * 3 + [(5, 2)] * 2


def test_a_reused_request_id_conflicts_although_the_job_has_those_arguments_by_now(refresh: Task[..., int]) -> None:
    refresh.using(request_id="reused").send(1, 1)
    refresh.send(1, 2)
    with pytest.raises(IdempotencyConflict):
        refresh.using(request_id="reused").send(1, 2)


async def test_an_edit_during_a_run_gets_the_next_run(app: Worker) -> None:
    began, may_end = asyncio.Event(), asyncio.Event()

    @app.task(name="index", key="all")
    async def index(revision: int) -> int:
        began.set()
        await may_end.wait()
        return revision

    async with serving(app), asyncio.timeout(DEADLINE_S):
        sent = [await index.asend(1)]
        await began.wait()
        sent += [await index.using(if_running="skip").asend(2), await index.asend(3), await index.asend(4)]
        may_end.set()
        assert [(one.is_new, await one.aresult()) for one in sent] == [(True, 1), (False, 1), (True, 4), (False, 4)]

        began.clear()
        may_end.clear()
        outdated = await index.asend(5)
        await began.wait()
        began.clear()
        newest = await index.using(if_running="replace").asend(6)
        await began.wait()
        assert await outdated.astate() is JobState.CANCELLED
        explained = str(await asyncio.to_thread(app.client.explain, outdated.job_id))
        assert "shows no cancel, a newer send" in explained
        assert await index.acancel(key="all") == (newest.job_id,)


def test_a_local_cluster_debounces_up_to_the_longest_delay() -> None:
    refresh = keyed_task(app := Worker(), max_delay=10).using(delay=5)
    with LocalCluster(app) as cluster:
        began, ran = cluster.now, []
        for revision in range(4):
            refresh.send(1, revision)
            ran += cluster.advance(4)
        ran += cluster.advance(60)
        assert [(one.time - began).total_seconds() for one in ran] == [10, 17]
        assert [arguments["revision"] for arguments in cluster.sent(refresh)] == [2, 3]


def test_using_overrides_or_drops_the_tasks_key() -> None:
    refresh = keyed_task(Worker(), max_delay=10)
    specs = [task.prepare(post=1).spec for task in (refresh.using(key="k"), refresh.using(key=None), refresh)]
    assert [(spec.key, spec.max_delay) for spec in specs] == [("k", 10), (None, None), ("post-1", 10)]


def test_only_a_delivered_send_can_be_new() -> None:
    refresh = keyed_task(Worker())
    assert not refresh.sent(1).is_new
    with pytest.raises(NotSentYet):
        _ = refresh.using(sender=Collected()).send(1).is_new


@pytest.mark.parametrize(
    "settings",
    [
        {"key": ""},
        {"key": 0},
        {"key": lambda *_: None},
        {"key": lambda *_: ""},
        {"if_waiting": "skip"},
        {"max_delay": 1},
    ],
)
def test_a_wrong_setting_is_named(refresh: Task[..., int], settings: dict[str, Any]) -> None:
    with pytest.raises(InvalidField) as refused:
        refresh.using(**settings).send(1)
    assert refused.value.field.removeprefix("job.") in settings


def test_a_task_with_a_schedule_has_no_key() -> None:
    with pytest.raises(InvalidField, match=r"^key: "):
        keyed_task(Worker(), every=60)


def test_only_the_ends_of_a_series_of_like_sends_need_calls_of_their_own() -> None:
    edit, keep = job_pb2.Job(key="k"), job_pb2.Job(key="k", if_waiting="IF_WAITING_KEEP")
    jobs = [edit, edit, job_pb2.Job(), edit, edit, edit, keep, keep, job_pb2.Job(key="l"), edit]
    assert [*key_waves(range(len(jobs)), jobs.__getitem__)] == [[0, 2, 8], [1, 3, 4], [5], [6], [7], [9]]
