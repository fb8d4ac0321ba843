"""Repeats a plain read that finds nothing as a linearizable read: another node may have confirmed the thing just now.

A node that cannot catch up fails like any linearizable read, so that the caller asks another. Changes and streams need
no second try, since they look things up in the log's order or after a linearizable read.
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
