"""Handlers under a LocalCluster: where they run, in which order, and how their failures reach the test."""

import asyncio
import contextvars
import threading
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta

import pytest

from raftsched.client import (
    Context,
    ExecutionState,
    InvalidField,
    KeyWrite,
    RetryPolicy,
    Snooze,
    Worker,
    current_context,
)
from raftsched.testing import HandlerFailed, LocalCluster, work_loop
from tests.unit.testing.conftest import MONDAY
from tests.waiting import EXPIRING_MS, EXPIRING_S


@dataclass
class Signup:
    email: str


def test_a_task_is_listed_when_sent_and_runs_only_when_asked(app: Worker, cluster: LocalCluster) -> None:
    @app.task
    def welcome(user: Signup) -> str:
        return user.email.upper()

    cluster.add_worker(app)
    sent = welcome.send(Signup("ada"))
    assert cluster.sent(welcome) == [{"user": Signup("ada")}]
    assert [job.id for job in cluster.jobs()] == [sent.job_id]
    assert cluster.jobs("other") == []

    (ran,) = cluster.run_until_idle()
    assert (ran.handler, ran.job_id, ran.attempt, ran.time, ran.error) == (welcome.name, sent.job_id, 1, MONDAY, None)
    assert ran.json() == sent.result() == "ADA"
    assert cluster.client.get_execution(ran.execution_id).end_time == MONDAY
    assert cluster.run_one() is None


def test_attempts_run_one_at_a_time_in_the_clusters_order(app: Worker, cluster: LocalCluster) -> None:
    app.handler("any")(lambda _context: None)
    cluster.add_worker(app)
    ids = [cluster.client.create("any", priority=priority).id for priority in (1, 9, 5)]
    first = cluster.run_one()
    assert [ran.job_id for ran in (first, *cluster.run_until_idle()) if ran] == [ids[1], ids[2], ids[0]]


def test_a_job_waits_for_a_worker_with_its_queue_and_handler(app: Worker, cluster: LocalCluster) -> None:
    app.handler("mail")(lambda _context: None)
    cluster.add_worker(app)
    cluster.client.create("mail", queue="slow")
    cluster.client.create("unknown")
    assert cluster.run_until_idle() == []

    other = Worker(queues=["slow"])
    other.handler("mail")(lambda _context: cluster.client.create("mail") and None)
    cluster.add_worker(other)
    assert [ran.handler for ran in cluster.run_until_idle()] == ["mail", "mail"]


def test_a_blocking_handler_runs_in_the_tests_thread_without_its_variables(app: Worker, cluster: LocalCluster) -> None:
    language = contextvars.ContextVar("language", default="none")
    seen = []

    @app.handler("look")
    def look(context: Context) -> None:
        seen.append((threading.current_thread(), asyncio._get_running_loop(), language.get()))
        assert current_context() is context
        language.set("leaked")

    cluster.add_worker(app)
    language.set("test")
    for _ in range(2):
        cluster.client.create("look")
    cluster.run_until_idle()
    assert seen == [(threading.current_thread(), None, "none")] * 2
    assert language.get() == "test"


async def test_an_asynchronous_test_lends_its_loop_to_handlers(app: Worker, cluster: LocalCluster) -> None:
    loops = []

    @app.task
    def blocking() -> None:
        loops.append(asyncio._get_running_loop())

    @app.task
    async def awaited() -> None:
        loops.append(asyncio.get_running_loop())
        await blocking.using(delay=5).asend()

    cluster.add_worker(app)
    await awaited.asend()
    with pytest.raises(RuntimeError, match="arun_until_idle"):
        cluster.run_until_idle()
    assert await cluster.arun_one() is not None
    assert await cluster.arun_until_idle() == []
    assert len(await cluster.aadvance(5)) == 1
    assert loops == [asyncio.get_running_loop(), None]


