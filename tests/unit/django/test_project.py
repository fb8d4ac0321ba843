import os
import subprocess
from pathlib import Path

import pytest

from tests.shop import MANAGE, SETTINGS
from tests.unit.pages import ROOT
from tests.waiting import DEADLINE_S


@pytest.mark.suite("long")
def test_the_checks_of_the_shop_pass_under_djangos_test_runner(tmp_path: Path) -> None:
    command = [*MANAGE, "test", "tests.shop.checks", "--pattern=check_*.py"]
    # Each check's cluster has its files in the temporary directory, and those of unit tests are in memory.
    environment = {**os.environ, **SETTINGS, "TMPDIR": str(tmp_path)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=3 * DEADLINE_S)
    assert done.returncode == 0, done.stderr
    assert "Ran 0 tests" not in done.stderr
