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

from tests.changes import changed_paths, changed_tests, touched_suites
from tests.parallel import CPU_BOUND, NICENESS, Pool
from tests.programs import require_program
from tests.suites import INPUTS_OF_ALL, SUITES, matches
from tests.unit.pages import PATHS, relative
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


def run_pytest(directory: Path, *options: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs pytest in the directory, with the suite's settings."""
    command = [sys.executable, "-m", "pytest", "-q", "-ppytest_timeout", "-ptests.conftest", *options]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT), **environment}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=DEADLINE_S)


def outcome_of(directory: Path, files: dict[str, str], *options: str, **environment: str) -> str:
    """Writes these test files, runs them, and returns the output."""
    write(directory, files)
    done = run_pytest(directory, *options, **environment)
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


@pytest.mark.suite("long")
@pytest.mark.parametrize(("ci", "summary"), [("", "3 skipped in"), ("true", "1 failed, 2 errors in")])
def test_every_kind_of_skip_fails_in_ci(tmp_path: Path, ci: str, summary: str) -> None:
    files = {"test_some.py": SKIPS, "test_all.py": "import pytest; pytest.importorskip('no_such_module')"}
    output = outcome_of(tmp_path, files, "--continue-on-collection-errors", "-n1", CI=ci)
    assert output.splitlines()[-1].startswith(summary), output


@pytest.mark.suite("long")
def test_a_local_run_ends_by_naming_what_it_skipped_and_why(tmp_path: Path) -> None:
    output = outcome_of(tmp_path, {"test_some.py": SKIPS}, "-n2", "--all", CI="")
    *_, heading, first, first_files, second, second_files, _next = output.partition("suites not run")[0].splitlines()
    assert "CONTRIBUTING.md" in heading
    assert (first, second) == ("no compiler", "no root")
    assert first_files.strip() == second_files.strip() == "1 in test_some.py"


@pytest.mark.suite("long")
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


@pytest.mark.suite("long")
def test_a_test_that_hangs_ends_at_the_scaled_time_limit(tmp_path: Path) -> None:
    files = {"test_hangs.py": "import signal\ndef test_hangs(): signal.pause()"}
    assert "Timeout (>0.6s)" in outcome_of(tmp_path, files, "-n1", RAFTSCHED_TEST_TIMEOUT_SCALE="0.001")


@pytest.mark.parametrize("forks", [1, 2, 3, 16])
def test_a_pool_gives_out_each_test_once_and_begins_with_the_costliest_directory(forks: int) -> None:
    counts = {"cluster": 9, "released": 1, "unit": 50}
    items = [
        SimpleNamespace(nodeid=f"tests/{name}/a.py::f{at}") for name, count in counts.items() for at in range(count)
    ]
    taken = list(itertools.takewhile(bool, map(Pool(items, 0).take, itertools.cycle(range(forks)))))
    assert sorted(taken, key=items.index) == items
    assert taken[0] is items[0]


def test_the_runner_names_only_paths_that_exist() -> None:
    paths = list(map(relative, PATHS))
    patterns = {*CPU_BOUND, *INPUTS_OF_ALL, *(one for suite in SUITES.values() for one in suite.tests + suite.inputs)}
    assert not [pattern for pattern in patterns if not any(matches(path, (pattern,)) for path in paths)]


def test_the_manual_lists_every_suite() -> None:
    assert re.findall(r"^\| `(\w+)` \|", (ROOT / "tests" / "README.md").read_text(), re.MULTILINE) == list(SUITES)


SUITE_TREE = {
    "tests/unit/test_a.py": """
import pytest

def test_unit(): ...

@pytest.mark.suite("long")
def test_slow(): ...
""",
    "tests/cluster/test_b.py": """
import pytest

def test_fault(): ...

@pytest.mark.suite("short")
def test_scenario(): ...
""",
    "tests/dashboard/test_c.py": "def test_page(): ...",
}


def passed_in(output: str) -> set[str]:
    return set(re.findall(r"^PASSED .*::test_(\w+)", output, re.MULTILINE))


