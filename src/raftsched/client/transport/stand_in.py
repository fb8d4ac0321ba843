"""The hook through which `raftsched.testing` redirects all clients to an in-process test cluster.

While `current` is set, every new channel leads to that cluster, whatever its address.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import grpc.aio


class StandIn(NamedTuple):
    """An in-process test cluster that stands in for the real nodes."""

    open_channel: Callable[[], "grpc.aio.Channel"]
    # The default timeout of `wait_result`, and the advice to append to its error when it times out.
    longest_wait_s: float
    wait_advice: str
    # The cluster's clock, if it is simulated.
    now_ms: Callable[[], int] | None = None


current: StandIn | None = None


@contextlib.contextmanager
def serving(cluster: StandIn) -> Iterator[None]:
    """Redirects the calls of every client in this process to `cluster`, within the `with` block."""
    global current
    current = cluster
    try:
        yield
    finally:
        current = None
