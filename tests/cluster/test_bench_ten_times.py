"""The cases of bench.ten_times run, and its verdict notices quadratic work."""

from pathlib import Path

import pytest

from bench import ten_times


@pytest.mark.parametrize("case", ten_times.USUAL_SIZES)
def test_a_case_runs_and_removes_its_data(case: str, tmp_path: Path) -> None:
    assert len(ten_times.run(case, 20, tmp_path)["cpu_us_per_unit"]) >= 2
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("cpu_us", "own_mib", "passes"), [(6, 500, True), (50, 100, False), (5, 1_100, False)])
def test_time_and_memory_may_grow_only_with_the_work(cpu_us: int, own_mib: int, passes: bool) -> None:
    usual = {"cpu_us_per_unit": {"run": 5}, "own_mib": 100}
    assert ten_times.compare(usual, {"cpu_us_per_unit": {"run": cpu_us}, "own_mib": own_mib})["within_bound"] is passes
