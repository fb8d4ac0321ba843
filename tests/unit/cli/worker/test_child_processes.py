"""The child processes of a worker send to the nodes and the namespace that its command line names."""

import json
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from raftsched.cli.local.processes import free_ports
from raftsched.client import RetryPolicy, SyncClient
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def wrong_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """The applications name a port on which no node listens."""
    monkeypatch.setenv("UNUSED_PORT", str(free_ports(1)[0]))


@pytest.mark.parametrize(
    ("application", "cases"),
    [
        ("senders_app:app", [("thread", "spawn"), ("thread", "forkserver"), ("process", ""), ("process", "spawn")]),
        ("bare_app:app", [("any", "")]),
    ],
)
def test_a_child_sends_where_its_worker_does(cli: CommandLine, application: str, cases: list[tuple[str, str]]) -> None:
    queue = uuid.uuid4().hex
    options = ["--node", cli.nodes, "--queue", queue, "--namespace", "staging"]
    command = [sys.executable, "-m", "raftsched", "worker", application, *options]
    with SyncClient([cli.nodes], "staging") as client, subprocess.Popen(command, cwd=Path(__file__).parent) as worker:
        try:
            for handler, method in cases:
                job = client.create(f"senders.{handler}", payload={"method": method}, queue=queue, retry=RetryPolicy(1))
                sent = json.loads(client.wait_result(job, DEADLINE_S))
                assert {client.cancel(one).namespace for one in sent} == {"staging"}, (handler, method)
        finally:
            worker.terminate()