def test_hooks_and_middleware_surround_handlers_on_one_loop(app: Worker, cluster: LocalCluster) -> None:
    events, loops = [], set()

    async def note(event: str) -> None:
        events.append(event)
        loops.add(asyncio.get_running_loop())

    @app.middleware
    def around(_context: Context) -> Iterator[None]:
        events.append("before")
        yield
        events.append("after")

    app.on_start(lambda: note("start"))
    app.on_stop(lambda: note("stop"))
    task = app.task(note)
    cluster.add_worker(app)
    for _ in range(2):
        task.send("task")
        cluster.run_until_idle()
    assert events == ["start", "before", "task", "after", "stop"] * 2
    assert len(loops) == 1


def test_a_failure_is_reported_and_then_raised_with_its_traceback(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("divide")
    def divide(context: Context) -> float:
        print("dividing")
        return 1 / context.json()

    cluster.add_worker(app)
    job = cluster.client.create("divide", payload=0)
    cluster.client.create("divide", payload=2)
    with pytest.raises(ZeroDivisionError, match="Attempt 1 of 'divide'") as raised:
        cluster.run_until_idle()
    assert traceback.extract_tb(raised.tb)[-1].line == "return 1 / context.json()"

    (attempt,) = cluster.client.get_execution(cluster.client.get(job.id).last_execution_id or 0).attempts
    assert (attempt.error_class, attempt.output) == ("ZeroDivisionError", "dividing\n")
    assert "in divide" in attempt.error
    assert "raftsched/testing" not in attempt.error
    assert [ran.json() for ran in cluster.run_until_idle()] == [0.5]


def test_a_result_that_cannot_be_kept_fails_as_on_a_real_worker(app: Worker, cluster: LocalCluster) -> None:
    app.handler("odd")(lambda _context: object())
    cluster.add_worker(app)
    cluster.client.create("odd")
    with pytest.raises(HandlerFailed):
        cluster.run_one()
    assert len([*cluster.client.dead_letters()]) == 1


def test_a_handler_that_overruns_its_timeout_is_cancelled(app: Worker, cluster: LocalCluster) -> None:
    @app.task(run_timeout=EXPIRING_S)
    async def hang() -> None:
        await asyncio.Event().wait()

    cluster.add_worker(app)
    hang.send()
    with pytest.raises(HandlerFailed, match=f"run timeout of {EXPIRING_MS} ms"):
        cluster.run_until_idle()


def test_a_handler_is_notified_of_a_cancel(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("quit")
    def quit_(context: Context) -> None:
        cluster.client.cancel_execution(context.execution_id)
        assert context.cancelled.wait(10)
        context.raise_if_cancelled()

    cluster.add_worker(app)
    cluster.raise_errors = False
    cluster.client.create("quit")
    (ran,) = cluster.run_until_idle()
    assert cluster.client.get_execution(ran.execution_id).state is ExecutionState.CANCELLED


def test_a_snooze_is_no_failure(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("poll")
    def poll(_context: Context) -> None:
        if cluster.now == MONDAY:
            raise Snooze(timedelta(minutes=5))

    cluster.add_worker(app)
    cluster.client.create("poll", retry=RetryPolicy(max_attempts=1))
    ran = cluster.advance(timedelta(hours=1))
    assert [(one.snoozed, one.time - MONDAY) for one in ran] == [(True, timedelta()), (False, timedelta(minutes=5))]


def test_ctrl_c_gets_through_although_errors_are_not_raised(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("interrupted")
    def interrupted(_context: Context) -> None:
        raise KeyboardInterrupt

    cluster.add_worker(app)
    cluster.raise_errors = False
    cluster.client.create("interrupted")
    with pytest.raises(KeyboardInterrupt):
        cluster.advance(60)


async def test_a_cancelled_test_cancels_its_handler_and_can_continue(app: Worker, cluster: LocalCluster) -> None:
    began = asyncio.Event()

    @app.task
    async def hang_once() -> None:
        if not began.is_set():
            began.set()
            await asyncio.Event().wait()

    cluster.add_worker(app)
    await hang_once.asend()
    running = asyncio.create_task(cluster.arun_until_idle())
    await began.wait()
    running.cancel()
    await asyncio.wait([running])
    assert [ran.error for ran in await cluster.aadvance(600)] == [None]


def test_jobs_that_send_themselves_without_end_are_stopped(
    app: Worker, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    @app.task
    def again() -> None:
        again.send()

    monkeypatch.setattr(work_loop, "MAX_ATTEMPTS_PER_INSTANT", 6)
    monkeypatch.setattr(work_loop, "_MAX_ATTEMPTS_PER_SESSION", 3)
    cluster.add_worker(app)
    again.send()
    with pytest.raises(RuntimeError, match="not idle after 6 attempts"):
        cluster.run_until_idle()


def test_misuse_is_refused_with_advice(app: Worker, cluster: LocalCluster) -> None:
    with pytest.raises(RuntimeError, match="add_worker"):
        cluster.run_until_idle()
    with pytest.raises(InvalidField, match="has no handlers"):
        cluster.add_worker(app)
    with pytest.raises(RuntimeError, match="another LocalCluster"):
        LocalCluster()

    app.handler("nested")(lambda _context: cluster.advance(1))
    cluster.add_worker(app)
    cluster.client.create("nested")
    with pytest.raises(RuntimeError, match="a handler runs"):
        cluster.run_one()
    cluster.close()
    with pytest.raises(RuntimeError, match="closed"):
        cluster.run_one()


def test_a_failure_of_the_node_reaches_the_test(
    app: Worker, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_arguments: object) -> None:
        raise OSError("the disk is broken")

    @app.handler("break")
    def break_node(_context: Context) -> None:
        monkeypatch.setattr(type(cluster._node.core.machine), "apply_entry", fail)

    cluster.add_worker(app)
    cluster.client.create("break")
    with pytest.raises(OSError, match="the disk is broken"):
        cluster.run_until_idle()


def test_only_the_first_run_claims_its_start(app: Worker, cluster: LocalCluster) -> None:
    claimed = []

    @app.handler("fax")
    def fax(context: Context) -> None:
        claimed.append(context.claim_start())
        if claimed[-1]:
            raise Snooze(timedelta(days=2))

    cluster.add_worker(app)
    cluster.client.create("fax")
    cluster.advance(timedelta(days=3))
    assert claimed == [True, False]


def test_a_worker_follows_its_reconfiguration(app: Worker, cluster: LocalCluster) -> None:
    app.handler("any")(lambda _context: None)
    cluster.add_worker(app)
    cluster.client.create("any", queue="later")
    app.reconfigure(queues=["later"], concurrency=0)
    assert cluster.run_until_idle() == []
    app.reconfigure(concurrency=1)
    assert len(cluster.run_until_idle()) == 1


def test_a_handler_finds_a_put_key_done_until_it_expires(app: Worker, cluster: LocalCluster) -> None:
    seen = []

    @app.handler("ship")
    def ship(context: Context) -> None:
        value = context.get_key("order-7")
        with context.dedup("order-7") as once:
            seen.append((value, once.done))

    cluster.add_worker(app)
    cluster.client.put_keys({"order-7": b"refunded"}, keep=timedelta(days=30))
    for days in (29, 31):
        cluster.client.create("ship", delay=timedelta(days=days))
    cluster.advance(timedelta(days=32))
    assert seen == [(b"refunded", True), (None, False)]


def test_a_task_that_starts_at_most_once_runs(app: Worker, cluster: LocalCluster) -> None:
    @app.task(at_most_once=True, at_most_once_grace=1)
    def fax() -> str:
        return "sent"

    cluster.add_worker(app)
    sent = fax.send()
    cluster.run_until_idle()
    assert sent.result() == "sent"


def test_keys_and_sets_expire_in_an_idle_cluster(app: Worker, cluster: LocalCluster) -> None:
    app.handler("unused")(lambda _context: None)
    cluster.add_worker(app)
    client = cluster.client
    for read in (lambda: client.get_key("k"), lambda: client.read_keys(["k"]), lambda: [*client.set_members("s")]):
        client.write_keys([KeyWrite.put("k", b"v", keep=1, join="s")])
        assert read()
        cluster.advance(timedelta(seconds=1))
        assert not read()
