"""The transport with earlier releases of Celery, and of the nodes."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.celery.refusals import SUPPORTED_RELEASES
from raftsched.model.levels import HIGHEST
from tests.cluster.celery.conftest import NewShop
from tests.cluster.processes import ROOT
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import SIXTH
from tests.waiting import until


@pytest.mark.soak
@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("release", SUPPORTED_RELEASES[:-1])
def test_an_earlier_release_works(release: str, tmp_path: Path) -> None:
    """The other tests of this directory pass with each supported release of Celery, and not only with the newest."""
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
        # It needs the newest release, and with CI set, a skipped test fails.
        "-k=not test_a_lost_task_that_celery_retries_leaves_no_dead_letter",
        Path(__file__).parent,
    ]
    run = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout


@pytest.mark.soak
@pytest.mark.parametrize("setting", ["broker_transport", "result_backend"])
def test_a_worker_refuses_earlier_nodes_and_runs_their_tasks_after_the_upgrade(
    new_shop: NewShop, tmp_path: Path, redis_url: str, setting: str
) -> None:
    with closing(MixedCluster(tmp_path / "cluster", nodes=1)) as cluster:
        cluster.start_all(SIXTH.python)
        cluster.wait_level(SIXTH.level)
        shop = new_shop(cluster, **({"broker_url": redis_url} if setting == "result_backend" else {}))
        result = shop.send("note", "kept")
        refused = shop.start_worker("--pool=solo", waits=False)
        until(lambda: not refused.alive)
        assert refused.exit_code
        assert "needs raftsched 1.0.0 or later" in refused.tail(1_000)
        assert not shop.starts

        cluster.replace(1, NEW)
        cluster.wait_level(HIGHEST)
        shop.start_worker("--pool=solo", waits=False)
        assert shop.get(result) == "kept"
