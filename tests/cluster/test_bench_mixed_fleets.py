"""bench.mixed_fleets runs a small situation, and prints its table."""

from pathlib import Path

import pytest

from bench.mixed_fleets.__main__ import main


def test_the_table_accounts_for_every_job_of_a_burst(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--situations=burst", "--systems=raftsched", "--scale=0.1", f"--data={tmp_path}"]) == 0
    head, _, row = capsys.readouterr().out.splitlines()
    assert head == "| Situation | raftsched |"
    assert sum(map(int, row.split("|")[2].split(","))) == 20
