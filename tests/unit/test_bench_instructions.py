"""The loads of bench.instructions do their work, and their counts are read, cached and compared correctly."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from bench.apply_hot_path import Bench
from bench.instructions import __main__ as command
from bench.instructions import counting, node_loads, report, state_loads
from bench.instructions.counting import Side
from bench.instructions.machine import WorkNotDone, check_succeeded
from bench.instructions.node import Node
from bench.instructions.parts import Parts, instructions_by_part
from bench.instructions.process import FILLS, RUNS
from tests.programs import require_program

NODE_PARTS = {"API", "dispatch", "Raft", "log", "entry", "create", "commit"}
PROFILE = """\
summary: 9999
fn=enter_00
0 7
cfn=part_00
calls=1 0
0 1000
fn=part_00
0 10
cfn=PyObject_Call
calls=1 0
0 990
fn=part_01
0 300
fn=part_02
0 100
fn=PyObject_Call
0 5000
"""


@pytest.mark.parametrize(
    ("load", "size", "expected"),
    [
        ("midnight", 150, {"fire", "lease", "acknowledge", "fail", "entry", "commit"}),
        ("services", 150, {"lease", "acknowledge", "entry", "commit"}),
        ("removal-by-age", 15, {"reclaim", "entry", "commit"}),
        ("removal-of-one-offs", 15, {"reclaim", "entry", "commit"}),
        ("removal-by-budget", 15, {"evict", "entry", "commit"}),
        ("removal-by-count", 15, {"reclaim", "entry", "commit"}),
        ("sends", 10, NODE_PARTS),
        ("lone-job", 3, NODE_PARTS | {"lease", "acknowledge"}),
    ],
)
def test_a_load_runs_all_its_jobs_through_its_parts(load: str, size: int, expected: set[str], tmp_path: Path) -> None:
    assert RUNS.keys() == command.LOADS.keys()
    if load in FILLS:
        FILLS[load](tmp_path, size)
    with Parts() as parts:
        RUNS[load](tmp_path, size, parts)
    assert {path[-1] for path in parts.paths} >= expected


@pytest.mark.parametrize("load", ["sends", "lone-job"])
def test_a_node_makes_the_same_writes_in_each_run(load: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    digests = []
    monkeypatch.setattr(node_loads, "WARM_UP_JOBS", 1)
    monkeypatch.setattr(node_loads, "check_succeeded", lambda machine, _expected: digests.append(machine.digest))
    for run in ("first", "second"):
        with Parts() as parts:
            RUNS[load](tmp_path / run, 3, parts)
    assert digests[0] == digests[1]


def test_executions_that_have_not_run_give_no_count(tmp_path: Path) -> None:
    state_loads.fill_midnight(tmp_path, 5)
    with closing(Bench(tmp_path, 1).machine) as machine, pytest.raises(WorkNotDone, match="0 of 0 executions"):
        check_succeeded(machine, 5)


def test_a_load_does_not_wait_forever_for_its_node(tmp_path: Path) -> None:
    with Parts() as parts, pytest.raises(WorkNotDone, match="until a lease arrives"):
        Node(tmp_path, parts).run_until(lambda: False, "a lease arrives")


def test_a_part_is_counted_without_the_parts_that_it_calls() -> None:
    paths = [["API"], ["API", "Raft"], ["API", "Raft", "API"]]
    assert instructions_by_part(PROFILE.splitlines(keepends=True), paths) == {"API": 800, "Raft": 200}


def test_a_table_has_the_counts_for_one_job_and_marks_growth() -> None:
    before = {"fire": 30_000, "lease": 70_000, "tick": 10}
    after = {"fire": 15_000, "lease": 77_000, "fail": 11_000, "renew": 10}
    assert [line.split() for line in report.table("title", ("old", "new"), before, after, 10).splitlines()] == [
        ["title"],
        ["old", "new", "ratio"],
        ["lease", "7,000", "7,700", "1.1000"],
        ["fire", "3,000", "1,500", "0.5000"],
        ["fail", "0", "1,100", "new"],
        ["other", "1", "1", "1.0000"],
        ["total", "10,001", "10,301", "1.0300", "GREW", "by", "more", "than", "2", "%"],
    ]


class _Side:
    """Has the count that its commit's name says."""

    def __init__(self, commit: str, _directory: Path) -> None:
        self.name = commit

    def count(self, sizes: Mapping[str, int], **_options: bool) -> dict[str, dict[str, int]]:
        return {load: {"lease": int(self.name) if load == "sends" else 1_000} for load in sizes}


@pytest.mark.parametrize(("after", "exit_code"), [("500", 0), ("1020", 0), ("1021", 1)])
def test_growth_of_one_load_by_more_than_two_percent_fails(
    after: str, exit_code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(command, "require_programs", lambda: None)
    monkeypatch.setattr(command, "find_commit", str)
    monkeypatch.setattr(command, "Side", _Side)
    assert command.main(["1000", after]) == exit_code
    assert capsys.readouterr().out.count("GREW") == exit_code


def test_a_count_is_reused_until_the_source_or_the_size_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("src", "bench"):
        (tmp_path / name).mkdir()
    runs: list[Mapping[str, int]] = []
    monkeypatch.setattr(counting, "ROOT", tmp_path)
    monkeypatch.setattr(counting, "CACHE", tmp_path / "cache")
    monkeypatch.setattr(counting, "distributions", list)
    monkeypatch.setattr(counting, "_run", lambda *_arguments: "")
    monkeypatch.setattr(Side, "_run_loads", lambda _side, sizes: runs.append(sizes))
    monkeypatch.setattr(Side, "_read_count", lambda _side, _load: {"run": len(runs)})
    counts = []
    for source, size, is_fresh in [("a", 1, False), ("a", 1, False), ("b", 1, False), ("a", 2, False), ("a", 1, True)]:
        (tmp_path / "src" / "module.py").write_text(source)
        counts.append(Side(None, tmp_path / str(len(counts))).count({"sends": size}, is_fresh=is_fresh)["sends"]["run"])
    assert counts == [1, 1, 2, 3, 4]


@pytest.mark.parametrize("missing", ["valgrind", "cc"])
def test_a_missing_program_is_named(
    missing: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("shutil.which", lambda name: None if name == missing else name)
    assert command.main([]) == 2
    assert f"{missing} is not installed" in capsys.readouterr().err


def test_an_unknown_commit_is_named(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    require_program("git")
    monkeypatch.setattr(command, "require_programs", lambda: None)
    assert command.main(["no-such-commit"]) == 2
    assert "there is no commit 'no-such-commit'" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["--load", "noon"], "invalid choice: 'noon'"), (["--size", "5"], "needs exactly one --load")],
)
def test_wrong_options_are_refused(arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        command.main(arguments)
    assert message in capsys.readouterr().err


@pytest.mark.soak
@pytest.mark.timeout(1_800)
def test_the_counts_repeat_under_valgrind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for program in ("valgrind", "cc"):
        require_program(program)
    monkeypatch.setattr(counting, "CACHE", tmp_path / "cache")
    sizes = {"midnight": 1_000, "services": 200, "sends": 50, "lone-job": 5}
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(lambda name: Side(None, tmp_path / name).count(sizes, is_fresh=True), "ab")
    print({load: (sum(first[load].values()), sum(second[load].values())) for load in sizes})
    for load in sizes:
        assert min(first[load].values()) > 0
        assert sum(second[load].values()) == pytest.approx(sum(first[load].values()), rel=0.003), load
