"""The suite's program in Python."""

import asyncio
import os
import sys
from pathlib import Path

from raftsched.client import Context, PermanentError, RaftschedError, RetryAfter, Snooze, Worker

app = Worker(queues=["conformance"], concurrency=4, grace=int(os.environ.get("GRACE_MS", "60000")) / 1000)


class Declined(Exception):
    __module__ = "app"


def say(*words: object) -> None:
    os.write(sys.stdout.fileno(), " ".join(map(str, words)).encode() + b"\n")


def handler(function):
    async def announced(context: Context, payload: bytes) -> object:
        say("begin", context.execution_id)
        return await function(context, payload)

    return app.handler(function.__name__)(announced)


@handler
async def echo(_context: Context, payload: bytes) -> bytes:
    return payload


@handler
async def zeros(_context: Context, payload: bytes) -> bytes:
    return bytes(int(payload))


@handler
async def add(context: Context, _payload: bytes) -> dict[str, int]:
    return {"sum": context.json()["a"] + context.json()["b"]}


@handler
async def describe(context: Context, _payload: bytes) -> str:
    return f"{context.idempotency_key} {context.attempt} {context.token}"


@handler
async def hold(context: Context, payload: bytes) -> None:
    context.progress(3, total=10, message="holding")
    try:
        while not await asyncio.to_thread(Path(payload.decode()).exists):  # noqa: ASYNC110 - another process makes it
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        say("stopped", context.execution_id, context.stop_reason)
        raise


@handler
async def fail(_context: Context, payload: bytes) -> None:
    raise {
        b"plain": Declined("declined"),
        b"permanent": PermanentError("declined"),
        b"later": RetryAfter(90, "declined"),
        b"snooze": Snooze(60),
        b"crash": TypeError("declined \ud800"),
    }[payload]


@handler
async def resume(context: Context, _payload: bytes) -> object:
    if context.last_progress is not None:
        return context.last_progress.value
    context.progress({"cursor": 7})
    raise RetryAfter(0)


@handler
async def follow(context: Context, payload: bytes) -> bytes:
    return await context.upstream_result(payload.decode()) + b"!"


@handler
async def once(context: Context, _payload: bytes) -> bytes:
    order = context.json()
    async with context.dedup(order["key"]) as claim:
        if not claim.done:
            say("effect", claim.key)
            await asyncio.sleep(order["ms"] / 1000)
            claim.result = f"python/{context.token}".encode()
    say("saw", claim.key, claim.result.decode())
    if context.attempt <= order["failures"]:
        raise RetryAfter(0)
    return claim.result


if __name__ == "__main__":
    try:
        app.run()
    except RaftschedError as error:
        say("error", error.reason)
        sys.exit(1)
