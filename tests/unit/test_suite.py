"""The suite's rules: waits have deadlines, tests have time limits, CI skips nothing, and no runner drops a test."""

import asyncio
import itertools
import os
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.changes import FURTHER_TESTS, affected_tests, changed_paths
from tests.parallel import CPU_BOUND, NICENESS, Pool
from tests.programs import require_program
from tests.selection import TESTS, quick_sample
from tests.waiting import DEADLINE_S, DeadlinePassed, eventually, until

ROOT = Path(__file__).resolve().parents[2]

SKIPS = """
import pytest

def test_by_call():
    pytest.skip("no compiler")

@pytest.mark.skipif(True, reason="no root")
def test_by_mark(): ...
"""


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def outcome_of(directory: Path, files: dict[str, str], *options: str, **environment: str) -> str:
    """Writes these test files, runs pytest on them with the suite's settings, and returns its output."""
    write(directory, files)
    options = (f"--rootdir={directory}", *options)
    command = [sys.executable, "-m", "pytest", "-q", "-ppytest_timeout", "-ptests.conftest", *options, str(directory)]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **environment}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=DEADLINE_S)
    assert (done.returncode != 0) == bool(re.search("FAILED|! test process", done.stdout)), done.stdout + done.stderr
    return done.stdout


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
    output = outcome_of(tmp_path, files, "--continue-on-collection-errors", "-n1", CI=ci)
    assert output.splitlines()[-1].startswith(summary), output


def test_a_local_run_ends_by_naming_what_it_skipped_and_why(tmp_path: Path) -> None:
    *_, heading, first, first_files, second, second_files, _total = outcome_of(
        tmp_path, {"test_some.py": SKIPS}, "-n2", CI=""
    ).splitlines()
    assert "CONTRIBUTING.md" in heading
    assert (first, second) == ("no compiler", "no root")
    assert first_files.strip() == second_files.strip() == "1 in test_some.py"


def test_a_test_that_needs_the_cores_runs_after_the_others_in_real_time(tmp_path: Path) -> None:
    tests = """
import pathlib, pytest
HERE = pathlib.Path(__file__).parent

@pytest.mark.needs_cores
@pytest.mark.parametrize("turn", range(2))
def test_heavy(turn):
    assert len([*HERE.glob("*.done")]) == 9 + turn
    (HERE / f"heavy-{turn}.done").touch()

@pytest.mark.parametrize("number", range(9))
def test_light(number):
    (HERE / f"{number}.done").touch()
"""
    assert "11 passed" in outcome_of(tmp_path, {"test_some.py": tests}, "-n3")


def test_a_test_that_hangs_ends_at_the_scaled_time_limit(tmp_path: Path) -> None:
    files = {"test_hangs.py": "import signal\ndef test_hangs(): signal.pause()"}
    assert "Timeout (>0.6s)" in outcome_of(tmp_path, files, "-n1", RAFTSCHED_TEST_TIMEOUT_SCALE="0.001")


def item(nodeid: str, marker: str = "") -> SimpleNamespace:
    return SimpleNamespace(nodeid=nodeid, path=TESTS / nodeid.partition("::")[0], get_closest_marker=marker.__eq__)


def test_the_quick_run_has_all_checks_and_the_first_cheap_functions_of_each_file() -> None:
    costly = [item("unit/a.py::nodes", "cluster"), item("unit/a.py::examples", "hypothesis")]
    cases = [item(f"unit/a.py::f{function}[{case}]") for function in range(7) for case in range(2)]
    other, checks = item("unit/b.py::f0"), [item(f"unit/test_house.py::f[{case}]") for case in range(7)]
    assert quick_sample([*costly, *cases, other, *checks]) == [*checks, *cases[:10:2], other]


@pytest.mark.parametrize("forks", [1, 2, 3, 16])
def test_a_pool_gives_out_each_test_once_and_begins_with_the_costliest_directory(forks: int) -> None:
    counts = {"cluster": 9, "released": 1, "unit": 50}
    items = [item(f"tests/{name}/a.py::f{number}") for name, count in counts.items() for number in range(count)]
    taken = list(itertools.takewhile(bool, map(Pool(items, 0).take, itertools.cycle(range(forks)))))
    assert sorted(taken, key=items.index) == items
    assert taken[0] is items[0]


def test_the_runner_names_only_paths_that_exist() -> None:
    patterns = [f"{prefix}*" for prefix in (*CPU_BOUND, *FURTHER_TESTS)]
    patterns += [f"tests/{pattern}" for further in FURTHER_TESTS.values() for pattern in further]
    assert not [pattern for pattern in patterns if not any(ROOT.glob(pattern))]


REAL_TIME = """
import os, subprocess, sys

with open(__file__ + ".imports", "a") as file:
    file.write("once")
PIPE = os.pipe()

def test_dies_and_leaves_a_fork_until_the_next_test():
    if not os.fork():
        os.read(PIPE[0], 1)
    os._exit(0)

def test_fails(stdout_at_import=sys.stdout):
    os.write(PIPE[1], b".")
    print("some", "output", file=stdout_at_import)
    assert [1] == [2]

def test_computes_in_a_child():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.6: pass"])
"""


