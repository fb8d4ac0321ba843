"""An application on Windows sends jobs to a node on Linux, and runs them."""

import os
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import SyncClient
from tests.certificates import Certs, variables_of
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import Process
from tests.cluster.systems.computer import Computer
from tests.waiting import DEADLINE_S, until

IMITATION, WINE = "imitation", pytest.param("wine", marks=pytest.mark.soak)
SEND_THROUGH_OUTBOX = "from shop.tasks import press; press.send('Break')"


@pytest.fixture(scope="module")
def connection(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """The variables with which a program reaches a node with TLS."""
    directory = tmp_path_factory.mktemp("node")
    certs = Certs(directory / "certs")
    machines = {1: Machine(environment=variables_of(certs.node()))}
    with closing(Cluster(directory / "cluster", nodes=1, session_ttl_ms=60_000, machines=machines)) as cluster:
        cluster.nodes[1].start()
        yield {"RAFTSCHED_NODES": cluster.addresses[1], **variables_of(certs.issue("application"))}


@pytest.fixture
def client(connection: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Iterator[SyncClient]:
    for name, value in connection.items():
        monkeypatch.setenv(name, value)
    with SyncClient(timeout_s=DEADLINE_S) as client:
        client.demand("default")
        yield client


@pytest.fixture
def windows(request: pytest.FixtureRequest, tmp_path: Path, client: SyncClient) -> Computer:  # noqa: ARG001
    return Computer.imitating("win32", tmp_path) if request.param == IMITATION else Computer.under_wine(tmp_path)


def on(*systems: object) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("windows", systems, indirect=True)


def assert_drained(worker: Process) -> None:
    until(lambda: not worker.alive, "the worker exits", DEADLINE_S)
    assert worker.exit_code == 0
    assert "1 handler still runs" in worker.tail()
    assert "Traceback" not in worker.tail().partition("stopping:")[2]


def press(key: str, client: SyncClient) -> None:
    job = client.create("mail.press", payload={"key": key})
    assert client.wait_result(job, 2 * DEADLINE_S) == b'"finished in a thread"'


@on(IMITATION, WINE)
def test_tasks_are_sent_and_run_until_ctrl_c(windows: Computer, client: SyncClient) -> None:
    with windows.running("-m", "raftsched", "worker", "mail:app") as worker:
        windows.run("sends.py", "0.5")
        press("C", client)
        assert_drained(worker)


@on(WINE)
def test_tasks_are_sent_and_run_without_tls(single_node: Cluster, windows: Computer) -> None:
    windows.variables |= {f"RAFTSCHED_TLS_{part}": "" for part in ("CERTIFICATE", "KEY", "AUTHORITY")}
    windows.variables["RAFTSCHED_NODES"] = single_node.addresses[1].replace("127.0.0.1", "localhost")
    with windows.running("mail.py"):
        windows.run("sends.py", "0.5")


@on(WINE)
@pytest.mark.parametrize("key", ["C", "Break"])
@pytest.mark.parametrize("loop", ["--default-loop", "--selector-loop"])
def test_a_script_drains_on_either_loop(windows: Computer, client: SyncClient, loop: str, key: str) -> None:
    with windows.running("mail.py", loop) as worker:
        press(key, client)
        assert_drained(worker)


@on(WINE)
def test_django_sends_through_the_outbox_and_drains_at_ctrl_break(windows: Computer) -> None:
    windows.run("manage.py", "migrate")
    with windows.running("manage.py", "raftsched_worker") as worker:
        windows.run("manage.py", "shell", "-c", SEND_THROUGH_OUTBOX)
        assert_drained(worker)


@on(WINE)
def test_a_worker_reloads(windows: Computer, client: SyncClient) -> None:
    def greeting() -> bytes:
        return client.wait_result(client.create("mail.welcome", payload={"name": "Ada"}), 2 * DEADLINE_S)

    module = windows.directory / "mail.py"
    with windows.running("-m", "raftsched", "worker", "mail:app", "--reload") as worker:
        try:
            assert greeting() == b'"hello, Ada"'
            module.write_text(module.read_text().replace("hello, ", "good day, "))
            until(lambda: worker.tail().count(" serves ") == 2, "the restart", DEADLINE_S)
            assert greeting() == b'"good day, Ada"'
        finally:
            # Wine turns SIGINT into Ctrl-C.
            os.kill(worker.pid, signal.SIGINT)
            until(lambda: not worker.alive, "the worker exits", DEADLINE_S)


@on(WINE)
def test_a_client_works_under_gevent(windows: Computer) -> None:
    patch = "from gevent import monkey; monkey.patch_all()"
    windows.run("-c", f"{patch}; import mail; mail.app.client.cancel(mail.length.send('').job_id)")


@on(IMITATION, WINE)
def test_the_rest_is_refused_at_the_start(windows: Computer) -> None:
    for arguments in ("worker heavy:app", "worker --shell", "dev"):
        output = windows.run("-m", "raftsched", *arguments.split(), exit_code=2)
        assert "WSL" in output
        assert "Traceback" not in output
