"""Real nodes, workers and clients reload rotated certificates without a restart."""

import os
import signal
import sys
from contextlib import closing
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from raftsched.client import NO_TLS, NodeHealth, Role, SyncClient, TlsFiles, Unavailable
from raftsched.node import config
from raftsched.raft.peer_connection import PEER_PORT_DISTANCE, split_address
from tests.certificates import Certs, certificate_at, der_of, variables_of
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import HTTP_PORT_DISTANCE, Process, free_ports
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster

WORKER = """
from raftsched.client import Worker
app = Worker()
app.handler("echo")(lambda context, payload: payload)
app.run()
"""


def copy_to_machine(files: config.TlsFiles, directory: Path) -> config.TlsFiles:
    """Copies the TLS files to a machine's directory, each by an atomic rename, and returns the copies."""
    directory.mkdir(exist_ok=True)
    copies = []
    for file in (files.certificate, files.key, files.authority):
        (directory / "new").write_bytes(file.read_bytes())
        copies.append((directory / "new").replace(directory / file.name))
    return config.TlsFiles(*copies)


def run_a_job(client: SyncClient) -> None:
    job = client.create("echo")
    until(lambda: client.get(job.id).state == "SUCCEEDED", "the job has run")


def fail_after_one_round(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a call fail as soon as every node has refused it, so that a slow handshake is not taken for a refusal."""
    monkeypatch.setattr("raftsched.client.transport.failover._FIRST_BACKOFF_S", 1e9)
    monkeypatch.setattr("raftsched.client.transport.failover._FIRST_ATTEMPT_S", DEADLINE_S)


def test_the_ca_is_rotated_node_by_node_while_jobs_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    certs = Certs(tmp_path / "certs")
    issued = {number: certs.node(f"node-{number}") for number in (1, 2, 3)}
    machines = {}
    for number, files in issued.items():
        own = copy_to_machine(files, tmp_path / f"{number}")
        https = {"RAFTSCHED_HTTP_CERTIFICATE": str(own.certificate), "RAFTSCHED_HTTP_KEY": str(own.key)}
        machines[number] = Machine(environment=variables_of(own) | https)
    application = certs.issue("application")
    first = copy_to_machine(application, tmp_path / "first")
    variables = variables_of(copy_to_machine(application, tmp_path / "application"))
    with closing(Cluster(tmp_path / "cluster", machines=machines)) as cluster:
        variables["RAFTSCHED_NODES"] = " ".join(cluster.addresses.values())
        worker = cluster.workers["w"] = Process("w", [sys.executable, "-c", WORKER], tmp_path / "w.log", variables)
        for process in cluster.processes:
            process.start()
        for name, value in variables.items():
            monkeypatch.setenv(name, value)

        def reloads(node: Process) -> int:
            return node.log_path.read_text().count("authority.pem")

        with SyncClient(timeout_s=DEADLINE_S) as client:
            run_a_job(client)
            for step in (("init", "--next"), ("renew",), ("retire",)):
                certs.do(*step)
                copy_to_machine(application, tmp_path / "application")
                os.kill(worker.pid, signal.SIGHUP)
                for number, node in cluster.nodes.items():
                    before = reloads(node)
                    copy_to_machine(issued[number], tmp_path / f"{number}")
                    os.kill(node.pid, signal.SIGHUP)
                    until(lambda node=node, before=before: reloads(node) > before, "the node has reloaded")
                    run_a_job(client)
            for number, address in cluster.addresses.items():
                ports = [split_address(address)[1] + far for far in (0, HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE)]
                assert {certificate_at(port) for port in ports} == {der_of(issued[number].certificate)}
            # All connections end, so the worker and the client need their new files.
            for node in cluster.nodes.values():
                node.require_alive()
                node.kill()
            for node in cluster.nodes.values():
                node.start()
            run_a_job(client)
        worker.require_alive()
        retired = TlsFiles(certs.authority, first.certificate, first.key)
        fail_after_one_round(monkeypatch)
        with SyncClient(credentials=retired, timeout_s=DEADLINE_S) as client, pytest.raises(Unavailable):
            client.status()


def test_nodes_with_a_secret_serve_clients_that_have_only_the_ca_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    certs, secret = Certs(tmp_path / "certs"), "s3cret-" * 5
    (tmp_path / "cluster.secret").write_text(secret)
    with_secret = {"RAFTSCHED_CLUSTER_SECRET_FILE": str(tmp_path / "cluster.secret"), "RAFTSCHED_LOG_LEVEL": "debug"}
    with_tls = variables_of(certs.node()) | {"RAFTSCHED_TLS_REQUIRE_CLIENT_CERTIFICATE": "false"}
    # TLS is being turned on, and only the first node has it yet.
    machines = {1: Machine(environment=with_secret | with_tls), 2: Machine(environment=with_secret)}
    with closing(Cluster(tmp_path / "cluster", nodes=2, machines=machines)) as cluster:
        for node in cluster.nodes.values():
            node.start()
        for number, credentials in ((1, TlsFiles(certs.authority)), (2, NO_TLS)):
            with SyncClient([cluster.addresses[number]], credentials=credentials, timeout_s=DEADLINE_S) as client:
                client.create("echo")
                until(lambda client=client: client.status().health == NodeHealth.SERVING)
        fail_after_one_round(monkeypatch)
        with SyncClient([cluster.addresses[1]], timeout_s=DEADLINE_S) as client, pytest.raises(Unavailable):
            client.status()
    files = [file for file in cluster.directory.rglob("*") if file.is_file() and file.stat().st_size < 1 << 26]
    assert len(files) > 4
    assert not [file for file in files if secret.encode() in file.read_bytes()]


@pytest.mark.soak
def test_the_status_the_metric_and_the_alarm_name_a_refused_file(tmp_path: Path) -> None:
    certs = Certs(tmp_path / "certs")
    own, stranger = certs.node(), Certs(tmp_path / "other").node()
    client_files, good = certs.issue("client"), own.authority.read_bytes()
    files = copy_to_machine(own, tmp_path / "1")
    credentials = TlsFiles(certs.authority, client_files.certificate, client_files.key)
    with closing(
        Cluster(tmp_path / "cluster", nodes=1, machines={1: Machine(environment=variables_of(files))})
    ) as cluster:
        cluster.nodes[1].start()
        with SyncClient([cluster.addresses[1]], credentials=credentials, timeout_s=DEADLINE_S) as client:
            client.status()
            files.authority.write_bytes(stranger.authority.read_bytes())
            (alarm,) = until(lambda: list(client.alerts()), "the alarm is raised")
            assert (alarm.kind, str(files.authority) in alarm.message) == ("CREDENTIAL_UNUSABLE", True)
            assert [one for one in client.status().warnings if str(files.authority) in one]
            url = f"http://127.0.0.1:{split_address(cluster.addresses[1])[1] + HTTP_PORT_DISTANCE}/metrics"
            request = Request(url, headers={"Authorization": f"Bearer {client.create_token('m', Role.VIEWER).token}"})
            with build_opener(ProxyHandler({})).open(request, timeout=DEADLINE_S) as response:
                (line,) = (one for one in response if one.startswith(b"raftsched_credential_unusable"))
            assert f'file="{files.authority}"'.encode() in line
            assert b'cause="issuer"' in line
            files.authority.write_bytes(good)
            until(lambda: not list(client.alerts()), "the alarm is resolved")


SENDER = """
from raftsched.client import Worker
app = Worker()
app.addresses = ("{unused}",)

@app.task(process=True)
def send(again: bool) -> int:
    return send.send(False).job_id if again else 0
"""


def test_the_workers_options_reach_the_sends_of_a_handlers_process(tmp_path: Path) -> None:
    certs = Certs(tmp_path / "certs")
    own = certs.issue("worker")
    (tmp_path / "sender.py").write_text(SENDER.format(unused=f"127.0.0.1:{free_ports(1)[0]}"))
    machines = {1: Machine(environment=variables_of(certs.node()))}
    with closing(Cluster(tmp_path / "cluster", nodes=1, machines=machines)) as cluster:
        options = [f"--tls-{part}={getattr(own, part)}" for part in ("authority", "certificate", "key")]
        command = [sys.executable, "-m", "raftsched.cli.main", *options, "worker", "sender:app"]
        command.append(f"--node={cluster.addresses[1]}")
        cluster.workers["w"] = Process("w", command, tmp_path / "w.log", {"PYTHONPATH": str(tmp_path)})
        for process in cluster.processes:
            process.start()
        credentials = TlsFiles(own.authority, own.certificate, own.key)
        with SyncClient([cluster.addresses[1]], credentials=credentials, timeout_s=2 * DEADLINE_S) as client:
            second = client.wait_result(client.create("sender.send", payload={"again": True}), DEADLINE_S)
            assert client.wait_result(int(second), DEADLINE_S) == b"0"
