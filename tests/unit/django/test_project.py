import os
import subprocess

import pytest

from tests.shop import MANAGE, SETTINGS
from tests.unit.pages import ROOT
from tests.waiting import DEADLINE_S


@pytest.mark.suite("long")
def test_the_checks_of_the_shop_pass_under_djangos_test_runner() -> None:
    command = [*MANAGE, "test", "tests.shop.checks", "--pattern=check_*.py"]
    environment = {**os.environ, **SETTINGS}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=3 * DEADLINE_S)
    assert done.returncode == 0, done.stderr
    assert "Ran 0 tests" not in done.stderr
