"""The worker of test_cleanup_order.py. A flow logs its effects in a directory, and charges until `go` exists there."""

import asyncio
import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftsched import App, current_context
from raftsched.client import PermanentError, RetryPolicy
from tests.waiting import DEADLINE_S, until

app = App(name="shop")


def log(place: str, effect: str) -> None:
    with Path(place, "log").open("a") as file:
        print(effect, file=file)


def charge(place: str) -> None:
    if Path(place, "go").exists():
        raise PermanentError("this job has only replaced the flow under test")
    log(place, "begun")
    assert current_context().cancelled.wait(DEADLINE_S)
    log(place, "stopped")
    until(Path(place, "go").exists, "the test lets the charge end")
    log(place, "charged")


async def decline(place: str) -> None:
    until_begun = functools.partial(until, Path(place, "log").exists, "the charge has begun")
    await asyncio.to_thread(until_begun)
    raise ConnectionError


def passing_on(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return call


@app.task(name="refund")
def refund(place: str) -> None:
    log(place, "refunded")


async def order(place: str, named_in: str) -> None:
    ctx = current_context()
    if named_in in ("this run", "an earlier run", "an earlier round"):
        await ctx.aon_cancel("refund", refund.prepare(place))
    if named_in == "an earlier run":
        await ctx.asleep(0.001)
    if named_in == "an earlier round":
        await ctx.acontinue_as_new(TASKS[ctx.handler].prepare(place, "the last round"))
    try:
        await ctx.astep("charge", asyncio.to_thread, charge, place)
    except asyncio.CancelledError:
        log(place, "cut off")
        raise
    await asyncio.sleep(DEADLINE_S)


async def order_in_group(place: str) -> None:
    ctx = current_context()
    await ctx.aon_cancel("refund", refund.prepare(place))
    async with asyncio.TaskGroup() as group:
        group.create_task(ctx.astep("charge", asyncio.to_thread, charge, place))
        group.create_task(ctx.with_retry(RetryPolicy(initial_backoff=3_600)).astep("reserve", decline, place))


@app.task(name="process", process=True)
def order_in_process(place: str, named_in: str) -> None:
    ctx = current_context()
    if named_in in ("this run", "an earlier round"):
        ctx.on_cancel("refund", refund.prepare(place))
    if named_in == "an earlier round":
        ctx.continue_as_new(order_in_process.prepare(place, "the last round"))
    ctx.step("charge", charge, place)
    until(lambda: False, "the process is killed", deadline_s=10 * DEADLINE_S)


@app.task(name="loop")
def loop(place: str, is_waiting: bool) -> None:
    ctx = current_context()
    ctx.on_cancel("refund", refund.prepare(place))
    ctx.step("charge", charge, place)
    if is_waiting:
        ctx.wait(signal="shipped")
    ctx.continue_as_new(loop.prepare(place, is_waiting))


TASKS: dict[str, Any] = {
    "async": app.task(name="async")(order),
    "decorated": app.task(name="decorated")(passing_on(order)),
    "group": app.task(name="group")(order_in_group),
    "process": order_in_process,
}
