"""A job with an unknown field or choice waits for a newer worker, and an async task runs under a plain decorator."""

import asyncio
import functools
import threading
from collections.abc import Callable
from datetime import timedelta
from enum import Enum
from typing import Annotated, Any, Literal

import pytest
from pydantic import BaseModel, Field

from raftsched.client import App, Context, JobFailed, JobState, current_context
from raftsched.testing import LocalCluster


class OldParcel(BaseModel):
    order: int


class Parcel(OldParcel):
    gift: bool = False


@pytest.mark.parametrize("late_s", [0, 86_400])
@pytest.mark.parametrize("at_most_once", [False, True])
def test_an_unknown_field_waits_an_hour_from_the_first_refusal(late_s: int, at_most_once: bool) -> None:
    old = App()

    @old.task(name="pack", at_most_once=at_most_once)
    def pack(parcel: OldParcel) -> None:
        raise AssertionError(parcel)

    def waits_an_hour() -> int:
        cluster.advance(59 * 60)
        waiting = cluster.client.get_execution(cluster.client.get(job.id).last_execution_id)
        assert (waiting.state.name, len(waiting.attempts)) == ("SNOOZED", 2)
        assert waiting.retry_time == waiting.attempts[-1].lease_time + timedelta(minutes=1)
        assert "parcel.gift: there is no such parameter or field" in cluster.client.explain(job.id).summary
        cluster.advance(2 * 60)
        with pytest.raises(JobFailed, match=r"parcel\.gift"):
            pack.sent(job.id).result(0)
        dead = cluster.client.get_execution(waiting.id)
        assert (dead.state.name, dead.error_class) == ("DEAD_LETTER", "raftsched.UnknownField")
        return dead.id

    with LocalCluster(old, raise_errors=False) as cluster:
        cluster.client.pause_queue("default")
        job = cluster.client.create("pack", payload={"parcel": Parcel(order=7).model_dump()})
        cluster.advance(late_s)
        cluster.client.resume_queue("default")
        cluster.client.replay([waits_an_hour()])
        waits_an_hour()


OldCarrier = Enum("OldCarrier", {"POST": "post"})
Carrier = Enum("Carrier", {"POST": "post", "DRONE": "drone"})


class Card(BaseModel):
    kind: Literal["card"] = "card"


class Bank(BaseModel):
    kind: Literal["bank"] = "bank"


class Cash(BaseModel):
    kind: Literal["cash"] = "cash"


class ClosedParcel(OldParcel, extra="forbid"): ...


class Rollout:
    """A flow that gets a value of the type `new`, on a worker whose type is `known`. It refunds after any error."""

    def __init__(self, known: Any, new: Any, value: Any) -> None:
        self.known, self.new, self.value = known, new, value
        self.seen: list[Any] = []
        self.has_run = False

    def returning(self, annotation: Any) -> Callable[[], Any]:
        def function() -> Any:
            return self.value

        function.__annotations__ = {"return": annotation}
        return function

    def step(self, ctx: Context) -> Any:
        annotation, self.has_run = self.known if self.has_run else self.new, True
        value = ctx.step("choose", self.returning(annotation))
        ctx.sleep(1)
        return value

    def signal(self, ctx: Context) -> Any:
        return ctx.wait(signal="chosen", kind=self.known)

    def child(self, ctx: Context) -> Any:
        choose = App().task(name="choose")(self.returning(self.known))
        children = ctx.spawn([choose.prepare()])
        ctx.wait()
        return next(children.results())

    def start(self, cluster: LocalCluster, read: Callable[[Context], Any]) -> int:
        app = App()
        app.task(name="choose")(self.returning(self.new))

        @app.handler("flow")
        def flow(ctx: Context) -> None:
            try:
                self.seen.append(read(ctx))
            except Exception:  # noqa: BLE001 - as applications do
                ctx.step("refund", self.seen.append, "refund")

        cluster.add_worker(app)
        job_id = cluster.client.create("flow").id
        cluster.client.signal(job_id, "chosen", self.value)
        cluster.advance(60)
        return cluster.client.get(job_id).last_execution_id


ADDITIONS = pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        (OldCarrier, Carrier, Carrier.DRONE),
        (Literal["post"], Literal["post", "drone"], "drone"),
        (Card | Bank | None, Card | Bank | Cash | None, Cash()),
        (Annotated[Card | Bank, Field(discriminator="kind")], Card | Bank | Cash, Cash()),
        (ClosedParcel, Parcel, Parcel(order=7, gift=True)),
    ],
    ids=["enum", "literal", "union", "tagged union", "forbidden field"],
)


