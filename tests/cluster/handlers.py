"""The worker application of the cluster tests. Its handler logs the time, identity and outcome of each run."""

import asyncio
from pathlib import Path

from raftsched.client import Context, Worker
from tests.cluster.processes import now_ms
from tests.cluster.run_log import RunLog

# This address is a placeholder, which `raftsched worker --node` overrides.
app = Worker(["127.0.0.1:1"])
_log = RunLog.from_environment()


@app.handler("record")
async def record(context: Context, _payload: bytes) -> None:
    """Logs its run, and behaves as the JSON payload says.

    It sleeps for `sleep_ms`, waits while the file `blocked_by` exists, and fails the first `failures` attempts.
    """
    order = context.json()
    call = _log.started(
        key=order["key"],
        started_ms=now_ms(),
        scheduled_for_ms=round(context.scheduled_for.timestamp() * 1_000),
        attempt=context.attempt,
        execution=context.execution_id,
        token=context.token,
    )
    if order["sleep_ms"]:
        await asyncio.sleep(order["sleep_ms"] / 1_000)
    while order.get("blocked_by") and Path(order["blocked_by"]).exists():  # noqa: ASYNC110, ASYNC240  a test removes it
        await asyncio.sleep(0.01)
    succeeds = context.attempt > order["failures"]
    _log.ended(call, now_ms(), succeeds)
    if not succeeds:
        raise RuntimeError(f"attempt {context.attempt} of {order['key']} is meant to fail")
