"""Plain calls to the ClusterService of one node, for commands that need more of it than the client offers."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar, cast

import grpc

from raftsched.client.errors import RaftschedError, Unavailable, from_rpc
from raftsched.client.transport.channels import more_telling
from raftsched.client.transport.network import CHANNEL_OPTIONS
from raftsched.client.transport.token import TokenSource
from raftsched.v1.cluster_pb2_grpc import ClusterServiceStub

T = TypeVar("T")


def first_answer(addresses: Sequence[str], ask: Callable[[str], T]) -> T:
    """Calls `ask` with each address (at least one) until it raises no RaftschedError, and returns its answer.

    Raises the most telling error: a node's own failure, else a lack of quorum, else a node that is down.
    """
    telling: RaftschedError | None = None
    for address in addresses:
        try:
            return ask(address)
        except Unavailable as error:
            if telling is None or isinstance(telling, Unavailable):
                telling = more_telling(error, telling)
        except RaftschedError as error:
            # A full disk, say: the others have disks of their own.
            telling = error
    assert telling is not None
    raise telling


def token_metadata() -> tuple[tuple[str, str], ...]:
    """The metadata for a plain call. Raises InvalidField."""
    return TokenSource().metadata()


@contextmanager
def cluster_stub(address: str, credentials: grpc.ChannelCredentials | None) -> Iterator[ClusterServiceStub]:
    """Failed calls inside the block raise the client's errors."""
    if credentials is None:
        channel = grpc.insecure_channel(address, options=CHANNEL_OPTIONS)
    else:
        channel = grpc.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
    with channel:
        try:
            yield ClusterServiceStub(channel)
        except grpc.RpcError as failure:
            # This error has the same methods as the asyncio client's.
            raise from_rpc(cast("grpc.aio.AioRpcError", failure)) from None
