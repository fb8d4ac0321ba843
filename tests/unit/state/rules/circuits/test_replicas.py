"""Circuits decide alike on a replica that restarts often."""

import random
from itertools import takewhile
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.scheduler import probes
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_QUEUE, LIMIT_SCOPE_TENANT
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
