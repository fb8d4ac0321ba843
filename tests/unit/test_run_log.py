"""The run log returns the runs that workers logged, including those whose process died before the end."""

import os
import subprocess
import sys
from pathlib import Path

from tests.checker import Run
from tests.cluster.run_log import RunLog, RunReader

FIELDS = {"key": "a", "scheduled_for_ms": 5, "attempt": 1, "execution": 7, "token": 9}


def test_a_run_has_its_start_and_its_end(tmp_path: Path) -> None:
    log = RunLog(tmp_path)
    first = log.started(**FIELDS, started_ms=10)
    second = log.started(**{**FIELDS, "execution": 8}, started_ms=11)
    log.ended(second, 12, succeeded=False)
    log.ended(first, 20, succeeded=True)
    runs = RunReader(tmp_path).read()
    assert runs[0] == Run(**FIELDS, started_ms=10, ended_ms=20, succeeded=True, process=os.getpid())
    assert (runs[1].ended_ms, runs[1].succeeded) == (12, False)


def test_a_run_whose_process_was_killed_has_no_end(tmp_path: Path) -> None:
    code = (
        "import os, pathlib, sys; from tests.cluster.run_log import RunLog; "
        "RunLog(pathlib.Path(sys.argv[1])).started(key='a', started_ms=1); os.kill(os.getpid(), 9)"
    )
    assert subprocess.run([sys.executable, "-c", code, str(tmp_path)], check=False).returncode == -9
    (run,) = RunReader(tmp_path).read()
    assert (run.key, run.ended_ms, run.completed) == ("a", None, False)


def test_a_line_that_is_just_being_written_is_read_later(tmp_path: Path) -> None:
    log = RunLog(tmp_path)
    log.ended(log.started(**FIELDS, started_ms=10), 20, succeeded=True)
    (path,) = tmp_path.glob("*.runs")
    whole, reader = path.read_bytes(), RunReader(tmp_path)
    for length in range(whole.index(b"\n") + 1, len(whole)):
        path.write_bytes(whole[:length])
        assert [run.ended_ms for run in reader.read()] == [None]
    path.write_bytes(whole)
    assert [run.ended_ms for run in reader.read()] == [20]
