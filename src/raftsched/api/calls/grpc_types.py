"""Names for grpc's types: generic for the type checker, which has stubs for them, and plain when they run."""

from typing import TYPE_CHECKING, Any

import grpc

if TYPE_CHECKING:
    RpcContext = grpc.aio.ServicerContext[Any, Any]
    Handler = grpc.RpcMethodHandler[Any, Any]
    Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:
    RpcContext = grpc.aio.ServicerContext
    Handler = grpc.RpcMethodHandler
    Interceptor = grpc.aio.ServerInterceptor

__all__ = ["Handler", "Interceptor", "RpcContext"]
