"""The worker application of `raftsched demo`. Every handler first appends its run to the workers' log."""

import os
from pathlib import Path

from raftsched.cli.local import demo_record
from raftsched.cli.local.demo_jobs import (
    DOOMED_HANDLER,
    FLAKY_FAILURES,
    FLAKY_HANDLER,
    NAMESPACE,
    ONCE_HANDLER,
    TICK_HANDLER,
)
from raftsched.client import App, Context

# The demo gives the real addresses on the command line.
app = App(["127.0.0.1:7101"], namespace=NAMESPACE)


@app.handler(ONCE_HANDLER)
async def once(context: Context, _payload: bytes) -> None:
    """Handles a one-off job, and succeeds."""
    _log_run(context)


@app.handler(TICK_HANDLER)
async def tick(context: Context, _payload: bytes) -> None:
    """Handles a tick of a cron job, and succeeds."""
    _log_run(context)


@app.handler(FLAKY_HANDLER)
async def flaky(context: Context, _payload: bytes) -> None:
    """Fails the first FLAKY_FAILURES attempts, then succeeds."""
    _log_run(context)
    if context.attempt <= FLAKY_FAILURES:
        raise RuntimeError(f"attempt {context.attempt} fails on purpose")


@app.handler(DOOMED_HANDLER)
async def doomed(context: Context, _payload: bytes) -> None:
    """Fails every attempt."""
    _log_run(context)
    raise RuntimeError("this job always fails, on purpose")


def _log_run(context: Context) -> None:
    run = demo_record.Run(
        handler=context.handler,
        job_id=context.job_id,
        execution_id=context.execution_id,
        scheduled_for_ms=round(context.scheduled_for.timestamp() * 1000),
        attempt=context.attempt,
        token=context.token,
        pid=os.getpid(),
    )
    demo_record.append(Path(os.environ[demo_record.RECORD_VARIABLE]), run)
