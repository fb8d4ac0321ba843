"""The tasks of test_worker_children.py. A handler's process imports this module, and need not import pytest."""

import asyncio
import os
from datetime import date

from raftsched.client import RetryPolicy, Suspended, Worker, current_context

app = Worker()


@app.task
def day(number: int) -> date:
    return date(2025, 1, number)


def blocking(ending: str) -> int:
    ctx = current_context()
    first = ctx.step("first", day, 1)
    parts = ctx.spawn(day.using(queue=ctx.queue).prepare(number) for number in (2, 3))
    try:
        ctx.wait()
    except Exception:  # noqa: BLE001 - a wait must pass it
        return -1
    except Suspended:
        if ending == "return":
            return -1
        if ending == "error":
            raise ValueError from None
        if ending == "spawn":
            ctx.spawn([day.prepare(4)], key="late")
        if ending == "cancel":
            parts.cancel()
        if ending == "exit":
            os._exit(1)
        raise
    return first.day + sum(result.day for result in parts.results())


async def in_a_group(ending: str) -> int:
    ctx = current_context()
    parts = await ctx.aspawn(day.using(queue=ctx.queue).prepare(number) for number in (2, 4))
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(ctx.await_())
    except BaseExceptionGroup:
        if ending == "return":
            return -1
        raise
    return sum([result.day async for result in parts.aresults()])


def stages() -> None:
    """Fails after each new step."""
    called: list[str] = []
    for name in "ab":
        current_context().step(name, called.append, name)
        if called:
            raise ConnectionError


def returns_early() -> None:
    if current_context().attempt == 1:
        stages()


def sleeps_and_gives_up() -> None:
    ctx = current_context()
    ctx.sleep(0.05)
    ctx.with_retry(RetryPolicy(max_attempts=2, initial_backoff=0.05)).step("parse", int, "x")
