"""Endings that the reference model and the simulator rarely reach; see support/remains.py."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.store import rows
from tests.unit.state.support import remains
from tests.unit.state.support.graphs import ALL_DONE, ANY_FAILED, ANY_SUCCESS, NONE_FAILED, Graph, graph_command
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command, minute, minutely


def test_nothing_remains_of_steps_that_the_cancel_of_their_upstream_starts(node: Node) -> None:
    (root,) = node.create(ticks_ms=minutely(64))
    node.do(graph_command([[], [0], [1]], outside={0: [root]}, rules=dict.fromkeys(range(3), ALL_DONE)))
    node.advance(MINUTE_MS)
    node.fire()
    node.do(cancel_command(root))
    node.tick()
    last = node.job(root + 3)
    assert (last.state, last.last_execution) == (rows.JOB_UPSTREAM_FAILED, 0)
    assert remains.check(node.machine, deletes=False) == {}
    assert node.machine.counters.executions == 4


@pytest.mark.parametrize("rule", [ALL_DONE, ANY_SUCCESS, NONE_FAILED, ANY_FAILED])
@pytest.mark.parametrize("late_count", [1, 2])
def test_a_dead_step_and_a_one_off_upstream_that_succeeds_late_do_not_keep_each_other(
    node: Node, rule: Rule, late_count: int
) -> None:
    graph = Graph(node)
    (recurring,) = node.create(ticks_ms=minutely(64, first=100))
    late = [node.create(due_ms=minute(2 + at))[0] for at in range(late_count)]
    (step,) = graph.create([[]], outside={0: [recurring, *late]}, rules={0: rule})
    node.do(command_pb2.DeleteJob(job=recurring))
    graph.drain()
    node.advance(MINUTE_MS)
    node.reclaim_all(age_ms=1_000)
    assert graph.state(step) == rows.JOB_UPSTREAM_FAILED
    for _ in range(late_count + 2):
        node.advance(MINUTE_MS)
        graph.run_all()
        node.reclaim_all(age_ms=1_000)
    assert node.machine.counters.executions == late_count
    assert not node.table("jobs")
