"""Ten minutes of calls under faults are linearizable."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.processes import ROOT
from tests.programs import require_program


@pytest.mark.soak
@pytest.mark.cluster
def test_porcupine_accepts_ten_minutes_of_history_and_rejects_one_stale_read(tmp_path: Path) -> None:
    require_program("go")
    command = [sys.executable, "-m", "tests.linearizability", "--minutes=10", "--seed=1", f"--keep={tmp_path}"]
    assert subprocess.run(command, cwd=ROOT, check=False).returncode == 0
