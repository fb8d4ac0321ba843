"""Simulates workers on a test node: opens sessions with given handlers, and lets them crash."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Done, Leased
from tests.unit.state.support.machines import Node

TTL_MS = 10_000


def open_with(node: Node, *handlers: str) -> int:
    session = node.open_session(ttl_ms=TTL_MS)
    node.want(Done, command_pb2.NameHandlers(session=session, handlers=handlers))
    return session


def settings_of(node: Node, leased: Leased, name: str) -> list[Any]:
    return [getattr(node.machine.profile(profile), name) for profile in leased.profiles]


def crash(node: Node) -> None:
    """Lets all sessions expire. A Tick halfway through expires the shorter run timeouts first."""
    node.advance(TTL_MS // 2)
    node.tick()
    node.advance(TTL_MS // 2)
    while node.machine.sessions:
        node.tick()


def crash_with_all(node: Node, times: int) -> None:
    """Lets `times` workers in succession each lease one block and crash."""
    for _ in range(times):
        assert node.lease(node.open_session()).executions
        crash(node)