def suites_not_run(output: str) -> set[str]:
    return set(re.findall(r"^(\w+)  ", output.partition("suites not run")[2], re.MULTILINE))


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("arguments", "passed", "left_out"),
    [
        ("", "unit scenario", set(SUITES) - {"short"}),
        ("faults dashboard", "fault page", set(SUITES) - {"faults", "dashboard"}),
        ("--all", "unit slow fault scenario page", set()),
        ("tests/unit", "unit slow", set()),
        ("long -k test_s", "slow", set()),
        ("-k slow", "slow", set()),
    ],
)
def test_a_run_has_the_suites_that_it_names_and_names_the_others(
    tmp_path: Path, arguments: str, passed: str, left_out: set[str]
) -> None:
    output = outcome_of(tmp_path, SUITE_TREE, "-rp", *arguments.split())
    assert passed_in(output) == set(passed.split())
    assert suites_not_run(output) == left_out


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("arguments", "mark", "advice"),
    [
        ("fault", "faults", ", ".join(SUITES)),
        ("", "fault", ", ".join(SUITES)),
        ("short test_a.py", "faults", "either suites and --changed, or paths"),
        ("-n-1", "short", "a number of processes"),
    ],
)
def test_arguments_that_would_silently_drop_a_test_are_refused(
    tmp_path: Path, arguments: str, mark: str, advice: str
) -> None:
    write(tmp_path, {"test_a.py": f"import pytest\n@pytest.mark.suite({mark!r})\ndef test_it(): ..."})
    done = run_pytest(tmp_path, *arguments.split())
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert advice in done.stderr


@pytest.mark.suite("long")
def test_in_a_subdirectory_a_suite_is_whole_and_a_plain_run_has_all_tests_of_the_directory(tmp_path: Path) -> None:
    write(tmp_path, {**SUITE_TREE, "pytest.ini": "[pytest]\ntestpaths = tests"})
    assert passed_in(run_pytest(tmp_path / "tests/unit", "-rp", "short").stdout) == {"unit", "scenario"}
    assert passed_in(run_pytest(tmp_path / "tests/cluster", "-rp").stdout) == {"fault", "scenario"}


@pytest.mark.suite("long")
def test_a_rerun_has_the_failures_of_any_suite_and_nothing_once_they_are_gone(tmp_path: Path) -> None:
    outcome_of(tmp_path, {**SUITE_TREE, "tests/sim/test_d.py": "def test_bad(): assert False"}, "--all")
    assert "1 failed" in outcome_of(tmp_path, {}, "--lf")
    write(tmp_path, {"tests/sim/test_d.py": "def test_renamed(): ..."})
    assert "6 deselected" in run_pytest(tmp_path, "--lf").stdout


@pytest.mark.suite("long")
def test_a_test_of_the_short_suite_may_not_need_a_program_even_if_it_is_installed(tmp_path: Path) -> None:
    tests = """
import pytest
from tests.programs import require_program

@pytest.mark.parametrize("_", [pytest.param(name, marks=pytest.mark.suite(name)) for name in ("short", "long")])
def test_it(_): require_program("sh")
"""
    output = outcome_of(tmp_path, {"test_a.py": tests}, "--all")
    assert "this test needs sh; mark it with another suite" in output
    assert re.findall(r"^FAILED .*\[(\w+)\]", output, re.MULTILINE) == ["short"]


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


@pytest.mark.suite("long")
def test_a_parallel_run_collects_once_survives_a_crash_and_reports_times(tmp_path: Path) -> None:
    output = outcome_of(
        tmp_path, {"tests/cluster/test_a.py": REAL_TIME, "tests/sim/test_b.py": "def test_it(): ..."}, "-n1", "--all"
    )
    assert output.splitlines()[-1].startswith("1 failed, 2 passed, 1 error in"), output
    assert "test process 0 ended with exit code 0" in output
    assert re.search(r"Captured stdout call -+\nsome output", output)
    assert (tmp_path / "tests/cluster/test_a.py.imports").read_text() == "once"
    assert re.search(r" 3 +[1-9]\d*  faults\n", output), output


PRIORITIES = """
import os, pathlib, pytest
from tests.waiting import until

SEEN = pathlib.Path(__file__).parents[1]

@pytest.mark.parametrize("_", range(8))
def test_it(_):
    (SEEN / f"{os.nice(0)}.niceness").touch()
    until(lambda: len([*SEEN.glob("*.niceness")]) == 2, "both pools run these tests")
"""


