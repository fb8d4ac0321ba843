"""The transport with earlier releases of Celery, and of the nodes."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from kombu import Exchange, Queue

from raftsched.celery.refusals import SUPPORTED_RELEASES
from raftsched.client.errors import _NEWEST_CALLS, InvalidField
from raftsched.model.levels import HIGHEST
from tests.cluster.celery.conftest import NewShop
from tests.cluster.processes import ROOT
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import FOURTH, RELEASES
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
def test_a_worker_refuses_earlier_nodes_and_runs_their_tasks_after_the_upgrade(
    new_shop: NewShop, tmp_path: Path, redis_url: str
) -> None:
    with closing(MixedCluster(tmp_path / "cluster")) as cluster:
        cluster.start_all(FOURTH.python)
        shop = new_shop(cluster, result_backend=redis_url)
        results = [shop.send("note", "earlier")]
        cluster.replace(1, NEW)
        results += [shop.send("note", f"mixed-{number}") for number in range(5)]
        refused = shop.start_worker(waits=False)
        until(lambda: not refused.alive)
        assert refused.exit_code
        # A new node names the level's release. Of an earlier node, the client knows only that it lacks a call.
        needed = "0.5.0", _NEWEST_CALLS
        # The words before the release depend on whether the transport or a node has refused first.
        (error,) = (line for line in refused.tail(1_000).splitlines() if "Unrecoverable error: NodeTooOld(" in line)
        assert any(f"raftsched {release} or later on" in error for release in needed)

        cluster.replace(2, NEW)
        cluster.replace(3, NEW)
        cluster.wait_level(HIGHEST)
        shop.start_worker()
        names = [shop.get(result) for result in results]
        assert shop.starts == dict.fromkeys(names, 1)


@pytest.mark.soak
def test_level_5_keeps_bindings_in_their_process_and_refuses_large_messages(
    new_shop: NewShop, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with closing(MixedCluster(tmp_path / "cluster", nodes=1)) as cluster:
        cluster.start_all(RELEASES[4].python)
        shop = new_shop(cluster)
        with shop.app.connection_for_write() as connection:
            Queue("billing", Exchange("events", "topic"), "order.#")(connection.default_channel).declare()
        assert "'billing' to the exchange 'events' cannot be shared" in caplog.text
        assert len(shop.jobs(shop.send("add", 1, 1, exchange="events", routing_key="order.placed").id)) == 1
        with pytest.raises(InvalidField, match="below cluster level 6"):
            shop.send("echo", "x" * (5 << 20))

        cluster.replace(1, NEW)
        cluster.wait_level(HIGHEST)
        assert len(shop.jobs(shop.send("add", 1, 1, exchange="events", routing_key="order.placed").id)) == 1
        assert len(shop.jobs(shop.send("echo", "x" * (5 << 20)).id)) == 1


@pytest.mark.soak
@pytest.mark.parametrize("broker", ["raftsched", "redis"])
def test_a_worker_refuses_to_store_results_at_level_5(
    new_shop: NewShop, tmp_path: Path, redis_url: str, broker: str
) -> None:
    with closing(MixedCluster(tmp_path / "cluster", nodes=1)) as cluster:
        cluster.start_all(RELEASES[4].python)
        shop = new_shop(cluster, **({"broker_url": redis_url} if broker == "redis" else {}))
        result = shop.send("note", "kept")
        refused = shop.start_worker("--pool=solo", waits=False)
        until(lambda: not refused.alive)
        assert refused.exit_code
        assert "result_backend: needs raftsched 0.6.0 or later" in refused.tail(1_000)
        assert not shop.starts

        cluster.replace(1, NEW)
        cluster.wait_level(HIGHEST)
        shop.start_worker("--pool=solo", waits=False)
        assert shop.get(result) == "kept"
