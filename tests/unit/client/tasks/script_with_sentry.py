"""Produces every kind of dead letter, and prints Sentry's events. It is a script because Sentry patches its process."""

import asyncio
import json
import logging
import sys
import time

import sentry_sdk
from sentry_sdk.envelope import Envelope
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

from raftsched.client import JobFailed, PermanentError, RetryPolicy, Snooze, Worker, current_context
from raftsched.client.worker.threads import DaemonExecutor

TOKEN = "canary-token-0123456789"
app = Worker(queues=["sentry"], processes=2, grace=0, token=TOKEN)
TWICE = RetryPolicy(max_attempts=2, initial_backoff=0.01)
ONCE = RetryPolicy(max_attempts=1)
NOT_AFTER_TIMEOUT = RetryPolicy(non_retryable_errors=("raftsched.RunTimeout",))
FLOOD = 25


class Printing(Transport):
    def capture_envelope(self, envelope: Envelope) -> None:
        if (event := envelope.get_event()) is not None:
            print(json.dumps(event))


def start_sentry(*integrations: LoggingIntegration) -> None:
    # Sentry imports every installed framework to integrate with it, which is slow. One setup with that is enough.
    sentry_sdk.init(
        "http://key@localhost/1",
        transport=Printing,
        integrations=integrations,
        auto_enabling_integrations="plain" in sys.argv,
    )


def introduce() -> None:
    """Gives Sentry the job's id in every way that an event can carry it, and the worker's token."""
    job = str(current_context().job_id)
    sentry_sdk.set_user({"id": job})
    sentry_sdk.set_tag(f"job-{job}", "isolation scope")
    sentry_sdk.Scope.get_current_scope().set_extra(f"job-{job}", "current scope")
    sentry_sdk.set_context("login", {"object": OSError(TOKEN), TOKEN: [TOKEN.encode()]})
    logging.getLogger("shop").warning("job-%s", job)


def work(hangs: bool, token: str = TOKEN) -> None:
    if hangs:
        time.sleep(600)
    try:
        {}[token]
    except KeyError as error:
        raise ValueError("no key") from error


@app.task(name="thread", retry=TWICE)
def in_thread(hangs: bool = False) -> None:
    introduce()
    work(hangs)


@app.task(name="process", retry=TWICE, process=True)
def in_process(hangs: bool = False) -> None:
    introduce()
    work(hangs)


@app.task(name="async", retry=TWICE)
async def on_loop(hangs: bool = False) -> None:
    introduce()
    await asyncio.sleep(600 if hangs else 0)
    # The executor's threads serve all attempts.
    tag = f"pooled-job-{current_context().job_id}"
    await asyncio.get_running_loop().run_in_executor(None, sentry_sdk.set_tag, tag, "executor")
    work(False)


@app.task(name="permanent", inline=True)
def permanent() -> None:
    introduce()
    raise PermanentError("no use")


@app.task(name="recovers", retry=TWICE)
async def recovers() -> None:
    if current_context().attempt == 1:
        raise OSError("not yet")
    if not snoozed:
        snoozed.append(True)
        raise Snooze(0)


snoozed: list[bool] = []

if __name__ == "__mp_main__" and "errors" in sys.argv:
    # Sentry is active in the handlers' processes in one setup, and only imported in the other.
    start_sentry(LoggingIntegration())


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(DaemonExecutor(0))
    serving = asyncio.create_task(app.serve())
    await (await recovers.asend()).aresult()
    tasks = (in_thread, in_process, on_loop)
    calls = [
        *(task.prepare() for task in tasks),
        *(task.using(run_timeout=1, retry=ONCE).prepare(hangs=True) for task in tasks),
        on_loop.using(retry=RetryPolicy(non_retryable_errors=("ValueError",))).prepare(),
        on_loop.using(retry=RetryPolicy(initial_backoff=60, max_elapsed=1)).prepare(),
        on_loop.using(run_timeout=1, retry=NOT_AFTER_TIMEOUT).prepare(hangs=True),
        *[permanent.prepare()] * FLOOD,
    ]
    sent = await app.asend_many(calls)
    ends = await asyncio.gather(*(one.aresult() for one in sent), return_exceptions=True)
    assert all(isinstance(end, JobFailed) for end in ends), ends
    while app.stats.running > 1:  # noqa: ASYNC110 - the cluster may time out a handler before its worker does
        await asyncio.sleep(0.01)
    app.stop()
    await serving
    print(json.dumps([one.job_id for one in sent]))


if __name__ == "__main__":
    logging.basicConfig(format="%(levelname)s %(message)s")
    # Before release 3, sentry-sdk sent an event for each ERROR record by default.
    integrations = [LoggingIntegration(event_level=logging.ERROR)] if "errors" in sys.argv else []
    start_sentry(*integrations)
    sentry_sdk.set_tag("service", "shop")
    asyncio.run(main())
