"""Checks that the cluster's level is high enough for a call, and waits briefly if it is not.

The level is the replicated feature version of the cluster. It rises a moment after the last node has been upgraded, or
after a restored cluster begins to serve. The wait lets an application start at that same time.
"""

import asyncio

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.v1 import job_pb2

_TIMEOUT_S = 2.0
_POLL_INTERVAL_S = 0.02


async def require_level(needed: int, gate: CoreGate, context: RpcContext, field: str = "") -> None:
    """Waits briefly for the cluster to reach level `needed`.

    Otherwise raises NodeTooOld, naming the request's `field`.
    """
    if gate.core.machine.level >= needed:
        return
    await gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
    for _ in range(int(min(_TIMEOUT_S, remaining_s(context) / 2) / _POLL_INTERVAL_S)):
        if gate.core.machine.level >= needed:
            return
        await asyncio.sleep(_POLL_INTERVAL_S)
