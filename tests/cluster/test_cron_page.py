"""The steps of docs/crontabs.md, run by a real shell, replace cron on three hosts in network namespaces.

Each command then runs once for each tick, although a host is cut off, a line is edited, and the leader is killed.
"""

import getpass
import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.namespaces import Namespaces, require_namespaces
from tests.cluster.processes import ROOT, Process
from tests.waiting import until
from tests.webhook_receiver import receiving

PAGE = ROOT / "docs" / "crontabs.md"
NODES = (1, 2, 3)
# Each host's namespace, and how long its command takes.
HOSTS = {"db1": (11, 35), "web1": (12, 20), "mail1": (13, 0)}
PASSWORD = "correct-horse"
# Stands in for ssh, crontab and systemd: a host is a directory, and the test starts its worker.
SSH = """#!/bin/sh
host=${1#root@}; shift
case "$*" in
  "crontab -l") cat "$host/crontab" ;;
  "crontab -") cat > "$host/crontab" ;;
  *) shift; env -u RAFTSCHED_TOKEN -u RAFTSCHED_NODES raftsched "$@" --root "$host" --json > "$host/installed" ;;
esac
"""


class Operator:
    """Types the page's commands in `directory`, and starts the processes that the page leaves to services."""

    def __init__(self, directory: Path, network: Namespaces, stack: ExitStack) -> None:
        self.directory, self.network, self._stack = directory, network, stack
        self._environment = {"PATH": f"{directory}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
        text = PAGE.read_text().split("\n## ")[1]
        for node in NODES:
            text = text.replace(f"10.0.0.{node}", network.addresses[node])
        # The nodes reach this process at the bridge's address.
        self.receiver = stack.enter_context(receiving(network.addresses[1].rpartition(".")[0] + ".254"))
        text = text.replace("https://example.com", self.receiver.origin)
        steps = re.findall(r"```sh\n(.*?)```", text.replace("&&\n", "&&"), re.DOTALL)
        self.start_cluster, self.add_host, self.add_channel, self.move_crontab = steps
        (directory / "ssh").write_text(SSH)
        (directory / "ssh").chmod(0o755)

    def type(self, script: str, *, check: bool = True) -> str:
        signed_in = self.start_cluster.splitlines()[1] if (self.directory / "production").exists() else ""
        command, environment = ["bash", "-ec", f"{signed_in}\n{script}"], os.environ | self._environment
        done = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True, check=False)
        assert not (check and done.returncode), done.stdout + done.stderr
        return done.stdout

    def ask(self, arguments: str) -> Any:
        return json.loads(self.type(f"raftsched --json {arguments}", check=False) or "null")

    def start(self, name: str, namespace: int, script: str) -> Process:
        command = [*self.network.enter(namespace), "sh", "-c", script]
        process = Process(name, command, self.directory / f"{name}.log", self._environment)
        process.start()
        self._stack.callback(process.kill)
        return process

    def leader(self) -> int:
        status = self.ask("cluster status")
        return status["cluster"]["leader"] if status and status["cluster"] else 0

    def marks(self, host: str) -> list[str]:
        file = self.directory / host / "marks"
        return file.read_text().splitlines() if file.exists() else []


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    require_namespaces()
    with ExitStack() as stack:
        network = Namespaces([*NODES, *(namespace for namespace, _ in HOSTS.values())])
        stack.callback(network.close)
        yield Operator(tmp_path, network, stack)


def crontab_of(home: Path, run_s: int) -> str:
    mark = f"echo {{}} $RAFTSCHED_IDEMPOTENCY_KEY >> {home}/marks"
    (home / "work").write_text(f"{mark.format('begin')}; sleep {run_s}; echo $PGPASSWORD; {mark.format('end')}\n")
    return f"MAILTO=ops\n@reboot start\n* * * * * sh {home}/work\n"


@pytest.mark.soak
@pytest.mark.timeout(400)
def test_every_command_runs_once_for_each_tick(operator: Operator) -> None:
    directory = operator.directory
    operator.type(operator.start_cluster)
    nodes = {}
    for node in NODES:
        place = directory / "production" / f"node-{node}"
        with (place / "node.toml").open("a") as settings:
            settings.write(f'\n[alerts]\nallow_webhooks = ["{operator.receiver.origin}/hooks"]\n')
        start = f"cd {shlex.quote(str(place))} && exec raftsched node --config node.toml --data data"
        nodes[node] = operator.start(f"node-{node}", node, start)
    until(operator.leader, "the cluster has a leader", 60, every_s=1)
    for host, (namespace, run_s) in HOSTS.items():
        (home := directory / host).mkdir()
        (home / "crontab").write_text(crontab_of(home, run_s))
        operator.type(operator.add_host.replace("db1", host))
        installed = json.loads((home / "installed").read_text())
        Path(installed["user_secrets"], f"{getpass.getuser()}.env").write_text(f"PGPASSWORD={PASSWORD}\n")
        operator.start(host, namespace, f"exec {installed['command']}")
    (operator.receiver.secret,) = re.findall(r"whsec_\S+", operator.type(operator.add_channel))
    operator.type("raftsched alert channel test ops")
    assert operator.receiver.accepted
    until(lambda: time.time() % 60 < 35, "it is early in a minute", 60)
    for host in HOSTS:
        assert "nobody is told" not in operator.type(f"exec 2>&1\n{operator.move_crontab.replace('db1', host)}")
        assert (directory / host / "crontab").read_text() == "MAILTO=ops\n@reboot start\n"

    until(lambda: all(map(operator.marks, HOSTS)), "the first tick runs", 90)
    operator.network.unplug(HOSTS["db1"][0])
    edited = directory / "web1.crontab"
    edited.write_text(edited.read_text().replace("MAILTO=ops", "MAILTO=web").replace("* * * * *", "0-59 * * * *"))
    operator.type(operator.move_crontab.splitlines()[-1].partition("&&")[0].replace("db1", "web1"))
    until(
        lambda: operator.ask("hosts --host db1")["jobs"][0]["status"] == "ABSENT", "db1 is shown as absent", every_s=3
    )
    until(lambda: len(operator.marks("db1")) == 2, "db1's command has ended", 60)
    operator.network.plug(HOSTS["db1"][0])
    until(lambda: operator.ask("hosts")["problems"] == 0, "db1 has reported", every_s=2)
    leader = operator.leader()
    until(lambda: time.time() % 60 > 59, "the second tick is about to be due", 60)
    nodes[leader].kill()

    def second_runs() -> bool:
        has_ended = all(len(operator.marks(host)) == 4 for host in ("db1", "web1"))
        return has_ended and {job["status"] for job in operator.ask("hosts")["jobs"]} == {"SUCCEEDED"}

    until(second_runs, "the second tick has succeeded on all hosts", 90)
    for job in operator.ask("hosts")["jobs"]:
        host = job["host"]
        first, second = sorted({mark.split()[1] for mark in operator.marks(host)})
        assert operator.marks(host) == [f"begin {first}", f"end {first}", f"begin {second}", f"end {second}"]
        assert int(second.partition("@")[2]) - int(first.partition("@")[2]) == 60_000
        assert (job["job_name"], first.partition("@")[0]) == (f"{host}/work", str(job["job_id"]))
        assert operator.type(f"raftsched execution result {job['execution_id']}").strip() == "***"
