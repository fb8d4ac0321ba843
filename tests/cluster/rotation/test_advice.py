"""A running open cluster becomes protected by following the advice of `cluster status`, and loses no job."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import Role, SyncClient
from raftsched.common.access_tokens import new_token
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.rotation.load import Load
from tests.waiting import DEADLINE_S, until


def protection() -> dict[str, Any]:
    return command("--json", "cluster", "status", exit_code=None).document["cluster"]["protection"]


def follow_advice(expected: str, directory: Path) -> None:
    """Waits until the first advice has `expected` in its command, and runs that command in a shell."""
    line = until(lambda: expected in (first := protection()["gaps"][0]["command"]) and first, expected, every_s=0.5)
    subprocess.run(["sh", "-c", line], cwd=directory, check=True, timeout=DEADLINE_S)


@pytest.mark.soak
def test_the_advice_protects_a_cluster_under_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes listen on loopback, so the advice ends before TLS."""
    tokens = {Role.EDITOR: new_token(), Role.WORKER: new_token()}
    with Cluster(tmp_path / "cluster").running() as cluster:
        monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
        monkeypatch.setenv("RAFTSCHED_NODES", " ".join(cluster.addresses.values()))
        cluster.start_worker("worker", environment={"RAFTSCHED_TOKEN": tokens[Role.WORKER]})
        with closing(Load(cluster, SyncClient(token=tokens[Role.EDITOR], timeout_s=DEADLINE_S))) as load:
            follow_advice("certs secret", tmp_path)
            for node in cluster.nodes.values():
                with load.running_a_new_job():
                    assert node.terminate() == 0
                    node.command.append(f"--cluster-secret-file={tmp_path / 'cluster.secret'}")
                    node.start()
                    cluster.wait_serving()
            follow_advice("/^none/d", tmp_path)
            follow_advice("token create", tmp_path)
            monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(tmp_path / "admin.token"))
            with SyncClient(timeout_s=DEADLINE_S) as admin:
                for role, token in tokens.items():
                    admin.create_token(role.lower(), role, namespace="default", token=token)
            follow_advice("auth observe", tmp_path)
            follow_advice("auth enforce", tmp_path)
            with load.running_a_new_job():
                until(lambda: protection()["state"] == "PROTECTED", "the cluster is protected", every_s=0.5)
            with load.running_a_new_job():
                # The stored access mode stands in for the setting auth.enforce.
                assert cluster.nodes[1].terminate() == 0
                cluster.nodes[1].command.append("--no-insecure")
                cluster.nodes[1].start()
                until(lambda: protection()["state"] == "PROTECTED", "node 1 is back", every_s=0.5)
            # The harness has no token with which to read the jobs and the digests.
            command("auth", "open")
            for address in cluster.addresses.values():
                with SyncClient([address], timeout_s=DEADLINE_S) as one_node:
                    assert one_node.who_am_i(linearizable=True).mode == "OPEN"
            load.finish()
