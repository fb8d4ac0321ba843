"""Retries a possibly stale read as a linearizable read if it fails with NOT_FOUND.

The resource may just have been created through another node. The interceptor wraps every public unary call in this
retry. If the node cannot catch up, the retry fails like any linearizable read, and the client tries another node.
Writes and streams need no retry: they look resources up in log order, or after a linearizable read.
"""

from collections.abc import Awaitable, Callable
from typing import Any

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.model.errors import Code, RaftschedError


async def retry_not_found(call: Callable[[Any, RpcContext], Awaitable[Any]], request: Any, context: RpcContext) -> Any:
    try:
        return await call(request, context)
    except RaftschedError as error:
        if error.code is not Code.NOT_FOUND or not hasattr(request, "read") or request.read.linearizable:
            raise
    request.read.linearizable = True
    return await call(request, context)