@pytest.mark.suite("long")
def test_cpu_bound_tests_run_at_a_low_priority_and_in_the_forks_that_have_nothing_else_to_do(tmp_path: Path) -> None:
    if (own := os.nice(0)) == 19:
        pytest.skip("this process has the lowest priority already")
    assert "8 passed" in outcome_of(tmp_path, {"tests/sim/test_a.py": PRIORITIES}, "-n1", "--all")
    assert {int(path.stem) for path in tmp_path.glob("tests/*.niceness")} == {own, min(19, own + NICENESS)}


EAGER_PROGRESS = """
import tests.progress

tests.progress.LINE_EVERY_S = 0

def test_first(): ...
"""


@pytest.mark.suite("long")
def test_a_run_shows_its_progress_and_the_costliest_directories(tmp_path: Path) -> None:
    files = {"tests/unit/api/test_a.py": EAGER_PROGRESS, "tests/unit/cli/test_b.py": "def test_second(): ..."}
    output = outcome_of(tmp_path, files, "-n1")
    assert "1 of 2 tests finished, 0 failed" in output
    assert re.search(r"costliest directories:\n(.*\n)* +1 +\d+ +tests/unit/api \(short\)\n", output), output
    assert output.splitlines()[-1].startswith("2 passed")


HANGS_IN_TEARDOWN = """
import pytest, signal, tests.parallel

tests.parallel.KILL_GRACE_S = 0

@pytest.mark.timeout(timeout=1)
def test_hangs(request):
    signal.alarm(0)
    request.addfinalizer(signal.pause)

def test_fails(): assert False
"""


@pytest.mark.suite("long")
def test_a_parallel_run_replaces_a_fork_that_outlasts_its_time_limit(tmp_path: Path) -> None:
    output = outcome_of(tmp_path, {"test_a.py": HANGS_IN_TEARDOWN}, "-n1")
    assert "test process 0 hung, and was killed" in output
    assert re.search(r"\d:\d\d  FAILED .*test_fails - assert False", output), "a failure is named at once"


LEAKS = """
import logging, threading, pytest
from concurrent.futures import ThreadPoolExecutor
from tests import leaks

leaks.THREAD_END_S, executor, last_test = 0.1, ThreadPoolExecutor(), threading.Event()

def leaking():
    cycle = [open(__file__)]
    cycle.append(cycle)
    return cycle

@pytest.fixture
def own(): return leaking()

@pytest.fixture(scope="module")
def shared(): return leaking()

@pytest.fixture
def spinning(): threading.Thread(target=last_test.wait).start()

def test_in_its_body(): leaking()
def test_in_a_log_record(): logging.error("%s", leaking())
def test_innocent(): ...
def test_in_a_fixture(own): ...
def test_in_a_failure():
    kept = leaking()
    assert not kept
def test_a_thread(): threading.Thread(target=last_test.wait).start()
def test_a_fixtures_thread(spinning): ...
def test_innocent_too(shared): executor.submit(int)
def test_last(): last_test.set()
"""


@pytest.mark.suite("long")
def test_a_leak_fails_the_test_that_caused_it_and_a_wider_fixtures_leak_fails_the_run(tmp_path: Path) -> None:
    output = outcome_of(tmp_path, {"test_a.py": LEAKS}, "-n1", "-Werror")
    guilty = re.findall(r"ERROR at \w+ of test_(\w+)", output)
    assert guilty == ["in_its_body", "in_a_log_record", "in_a_fixture", "in_a_failure", "a_thread", "a_fixtures_thread"]
    assert "test process 0 ended with exit code 1" in output


@pytest.mark.suite("long")
def test_a_blocked_executor_fails_a_serial_run_instead_of_hanging_it(tmp_path: Path) -> None:
    blocked = f"{LEAKS.partition('def leaking')[0]}def test_blocks(): executor.submit(last_test.wait)"
    write(tmp_path, {"test_a.py": blocked})
    done = run_pytest(tmp_path)
    assert (done.returncode, "in _worker" in done.stderr) == (1, True)


@pytest.mark.suite("long")
def test_the_help_names_the_suites(tmp_path: Path) -> None:
    assert "run every suite" in outcome_of(tmp_path, {}, "--help")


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


