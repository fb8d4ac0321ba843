"""The other tests of this directory pass with each supported release of Celery, and not only with the newest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftsched.celery.refusals import SUPPORTED_RELEASES
from tests.cluster.processes import ROOT


@pytest.mark.soak
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("release", SUPPORTED_RELEASES[:-1])
def test_an_earlier_release_works(release: str, tmp_path: Path) -> None:
    packages = tmp_path / "packages"
    wanted = [f"celery=={release}.*", f"kombu=={release}.*", "billiard<4.3"]
    install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--compile-bytecode", "--no-deps"]
    subprocess.run([*install, f"--python={sys.executable}", f"--target={packages}", *wanted], check=True)
    environment = {**os.environ, "PYTHONPATH": str(packages)}
    version = subprocess.check_output([sys.executable, "-m", "celery", "--version"], env=environment, text=True)
    assert version.startswith(f"{release}.")
    command = [
        sys.executable,
        "-m",
        "pytest",
        "--quiet",
        "-n",
        "3",
        f"--basetemp={tmp_path / 'run'}",
        Path(__file__).parent,
    ]
    run = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout
