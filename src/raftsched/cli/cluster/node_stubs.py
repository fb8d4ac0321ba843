"""Makes raw gRPC calls to one node's ClusterService, for the backup and verification calls that the SDK lacks."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar, cast

import grpc

from raftsched.client.errors import RaftschedError, Unavailable, from_rpc
from raftsched.client.transport.failover import more_informative
from raftsched.client.transport.network import CHANNEL_OPTIONS, unreachable_error, was_never_sent
from raftsched.client.transport.pem_files import certificate_problem
from raftsched.client.transport.token import TokenSource
from raftsched.v1.cluster_pb2_grpc import ClusterServiceStub

T = TypeVar("T")


def first_response(addresses: Sequence[str], ask: Callable[[str], T]) -> T:
    """Calls `ask` with each address in turn, and returns the first result. `addresses` must not be empty.

    If every call raises a RaftschedError, raises the most informative one: a node's own failure, else a missing quorum,
    else an unreachable node.
    """
    best_error: RaftschedError | None = None
    for address in addresses:
        try:
            return ask(address)
        except Unavailable as error:
            if best_error is None or isinstance(best_error, Unavailable):
                best_error = more_informative(error, best_error)
        except RaftschedError as error:
            # The error may be local to this node, such as a full disk, so the next node may still succeed.
            best_error = error
    assert best_error is not None
    raise best_error


def token_metadata() -> tuple[tuple[str, str], ...]:
    """Returns the gRPC metadata that carries the user's token, if there is one. Raises InvalidField."""
    return TokenSource().metadata()


@contextmanager
def cluster_stub(address: str, credentials: grpc.ChannelCredentials | None) -> Iterator[ClusterServiceStub]:
    """Opens a channel to one node and yields its stub. gRPC errors inside the block are converted to SDK errors."""
    if credentials is None:
        channel = grpc.insecure_channel(address, options=CHANNEL_OPTIONS)
    else:
        channel = grpc.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
    with channel:
        try:
            yield ClusterServiceStub(channel)
        except grpc.RpcError as failure:
            # The cast is safe: a failed blocking call has the same methods as AioRpcError.
            error = from_rpc(cast("grpc.aio.AioRpcError", failure))
            if was_never_sent(error) and certificate_problem(credentials, error.message):
                error = unreachable_error([address], error, credentials)
            raise error from None
