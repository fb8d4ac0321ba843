"""Circuits decide alike on a replica that restarts often, and across the rise from level 6."""

import random
from itertools import takewhile
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.scheduler import probes
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
from tests.soak import seeds
from tests.unit.state.rules.circuits.fleet import Fleet, always, check_restarting_replica, never
from tests.unit.state.support.machines import QUEUE


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(2, 60))
def test_a_replica_that_restarts_often_decides_alike(
    fleet: Fleet, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Limits, keys and circuits overlap in every way. Each healthy job must run in the end, within its key's limit."""
    rng, good = random.Random(seed), 0
    monkeypatch.setattr(probes, "_MOST_TENANTS", 3)
    settings = command_pb2.LeaderStarted(circuit_settings=fleet.node.machine._context.circuit_settings)
    settings.circuit_settings.handler_streak, settings.circuit_settings.breaker_jobs = 12, 6
    fleet.node.do(settings)
    fleet.nodes, fleet.step_ms, fleet.run_ms = rng.choice((1, 3)), 250, rng.choice((250, 5_000))
    for fails in (never, never, always)[: rng.randint(1, 3)]:
        fleet.add(fails, slots=rng.choice((2, 10)), queues=[QUEUE, "second"])
    for name, scope in (("*", 3), (QUEUE, LIMIT_SCOPE_QUEUE), ("t0", LIMIT_SCOPE_TENANT)):
        if rng.random() < 0.4:
            fleet.put_limit(name, scope, circuit_breaker=True)
    fleet.put_limit(rng.choice(("*", "t1")), LIMIT_SCOPE_TENANT, concurrency=3, rate=rng.choice((0, 4_000)))
    # If chance has opened no circuit in 25 rounds, an outage lasts until one opens.
    for turn in takewhile(lambda turn: turn < 25 or not fleet.ever_open, range(100)):
        fleet.fails = always if rng.random() < 0.6 or turn >= 25 else never
        key, tag = rng.randrange(5), rng.choice(("good", "good", "bad"))
        terms = {"concurrency_key": f"k{key}", "concurrency_limit": key, "concurrency_rate": 5_000 * (key == 2)}
        good += (count := rng.randint(1, 8)) * (tag == "good")
        fleet.send(
            count,
            tag,
            handler=rng.choice(("mail", "mail", "other")),
            namespace=rng.choice(("default", "default", "staging")),
            queue=rng.choice((QUEUE, QUEUE, "second")),
            tenants=[f"t{rng.randrange(6)}" for _ in range(2)],
            priority=rng.choice((0, 0, 5)),
            fifo=rng.random() < 0.2,
            max_attempts=2 if tag == "bad" else 1_000,
            max_backoff_ms=1_000,
            **terms if key in (1, 2, 3) else {},
        )
        fleet.run(rng.choice((0.25, 1)))
    assert fleet.ever_open
    fleet.node.check()
    # With longer steps, the first node's planner would take the other nodes' workers for absent (placement.py).
    fleet.fails = never
    fleet.run(900, lambda: fleet.succeeded["good"] == good)
    assert fleet.succeeded["good"] == good
    check_restarting_replica(fleet, tmp_path, rng)


@pytest.mark.parametrize("node_level", [levels.LEVEL_6])
def test_the_rise_from_level_6_leaves_no_old_rows_and_ejects_a_broken_worker_again(fleet: Fleet) -> None:
    fleet.put_limit("mail", circuit_breaker=True)
    fleet.add()
    broken = fleet.add(always)
    fleet.fails = lambda attempt: attempt.handler == "mail"
    fleet.send(100)
    fleet.send(200, "good", handler="other")
    fleet.run(3)
    assert (bool(fleet.open), fleet.blamed) == (True, {broken.session})
    fleet.node.do(command_pb2.SetLevel(level=levels.LEVEL_7, release="0.7.0"))
    assert not [key for key, _ in fleet.node.table("meta") if key.startswith((b"circuit/", b"baseline/", b"ejection"))]
    fleet.run(3)
    assert (bool(fleet.open), fleet.ejected, fleet.dead) == (True, {broken.session}, 0)


@pytest.mark.parametrize("node_level", [levels.LEVEL_6])
@pytest.mark.parametrize(
    ("name", "scope", "tenants"),
    [
        ("mail", LIMIT_SCOPE_HANDLER, 1),
        ("*", LIMIT_SCOPE_HANDLER, 16),
        ("t0", LIMIT_SCOPE_TENANT, 1),
        (QUEUE, LIMIT_SCOPE_QUEUE, 16),
    ],
)
def test_an_open_breaker_of_level_6_keeps_a_small_backlog_through_the_rise(
    fleet: Fleet, name: str, scope: int, tenants: int, tmp_path: Path
) -> None:
    """These jobs are too few to open a breaker of level 7."""
    fleet.put_limit(name, scope, circuit_breaker=True)
    fleet.add()
    fleet.step_ms = 250
    fleet.add(queues=["second"])
    unrelated = fleet.send(1, "bad", namespace="crm", queue="second", handler="other", tenants=["x"], max_attempts=1)
    fleet.fails = always
    for at in range(16):
        key = {"concurrency_key": "k", "concurrency_limit": 1} if at < 3 else {}
        fleet.send(1, "good", namespace="shop", tenants=[f"t{at % tenants}"], max_attempts=5, max_backoff_ms=500, **key)
    fleet.run(5)
    opened_ms = {one.opened_ms for one in fleet.open if one.is_breaker}
    fleet.node.do(command_pb2.SetLevel(level=levels.LEVEL_7, release="0.7.0"))
    assert {one.opened_ms for one in fleet.open if one.is_breaker} == opened_ms != set()
    assert fleet.run(20) > 0
    assert fleet.dead == len(unrelated)
    fleet.fails = never
    fleet.run(30, lambda: fleet.succeeded["good"] == 16)
    assert fleet.succeeded["good"] == 16
    # Level 6 does not record the queue of the unrelated failure, so its namespace has a queue's breaker for a while.
    assert len(fleet.open) == (scope == LIMIT_SCOPE_QUEUE)
    fleet.skip(11 * 60_000)
    fleet.node.reclaim_all()
    assert not fleet.open
    fleet.node.check()
    check_restarting_replica(fleet, tmp_path, random.Random(0))


@pytest.mark.parametrize("node_level", [levels.LEVEL_6])
@pytest.mark.parametrize(("name", "scope"), [("*", LIMIT_SCOPE_HANDLER), ("t", LIMIT_SCOPE_TENANT)])
def test_a_breaker_of_level_6_goes_on_covering_a_namespace_that_has_not_failed_yet(
    fleet: Fleet, name: str, scope: int
) -> None:
    fleet.put_limit(name, scope, circuit_breaker=True)
    fleet.add()
    fleet.step_ms, fleet.fails = 250, always
    tenants = [f"t{at}" for at in range(16)] if scope == LIMIT_SCOPE_HANDLER else ["t"]
    fleet.send(16, tenants=tenants, max_attempts=5, max_backoff_ms=500)
    fleet.run(5)
    fleet.send(5, namespace="late", tenants=["t"], max_attempts=2, max_backoff_ms=500)
    fleet.node.do(command_pb2.SetLevel(level=levels.LEVEL_7, release="0.7.0"))
    fleet.run(15)
    assert (len({one.scope.namespace for one in fleet.open}), fleet.dead) == (2, 0)


@pytest.mark.parametrize("node_level", [levels.LEVEL_6])
def test_the_rise_recalls_the_probes_whose_backoff_level_6_has_extended(fleet: Fleet, tmp_path: Path) -> None:
    fleet.put_limit("mail", circuit_breaker=True)
    fleet.add()
    fleet.step_ms, fleet.fails = 1_000, always
    fleet.send(16, "good", max_attempts=50, max_backoff_ms=500, concurrency_key="k", concurrency_limit=1)
    fleet.run(120)
    fleet.node.do(command_pb2.SetLevel(level=levels.LEVEL_7, release="0.7.0"))
    fleet.fails = never
    fleet.run(30)
    assert fleet.succeeded["good"] == 16
    fleet.node.check()
    check_restarting_replica(fleet, tmp_path, random.Random(0))


@pytest.mark.parametrize("node_level", [levels.LEVEL_6])
def test_a_queues_breaker_of_level_6_goes_on_covering_a_namespace_whose_jobs_are_all_in_backoff(fleet: Fleet) -> None:
    fleet.put_limit(QUEUE, LIMIT_SCOPE_QUEUE, circuit_breaker=True)
    fleet.add()
    fleet.step_ms, fleet.fails = 500, always
    fleet.send(8, namespace="late", max_attempts=2, initial_backoff_ms=10_000, max_backoff_ms=10_000)
    fleet.send(16, max_attempts=5, max_backoff_ms=500)
    fleet.run(4)
    fleet.node.do(command_pb2.SetLevel(level=levels.LEVEL_7, release="0.7.0"))
    fleet.run(20)
    assert (len({one.scope.namespace for one in fleet.open}), fleet.dead) == (2, 0)
