"""A lane stays in order while its executions are divided between the ready queues of levels 3 and 4."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.set_level import MIGRATED_AT_ONCE
from tests.unit.state.support.machines import Node


@pytest.fixture
def node_level() -> int:
    return levels.LEVEL_3


@pytest.mark.parametrize("lease_size", [1, 3, 7])
@pytest.mark.parametrize("concurrency_limit", [1, 100])
def test_a_new_execution_does_not_overtake_the_unmoved_ones_of_its_lane(
    node: Node, lease_size: int, concurrency_limit: int
) -> None:
    def add(count: int) -> None:
        node.create(count, tenants=[*"abcde"], concurrency_key="k", concurrency_limit=concurrency_limit)
        node.fire()

    # The rise itself moves only these.
    node.create(MIGRATED_AT_ONCE, queue="other")
    node.fire(MIGRATED_AT_ONCE)
    add(15)
    session = node.open_session()
    leased = node.lease(session, 1)
    node.do(command_pb2.SetLevel(level=levels.LEVEL_4))
    add(10)
    by_lane: dict[int, list[int]] = {}
    while leased.executions:
        for execution, profile in zip(leased.executions, leased.profiles, strict=True):
            by_lane.setdefault(profile, []).append(execution)
        node.ack(leased.token, leased.executions)
        leased = node.lease(session, lease_size)
    assert sum(map(len, by_lane.values())) == 25
    assert all(order == sorted(order) for order in by_lane.values())
