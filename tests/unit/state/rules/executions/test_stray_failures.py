"""Isolated failures of a busy handler are sampled, and a worker or tenant that keeps failing is still found."""

from raftsched.state.results import Leased
from tests.unit.state.support.machines import Node


def succeed(node: Node, session: int, count: int = 200) -> None:
    leased = node.run(session, count)
    node.advance(10)
    node.ack(leased.token, leased.executions)


def start(node: Node, session: int, tenant: str, count: int = 1) -> Leased:
    return node.run(session, count, tenant=tenant, max_attempts=1)


def pairs_with_circuit(node: Node) -> int:
    return sum(slot < 0 for slot in node.machine.queues.limits.circuits.by_slot)


def test_most_isolated_failures_leave_no_circuit(node: Node) -> None:
    leases = [start(node, node.open_session(), f"t{number}") for number in range(32)]
    succeed(node, node.open_session())
    for one in leases:
        node.fail(one.token, one.executions)
    assert 1 <= pairs_with_circuit(node) <= 8
    assert node.machine.counters.dead_letters == 32


def test_two_failures_together_always_count(node: Node) -> None:
    leases = [start(node, node.open_session(), f"t{number}", 2) for number in range(4)]
    succeed(node, node.open_session())
    for one in leases:
        node.fail(one.token, one.executions)
    assert pairs_with_circuit(node) == 4


def test_each_failure_counts_once_the_successes_have_stopped(node: Node) -> None:
    leases = [start(node, node.open_session(), f"t{number}") for number in range(8)]
    succeed(node, node.open_session())
    node.advance(1_000)
    for one in leases:
        node.fail(one.token, one.executions)
    assert pairs_with_circuit(node) == 8


def test_a_worker_that_fails_one_job_at_a_time_is_ejected(node: Node) -> None:
    healthy, broken = node.open_session(), node.open_session()
    succeed(node, healthy)
    while broken not in node.machine.ejections:
        leased = start(node, broken, "")
        node.fail(leased.token, leased.executions)
        succeed(node, healthy, 4)
        assert node.machine.counters.dead_letters < 30
