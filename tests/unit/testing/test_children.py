"""Handlers spawn, wait and remember steps, against a real node whose clock the test controls."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from datetime import date, timedelta
from typing import Any

import pytest

from raftsched.client import (
    LONG_RETRY,
    App,
    ChildCounts,
    Context,
    InvalidField,
    JobSpec,
    JobState,
    PermanentError,
    RetryPolicy,
    SignalConflict,
    Waiting,
    WaitTimeout,
    Worker,
    current_context,
)
from raftsched.client.attempt import children, family
from raftsched.model.errors import DisksNearlyFull
from raftsched.node.core import Core
from raftsched.testing import LocalCluster
from tests.unit.pages import ROOT, code_blocks

# No worker serves this queue, so the job never ends.
ENDLESS = JobSpec("endless", queue="nobody")
Start = Callable[..., int]


@pytest.fixture
def start(app: Worker, cluster: LocalCluster) -> Start:
    """Creates a job for a parent's handler, runs the cluster until it is idle, and returns the job's id."""

    @app.handler("invert")
    def invert(context: Context) -> float:
        if not context.json():
            raise PermanentError("zero has no inverse")
        return 1 / context.json()

    def start(parent: Callable[[Context], Any]) -> int:
        app.handler("parent")(parent)
        cluster.add_worker(app)
        cluster.raise_errors = False
        job = cluster.client.create("parent")
        cluster.run_until_idle()
        return job.id

    return start


def inverses(*numbers: int) -> list[JobSpec]:
    return [JobSpec("invert", payload=number) for number in numbers]


@pytest.mark.suite("long")
def test_the_tasks_of_the_manual_work(cluster: LocalCluster) -> None:
    app = App()
    names: dict[str, Any] = {**globals(), "app": app, "LONG_RETRY": LONG_RETRY, "RetryPolicy": RetryPolicy}
    for page in ("flows.md", "steps.md"):
        for block in code_blocks(ROOT / "docs" / page, "python"):
            exec(block, names)
    cluster.add_worker(app)
    mail = names["intake"].send(1)
    intake, consume = names["intake"].name, names["consume"].name
    runs = cluster.run_until_idle()
    # The parent waits, its two children run, and the parent runs again. The wait uses up no attempt.
    assert [ran.handler for ran in runs] == [intake, consume, consume, intake]
    assert [ran.snoozed for ran in runs] == [True, False, False, False]
    assert {ran.attempt for ran in runs} == {1}
    assert mail.result() == 19

    tree, paid, overdue = names["crawl"].send(2), names["checkout"].send(1), names["checkout"].send(2)
    cluster.advance(timedelta(days=13))
    assert next(cluster.client.executions(paid.job_id)).waiting == Waiting(signal="paid", returned=False)
    cluster.client.signal(paid.job_id, "paid", {"method": "card"})
    cluster.advance(timedelta(days=1))
    assert (tree.result(), paid.result(), overdue.result()) == (7, "invoice-1 was paid by card", "invoice-2 is overdue")

    onboarding, answer = names["onboard"].send(1), names["answer"].send(7)
    cluster.advance(timedelta(days=3))
    assert (onboarding.result(), answer.result()) == (None, "a draft for ticket 7")


def test_results_are_typed_and_ordered_and_only_the_first_complete_list_counts(
    app: Worker, cluster: LocalCluster, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(family, "PAGE_JOBS", 2)
    monkeypatch.setattr(children, "_PAGE_SIZE", 2)
    months, results = [], []

    @app.task
    def day(month: int, number: int) -> date:
        return date(2025, month, number)

    def calls() -> Iterator[Any]:
        months.append(month := len(months) + 1)
        yield from (day.using(priority=number).prepare(month, number) for number in range(1, 6))
        if month == 1:
            raise ConnectionError

    def parent(ctx: Context) -> None:
        try:
            parts = ctx.spawn(calls())
        except ConnectionError:
            parts = ctx.spawn(calls())
        ctx.wait()
        results.extend(parts.results())

    job = cluster.client.get(start(parent))
    assert (months, results) == ([1, 2], [date(2025, 2, number) for number in range(1, 6)])
    assert job.children == ChildCounts(total=5, unfinished=0, succeeded=5, failed=0)
    assert [one.parent.job_id for one in cluster.jobs(day)] == [job.id] * 5
    listed = cluster.client.children(job.last_execution_id, page_size=2)
    assert [one.job_id for one in listed] == [one.id for one in cluster.client.list(parent_job_id=job.id)]


def test_a_parent_reads_the_first_failure_and_cancels_the_rest(cluster: LocalCluster, start: Start) -> None:
    async def parent(ctx: Context) -> object:
        parts = await ctx.aspawn([*inverses(2, 0), ENDLESS])
        await ctx.await_(fail_fast=True, allow_failures=True)
        await parts.acancel()
        await ctx.await_(allow_failures=True)
        failed = [(one.position, one.state, "no inverse" in one.error) async for one in await parts.afailed()]
        return failed, [result async for result in parts.aresults(skip_failed=True)]

    assert cluster.client.wait_value(start(parent)) == [[[1, "DEAD_LETTER", True], [2, "CANCELLED", False]], [0.5]]


def test_a_wait_before_the_first_spawn_never_covers_that_spawn(cluster: LocalCluster, start: Start) -> None:
    def parent(ctx: Context) -> None:
        ctx.wait()
        parts = ctx.spawn([ENDLESS])
        with contextlib.suppress(WaitTimeout):
            ctx.wait(timeout=60)
        parts.cancel()

    job = start(parent)
    cluster.advance(60)
    assert cluster.client.get(job).state == JobState.SUCCEEDED


def cancels_a_stage(ctx: Context) -> None:
    parts = ctx.spawn([*inverses(0), ENDLESS])
    ctx.wait(fail_fast=True, allow_failures=True)
    parts.cancel()
    ctx.spawn([ENDLESS], "second")
    ctx.wait(timeout=60)


def tolerates_a_failed_stage(ctx: Context) -> None:
    ctx.spawn(inverses(0))
    ctx.wait(fail_fast=True, allow_failures=True)
    ctx.spawn([ENDLESS], "second")
    ctx.wait(fail_fast=True, timeout=60)


def outlasts_its_children(ctx: Context) -> None:
    ctx.spawn([*inverses(0), JobSpec("invert", payload=1, delay=30)])
    ctx.wait(fail_fast=True, allow_failures=True)
    try:
        ctx.wait(timeout=10, allow_failures=True)
    except WaitTimeout:
        ctx.wait(signal="never", timeout=50)


@pytest.mark.parametrize("parent", [cancels_a_stage, tolerates_a_failed_stage, outlasts_its_children])
def test_every_run_reaches_the_same_wait_with_the_same_deadline(
    cluster: LocalCluster, start: Start, parent: Callable[[Context], None]
) -> None:
    job = start(parent)
    cluster.advance(59)
    assert cluster.client.get(job).state == JobState.ACTIVE
    cluster.advance(1)
    assert next(cluster.client.executions(job)).error_class == "raftsched.WaitTimeout"


def test_a_signal_counts_until_the_run_after_the_deadline(cluster: LocalCluster, start: Start) -> None:
    deadline = cluster.now + timedelta(seconds=60)
    job = start(lambda ctx: ctx.wait(signal="paid", timeout=deadline - cluster.now))
    cluster.jump(120)
    cluster.client.signal(job, "paid", 7)
    cluster.run_until_idle()
    assert cluster.client.wait_value(job) == 7


def test_full_disks_cost_a_parent_no_attempt(cluster: LocalCluster, start: Start) -> None:
    freed = cluster.now + timedelta(minutes=3)

    def parent(ctx: Context) -> int:
        with pytest.MonkeyPatch.context() as patch:
            if cluster.now < freed:
                patch.setattr(Core, "refusal_of_work", lambda _core: DisksNearlyFull())
            ctx.spawn(inverses(1))
        return ctx.attempt

    job = start(parent)
    assert not cluster.jobs("invert")
    cluster.advance(freed)
    assert cluster.client.wait_value(job) == 1


def test_steps_and_timeouts_are_remembered_through_long_waits(cluster: LocalCluster, start: Start) -> None:
    reminders: list[date] = []

    def remind(_not_json: Context) -> "date":
        reminders.append(cluster.now.date())
        return reminders[-1]

    def parent(ctx: Context) -> object:
        for number in range(5):
            assert ctx.step(f"remind-{number}", remind, ctx) == reminders[number]
            with contextlib.suppress(WaitTimeout):
                return ctx.wait(signal="paid", timeout=timedelta(days=5))
        return None

    job = start(parent)
    cluster.advance(timedelta(days=11))
    assert [cluster.client.signal(job, "paid", b"\xff") for _ in range(2)] == [True, False]
    with pytest.raises(SignalConflict):
        cluster.client.signal(job, "paid", "other")
    with pytest.raises(InvalidField, match="value: "):
        cluster.client.signal(job, "large", "x" * 70_000)
    cluster.run_until_idle()
    assert cluster.client.wait_value(job) == b"\xff"
    assert reminders == [date(2025, 3, 24), date(2025, 3, 29), date(2025, 4, 3)]


def test_a_replay_keeps_steps_and_successful_children(app: Worker, cluster: LocalCluster, start: Start) -> None:
    calls: list[str] = []

    @app.task
    def flaky(name: str) -> str:
        calls.append(name)
        if calls == ["step", "a", "b"]:
            raise PermanentError("not yet")
        return name

    def parent(ctx: Context) -> str:
        ctx.step("first", calls.append, "step")
        parts = ctx.spawn(map(flaky.prepare, "ab"))
        ctx.wait()
        return "".join(parts.results())

    (dead,) = cluster.client.executions(job := start(parent))
    assert (dead.state, dead.error_class, "not yet" in dead.error) == ("DEAD_LETTER", "raftsched.ChildFailed", True)
    cluster.client.replay([dead.id])
    cluster.run_until_idle()
    assert (cluster.client.wait_value(job), calls) == ("ab", ["step", "a", "b", "b"])


def test_a_task_is_spawned_into_the_namespace_of_its_parent(app: Worker, cluster: LocalCluster) -> None:
    @app.task(name="nest")
    def nest(depth: int) -> None:
        current_context().spawn([nest.prepare(0)] * depth)

    app.namespace = "*"
    cluster.add_worker(app)
    cluster.client.create("nest", payload={"depth": 1}, namespace="other")
    assert len(cluster.run_until_idle()) == 2
    assert [(job.namespace, job.state) for job in cluster.jobs()] == [("other", JobState.SUCCEEDED)] * 2


async def blocks_the_loop(ctx: Context) -> None:
    ctx.spawn([])


async def waits_twice_at_once(ctx: Context) -> None:
    waits = (ctx.await_(signal=name, timeout=0) for name in "ab")
    raise (await asyncio.gather(*waits, return_exceptions=True))[1]


MISTAKES: dict[str, Callable[[Context], Any]] = {
    "give each its own key": lambda ctx: [ctx.spawn([]) for _ in range(2)],
    "give each its own name": lambda ctx: [ctx.step("a", int) for _ in range(2)],
    "a step cannot spawn": lambda ctx: ctx.step("a", lambda: ctx.spawn([])),
    "a step cannot wait": lambda ctx: ctx.step("a", lambda: ctx.wait(signal="a")),
    "type object that cannot be stored as JSON": lambda ctx: ctx.step("a", object),
    "name: must be a string": lambda ctx: ctx.step("", int),
    "put a single call in a list": lambda ctx: ctx.spawn(ENDLESS),
    "give task.prepare": lambda ctx: ctx.spawn([1]),
    "jobs[3].name": lambda ctx: ctx.spawn([*inverses(1, 2, 3), JobSpec("invert", name="named")]),
    "Child 0 is unfinished": lambda ctx: [*ctx.spawn([ENDLESS]).results()],
    "1 of 1 children has timed out": lambda ctx: (ctx.spawn([ENDLESS]), ctx.wait(timeout=0)),
    "timeout: 'soon'": lambda ctx: ctx.wait(timeout="soon"),
    "signal: must not be empty": lambda ctx: ctx.wait(signal=""),
    "twin with the prefix a": blocks_the_loop,
    "call them in turn": waits_twice_at_once,
}


def test_a_mistake_is_explained_and_not_retried(
    app: Worker, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(family, "PAGE_JOBS", 2)
    jobs = {}
    for number, (message, handler) in enumerate(MISTAKES.items()):
        app.handler(f"mistake-{number}")(handler)
        jobs[message] = cluster.client.create(f"mistake-{number}").id
    cluster.add_worker(app)
    cluster.raise_errors = False
    cluster.run_until_idle()
    for message, job in jobs.items():
        (execution,) = cluster.client.executions(job)
        assert message in execution.error.splitlines()[0]
        assert execution.state == "DEAD_LETTER", message
    assert not cluster.jobs("invert")
