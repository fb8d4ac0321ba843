"""Installs each artifact into a new project outside the checkout, and uses it there.

As for a user, the dependencies are the newest that the artifact allows. Every job runs on a node from the built wheel.
"""

import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftsched.client import SyncClient
from tests.artifacts.build import Artifacts
from tests.cluster.processes import Process, free_ports
from tests.cluster.systems.computer import Computer
from tests.conformance.builds import readme_commands, shell
from tests.containers.kubernetes import CORE, control_plane
from tests.containers.tools import output_of, rendered, tools
from tests.released.releases import install
from tests.unit.pages import ROOT, code_blocks
from tests.waiting import DEADLINE_S, until

_GREETING = "hello, Ada"
_SEND = f"import mail; print(mail.welcome.send('Ada').result(timeout={DEADLINE_S}))"
_TEST_WITH_KIT = f"""
import mail

def test_welcome(raftsched_cluster):
    raftsched_cluster.add_worker(mail.app)
    sent = mail.welcome.send("Ada")
    raftsched_cluster.run_until_idle()
    assert sent.result() == {_GREETING!r}
"""


def use_each(artifacts: Artifacts, scratch: Path) -> Iterator[str]:
    """Yields a sentence after each check. Raises AssertionError, with the program's output, if one fails."""
    (port,) = free_ports(1)
    node = f"127.0.0.1:{port}"
    server = _python_project(scratch / "server", node, artifacts.wheel("raftsched"))
    with _running(server, "dev", "--nodes=1", f"--base-port={port}") as dev:
        until(lambda: _listens(dev, port), "the node listens", 2 * DEADLINE_S)
        with SyncClient([node], timeout_s=DEADLINE_S) as sdk:
            sdk.demand("default")
        _run_task(server, artifacts.version)
        yield "raftsched runs a node and a task"
        client = artifacts.wheel("raftsched-client")
        _run_task(_python_project(scratch / "client", node, client), artifacts.version)
        yield "raftsched-client alone sends and runs a task"
        _run_test_kit(_python_project(scratch / "kit", "", f"{client}[server]", "pytest"))
        yield "raftsched-client[server] runs the test kit"
        _run_npm_package(artifacts.npm_package, scratch / "npm", node)
        yield "the npm package runs its quick start"
        _run_go_module(artifacts.go_module, scratch / "go", node)
        yield "the Go module runs its quick start"
    _install_chart(artifacts.chart, scratch / "kubernetes", artifacts.version)
    yield "the chart passes the linter, and Kubernetes creates its pods"


def _python_project(directory: Path, node: str, *wanted: object) -> Computer:
    install(directory / "venv", *wanted)
    return Computer(directory, [str(directory / "venv" / "bin" / "python")], {"RAFTSCHED_NODES": node})


@contextmanager
def _running(project: Computer, *arguments: str) -> Iterator[Process]:
    """Runs the installed command during the block, and requires a clean exit."""
    with project.running("venv/bin/raftsched", *arguments) as process:
        try:
            yield process
        finally:
            exit_code = process.terminate(DEADLINE_S)
        assert exit_code == 0, f"raftsched {arguments[0]} ended with status {exit_code}"


def _listens(process: Process, port: int) -> bool:
    process.require_alive()
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _run_task(project: Computer, version: str) -> None:
    _expect(f"raftsched, version {version}", project.run("venv/bin/raftsched", "--version"))
    with _running(project, "worker", "mail:app"):
        _expect(_GREETING, project.run("-c", _SEND))


def _run_test_kit(project: Computer) -> None:
    (project.directory / "test_mail.py").write_text(_TEST_WITH_KIT)
    project.run("-m", "pytest", "test_mail.py")


def _run_npm_package(package: Path, project: Path, node: str) -> None:
    project.mkdir()
    shutil.copy(package, project)
    (project / "hello.ts").write_text(code_blocks(ROOT / "clients" / "typescript" / "README.md", "ts")[0])
    _pack, *commands = readme_commands("typescript")
    _expect(_GREETING, shell("\n".join(commands), project, RAFTSCHED_NODES=node))


def _run_go_module(archive: Path, project: Path, node: str) -> None:
    readme = ROOT / "clients" / "go" / "README.md"
    project.mkdir()
    shutil.copy(archive, project / "raftsched-go.tar.gz")
    (project / "main.go").write_text(code_blocks(readme, "go")[0])
    ((_pack, *commands),) = (block.splitlines() for block in code_blocks(readme, "sh") if "third_party" in block)
    _expect(_GREETING, shell("\n".join(["go mod init hello", *commands, "go run ."]), project, RAFTSCHED_NODES=node))


def _install_chart(chart: Path, directory: Path, version: str) -> None:
    """The control plane has no kubelet, so the pods are admitted but do not start."""
    output_of(tools("render") / "helm", "lint", "--strict", chart)
    workers = rendered({"workers": {"args": ["mail:app"]}}, chart)["Deployment"]
    _expect(f"localhost/raftsched:{version}", workers["spec"]["template"]["spec"]["containers"][0]["image"])
    directory.mkdir()
    with control_plane(directory) as kubernetes:
        done = kubernetes.helm("install", "jobs", chart)
        assert (done.returncode, done.stderr) == (0, ""), done.stderr
        pods_of_nodes = f"{CORE}/pods?labelSelector=apps.kubernetes.io/pod-index"
        until(lambda: len(kubernetes.call(pods_of_nodes)["items"]) == 3, "the three nodes have pods")


def _expect(last_line: str, output: str) -> None:
    assert output.splitlines()[-1:] == [last_line], f"expected {last_line!r} at the end of:\n{output}"
