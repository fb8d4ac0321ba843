"""Endings that the reference model and the simulator rarely reach; see support/remains.py."""

from raftsched.store import rows
from tests.unit.state.support import remains
from tests.unit.state.support.graphs import ALL_DONE, graph_command
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command, minutely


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
