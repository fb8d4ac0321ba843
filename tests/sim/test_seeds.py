"""Runs a few seeds of the whole simulation, and checks that a seed is deterministic."""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from raftsched.dispatch.fire_ahead import FireAhead
from raftsched.state.rules.dependencies import batched_successes
from raftsched.state.rules.executions import attempts
from raftsched.store.due import ranges
from raftsched.store.executions import shared_attempts
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import ROOT, Outcome, Settings, has_counted, simulate

# The simulated seconds with faults. The final drain takes additional time.
FAULT_S = 45.0


# The seeds of CI have all faults and features of seed 4. Seed 6 has blocks, which have a shorter test.
@pytest.mark.parametrize(
    "seed",
    [
        *(pytest.param(seed, marks=pytest.mark.suite("short")) for seed in (1, 2, 3, 5)),
        *(pytest.param(seed, marks=pytest.mark.soak) for seed in (4, 7, 8, 9, 10)),
    ],
)
def test_a_cluster_keeps_its_promises_under_faults(seed: int) -> None:
    simulate(seed, fault_s=FAULT_S)


def test_a_cluster_keeps_its_promises_without_faults() -> None:
    settings = Settings(fault_s=20.0, plan=FaultPlan(groups=()), bad_workers=0, has_rare_calls=True)
    outcome = simulate(1, settings=settings, is_enough=has_counted("put keys read", "written keys read"))
    assert "'put keys read'" in outcome.summary
    assert "'written keys read'" in outcome.summary
    assert "1 elections" in outcome.summary
    assert "stale results" not in outcome.summary


def test_workers_say_goodbye_with_and_without_unreported_attempts() -> None:
    settings = Settings(fault_s=25.0, plan=FaultPlan(("worker_drain",), every_s=(0.2, 0.8)), favoured=("_create_due",))
    summary = simulate(1, settings=settings, is_enough=has_counted("goodbyes", "early goodbyes")).summary
    assert "'goodbyes'" in summary
    assert "'early goodbyes'" in summary


def test_other_jobs_fire_ahead_of_a_tenants_backlog() -> None:
    settings = Settings(fault_s=15.0, plan=FaultPlan(("crashes",)), has_bursts=True, favoured=("_create_burst",))
    assert _count("ahead", simulate(4, settings=settings, is_enough=lambda run: run.witness.counts.ahead)) > 0
    # Without bursts, and with the production thresholds, nothing is fired ahead.
    assert _count("ahead", simulate(4, settings=replace(settings, has_bursts=False))) == 0


def test_jobs_with_consecutive_ids_fire_fail_and_succeed_as_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    missed = set()

    def expect(owner: object, name: str, counts: Callable[..., object]) -> None:
        original = getattr(owner, name)

        def watched(*arguments: Any) -> Any:
            if counts(*arguments):
                missed.discard(name)
            return original(*arguments)

        missed.add(name)
        monkeypatch.setattr(owner, name, watched)

    # At the small sizes of a simulation, eight adjacent executions rarely fail in one report. This is not part of
    # `in_blocks`, because the previous release replays the logs of upgrades with its own number.
    monkeypatch.setattr(attempts, "_FEWEST_SHARED", 3)
    expect(ranges, "unpack", lambda found: (found["size"][found["execution"] != 0] > 1).any())
    expect(shared_attempts, "add", lambda _writer, _common, failed: failed)
    expect(batched_successes, "spawn_downstreams", lambda _context, met: sum(not tick_ms for *_, tick_ms in met) > 1)
    expect(FireAhead, "_pick", lambda ahead, scanned: ahead._dominant.intersection(scanned.lanes))
    settings = Settings(fault_s=25.0, plan=FaultPlan(("crashes",)), has_bursts=True, has_blocks=True)
    # Seed 2 usually reaches all four by itself.
    for seed in (2, 1, 3, 4, 5):
        simulate(seed, settings=settings, is_enough=lambda run: not missed and run.faults.begun)
        if not missed:
            break
    assert not missed


def test_jitter_makes_some_jobs_run_before_their_scheduled_times() -> None:
    settings = Settings(fault_s=15.0, plan=FaultPlan(groups=()), client_pause_s=(0.1, 1.0), favoured=("_create_batch",))
    assert _count("early", simulate(1, settings=settings, is_enough=lambda run: run.witness.due_times.early)) > 0


@pytest.mark.parametrize("upgrade_share", [0.0, 0.8], ids=["highest level", "during an upgrade"])
def test_workers_get_their_own_handlers_and_poison_jobs_die_alone(upgrade_share: float) -> None:
    settings = Settings(fault_s=15.0, plan=FaultPlan(groups=()), session_ttl_ms=2_000, has_services=True)
    outcome = simulate(1, settings=replace(settings, upgrade_share=upgrade_share))
    assert "missing handlers" in outcome.summary
    assert 1 <= _count("culprits", outcome) <= 2


def _count(what: str, outcome: Outcome) -> int:
    found = re.search(rf"\b{what} (\d+),", outcome.summary)
    assert found is not None
    return int(found[1])


def test_the_same_seed_gives_the_same_events() -> None:
    """Runs the seed in two processes with different string hashes."""
    command = [sys.executable, "-m", "tests.sim", "--seed", "7", "--minutes", "0.4"]
    outputs = []
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        outputs.append(done.stdout.split(" x,")[0].rsplit(" ", 1)[0])
    assert outputs[0] == outputs[1]
    assert outputs[0].startswith("seed 7 ")


def test_several_processes_share_the_seeds_and_each_seed_has_other_events() -> None:
    command = [sys.executable, "-m", "tests.sim", "--seeds", "1..3", "--minutes", "0.1", "--jobs", "2"]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=True).stdout
    assert sorted(line.split()[1] for line in output.splitlines()[:-1]) == ["1", "2", "3"]
    assert len({line.split()[2] for line in output.splitlines()[:-1]}) == 3
    assert output.splitlines()[-1].startswith("3 seeds, 0 violations []")
