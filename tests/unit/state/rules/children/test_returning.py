"""A parent that returns ends with its last child."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.retry import CHILD_FAILED_CLASS
from raftsched.state.queries.executions import get_execution, get_result
from raftsched.store.executions import families
from raftsched.store.queues import circuit_rows
from tests.unit.state.support.machines import DEAD_LETTER, SNOOZED, SUCCEEDED, Node, ack_command
from tests.unit.state.support.parents import CHILDREN, Parent


def test_the_result_is_kept_until_the_last_child_has_ended(node: Node) -> None:
    parent, plain = Parent(node), Parent(node)
    parent.spawn(2)
    both = command_pb2.Ack()
    for one, result in ((plain, b"plain"), (parent, b"kept")):
        both.MergeFrom(ack_command(one.token, [one.id]))
        both.blocks[-1].results.append(result)
    node.do(both)
    parent.finish(b"a repeated report")
    parent.run_children(1)
    assert (parent.state, plain.state) == (SNOOZED, SUCCEEDED)
    parent.run_children(1)
    assert [get_result(node.machine.view(), one.id)[0] for one in (parent, plain)] == [b"kept", b"plain"]
    assert not list(families.scan(node.machine.view(), families.WAIT))


@pytest.mark.parametrize("returns_first", [True, False])
def test_a_failure_that_no_wait_has_shown_fails_the_parent(node: Node, returns_first: bool) -> None:
    parent = Parent(node)
    parent.spawn(2)
    parent.run_children(1, fail=True)
    if returns_first:
        parent.finish()
        assert parent.state == SNOOZED
    parent.run_children(1)
    if not returns_first:
        parent.finish()
    record = get_execution(node.machine.view(), parent.id)
    assert record is not None
    assert record.failure is not None
    assert (parent.state, record.row.error) == (DEAD_LETTER, "1 of 2 children failed")
    assert record.failure.error_class == CHILD_FAILED_CLASS


@pytest.mark.parametrize("node_level", [levels.LEVEL_8, levels.HIGHEST])
def test_a_parent_that_fails_after_its_worker_has_left_leaves_no_circuit(node: Node, node_level: int) -> None:
    parent = Parent(node)
    parent.spawn(1)
    parent.finish()
    node.do(command_pb2.CloseSession(session=(left := parent.session)))
    parent.session = node.open_session(CHILDREN)
    parent.run_children(1, fail=True)
    assert parent.state == DEAD_LETTER

    def sessions() -> set[int]:
        return {session for session, _, _ in circuit_rows.read_of_workers(node.machine.view())}

    assert (left in sessions()) == (node_level == levels.LEVEL_8)
    node.do(command_pb2.SetLevel(level=levels.LEVEL_9, release="2.0.0"))
    assert sessions() == {parent.session}


@pytest.mark.suite("long")
def test_many_parents_end_in_bounded_steps(node: Node) -> None:
    worker = Parent(node)
    leased = node.run(worker.session, 200)
    for execution in leased.executions:
        worker.id, worker.token = execution, leased.token
        worker.spawn(1)
    node.ack(leased.token, leased.executions)
    worker.run_children(200)
    assert set(map(node.state_of, leased.executions)) == {SNOOZED, SUCCEEDED}
    while (node.machine.next_deadline_ms() or families.NEVER_MS) <= node.now_ms:
        node.tick()
    assert set(map(node.state_of, leased.executions)) == {SUCCEEDED}


@pytest.mark.suite("long")
def test_an_ack_leaves_parents_with_many_spawns_to_the_bounded_steps(node: Node) -> None:
    worker = Parent(node)
    leased = node.run(worker.session, 80)
    for execution in leased.executions:
        worker.id, worker.token = execution, leased.token
        node.batch(*(worker.page(0, str(key)) for key in range(11)))
    node.ack(leased.token, leased.executions)
    assert set(map(node.state_of, leased.executions)) == {SNOOZED, SUCCEEDED}
    node.tick()
    assert set(map(node.state_of, leased.executions)) == {SUCCEEDED}
