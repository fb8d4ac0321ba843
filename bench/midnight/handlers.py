"""The worker application of the mixed workload.

Its handlers are plain functions that read a JSON payload and return a result.
"""

import os
import time

from bench.midnight.load import HANDLERS, QUEUES
from bench.support.worker_log import WAIT_VARIABLE, record_confirmations, record_start
from raftsched.client import Context, Worker

_WAIT_S = float(os.environ.get(WAIT_VARIABLE, "0")) / 1_000

# This address is a placeholder. The worker's command line supplies the real nodes.
app = Worker(["127.0.0.1:1"], queues=QUEUES)
record_confirmations(lambda: app.stats.confirmed)


def send(context: Context, payload: bytes) -> dict[str, int] | None:
    record_start(context.execution_id)
    if _WAIT_S:
        time.sleep(_WAIT_S)
    if not payload:
        return None
    order = context.json()
    if order["fails"] and context.attempt == 1:
        raise ConnectionError(f"no response for customer {order['customer']}")
    return {"sent": order["customer"]}


for number in range(HANDLERS):
    app.handler(f"h{number}")(send)
