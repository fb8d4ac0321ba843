"""bench.schedules keeps to its time limit, and publishes how far a slow system got."""

from pathlib import Path

import pytest

from bench import page
from bench.schedules.__main__ import save
from bench.schedules.measure import lateness_s
from bench.schedules.timeline import plan_for


def test_a_fast_system_is_due_at_the_next_minute_that_leaves_room() -> None:
    plan = plan_for(100_000, sampled_per_s=10_000, limit_s=600, settle_s=10)
    assert [plan.due_s(began_s) for began_s in (0, 30)] == [60, 120]


def test_a_slow_system_registers_for_half_of_the_limit() -> None:
    plan = plan_for(100_000, sampled_per_s=50, limit_s=600, settle_s=10)
    assert [plan.stop_s(began_s) - began_s for began_s in range(60)] == [300] * 60


def test_schedules_that_never_started_count_as_the_latest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = {"version": "0", "registered": 4, "register_s": 1, "idle_cores": 0, "burst_limit_s": 200}
    for title, late_s in {"Temporal": [2.0, 1.0], "raftsched": [1.0] * 4}.items():
        figures = {**run, "started": len(late_s), "late_s": lateness_s(late_s, 4)}
        save(tmp_path / "schedules.json", {"schedules": 4, "limit_s": 600}, title, figures)
    monkeypatch.setattr(page, "RESULTS", tmp_path)
    assert "| lateness: median | 1 s | 2 s |\n| lateness: p99 | 1 s | over 200 s |" in page.schedules()
