"""The fast path for successes starts the same runs as the reference path, at a much lower cost."""

import random
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.dependencies import batched_successes, kept_instances, work_queue
from raftsched.store import keys, rows
from raftsched.store.jobs.dependency_rows import Instance, Outcome
from raftsched.v1 import job_pb2
from tests.unit.state.support.costs import count_calls
from tests.unit.state.support.graphs import Graph, random_rules
from tests.unit.state.support.machines import MINUTE_MS, Node, replayed

DIAMOND = [[], [0], [0], [1, 2], [3]]
OVERLAPS = (job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_ALLOW, job_pb2.OVERLAP_POLICY_QUEUE)


def run_of(node: Node, execution: int) -> tuple[int, ...]:
    """Identifies an execution independently of its id, which depends on the order of starts."""
    if not execution:
        return ()
    row = node.execution(execution)
    return row.job, row.scheduled_for_ms, row.fired_ms, row.cause


def visible(node: Node) -> list[object]:
    found: list[object] = [node.table("skipped"), [key[:17] for key, _ in node.table("extras")]]
    for packed_job, job_row in node.table("jobs"):
        found.append(rows.changed_job(job_row, last_execution=keys.NO_EXECUTION))
        found += [replace(row, previous=0, token=0) for row in node.executions_of(keys.unpack_id(packed_job))]
    for key, value in node.table("waits"):
        if len(key) == keys.ID_BYTES or key[keys.WAIT_INSTANCE] == keys.LAST_ID:
            found.append((key, value))
        else:
            row = Instance.unpack(value) if len(key) == 2 * keys.ID_BYTES else Outcome.unpack(value)
            found.append((key, replace(row, execution=0), run_of(node, row.execution)))
    return found


def history(node: Node, seed: int) -> list[object]:
    chance, graphs, seen = random.Random(seed), Graph(node), []
    for number in range(12):
        upstreams = [chance.sample(range(at), chance.randint(at > 1, min(at, 3))) for at in range(5)]
        graphs.create(
            upstreams,
            # Any job of the first graph may get a downstream later.
            rules=random_rules(chance, upstreams if number else [*upstreams, range(5)]),
            outside={4: [chance.randint(1, 5)]} if number > 9 else None,
            every_ms=chance.choice((0, MINUTE_MS)),
            overlap=chance.choice(OVERLAPS),
        )
    for _ in range(14):
        graphs.take()
        graphs.drain()
        by_token: dict[int, list[int]] = {}
        for execution in sorted(graphs.held, key=lambda execution: run_of(node, execution)):
            if (luck := chance.random()) < 0.05:
                node.fail(graphs.held.pop(execution), [execution])
            elif luck < 0.9:
                by_token.setdefault(graphs.held.pop(execution), []).append(execution)
        for token, executions in by_token.items():
            # Successes of different ticks race for the overlap policy, so they are reported in a fixed order.
            for time_ms in sorted({node.execution(one).scheduled_for_ms for one in executions}):
                node.ack(token, [one for one in executions if node.execution(one).scheduled_for_ms == time_ms])
        change = chance.choice((command_pb2.PauseJob, command_pb2.ResumeJob, command_pb2.CancelJob))
        node.do(change(job=chance.randint(1, 60)))
        graphs.drain()
        seen += visible(node)
        node.advance(chance.choice((7, 7, MINUTE_MS)))
    node.check()
    return seen


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("seed", "most_kept"), [(0, 1_000), (4, 1), *(pytest.param(seed, 1_000, marks=pytest.mark.soak) for seed in (1, 2))]
)
def test_blocks_start_the_runs_that_single_successes_do(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, most_kept: int
) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", most_kept)
    monkeypatch.setattr(batched_successes, "MAX_FAN_OUT", 3)
    monkeypatch.setattr(batched_successes, "MAX_EDGES", 25)
    in_blocks = history(node, seed)
    monkeypatch.setattr(work_queue, "BATCH", 1)
    singly = Node(tmp_path / "singly")
    with closing(singly.machine):
        assert in_blocks == history(singly, seed)
        assert node.machine.dirty_ops < singly.machine.dirty_ops


def test_two_ticks_that_end_together_each_start_a_run(node: Node) -> None:
    graphs = Graph(node)
    _, below = graphs.create([[], [0]], every_ms=MINUTE_MS)
    node.fire()
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(graphs.session)
    node.ack(leased.token, leased.executions)
    assert graphs.times(below) == [node.now_ms // MINUTE_MS - 1, node.now_ms // MINUTE_MS]


def test_a_restart_amid_split_blocks_changes_nothing(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(work_queue, "MAX_UNITS", 2)
    graphs = Graph(node)
    last = [graphs.create(DIAMOND, overlap=overlap)[-1] for overlap in OVERLAPS * 4]
    node.fire()
    while (leased := node.lease(graphs.session)).executions or graphs.work() or node.table("ready_blocks"):
        node.ack(leased.token, leased.executions)
        node.machine.commit()
        node.reopen()
    assert {graphs.fired(job) for job in last} == {1}
    with closing(replayed(node, tmp_path / "other").machine) as other:
        assert other.digest == node.machine.digest


@pytest.mark.suite("long")
@pytest.mark.parametrize(("every_ms", "most_rows"), [(0, 4.0), (MINUTE_MS, 7.7)])
def test_the_cost_of_a_workflow_step_is_bounded(
    node: Node, monkeypatch: pytest.MonkeyPatch, every_ms: int, most_rows: float
) -> None:
    graphs = Graph(node)
    for _ in range(250):
        graphs.create(DIAMOND, every_ms=every_ms, names=list("abcde"))
    node.machine.commit()
    calls, done = count_calls(monkeypatch), 0
    node.fire()
    while (leased := node.lease(graphs.session)).executions:
        node.ack(leased.token, leased.executions)
        done += len(leased.executions)
    assert done == 1_250
    assert node.machine.dirty_ops / done < most_rows, "the job, its instance, an outcome, and its place in the history"
    assert sum(calls.values()) / done < 0.56, "a few for each block and for each page of jobs' heads"