@pytest.mark.suite("long")
def test_a_killed_soak_run_has_printed_its_failures_and_can_be_resumed(tmp_path: Path) -> None:
    files = {"test_long.py": SOAK, "pytest.ini": "[pytest]\nmarkers = soak\n  hypothesis\naddopts = -m 'not soak'"}
    assert "assert 'fails' != 'fails'" in outcome_of(tmp_path, files, "--soak", BROKEN="yes")
    assert "3 passed, 2 deselected" in outcome_of(tmp_path, {}, "--soak", "--resume", "-n2", BROKEN="")
    assert "4 passed, 1 deselected" in outcome_of(tmp_path, {}, "--soak", BROKEN="")
    assert "5 deselected" in run_pytest(tmp_path, "--soak", "faults").stdout


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("src/raftsched/state/machine.py", "long simulations upgrades faults"),
        ("src/raftsched/celery/intake.py", "long integrations"),
        ("src/raftsched/dashboard/api/rights.js", "long dashboard"),
        ("clients/go/worker.go", "sdks"),
        ("bench/idle.py", "benchmarks"),
        ("CHANGELOG.md", "packaging"),
        (".ci/constraints.txt", " ".join(SUITES)),
        ("tests/unit/api/test_server.py", ""),
    ],
)
def test_a_changed_path_touches_its_suites(changed: str, expected: str) -> None:
    assert {suite.name for suite in touched_suites([Path(changed)])} == set(expected.split())


TREE = {
    "tests/cluster/conftest.py": "from tests.cluster.harness import Cluster",
    "tests/cluster/harness.py": 'import tests.ports\nAPP = "tests.handlers:app"',
    "tests/cluster/test_faults.py": "from bench.idle import measure",
    "bench/idle.py": "from bench import clock",
    "tests/unit/api/test_page.py": 'PAGE = ROOT / "docs/from-celery.md"',
    "tests/unit/api/jobs/test_create.py": "from tests import (\n    other,\n    ports,\n)",
    "tests/unit/api/test_server.py": "",
    "tests/unit/test_suite.py": "",
}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("tests/unit/api/test_server.py", {"unit/api/test_server.py"}),
        ("tests/unit/api/test_deleted.py", set()),
        ("tests/ports.py", {"cluster", "unit/api/jobs/test_create.py"}),
        ("tests/handlers.py", {"cluster"}),
        ("bench/clock.py", {"cluster/test_faults.py"}),
        ("bench/unused.py", set()),
        ("docs/from-celery.md", {"unit/api/test_page.py"}),
        ("tests/cluster/shim.c", {"cluster/test_faults.py"}),
        ("tests/run", {"unit/test_suite.py"}),
        ("CHANGELOG.md", set()),
    ],
)
def test_a_changed_test_or_tool_selects_its_users(tmp_path: Path, changed: str, expected: set[str]) -> None:
    write(tmp_path, TREE)
    (tmp_path / "tests" / ".#lock.py").symlink_to("nowhere")
    assert changed_tests(tmp_path, [Path(changed)]) == {Path("tests", name) for name in expected}


@pytest.mark.suite("long")
def test_changes_come_from_git_and_add_their_suites_and_tests_to_the_short_suite(tmp_path: Path) -> None:
    git = [require_program("git"), "-c", "user.name=Ann", "-c", "user.email=ann@example.com", "-c", "commit.gpgsign=no"]
    write(tmp_path, {**SUITE_TREE, "old": "text"})
    for command in ("init", "add .", "commit -m first", "mv old new", "commit -m second"):
        subprocess.run([*git, *command.split()], cwd=tmp_path, check=True)
    assert changed_paths(tmp_path, "HEAD~") == {Path("old"), Path("new")}
    with pytest.raises(pytest.UsageError, match="since nowhere"):
        changed_paths(tmp_path, "nowhere")
    files = {"src/raftsched/dashboard/new.js": "", "tests/sim/test_untracked.py": "def test_new(): ..."}
    output = outcome_of(tmp_path, files, "--changed", "-rp")
    assert passed_in(output) == {"unit", "scenario", "slow", "page", "new"}
    assert suites_not_run(output) == set(SUITES) - {"short", "long", "dashboard"}
