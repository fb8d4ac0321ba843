"""Puts and deletes limits, and counts what a lease got under them."""

from collections import Counter

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Done, Leased, LimitStored
from tests.unit.state.support.machines import Node


def put(
    node: Node, scope: int, name: str, *, concurrency: int = 0, rate_per_s: float = 0, burst: int = 0
) -> LimitStored:
    command = command_pb2.PutLimit(
        scope=scope, name=name, concurrency=concurrency, rate=round(rate_per_s * 1000), burst=burst
    )
    return node.want(LimitStored, command)


def delete(node: Node, scope: int, name: str) -> None:
    node.want(Done, command_pb2.DeleteLimit(scope=scope, name=name))


def counts(node: Node, leased: Leased) -> Counter[str]:
    """Counts leased executions by tenant or by handler, whichever distinguishes them."""
    profiles = [node.machine.profile(number) for number in leased.profiles]
    return Counter(found.tenant or found.handler for found in profiles)
