"""bench.day runs a small old cluster through its scenarios, and accounts for every tick."""

import json
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench import page
from bench.day import scenarios
from bench.day.__main__ import result_of
from bench.day.operations import OPERATIONS, have_passed, operations
from bench.day.plan import Day
from bench.day.run import Run, Setup
from bench.day.store import filled_store
from bench.fleet.scenarios import Raftsched
from tests.cluster.bench_system import system as system
from tests.cluster.clocks import require_clocks

DAY = Day(jobs=600, rate=5, due=100, age_s=60, warm_up_s=1, normal_s=1, longest_s=60)
SETUP = Setup(workers=2, handler_ms=1, rest_s=0)


def _table(name: str, result: dict[str, Any], directory: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(page, "RESULTS", directory)
    machine = {"processor": "any", "cores": 2, "memory_gib": 4}
    (directory / f"{name}.json").write_text(json.dumps({"version": "1", "machine": machine, **result}))
    return page.BLOCKS[name]()


def test_every_tick_of_a_day_runs_once(system: Raftsched, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_clocks()
    store = filled_store(DAY, system.stores)
    with closing(Run(system.checkout, DAY, SETUP, tmp_path / "run")) as run:
        result = result_of(run, scenarios.midnight(run, store))
    assert not store.exists()
    assert result["ticks"] > DAY.due
    assert [result[name] for name in ("lost", "ran_twice", "is_level_again")] == [0, 0, True]
    assert "| 600 registered jobs, 5 due each second, on one node |" in _table("day", result, tmp_path, monkeypatch)


@pytest.mark.soak
def test_every_operation_ends(system: Raftsched, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_clocks()
    day = replace(DAY, due=0, longest_s=600)
    with closing(Run(system.checkout, day, replace(SETUP, nodes=3), tmp_path / "run")) as run:
        result = result_of(run, operations(run, filled_store(day, system.stores)))
    assert [name for name, outcome in result["operations"].items() if "took_s" in outcome] == list(OPERATIONS)
    assert result["lost"] == 0
    assert "| take a backup |" in _table("day_operations", result, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("outcome", "late_s", "passes"), [({"took_s": 1}, 60, True), ({"took_s": 1}, 61, False), ({"error": ""}, 1, False)]
)
def test_an_operation_must_end_and_delay_no_job_for_long(outcome: dict[str, Any], late_s: int, passes: bool) -> None:
    phases = {"warm-up": {"late_s": {"max": 100}}, "backup": {"late_s": {"max": late_s}}}
    assert have_passed({"operations": {"backup": outcome}, "phases": phases}) == passes
