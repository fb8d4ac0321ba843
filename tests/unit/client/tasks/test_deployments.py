"""A job with an unknown field waits for a newer worker, and an async task runs under a plain decorator."""

import asyncio
import functools
import threading
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from pydantic import BaseModel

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
