"""Helpers for the tests of silent workers."""

from collections.abc import Sequence

from raftsched.model.transitions import ExecutionState
from tests.unit.state.support.machines import Node

TTL_MS = 10_000


def tick_at(node: Node, now_ms: int) -> None:
    node.now_ms = now_ms
    node.tick()
    node.check()


def states(node: Node, executions: Sequence[int]) -> list[str]:
    return [ExecutionState(node.state_of(execution)).name for execution in executions]
