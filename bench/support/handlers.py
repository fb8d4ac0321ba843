"""The worker application of the benchmarks. Each handler records its start time, and does little or nothing else."""

import asyncio
import os

from bench.support.worker_log import WAIT_VARIABLE, record_confirmations, record_start
from raftsched.client import Context, Worker

_WAIT_S = float(os.environ.get(WAIT_VARIABLE, "10")) / 1_000

# This address is a placeholder. The worker's command line supplies the real nodes.
app = Worker(["127.0.0.1:1"])
record_confirmations(lambda: app.stats.confirmed)


@app.handler("noop", inline=True)
def noop(context: Context, _payload: bytes) -> None:
    record_start(context.execution_id)


app.handler("thread")(noop)


@app.handler("failing", inline=True)
def failing(context: Context, _payload: bytes) -> None:
    record_start(context.execution_id)
    if context.attempt == 1:
        raise ConnectionError(f"the service did not respond for job {context.job_id}")


@app.handler("dedup")
async def dedup(context: Context, _payload: bytes) -> None:
    async with context.dedup() as once:
        if not once.done:
            record_start(context.execution_id)


@app.handler("wait")
async def wait(context: Context, _payload: bytes) -> None:
    record_start(context.execution_id)
    await asyncio.sleep(_WAIT_S)


@app.handler("timed", inline=True)
def timed(context: Context, _payload: bytes) -> None:
    """Records the start under the scheduled time in ms, instead of the execution id. bench.steady uses this."""
    record_start(round(context.scheduled_for.timestamp() * 1_000))


@app.handler("of_job", inline=True)
def of_job(context: Context, _payload: bytes) -> None:
    """Records the start under the job's id. bench.outage uses this."""
    record_start(context.job_id)