def test_a_parallel_run_collects_once_survives_a_crash_and_reports_times(tmp_path: Path) -> None:
    cpu_bound = f"import os\ndef test_priority(): assert os.nice(0) == {min(19, os.nice(0) + NICENESS)}"
    output = outcome_of(tmp_path, {"tests/cluster/test_a.py": REAL_TIME, "tests/sim/test_b.py": cpu_bound}, "-n1")
    assert output.splitlines()[-1].startswith("1 failed, 2 passed, 1 error in"), output
    assert "test process 0 ended with exit code 0" in output
    assert re.search(r"Captured stdout call -+\nsome output", output)
    assert (tmp_path / "tests/cluster/test_a.py.imports").read_text() == "once"
    assert re.search(r" 3 +\d+ +[1-9]\d*  tests/cluster\n", output), output


HANGS_IN_TEARDOWN = """
import pytest, signal, tests.parallel

tests.parallel.KILL_GRACE_S = 0

@pytest.mark.timeout(1)
def test_hangs(request):
    signal.alarm(0)
    request.addfinalizer(signal.pause)

def test_fails(): assert False
"""


def test_a_parallel_run_replaces_a_fork_that_outlasts_its_time_limit(tmp_path: Path) -> None:
    output = outcome_of(tmp_path, {"test_a.py": HANGS_IN_TEARDOWN}, "-n1")
    assert "test process 0 hung, and was killed" in output
    assert re.search("FAILED .*test_fails", output)


def test_a_leak_in_the_last_test_of_a_fork_fails_the_run(tmp_path: Path) -> None:
    files = {"test_a.py": "import gc\ndef test_leaks(): gc.disable(); cycle = [open(__file__)]; cycle.append(cycle)"}
    assert "test process 0 ended with exit code 1" in outcome_of(tmp_path, files, "-n1", "-Werror")


SOAK = """
import os, pytest

def test_default(): ...

@pytest.mark.soak
@pytest.mark.parametrize("case", ["passes", "fails", "ends the run", "is not reached"])
def test_soak(case):
    if os.environ["BROKEN"]:
        assert case != "fails"
        if case == "ends the run": os._exit(1)
"""


def test_a_killed_soak_run_has_printed_its_failures_and_can_be_resumed(tmp_path: Path) -> None:
    files = {"test_long.py": SOAK, "pytest.ini": "[pytest]\nmarkers = soak\n  hypothesis\naddopts = -m 'not soak'"}
    assert "assert 'fails' != 'fails'" in outcome_of(tmp_path, files, "--soak", BROKEN="yes")
    assert "3 passed, 2 deselected" in outcome_of(tmp_path, {}, "--soak", "--resume", "-n2", BROKEN="")
    assert "4 passed, 1 deselected" in outcome_of(tmp_path, {}, "--soak", BROKEN="")


TREE = {
    "tests/cluster/conftest.py": "from tests.cluster.harness import Cluster",
    "tests/cluster/harness.py": "import tests.ports",
    "tests/cluster/test_faults.py": "import raftsched.api.jobs.service",
    "tests/conformance/test_workers.py": "",
    "tests/unit/api/jobs/test_create.py": "from tests import ports",
    "tests/unit/api/test_server.py": "",
    "tests/unit/cli/test_jobs.py": "from raftsched.api.jobs import (\n    messages,\n    service,\n)",
    "tests/unit/test_suite.py": "",
}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("src/raftsched/api/jobs/service.py", {"unit/api/jobs/test_create.py", "unit/cli/test_jobs.py"}),
        ("src/raftsched/api/new/service.py", {"unit/api/test_server.py"}),
        ("tests/unit/api/test_server.py", {"unit/api/test_server.py"}),
        ("tests/unit/api/test_deleted.py", set()),
        ("tests/ports.py", {"cluster", "unit/api/jobs/test_create.py"}),
        ("tests/cluster/shim.c", {"cluster/test_faults.py"}),
        ("tests/run", {"unit/test_suite.py"}),
        ("clients/go/worker.go", {"conformance"}),
        ("CHANGELOG.md", set()),
    ],
)
def test_a_changed_path_selects_its_tests(tmp_path: Path, changed: str, expected: set[str]) -> None:
    write(tmp_path, TREE)
    assert affected_tests(tmp_path, [Path(changed)]) == {Path("tests", name) for name in expected}


def test_changes_come_from_git_and_other_tests_are_not_even_imported(tmp_path: Path) -> None:
    git = [require_program("git"), "-c", "user.name=Ann", "-c", "user.email=ann@example.com", "-c", "commit.gpgsign=no"]
    write(tmp_path, {"tests/a/test_edited.py": "", "tests/a/test_same.py": "1 / 0", "old": "text"})
    for command in ("init", "add .", "commit -m first", "mv old new", "commit -m second"):
        subprocess.run([*git, *command.split()], cwd=tmp_path, check=True)
    assert changed_paths(tmp_path, "HEAD~") == {Path("old"), Path("new")}
    with pytest.raises(pytest.UsageError, match="since nowhere"):
        changed_paths(tmp_path, "nowhere")
    files = dict.fromkeys(("tests/a/test_edited.py", "tests/b/test_untracked.py"), "def test_it(): ...")
    assert "2 passed in" in outcome_of(tmp_path, files, "--changed")
