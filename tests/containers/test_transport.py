"""A new installation of the chart or of the Compose file has TLS, and an existing one keeps its transport."""

import base64
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from tests.cluster.processes import HTTP_PORT_DISTANCE, Process, free_ports
from tests.containers.kubernetes import CORE, Kubernetes, control_plane
from tests.containers.tools import CHART, compose_services, released_chart, rendered
from tests.released.releases import EIGHTH
from tests.waiting import until

NAME = "jobs-raftsched"
GENERATED = f"{NAME}-generated-tls"
STATEFUL_SET = f"/apis/apps/v1/namespaces/shop/statefulsets/{NAME}"
DOMAIN = f"{NAME}-nodes.shop.svc.cluster.local"


class Host:
    """Runs a container's commands as plain processes, with `directory` as /etc/raftsched and with ports on loopback."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        (self._port,) = free_ports(1)

    def _moved(self, text: str) -> str:
        programs = str(Path(sys.executable).parent)
        text = text.replace("/etc/raftsched", str(self.directory)).replace("/opt/raftsched/bin", programs)
        return text.replace("$$", "$").replace("8100", str(self._port + HTTP_PORT_DISTANCE))

    def _environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        address = f"127.0.0.1:{self._port}"
        own = {
            "NODE_ID": "1",
            "DATA_DIR": str(self.directory / "data"),
            "NEW_CLUSTER": "true",
            "LISTEN": address,
            "NODES": address,
            "PEERS": f"1={address}",
            "HTTP_LISTEN": f"127.0.0.1:{self._port + HTTP_PORT_DISTANCE}",
        }
        given = {"PATH": f"/opt/raftsched/bin:{os.defpath}", **variables}
        return {name: self._moved(value) for name, value in given.items()} | {
            f"RAFTSCHED_{name}": value for name, value in own.items()
        }

    def run(self, variables: Mapping[str, str], *words: str) -> subprocess.CompletedProcess[str]:
        command, environment = [*map(self._moved, words)], self._environment(variables)
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    @contextmanager
    def node(self, variables: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        """Runs one node, and yields its own status."""
        process = Process("node", ["raftsched", "node"], self.directory / "node.log", self._environment(variables))
        process.start()

        def status() -> dict[str, Any] | None:
            process.require_alive()
            done = self.run(variables, "raftsched", "--json", "--timeout=2s", "cluster", "status")
            return None if done.returncode else json.loads(done.stdout)["nodes"][0]["status"]

        try:
            yield until(status, "the node serves", 90)
        finally:
            process.kill()


def encryption(status: dict[str, Any]) -> set[bool]:
    (ports,) = status["protection"]["nodes"]
    return {ports[name]["encrypted"] for name in ("client", "http")}


def test_a_node_is_protected_with_the_certificates_that_the_chart_generates(tmp_path: Path) -> None:
    objects = rendered({})
    for kind, directory in (("Secret", "secrets"), ("Certificates", "tls")):
        (tmp_path / directory).mkdir()
        for key, text in objects[kind]["data"].items():
            (tmp_path / directory / key).write_bytes(base64.b64decode(text))
    (container,) = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    variables = {one["name"]: one.get("value", "") for one in container["env"]}
    assert "RAFTSCHED_INSECURE" not in variables
    with Host(tmp_path).node(variables) as status:
        assert (status["protection"]["state"], encryption(status), status["warnings"]) == ("PROTECTED", {True}, [])
    certificate = x509.load_pem_x509_certificate((tmp_path / "tls/tls.crt").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {f"*.{DOMAIN}", NAME, f"{NAME}.shop.svc.cluster.local"} <= {*names.get_values_for_type(x509.DNSName)}


@pytest.mark.parametrize("is_new", [True, False], ids=["new", "existing"])
def test_compose_gives_tls_to_a_new_installation_and_keeps_each_choice(tmp_path: Path, is_new: bool) -> None:
    services, host = compose_services(), Host(tmp_path)
    for name in ("client", "node", "worker"):
        (tmp_path / name).mkdir()
    if not is_new:
        (tmp_path / "node/cluster.secret").write_text("x" * 48)

    def generate() -> dict[Path, bytes]:
        done = host.run({}, *services["secrets"]["entrypoint"], *services["secrets"]["command"])
        assert done.returncode == 0, done.stderr
        return {file: file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()}

    assert generate() == generate()
    assert not list(tmp_path.rglob("authority.key"))
    node = services["node-1"]
    with host.node(node["environment"]) as status:
        assert encryption(status) == {is_new}
        assert status["nodes"][0]["http_url"] == f"{'https' if is_new else 'http'}://127.0.0.1:8101"
        assert host.run(node["environment"], *node["healthcheck"]["test"][1:]).returncode == 0
    assert ("insecure" in (tmp_path / "node/node-1.toml").read_text()) != is_new

    (tmp_path / "node/transport").write_text("plaintext\n" if is_new else "tls\n")
    generate()
    assert (tmp_path / "client/raftsched").exists() != is_new


def test_every_container_of_compose_that_calls_a_node_can_trust_it() -> None:
    for name, service in compose_services().items():
        assert "client" in [volume["source"] for volume in service["volumes"]]
        assert name == "secrets" or service["environment"]["PATH"].startswith("/etc/raftsched/client:")


@pytest.fixture(scope="module")
def api_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as kubernetes:
        yield kubernetes


class Release:
    """A release whose pods never run, since no kubelet exists."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.kubernetes = kubernetes

    def deploy(self, *options: str, chart: Path = CHART) -> str | None:
        """Installs or upgrades, without reusing values. Returns the name of the nodes' TLS Secret."""
        done = self.kubernetes.helm("upgrade", "--install", "jobs", chart, "--no-hooks", "--reset-values", *options)
        assert done.returncode == 0, done.stderr
        pod = self.kubernetes.call(STATEFUL_SET)["spec"]["template"]["spec"]
        secret = next((one["secret"]["secretName"] for one in pod["volumes"] if one["name"] == "tls"), None)
        is_insecure = "RAFTSCHED_INSECURE" in [one["name"] for one in pod["containers"][0]["env"]]
        assert is_insecure == (secret is None and chart == CHART)
        return secret

    def uninstall(self) -> None:
        assert self.kubernetes.helm("uninstall", "jobs").returncode == 0

    def certificates(self) -> dict[str, str]:
        return self.kubernetes.call(f"{CORE}/secrets/{GENERATED}")["data"]


