"""Upstreams that skip a tick: each instance that begins comes to an end, for a bounded amount of work."""

import random

import pytest

from raftsched.model.dag import Rule
from raftsched.state.queries.workflow_runs import UNFINISHED
from raftsched.state.queries.workflow_runs import Graph as Runs
from raftsched.store import keys
from raftsched.store.jobs.graph_rows import Instance, InstanceState
from tests.unit.state.support.graphs import Graph
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.series import pause, resume


@pytest.mark.parametrize("seed", range(8))
def test_no_instance_waits_once_all_roots_have_run_or_skipped(node: Node, seed: int) -> None:
    rng, world = random.Random(seed), Graph(node)
    upstreams = [[] if at < 3 else rng.sample(range(at), rng.randrange(1, 4)) for at in range(10)]
    rules = {at: rng.choice(list(Rule)) for at in range(10)}
    jobs = world.create(upstreams, rules=rules, every_ms=MINUTE_MS, names=[f"n{at}" for at in range(10)])
    for _ in range(12):
        rng.choice((pause, resume))(world, rng.choice(jobs[:3]))
        node.advance(rng.choice((1, 1, 3)) * MINUTE_MS)
        world.run_all()
    for root in jobs[:3]:
        resume(world, root)
    world.run_all()
    kept = [value for key, value in node.table("waits") if len(key) == 16 and key[keys.WAIT_INSTANCE] != keys.LAST_ID]
    assert InstanceState.OPEN not in {Instance.unpack(value).state for value in kept}
    assert all(len(world.times(job)) == len(set(world.times(job))) for job in jobs)
    runs = Runs(node.machine.view(), jobs[0]).runs(keys.MAX_MS, 100)
    assert runs
    assert not {run.state for run in runs} & UNFINISHED
    node.check()


def test_a_skip_reaches_each_job_once_however_many_paths_lead_there(node: Node) -> None:
    world = Graph(node)
    layers = [[], [0], [0], *([2 * layer - 1, 2 * layer] for layer in range(1, 30) for _ in range(2))]
    root, *_ = world.create(layers, every_ms=MINUTE_MS)
    node.advance(3 * MINUTE_MS)
    node.fire()
    assert (len(node.skipped(root)), world.work()) == (1, 0)
