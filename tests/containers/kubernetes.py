"""Runs a real Kubernetes control plane on loopback: etcd, the API server and the controllers of workloads."""

import json
import secrets
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.cluster.commands import command
from tests.cluster.processes import Process, free_ports
from tests.containers.tools import tools
from tests.waiting import until

CORE = "/api/v1/namespaces/shop"


class Kubernetes:
    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.url, self.token = directory, f"https://127.0.0.1:{port}", secrets.token_hex()

    def call(self, path: str, body: object = None, method: str | None = None) -> Any:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.directory / "authority.pem"))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=30) as response:
            return json.load(response)

    def is_up(self) -> bool:
        try:
            return bool(self.call("/api/v1/namespaces/default"))
        except OSError:
            return False

    def helm(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        environment = {"HOME": str(self.directory), "KUBECONFIG": str(self.directory / "kubeconfig")}
        words = [tools("render") / "helm", *map(str, arguments)]
        return subprocess.run(words, env=environment, capture_output=True, text=True, check=False)

    def write_kubeconfig(self) -> Path:
        cluster = {"server": self.url, "certificate-authority": str(self.directory / "authority.pem")}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "shop"}}],
            "current-context": "test",
        }
        path = self.directory / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        return path


@contextmanager
def control_plane(directory: Path) -> Iterator[Kubernetes]:
    port, etcd_port, etcd_peer_port = free_ports(3)
    server, etcd = Kubernetes(directory, port), f"http://127.0.0.1:{etcd_port}"
    command("certs", "init", "--dir", directory)
    command("certs", "issue", "api", "--host", "127.0.0.1", "--dir", directory)
    (directory / "tokens").write_text(f"{server.token},admin,admin,system:masters\n")
    options = {
        "etcd": {
            "data-dir": directory / "etcd",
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
            "tls-cert-file": directory / "api.pem",
            "tls-private-key-file": directory / "api.key",
            "token-auth-file": directory / "tokens",
            "service-account-issuer": server.url,
            "service-account-key-file": directory / "api.pem",
            "service-account-signing-key-file": directory / "api.key",
            "service-cluster-ip-range": "10.96.0.0/24",
        },
        "kube-controller-manager": {
            "kubeconfig": server.write_kubeconfig(),
            "controllers": "statefulset,deployment,replicaset,job,garbagecollector,serviceaccount",
            "leader-elect": "false",
            "secure-port": 0,
        },
    }
    with ExitStack() as stack:
        for name, given in options.items():
            words = [str(tools("kubernetes") / name), *(f"--{key}={value}" for key, value in given.items())]
            process = Process(name, words, directory / f"{name}.log", {})
            process.start()
            stack.callback(process.kill)
            if name == "kube-apiserver":
                until(lambda one=process: one.require_alive() or server.is_up(), "the API server responds", 180)
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        server.call("/api/v1/namespaces", {"metadata": {"name": "shop", "labels": labels}})
        until(lambda: server.call(f"{CORE}/serviceaccounts")["items"], "the controllers run", 180)
        yield server
