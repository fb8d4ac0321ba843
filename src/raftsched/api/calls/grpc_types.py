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

# Looked up by name because grpc's type stubs lack it.
END_OF_STREAM = vars(grpc.aio)["EOF"]

__all__ = ["END_OF_STREAM", "Handler", "Interceptor", "RpcContext"]
