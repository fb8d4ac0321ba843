"""The gRPC library, for modules that may be the first to import it. Some of its releases read their settings then."""

from raftsched.client.transport.fork_support import importing_grpc

with importing_grpc():
    import grpc
    import grpc.aio

__all__ = ["grpc"]
