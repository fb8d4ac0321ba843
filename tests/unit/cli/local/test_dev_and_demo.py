"""`raftsched demo` and `raftsched dev` as people start them: whole clusters of processes on this machine."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from tests.cluster.processes import free_base_port
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, until

# The command line, with a demo that takes half the time and has a tenth of the one-offs.
SHORT_DEMO = """
from raftsched.cli.local import demo_jobs
demo_jobs.ONCE_JOBS = 40
from raftsched.cli.local import demo_command
demo_command.JOBS_PERIOD_S /= 2
demo_command.KILL_AFTER_S /= 2
demo_command.RESTART_AFTER_S /= 2
from raftsched.cli.main import main
main()
"""


@pytest.mark.suite("long")
@pytest.mark.cluster
@pytest.mark.parametrize(
    "program",
    [
        pytest.param(["-c", SHORT_DEMO], id="short"),
        pytest.param(["-m", "raftsched.cli.main"], id="whole", marks=pytest.mark.soak),
    ],
)
def test_the_demo_kills_the_leader_and_loses_nothing(tmp_path: Path, program: list[str]) -> None:
    command = [sys.executable, *program, "demo", "--data", str(tmp_path / "demo")]
    # The user's variables for other clusters must not affect the demo's cluster.
    environment = {**os.environ, "RAFTSCHED_NODES": "127.0.0.1:1", "RAFTSCHED_LISTEN": "127.0.0.1:1"}
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * DEADLINE_S, env=environment, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    story = (
        "three nodes are up",
        "KILLED the leader",
        "leads after",
        "started again",
        "has caught up",
        "Nothing was lost.",
    )
    places = [done.stdout.find(part) for part in story]
    assert -1 not in places, done.stdout
    assert places == sorted(places)
    assert "FAILED" not in done.stdout


def test_the_demo_requires_an_empty_directory(tmp_path: Path) -> None:
    (tmp_path / "something").touch()
    result = CliRunner().invoke(main, ["demo", "--data", str(tmp_path)])
    assert result.exit_code == 2
    assert "the demo needs an empty directory" in result.stderr


class Dev:
    """`raftsched dev` in a process of its own."""

    def __init__(self, directory: Path, *options: str) -> None:
        self.output = directory / "dev.out"
        self.port = free_base_port()
        command = [sys.executable, "-u", "-m", "raftsched.cli.main", "dev", "--data", str(directory / "data")]
        command += ["--base-port", str(self.port), *options]
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)
        until(lambda: self.process.poll() is not None or "Ctrl-C stops everything" in self.text, "the cluster is up")
        assert self.process.poll() is None, self.text

    @property
    def text(self) -> str:
        return self.output.read_text()

    @property
    def pids(self) -> list[int]:
        return [int(pid) for pid in re.findall(r"process (\d+)", self.text)]

    def end(self) -> int:
        return self.process.wait(DEADLINE_S)


@pytest.fixture
def dev(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Dev]:
    """Three nodes and a shell worker, unless the test gives other options as a parameter."""
    started = Dev(tmp_path, *getattr(request, "param", ["--shell"]))
    yield started
    if started.process.poll() is None:
        started.process.send_signal(signal.SIGINT)
        started.process.send_signal(signal.SIGINT)
        started.end()


def gone(pids: list[int]) -> bool:
    return not any(Path(f"/proc/{pid}").exists() for pid in pids)


@pytest.mark.suite("long")
@pytest.mark.cluster
def test_dev_runs_jobs_and_ends_everything_on_ctrl_c(dev: Dev) -> None:
    cli = CommandLine(f"127.0.0.1:{dev.port + 1}")
    status = cli.document("cluster", "status")
    assert [node["status"]["health"] for node in status["nodes"]] == ["SERVING"] * 3
    job = cli.document("job", "create", "shell.run", "--queue", "shell", "--payload", json.dumps({"command": "true"}))
    cli.wait_for_state(job["id"], "SUCCEEDED")
    assert len(dev.pids) == 4
    urls = [node["status"]["nodes"][node["id"] - 1]["http_url"] for node in status["nodes"]]
    assert re.findall(r"http://\S+", dev.text) == urls
    dev.process.send_signal(signal.SIGINT)
    assert dev.end() == 0, dev.text
    assert gone(dev.pids)


@pytest.mark.suite("long")
@pytest.mark.cluster
def test_dev_exits_with_1_when_a_node_dies_and_names_it(dev: Dev) -> None:
    os.kill(dev.pids[1], signal.SIGKILL)
    assert dev.end() == 1
    assert "node 2 ended by itself (killed by SIGKILL)" in dev.text
    assert gone(dev.pids)


@pytest.mark.suite("long")
@pytest.mark.cluster
@pytest.mark.parametrize("dev", [["--nodes", "1"]], ids=["one node"], indirect=True)
def test_dev_says_at_once_which_ports_the_cluster_of_a_directory_has(dev: Dev) -> None:
    dev.process.send_signal(signal.SIGINT)
    dev.end()
    data = str(dev.output.parent / "data")
    for other in (
        ["--base-port", str(free_base_port()), "--nodes", "1"],
        ["--base-port", str(dev.port), "--nodes", "5"],
    ):
        result = CliRunner().invoke(main, ["dev", "--data", data, *other])
        assert result.exit_code == 2
        assert f"--base-port {dev.port} --nodes 1" in result.stderr


def test_dev_says_that_a_directory_cannot_be_used(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    result = CliRunner().invoke(main, ["dev", "--data", str(tmp_path / "file" / "data")])
    assert result.exit_code == 2
    assert "Not a directory" in result.stderr
    assert "--data" in result.stderr


@pytest.mark.suite("long")
def test_dev_names_a_port_that_is_taken_before_it_starts_anything(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        command = [sys.executable, "-m", "raftsched.cli.main", "dev", "--data", str(tmp_path), "--nodes", "1"]
        command += ["--base-port", str(port)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 1
    assert f"node 1 cannot listen on 127.0.0.1:{port}" in done.stderr
    assert "--base-port" in done.stderr
    assert not (tmp_path / "logs").exists()
