"""A node, a worker, a client and the command line at the lowest version of every direct dependency."""

import fcntl
import hashlib
import importlib.metadata
import json
import sys
import tomllib
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.harness import Cluster, Machine
from tests.released.releases import ROOT, install, lowest, output_of

PROGRAM = """
import sys, threading
from datetime import timedelta
from raftsched.client import InvalidField, SyncClient, Worker

app = Worker(sys.argv[1:])

@app.handler("double")
def double(context):
    context.progress(1, total=2)
    with context.dedup() as once:
        once.result = 2 * context.json()
    return once.result

worker = threading.Thread(target=app.run, daemon=True)
worker.start()
with SyncClient(sys.argv[1:]) as client:
    print(client.wait_result(client.create("double", payload=21, delay=0.01), timeout=60).decode())
    client.create("double", name="nightly", cron="0 3 * * *", time_zone="Europe/Berlin")
    print(client.update("nightly", labels={"team": "a"}, run_timeout=timedelta(seconds=5)).labels["team"])
    try:
        client.create("double", priority=99)
    except InvalidField as error:
        print(error.field)
app.stop()
worker.join()
"""

TASK = """
from datetime import date, timedelta
from raftsched import Worker
from raftsched.testing import LocalCluster

app = Worker()

@app.task
def next_day(day: date) -> date:
    return day + timedelta(days=1)

with LocalCluster(app) as cluster:
    sent = next_day.send(date(2030, 1, 1))
    cluster.run_until_idle()
    print(sent.result())
"""

IMPORT_ALL = """
import importlib, pkgutil
for package in ("raftsched.api", "raftsched.cli"):
    for found in pkgutil.walk_packages(importlib.import_module(package).__path__, package + "."):
        importlib.import_module(found.name)
"""


@pytest.fixture(scope="module")
def python() -> str:
    """An interpreter with this checkout and the lowest versions in pyproject.toml. It is cached until those change."""
    pins = [*map(lowest, tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])]
    version = importlib.metadata.version("raftsched")
    home = Path(sys.prefix) / "releases" / f"lowest-{hashlib.sha256(f'{ROOT}{version}{pins}'.encode()).hexdigest()[:8]}"
    home.mkdir(parents=True, exist_ok=True)
    interpreter = home / "venv" / "bin" / "python"
    with (home / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / "installed").exists():
            install(home / "venv", "--editable", ROOT, *pins)
            (home / "installed").touch()
    return str(interpreter)


@pytest.fixture
def node(python: str, tmp_path: Path) -> Iterator[Cluster]:
    with closing(
        Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=60_000, machines={1: Machine(python=python)})
    ) as cluster:
        yield cluster.start()


def test_a_job_runs_at_the_lowest_versions(python: str, node: Cluster) -> None:
    address = node.addresses[1]
    assert output_of(python, "-c", PROGRAM, address).split() == ["42", "a", "job.priority"]
    assert "nightly" in output_of(python, "-m", "raftsched", "job", "list", f"--node={address}")

    def get(path: str) -> bytes:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(node.http_url(1) + path) as response:
            return response.read()

    assert b'"nightly"' in get("/api/jobs")
    assert b"raftsched_" in get("/metrics")
    assert json.loads(get("/api/openapi.json"))["paths"]


def test_every_module_of_nodes_and_commands_imports_at_the_lowest_versions(python: str) -> None:
    output_of(python, "-c", IMPORT_ALL)


def test_a_task_runs_in_a_local_cluster_at_the_lowest_versions(python: str) -> None:
    assert output_of(python, "-c", TASK).strip() == "2030-01-02"
