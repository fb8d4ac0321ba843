"""With blocks that span many lanes, the fast paths lease the same jobs as the paths that examine each execution."""

import random
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.earlier.scheduler import lane_trees, mixed_lanes
from raftsched.state.earlier.scheduler.lanes import Lanes
from raftsched.store import id_columns, keys
from raftsched.v1 import limit_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, Node
from tests.unit.state.support.mixed import mixed_command


@pytest.fixture
def node_level() -> int:
    return levels.LEVEL_3


def play(node: Node, seed: int, *, restarts: bool = False) -> list[list[int]]:
    """Fires, leases, releases, cancels and acknowledges at random. Returns the jobs of each lease."""
    rng, blocks = random.Random(seed), []
    try:
        session = node.open_session(ttl_ms=3_600_000)
        tenants, priorities = rng.choice((4, 12, 60)), rng.choice((1, 3))
        for step in range(12):
            if step == 8:
                node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="tenant-1", weight=3))
            settings = rng.choice([{}, {}, {"every_ms": MINUTE_MS}, {"payloads": [bytes(10)] * 150}, {"handler": "x"}])
            node.do(mixed_command(150, tenants, priorities, rng, **(settings if step > 2 else {})))
            node.fire()
            node.do(command_pb2.CancelJob(job=150 * step + rng.randint(1, 150)))
            for limit in rng.choices((1, 7, 40, 130), k=3):
                leased = node.lease(session, limit, payload_bytes_limit=200)
                blocks.append(sorted(leased.jobs))
                ids = [execution for _, execution in sorted(zip(leased.jobs, leased.executions, strict=True))]
                rng.shuffle(ids)
                node.do(
                    command_pb2.Release(blocks=[{"token": leased.token, "executions": id_columns.pack_ids(ids[:3])}])
                )
                assert node.ack(leased.token, ids[3:]) == []
            if restarts:
                node.machine.commit()
                node.reopen()
        node.check()
    finally:
        node.machine.close()
    return blocks


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 6))
def test_fast_paths_and_the_order_of_ids_do_not_change_what_is_leased(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    quick = Node(tmp_path / "quick", level=levels.LEVEL_3)
    blocks = play(quick, seed)
    monkeypatch.setattr(Lanes, "may_be_limited", lambda *_arguments: True)
    monkeypatch.setattr(Lanes, "has_throttled", True)
    monkeypatch.setattr(lane_trees, "_LONG", 0)
    plain = Node(tmp_path / "plain", level=levels.LEVEL_3)
    assert play(plain, seed, restarts=True) == blocks
    assert plain.machine.digest == quick.machine.digest
    assert play(Node(tmp_path / "old", level=1), seed) == blocks


def test_a_lease_of_any_size_takes_consecutive_ids_however_uneven_the_tenants_are(node: Node) -> None:
    node.do(mixed_command(3_000, 12, 1, random.Random(1)))
    node.fire(3_000)
    session, first = node.open_session(), 1
    for limit in (1, 17, 1_700, 5, 1_277):
        assert list(node.lease(session, limit).executions) == list(range(first, first + limit))
        first += limit
        node.machine.commit()
        node.reopen()


@pytest.mark.suite("long")
@pytest.mark.parametrize("most", [0, 200])
def test_executions_beyond_the_limit_on_mixed_ranges_keep_their_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, most: int
) -> None:
    blocks = play(Node(tmp_path / "mixed", level=levels.LEVEL_3), 0)
    monkeypatch.setattr(mixed_lanes, "MOST_MIXED", most)
    assert play(Node(tmp_path / "bounded", level=levels.LEVEL_3), 0) == blocks


def test_a_mixed_range_is_removed_with_its_last_execution(node: Node) -> None:
    node.create(100, tenants=[f"tenant-{number}" for number in range(10)])
    node.fire()
    assert (len(node.table("mixed_runs")), node.table("ready")) == (2, [])
    node.do(command_pb2.CancelJob(job=21))
    assert node.state_of(21) == CANCELLED
    assert set(node.lease(node.open_session()).executions) == set(range(1, 101)) - {21}
    assert node.table("mixed_runs") == []


def test_a_mixed_range_shrinks_with_its_executions(node: Node) -> None:
    node.create(2_000, tenants=[f"tenant-{number}" for number in range(20)])
    node.fire(2_000)
    node.do(command_pb2.CancelExecution(execution=1_998))
    session, jobs = node.open_session(), set[int]()
    for limit, most_bytes in ((1_900, 3_000), (50, 3_000), (45, 700), (4, 0)):
        jobs.update(node.lease(session, limit).jobs)
        assert sum(len(value) for _, value in node.table("mixed_runs")) <= most_bytes
        node.machine.commit()
        node.reopen()
        node.check()
    assert len(jobs) == 1_999


def test_a_tenants_first_limit_counts_existing_leases(node: Node) -> None:
    node.create(20, tenants=["a", "b"])
    node.fire()
    session = node.open_session()
    first = node.lease(session, 6)
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="a", concurrency=4))
    assert len(node.lease(session).executions) == 1 + 7
    node.ack(first.token, first.executions)
    assert len(node.lease(session).executions) == 3


def test_shards_that_are_due_together_fire_interleaved(node: Node) -> None:
    node.create(5_000)
    node.fire(1_000)
    assert max(node.lease(node.open_session()).jobs) < 2 * keys.SHARDS * keys.ADJACENT_IDS
