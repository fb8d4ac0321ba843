"""The worker application of bench.latency and bench.idle. Its handler only records its start time."""

from bench.support.worker_log import record_start
from raftsched.client import Context, Worker

# This address is a placeholder. The worker's command line supplies the real nodes.
app = Worker(["127.0.0.1:1"])


@app.handler("noop", inline=True)
def noop(context: Context, _payload: bytes) -> None:
    record_start(context.execution_id)
