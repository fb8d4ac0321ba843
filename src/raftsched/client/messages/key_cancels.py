"""Sends a cancel by job key, also to a node of the previous release."""

from collections.abc import Awaitable, Callable

from raftsched.client.errors import NodeTooOld
from raftsched.v1.job_pb2 import CancelJobsByKeyRequest, CancelJobsByKeyResponse


async def send_cancel_by_key(
    send: Callable[[CancelJobsByKeyRequest], Awaitable[CancelJobsByKeyResponse]], request: CancelJobsByKeyRequest
) -> tuple[int, ...]:
    """Returns the ids of the cancelled jobs. May clear the request's tenant."""
    try:
        response = await send(request)
    except NodeTooOld as error:
        if error.field != "tenant":
            raise
        # In that node's cluster, tenants share the jobs of a key, so an upgraded node would ignore the tenant too.
        request.ClearField("tenant")
        response = await send(request)
    return tuple(response.job_ids)
