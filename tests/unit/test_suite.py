"""The suite's own rules: waits have deadlines, tests have time limits, CI skips nothing, and no order drops a test."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.selection import TESTS, quick_sample, slow_first
from tests.waiting import DEADLINE_S, DeadlinePassed, eventually, until

ROOT = Path(__file__).resolve().parents[2]

SKIPS = """
import pytest

def test_by_call():
    pytest.skip("no compiler")

@pytest.mark.skipif(True, reason="no root")
def test_by_mark(): ...
"""


def outcome_of(directory: Path, files: dict[str, str], *options: str, **environment: str) -> str:
    """Writes these test files, runs pytest on them with the suite's settings, and returns its output."""
    for name, text in files.items():
        (directory / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "-q", "-ppytest_timeout", "-ptests.conftest", *options, str(directory)]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **environment}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=DEADLINE_S).stdout


def test_until_returns_the_first_true_result_or_reports_the_last() -> None:
    assert until(iter([None, 0, "ready"]).__next__, every_s=0) == "ready"
    with pytest.raises(DeadlinePassed, match=r"a leader; last result: \[\]"):
        until(list, "a leader", 0)


async def test_eventually_takes_both_kinds_of_condition_and_ends_one_that_hangs() -> None:
    results = iter([None, "first", None, "second"])
    assert await eventually(results.__next__) == "first"
    assert await eventually(lambda: asyncio.sleep(0, next(results))) == "second"
    with pytest.raises(DeadlinePassed, match="an event"):
        await eventually(asyncio.Event().wait, "an event", 0)
    with pytest.raises(TimeoutError):
        await eventually(lambda: asyncio.wait_for(asyncio.Event().wait(), 0))


@pytest.mark.parametrize(("ci", "summary"), [("", "3 skipped in"), ("true", "1 failed, 2 errors in")])
def test_every_kind_of_skip_fails_in_ci(tmp_path: Path, ci: str, summary: str) -> None:
    files = {"test_some.py": SKIPS, "test_all.py": "import pytest; pytest.importorskip('no_such_module')"}
    output = outcome_of(tmp_path, files, "--continue-on-collection-errors", CI=ci)
    assert output.splitlines()[-1].startswith(summary), output


def test_a_local_run_ends_by_naming_what_it_skipped_and_why(tmp_path: Path) -> None:
    *_, heading, first, first_files, second, second_files, _total = outcome_of(
        tmp_path, {"test_some.py": SKIPS}, f"--rootdir={tmp_path}", CI=""
    ).splitlines()
    assert "CONTRIBUTING.md" in heading
    assert (first, second) == ("no compiler", "no root")
    assert first_files.strip() == second_files.strip() == "1 in test_some.py"


def test_a_test_that_hangs_ends_at_the_scaled_time_limit(tmp_path: Path) -> None:
    files = {"test_hangs.py": "import signal\ndef test_hangs(): signal.pause()"}
    assert "Timeout (>0.6s)" in outcome_of(tmp_path, files, RAFTSCHED_TEST_TIMEOUT_SCALE="0.001")


def item(nodeid: str, marker: str = "") -> SimpleNamespace:
    return SimpleNamespace(nodeid=nodeid, path=TESTS / nodeid.partition("::")[0], get_closest_marker=marker.__eq__)


def test_the_quick_run_has_all_checks_and_the_first_cheap_functions_of_each_file() -> None:
    costly = [item("unit/a.py::nodes", "cluster"), item("unit/a.py::examples", "hypothesis")]
    cases = [item(f"unit/a.py::f{function}[{case}]") for function in range(7) for case in range(2)]
    other, checks = item("unit/b.py::f0"), [item(f"unit/test_house.py::f[{case}]") for case in range(7)]
    assert quick_sample([*costly, *cases, other, *checks]) == [*checks, *cases[:10:2], other]


@pytest.mark.parametrize("processes", [1, 2, 3, 16])
@pytest.mark.parametrize("unit_tests", [0, 3, 50])
def test_every_order_holds_each_test_once(processes: int, unit_tests: int) -> None:
    counts = {"cluster": 9, "released": 1, "sim": 4, "unit": unit_tests}
    items = [item(f"{directory}/a.py::f{number}") for directory, count in counts.items() for number in range(count)]
    ordered = [one.nodeid for one in slow_first(items, processes)]
    assert sorted(ordered) == sorted(one.nodeid for one in items)
    if (processes, unit_tests) == (2, 50):
        assert (ordered[0], ordered[32]) == ("cluster/a.py::f0", "sim/a.py::f0")
