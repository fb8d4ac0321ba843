"""Tests how `dev` and `demo` report the exit of their child processes."""

from pathlib import Path

import pytest

from raftsched.cli.local.processes import Child, stop_children


def test_stopping_a_worker_during_startup_counts_as_a_clean_exit(tmp_path: Path) -> None:
    worker = Child("worker", ["worker", "--shell", "--queue=shell", "--node", "127.0.0.1:1"], tmp_path / "worker.log")
    worker.start()
    assert stop_children([worker], grace_s=60.0) == []


@pytest.mark.suite("long")
def test_a_process_that_fails_is_named_with_its_status_and_log(tmp_path: Path) -> None:
    worker = Child("worker", ["worker", "no module"], tmp_path / "worker.log")
    worker.start()
    worker.wait(float("inf"))
    assert stop_children([worker], grace_s=60.0) == [f"worker ended with exit status 2; see {worker.log_path}"]
