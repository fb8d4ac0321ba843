"""The command line and the SDK refuse input that has two readings. REST accepts some of it, with a warning header."""

import json
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftsched.cli.local.cluster import LocalCluster
from raftsched.cli.main import main
from raftsched.client import InvalidField, Job, RetryPolicy, SyncClient
from tests.cluster.processes import free_ports
from tests.waiting import DEADLINE_S

HOURLY = timedelta(hours=1)


@dataclass(frozen=True)
class Running:
    """A node with the jobs "first" (id 1) and "1" (id 2) in the namespace "default"."""

    address: str
    http_url: str
    client: SyncClient


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    with LocalCluster(tmp_path_factory.mktemp("cluster"), free_ports(1), "refused-input") as cluster:
        cluster.start_nodes()
        cluster.wait_for(cluster.serving, DEADLINE_S, "the start of the node")
        with SyncClient([cluster.addresses[1]]) as client:
            assert [client.create("h", every=HOURLY, name=name).id for name in ("first", "1")] == [1, 2]
            yield Running(cluster.addresses[1], client.status().nodes[0].http_url, client)


def job_file(settings: str) -> str:
    return f"jobs:\n  a:\n    handler: h\n    every: 1h\n    {settings}\n"


def workflow_file(**settings: Any) -> str:
    return json.dumps({"nodes": [{"name": "a", "job": {"handler": "h", "every": "1h", "name": "step", **settings}}]})


# Each row has a command, the content of its file, and a part of the error.
COMMANDS = [
    ("apply f.yaml", job_file("retry: {max_attempts: 0}"), "jobs.a.retry.max_attempts: must be"),
    ("apply f.yaml", job_file("retry: {multiplier: 0.0}"), "jobs.a.retry.multiplier: must be"),
    ("apply f.yaml", job_file("concurrency_limit: 0"), "jobs.a.concurrency_limit: must be"),
    ("apply f.yaml", "limits: {queue: {q: {concurrency: 0}}}", "limits.queue.q.concurrency: must be"),
    ("apply f.toml", "[limits.tenant.t]\nweight = 0", "limits.tenant.t.weight: must be"),
    ("apply f.yaml", job_file("payload:\n      room:\n      floor: 2"), "jobs.a.payload.room: has no value"),
    ("apply f.yaml", job_file("payload: {//cdn.example: 1}"), "or quote the key"),
    ("apply f.toml", '[jobs.x-ray]\nhandler = "h"\nevery = "1h"', "jobs.x-ray: may be a template or a name"),
    ("apply f.yaml", "calendars: {x-mas: {dates: [2031-12-25]}}", "calendars.x-mas: may be a template or a name"),
    ("workflow create f.json", workflow_file(retry={"max_attempts": 0}), "retry.max_attempts: must be"),
    ("workflow create f.json", workflow_file(retry={"jitter": True}), "retry.jitter: must be a number"),
    ("job create h --every 1h --backoff-multiplier 0", "", "field: job.retry.multiplier"),
    ("job update first --backoff-multiplier 0", "", "field: job.retry.multiplier"),
    ("job create h --every 1h --namespace ''", "", "--namespace: the value is empty"),
    ("job resume first --namespace ''", "", "--namespace: the value is empty"),
    ("job create h --every 1h --namespace a --namespace b", "", "--namespace: takes one value"),
    ("apply --prune --namespace a --namespace b f.yaml", "application: shop", "--namespace: takes one value"),
    ("job list --queue other --queue default", "", "--queue: takes one value"),
    ("job list --label a=1 --label a=2", "", "--label: no job has both"),
    ("job get 2 --namespace b", "", "is in the namespace default"),
]


@pytest.mark.parametrize(("line", "content", "error"), COMMANDS, ids=[f"{one[0]}: {one[2]}" for one in COMMANDS])
def test_a_command_names_the_field_and_changes_nothing(
    node: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, content: str, error: str
) -> None:
    monkeypatch.chdir(tmp_path)
    words = shlex.split(line)
    if content:
        Path(words[-1]).write_text(content)
    before = [job.etag for job in node.client.list(linearizable=True)]
    result = CliRunner().invoke(main, ["--node", node.address, *words])
    assert (result.exit_code, error in result.stderr) == (2, True), result.output
    assert [job.etag for job in node.client.list(linearizable=True)] == before


@pytest.mark.parametrize("name", ["max_attempts", "multiplier"])
@pytest.mark.parametrize(
    "call",
    [
        lambda client, zero: client.create("h", every=HOURLY, retry=RetryPolicy(**zero)),
        lambda client, zero: client.update("first", retry=zero),
    ],
)
def test_the_sdk_refuses_a_zero_in_a_retry_policy(
    node: Running, call: Callable[[SyncClient, dict[str, int]], Job], name: str
) -> None:
    with pytest.raises(InvalidField, match="must be at least 1") as caught:
        call(node.client, {name: 0})
    assert caught.value.field == f"job.retry.{name}"
