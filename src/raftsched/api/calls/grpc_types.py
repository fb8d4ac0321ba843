"""Aliases for grpc's types, which are generic in the type stubs but cannot be subscripted at run time."""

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
