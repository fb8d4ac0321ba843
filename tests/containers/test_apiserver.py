"""Helm installs and upgrades the chart on a real kube-apiserver. No controller runs, so no pod does."""

import json
import secrets
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.commands import command
from tests.cluster.processes import Process, free_ports
from tests.containers.tools import CHART, tools
from tests.waiting import until

pytestmark = pytest.mark.soak


class Kubernetes:
    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.url, self.token = directory, f"https://127.0.0.1:{port}", secrets.token_hex()

    def call(self, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, json.dumps(body).encode() if body else None, headers)
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.directory / "authority.pem"))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=30) as response:
            return json.load(response)

    def is_up(self) -> bool:
        try:
            return bool(self.call("/api/v1/namespaces/default"))
        except OSError:
            return False

    def helm(self, *arguments: object) -> None:
        """Requires success without a warning, such as that of the Pod Security admission."""
        environment = {
            "HOME": str(self.directory),
            "HELM_KUBEAPISERVER": self.url,
            "HELM_KUBETOKEN": self.token,
            "HELM_KUBECAFILE": str(self.directory / "authority.pem"),
            "HELM_NAMESPACE": "shop",
        }
        words = [tools("render") / "helm", *map(str, arguments)]
        done = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
        assert (done.returncode, done.stderr) == (0, "")


@pytest.fixture
def kubernetes(tmp_path: Path) -> Iterator[Kubernetes]:
    port, etcd_port, etcd_peer_port = free_ports(3)
    server, etcd = Kubernetes(tmp_path, port), f"http://127.0.0.1:{etcd_port}"
    command("certs", "init", "--dir", tmp_path)
    command("certs", "issue", "api", "--host", "127.0.0.1", "--dir", tmp_path)
    (tmp_path / "tokens").write_text(f"{server.token},admin,admin,system:masters\n")
    options = {
        "etcd": {
            "data-dir": tmp_path / "etcd",
            "listen-client-urls": etcd,
            "advertise-client-urls": etcd,
            "listen-peer-urls": f"http://127.0.0.1:{etcd_peer_port}",
        },
        "kube-apiserver": {
            "etcd-servers": etcd,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": port,
            "tls-cert-file": tmp_path / "api.pem",
            "tls-private-key-file": tmp_path / "api.key",
            "token-auth-file": tmp_path / "tokens",
            "service-account-issuer": server.url,
            "service-account-key-file": tmp_path / "api.pem",
            "service-account-signing-key-file": tmp_path / "api.key",
            "service-cluster-ip-range": "10.96.0.0/24",
        },
    }
    with ExitStack() as stack:
        for name, given in options.items():
            words = [str(tools("kubernetes") / name), *(f"--{key}={value}" for key, value in given.items())]
            process = Process(name, words, tmp_path / f"{name}.log", {})
            process.start()
            stack.callback(process.kill)
        until(lambda: process.require_alive() or server.is_up(), "the API server responds", 180)
        yield server


def test_the_chart_is_admitted_as_restricted_and_its_secrets_outlive_upgrades(kubernetes: Kubernetes) -> None:
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    kubernetes.call("/api/v1/namespaces", {"metadata": {"name": "shop", "labels": labels}})

    def secret() -> dict[str, str]:
        return kubernetes.call("/api/v1/namespaces/shop/secrets/jobs-raftsched")["data"]

    kubernetes.helm("install", "jobs", CHART)
    first = secret()
    assert len(set(first.values())) == 3
    changes = "image.tag=next,tls.secretName=certificate,workers.args={mail:app},nodes.replicas=5"
    kubernetes.helm("upgrade", "jobs", CHART, "--set", changes)
    nodes = kubernetes.call("/apis/apps/v1/namespaces/shop/statefulsets/jobs-raftsched")
    assert (nodes["metadata"]["generation"], nodes["spec"]["ordinals"], secret()) == (2, {"start": 1}, first)
    kubernetes.helm("rollback", "jobs")
    kubernetes.helm("uninstall", "jobs")
    kubernetes.helm("install", "jobs", CHART)
    assert secret() == first
