"""Gives jobs a history of executions, and reads which of them retention has kept."""

from raftsched.store import keys
from tests.unit.state.support.machines import (
    MINUTE_MS,
    Node,
    minutely,
)

LONG_MS = 80_000_000
TICKS = minutely(10_000)


def succeed_all(node: Node, session: int) -> list[int]:
    """Fires, leases and acknowledges everything that is due, and returns the executions' ids."""
    node.fire(limit=10_000)
    leased = node.lease(session, 10_000)
    if leased.executions:
        node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
    return list(leased.executions)


def run_minutes(node: Node, session: int, count: int) -> None:
    for _ in range(count):
        node.advance(MINUTE_MS)
        succeed_all(node, session)


def kept(node: Node) -> list[int]:
    return [keys.unpack_id(key) for key, _ in node.table("executions")]