@ADDITIONS
@pytest.mark.parametrize("at_most_once", [False, True])
def test_a_new_choice_in_a_payload_waits(old: Any, new: Any, value: Any, at_most_once: bool) -> None:
    def task_in(app: App, annotation: Any) -> Any:
        def ship(_how: Any) -> None: ...

        ship.__annotations__ = {"_how": annotation}
        return app.task(name="ship", at_most_once=at_most_once)(ship)

    task_in(worker := App(), old)
    with LocalCluster(worker, raise_errors=False) as cluster:
        job = cluster.client.create_spec(task_in(App(), new).prepare(value).spec)
        cluster.advance(60)
        waiting = cluster.client.get_execution(cluster.client.get(job.id).last_execution_id)
        assert (waiting.state.name, waiting.attempts[-1].error_class) == ("SNOOZED", "raftsched.UnknownField")


@ADDITIONS
@pytest.mark.parametrize("way", ["step", "child"])
def test_a_flow_leaves_a_new_choice_to_newer_code(old: Any, new: Any, value: Any, way: str) -> None:
    rollout = Rollout(old, new, value)
    with LocalCluster(raise_errors=False) as cluster:
        execution_id = rollout.start(cluster, getattr(rollout, way))
        assert (cluster.client.get_execution(execution_id).state.name, rollout.seen) == ("SNOOZED", [])
        rollout.known = new
        cluster.advance(60)
        assert (cluster.client.get_execution(execution_id).state.name, rollout.seen) == ("SUCCEEDED", [value])


def test_a_handler_can_catch_a_signal_with_a_mistyped_choice() -> None:
    rollout = Rollout(OldCarrier, str, "psot")
    with LocalCluster(raise_errors=False) as cluster:
        ended = cluster.client.get_execution(rollout.start(cluster, rollout.signal))
        assert (ended.state.name, rollout.seen) == ("SUCCEEDED", ["refund"])


def test_an_unreadable_result_of_a_child_starts_no_compensation() -> None:
    rollout = Rollout(int, str, "seven")
    with LocalCluster(raise_errors=False) as cluster:
        ended = cluster.client.get_execution(rollout.start(cluster, rollout.child))
        assert (ended.state.name, rollout.seen) == ("DEAD_LETTER", [])
        assert "the result of child 0" in ended.error


def test_the_wait_for_newer_code_repeats_no_send() -> None:
    rollout = Rollout(OldCarrier, Carrier, Carrier.DRONE)

    def send_and_read(ctx: Context) -> Any:
        choose = App().task(name="choose")(rollout.returning(OldCarrier))
        children = ctx.spawn([choose.prepare()])
        ctx.wait()
        cluster.client.create("receipt")
        return next(children.results())

    with LocalCluster(raise_errors=False) as cluster:
        ended = cluster.client.get_execution(rollout.start(cluster, send_and_read))
        assert (ended.state.name, len(cluster.jobs("receipt"))) == ("DEAD_LETTER", 1)


def passing_on(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


def running_it(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return asyncio.run(function(*args, **kwargs))

    return wrapper


@pytest.mark.parametrize(("decorator", "inline"), [(passing_on, False), (passing_on, True), (running_it, False)])
def test_an_async_function_runs_under_a_plain_decorator(decorator: Callable[..., Any], inline: bool) -> None:
    app, steps = App(), list[int]()

    async def note(number: int) -> int:
        steps.append(number)
        return number

    @app.task(name="add", inline=inline)
    @decorator
    async def add(a: int, b: int) -> int:
        total: int = await current_context().astep("note", note, a + b)
        await current_context().asleep(60)
        return total

    @app.handler("name", inline=inline)
    @decorator
    async def name(context: Context) -> str:
        return context.handler

    with LocalCluster(app) as cluster:
        sent, job = add.send(1, 2), cluster.client.create("name")
        cluster.advance(120)
        assert (sent.result(0), steps, cluster.client.get(job.id).state) == (3, [3], JobState.SUCCEEDED)


def test_a_run_timeout_cancels_a_decorated_coroutine() -> None:
    app, cancelled = App(), threading.Event()

    @app.task(name="hang", run_timeout=2)
    @passing_on
    async def hang() -> None:
        try:
            await asyncio.Future()
        finally:
            cancelled.set()

    with LocalCluster(app, raise_errors=False) as cluster:
        hang.send()
        (ran,) = cluster.advance(0)
        assert (cancelled.is_set(), "run timeout" in str(ran.error)) == (True, True)
