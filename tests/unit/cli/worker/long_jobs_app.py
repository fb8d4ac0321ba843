"""An application with long jobs and leaking handlers, for test_lifecycle.py."""

import asyncio
import atexit
import os
import threading
import time
from pathlib import Path

from raftsched.client import Context, Snooze, Worker, current_context

app = Worker(processes=1)
leaked: list[bytes] = []


def snooze_at_drain(context: Context) -> None:
    context.progress("waiting")
    context.progress(context.draining.wait())
    raise Snooze(0)


app.handler("thread")(snooze_at_drain)
app.handler("process", process=True)(snooze_at_drain)


@app.task(name="async")
async def async_task() -> None:
    context = current_context()
    context.progress("waiting")
    context.progress(await context.draining.await_())
    raise Snooze(0)


@app.handler("endless.async")
async def endless_async(context: Context) -> None:
    print("begun")
    context.progress("waiting")
    try:
        await asyncio.Event().wait()
    finally:
        context.progress("cleaned up")


def endless(context: Context) -> None:
    print("begun")
    context.progress("waiting")
    threading.Event().wait()


app.handler("endless.thread")(endless)
app.handler("endless.process", process=True)(endless)


@app.handler("leak", process=True, keep_success_output=True)
def leak(context: Context) -> int:
    print("leaking")
    leaked.append(b"x" * (context.json() << 20))
    return os.getpid()


@app.handler("flush_at_exit", process=True)
def flush_at_exit(context: Context) -> None:
    @atexit.register
    def flush_slowly() -> None:
        time.sleep(0.2)
        Path(context.payload.decode()).touch()

    context.progress("waiting")
    context.draining.wait()
