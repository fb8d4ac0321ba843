"""Executions that become ready one by one share stored blocks."""

from tests.unit.state.support.machines import Node
from tests.unit.state.support.updates import update


def test_a_backlog_of_single_jobs_takes_few_blocks(node: Node) -> None:
    for queue in "ab" * 100:
        node.create(queue=queue)
        node.fire()
    assert len(node.table("ready_blocks")) <= 8
    node.machine.commit()
    node.reopen()
    assert sorted(node.lease(node.open_session("a", "b"), 200, "a", "b").executions) == [*range(1, 201)]
    assert not node.table("ready_blocks")


def test_an_execution_that_moves_to_the_queue_of_an_older_block_is_still_there_after_a_restart(node: Node) -> None:
    node.create(queue="a")
    moved, _ = node.create(2, queue="b", every_ms=1_000)
    node.fire()
    node.do(update(node, moved, queue="a"))
    node.machine.commit()
    node.reopen()
    assert node.machine.ready_by_queue == {"a": 2, "b": 1}