@pytest.fixture
def release(api_server: Kubernetes) -> Iterator[Release]:
    yield Release(api_server)
    api_server.helm("uninstall", "jobs")
    api_server.call(f"{CORE}/secrets", method="DELETE")


def test_generated_certificates_outlive_upgrades_and_an_uninstall(release: Release) -> None:
    assert release.deploy() == GENERATED
    first = release.certificates()
    assert release.deploy() == GENERATED
    release.uninstall()
    assert release.deploy() == GENERATED
    with pytest.raises(AssertionError, match=r"tls\.enabled: KEDA"):
        release.deploy("--set=workers.args={a:b},workers.autoscaling.enabled=true")
    assert [release.deploy("--set=tls.enabled=false"), release.deploy()] == [None, None]
    assert [release.deploy("--set=tls.enabled=true"), release.deploy()] == [GENERATED, GENERATED]
    assert release.certificates() == first


@pytest.mark.parametrize(("options", "secret"), [((), None), (("--set=tls.secretName=own",), "own")])
def test_an_upgrade_of_a_chart_without_generated_certificates_keeps_its_transport(
    release: Release, tmp_path: Path, options: tuple[str, ...], secret: str | None
) -> None:
    assert release.deploy(*options, chart=released_chart(tmp_path, EIGHTH)) == secret
    assert release.deploy() == secret
    release.uninstall()
    with pytest.raises(AssertionError, match="choose the transport"):
        release.deploy()
