"""The benchmark of a year runs its load across an outage, and compares later months with the second."""

from pathlib import Path

import pytest

from bench import year
from bench.support.company import TASKS_PER_HOUR


def test_the_drift_is_the_largest_deviation_from_the_second_month() -> None:
    assert year.drift_percent([{"size": size} for size in (1, 100, 110, 75, 100)], "size") == -25


def test_the_load_continues_after_an_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(year, "MONTH_HOURS", 13)
    monkeypatch.setattr(year, "OUTAGE_HOURS", {13, 14})
    before, after = year.run(tmp_path, 2)
    assert after["executions"] > TASKS_PER_HOUR
    assert after["rows"]["jobs"] == before["rows"]["jobs"] + 2 * TASKS_PER_HOUR
    assert all(after[figure] > 0 for figure in year.JUDGED)
