"""Upstreams that skip a tick: every instance still finishes, and the work is bounded."""

import random

import pytest

from raftsched.state.queries.workflow_runs import UNFINISHED
from raftsched.state.queries.workflow_runs import Graph as Runs
from raftsched.store import keys
from raftsched.store.jobs.dependency_rows import Instance, InstanceState
from raftsched.v1 import job_pb2
from tests.soak import seeds
from tests.unit.state.support.graphs import ALL_DONE, Graph, random_rules
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.series import ALLOW, pause, resume


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(2, 8))
def test_no_instance_waits_once_all_roots_have_run_or_skipped(node: Node, seed: int) -> None:
    rng, world = random.Random(seed), Graph(node)
    upstreams = [[] if at < 3 else rng.sample(range(at), rng.randrange(1, 4)) for at in range(10)]
    rules = random_rules(rng, upstreams)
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


def test_a_join_waits_for_the_step_that_a_missed_deadline_starts_however_many_ticks_have_followed(node: Node) -> None:
    world = Graph(node)
    left, right = node.create(2, every_ms=MINUTE_MS, overlap=ALLOW, start_deadline_ms=20 * MINUTE_MS)
    step, join = world.create([[], [0]], outside={0: [right], 1: [left]}, rules={0: ALL_DONE, 1: ALL_DONE})
    for _ in range(20):
        node.fire()
        node.advance(MINUTE_MS)
    node.tick()
    assert (world.fired(step), world.fired(join)) == (1, 0)


def test_a_join_waits_for_the_step_that_a_skip_below_a_missed_deadline_starts(node: Node) -> None:
    world = Graph(node)
    (root,) = node.create(every_ms=MINUTE_MS, start_deadline_ms=1_000)
    (busy,) = world.create([[]], outside={0: [root]}, rules={0: ALL_DONE}, overlap=job_pb2.OVERLAP_POLICY_SKIP)
    step, join = world.create([[], [0]], outside={0: [busy], 1: [root]}, rules={0: ALL_DONE, 1: ALL_DONE})
    for _ in range(2):
        node.fire()
        node.advance(MINUTE_MS)
        node.tick()
    assert [world.fired(job) for job in (busy, step, join)] == [1, 1, 0]


def test_a_missed_deadline_counts_as_a_skip_for_a_later_downstream(node: Node) -> None:
    world = Graph(node)
    (late,) = node.create(every_ms=MINUTE_MS, start_deadline_ms=1_000)
    node.fire()
    node.advance(1_000)
    node.tick()
    (other,) = node.create(every_ms=MINUTE_MS)
    (join,) = world.create([[]], outside={0: [late, other]}, rules={0: ALL_DONE})
    world.finish(other)
    assert world.fired(join) == 1
