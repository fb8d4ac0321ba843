"""Tasks are sent from real web servers and from forked processes, before and after the fork.

Each parent keeps another gRPC channel open with gRPC's fork support off, so a child that used gRPC would hang.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import RetryPolicy, SyncClient, TlsFiles
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT
from tests.cluster.web_servers import get, serving
from tests.programs import require_program
from tests.released.releases import output_of
from tests.waiting import DEADLINE_S, until

TASKS, WEB = "tests.cluster.senders.tasks", "tests.cluster.senders.web"
WORKERS = 2
VISITORS = 6

GUNICORN = f"-m gunicorn {WEB}:wsgi --bind=127.0.0.1:{{port}} --workers={WORKERS} --preload --no-control-socket"
# Without lazy-apps, uWSGI loads the application once, and then forks in C without Python's fork hooks.
UWSGI = f"--module={WEB}:wsgi --http-socket=127.0.0.1:{{port}} --processes={WORKERS} --master --need-app"
SERVERS = {
    "gunicorn-sync": GUNICORN,
    "gunicorn-threads": f"{GUNICORN} --threads=4",
    "gunicorn-gevent": f"{GUNICORN} --worker-class=gevent",
    "uwsgi": UWSGI,
    "uwsgi-threads": f"{UWSGI} --threads=4",
    "uvicorn": f"-m uvicorn {WEB}:asgi --port={{port}} --workers={WORKERS} --lifespan=off",
}

soak = pytest.mark.soak


@pytest.fixture(scope="module", params=["tls-and-token", pytest.param("plaintext", marks=soak)])
def node(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One node, and a worker whose token may send jobs too."""
    directory, protected = tmp_path_factory.mktemp("servers") / "cluster", request.param == "tls-and-token"
    with closing(
        Cluster(directory, nodes=1, session_ttl_ms=30_000, worker_app=f"{TASKS}:app", protected=protected)
    ) as node:
        node.start().start_worker("worker", environment=environment_of(node))
        yield node


def environment_of(node: Cluster) -> dict[str, str]:
    access = node.protection.environment(node.protection.client_token) if node.protection else {}
    return {**access, "RAFTSCHED_NODES": node.addresses[1], "GRPC_ENABLE_FORK_SUPPORT": "0"}


def echo_jobs(node: Cluster) -> set[int]:
    return {job.id for job in node.api.list_jobs() if job.handler == "echo"}


def command_of(server: str) -> list[str]:
    if not server.startswith("uwsgi"):
        return [sys.executable, *SERVERS[server].split()]
    require_program("cc")
    uwsgi = output_of(ROOT / ".ci/uwsgi", sys.executable).strip()
    return [uwsgi, f"--virtualenv={sys.prefix}", *SERVERS[server].split()]


def visit(port: int) -> dict[str, int]:
    status, body = get(port)
    assert status == 200
    return json.loads(body)


@pytest.mark.parametrize(
    "server",
    [name if name in ("gunicorn-sync", "gunicorn-gevent") else pytest.param(name, marks=soak) for name in SERVERS],
)
def test_every_worker_of_a_web_server_sends(node: Cluster, server: str, tmp_path: Path) -> None:
    earlier, pages = echo_jobs(node), []
    with (
        serving(command_of(server), tmp_path / "log", environment_of(node)) as port,
        ThreadPoolExecutor(VISITORS) as visitors,
    ):

        def visit_until_seen(workers: int) -> None:
            def seen() -> bool:
                pages.extend(visitors.map(visit, [port] * VISITORS))
                return len({page["pid"] for page in pages}) >= workers

            until(seen, f"{workers} workers have responded")

        visit_until_seen(WORKERS)
        # uvicorn spawns its workers, and each loads the application itself. The other servers fork after loading it.
        forks = server != "uvicorn"
        assert all((page["pid"] != page["loader_pid"]) == forks for page in pages)
        if forks:
            # The replacement inherits a connection that the master opened long before.
            os.kill(pages[0]["pid"], signal.SIGKILL)
            until(lambda: not Path(f"/proc/{pages[0]['pid']}").exists(), "the master has reaped its worker")
            visit_until_seen(WORKERS + 1)
    job_ids = [*{page["loader_job"] for page in pages}, *(page["job"] for page in pages)]
    assert sorted(job_ids) == sorted(echo_jobs(node) - earlier)


@pytest.mark.parametrize("forks", [10, pytest.param(300, marks=soak)])
def test_children_of_multiprocessing_send_while_their_parent_does(node: Cluster, forks: int) -> None:
    earlier = echo_jobs(node)
    command, environment = [sys.executable, "-m", TASKS, str(forks)], {**os.environ, **environment_of(node)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    job_ids = json.loads(done.stdout)
    assert len(job_ids) > forks
    assert sorted(job_ids) == sorted(echo_jobs(node) - earlier)


@pytest.mark.parametrize("forks", [5, pytest.param(300, marks=soak)])
def test_children_of_a_task_send_while_their_worker_does(node: Cluster, forks: int) -> None:
    earlier, protection = echo_jobs(node), node.protection
    access = {"credentials": TlsFiles(protection.authority), "token": protection.client_token} if protection else {}
    with SyncClient([node.addresses[1]], **access) as client:
        job_id = client.create("fork", payload={"count": forks}, retry=RetryPolicy(max_attempts=1))
        job_ids = json.loads(client.wait_result(job_id, DEADLINE_S + forks))
    assert len(job_ids) > forks
    assert sorted(job_ids) == sorted(echo_jobs(node) - earlier)
