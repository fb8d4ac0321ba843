"""The place where a cluster in this process takes over from all addresses; see raftsched.testing."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import grpc.aio


@dataclass(frozen=True, slots=True)
class StandIn:
    open_channel: Callable[[], grpc.aio.Channel]
    # The timeout of a wait for a result that has none, and the advice when a wait has timed out.
    longest_wait_s: float
    wait_advice: str


current: StandIn | None = None


@contextlib.contextmanager
def serving(cluster: StandIn) -> Iterator[None]:
    """Leads the calls of every client in this process to that cluster."""
    global current
    current = cluster
    try:
        yield
    finally:
        current = None
