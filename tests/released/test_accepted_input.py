"""Input that release 0.2.0 accepted and 0.3.0 refused gives 0.2.0's result again, with a warning.

The expected results are those of a real 0.2.0. The tests run against one node of the current release.
"""

import asyncio
import json
import shlex
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftsched.cli.local.cluster import LocalCluster
from raftsched.cli.main import main
from raftsched.client import Client, InputWarning, Job, JobSpec, RetryPolicy, SyncClient
from raftsched.client.messages.convert import job_message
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
    with LocalCluster(tmp_path_factory.mktemp("cluster"), free_ports(1), "accepted-input") as cluster:
        cluster.start_nodes()
        cluster.wait_for(cluster.serving, DEADLINE_S, "the start of the node")
        with SyncClient([cluster.addresses[1]]) as client:
            assert [client.create("h", every=HOURLY, name=name).id for name in ("first", "1")] == [1, 2]
            yield Running(cluster.addresses[1], client.status().nodes[0].http_url, client)


def job_file(settings: str) -> str:
    return f"jobs:\n  a:\n    handler: h\n    every: 1h\n    {settings}\n"


def workflow_file(**settings: Any) -> str:
    return json.dumps({"nodes": [{"name": "a", "job": {"handler": "h", "every": "1h", "name": "step", **settings}}]})


def retry_of(job: Job) -> tuple[int, float]:
    return job.retry.max_attempts, job.retry.multiplier


def limit_of(client: SyncClient, name: str) -> tuple[float, ...]:
    (limit,) = (one for one in client.limits() if one.name == name)
    return limit.concurrency, limit.rate_per_s, limit.burst, limit.weight


# Each row has a command, the content of its file, a part of the warning, and a check of the result. The check gets a
# client and the command's JSON output.
COMMANDS: list[tuple[str, str, str, Callable[[SyncClient, Any], object]]] = [
    (
        "apply f.yaml",
        job_file("retry: {max_attempts: 0, multiplier: 0.0}"),
        "0 means the default of 3",
        lambda client, _: retry_of(client.get("a")) == (3, 2),
    ),
    (
        "apply f.yaml",
        job_file("concurrency_limit: 0"),
        "0 means the default",
        lambda client, _: client.get("a").concurrency_limit == 0,
    ),
    (
        "apply f.yaml",
        "limits: {queue: {q: {concurrency: 0, rate_per_s: 5, burst: 0}}}",
        "0 means no limit",
        lambda client, _: limit_of(client, "q") == (0, 5, 5, 0),
    ),
    (
        "apply f.toml",
        "[limits.tenant.t]\nconcurrency = 2\nrate_per_s = 0\nweight = 0",
        "0 means the default weight",
        lambda client, _: limit_of(client, "t") == (2, 0, 0, 1),
    ),
    (
        "apply f.yaml",
        job_file("payload:\n      room:\n      floor:  # unknown"),
        "is read as null",
        lambda client, _: json.loads(client.get("a").payload) == {"room": None, "floor": None},
    ),
    (
        "apply f.yaml",
        job_file("payload: {//cdn.example: 1}"),
        "is not a YAML comment",
        lambda client, _: json.loads(client.get("a").payload) == {"//cdn.example": 1},
    ),
    (
        "apply f.yaml",
        "x-p: &p {//cdn.example: 2}\n" + job_file("payload: *p"),
        "is not a YAML comment",
        lambda client, _: json.loads(client.get("a").payload) == {"//cdn.example": 2},
    ),
    (
        "apply f.toml",
        '[jobs.x-ray]\nhandler = "h"\nevery = "1h"',
        "is applied under this name",
        lambda client, _: client.get("x-ray").every == HOURLY,
    ),
    (
        "apply f.json",
        "# nightly\njobs:\n  quoted: {handler: h, cron: '*/5 * * * *', payload: {glob: /var/log/*.log}}",
        "is read as YAML",
        lambda client, _: client.get("quoted").cron == "*/5 * * * *",
    ),
    (
        "workflow create f.json",
        workflow_file(retry={"max_attempts": 0, "jitter": True}),
        "is read as 1",
        lambda client, _: client.get("step").retry == RetryPolicy(jitter=1, max_backoff=HOURLY),
    ),
    (
        "job create h --every 1h --backoff-multiplier 0",
        "",
        "0 means the default of 2",
        lambda _, job: job["retry"]["multiplier"] == 2,
    ),
    ("job update first --backoff-multiplier 0", "", "0 means", lambda _, job: job["retry"]["multiplier"] == 2),
    ("job create h --every 1h --namespace ''", "", "is empty", lambda _, job: job["namespace"] == "default"),
    ("job resume first --namespace ''", "", "is empty", lambda client, _: client.get("first").state == "SCHEDULED"),
    ("job create h --every 1h --namespace a --namespace b", "", "the last one", lambda _, job: job["namespace"] == "b"),
    ("job list --queue other --queue default", "", "the last one", lambda _, found: found["jobs"]),
    ("job list --label a=1 --label a=2", "", "the last one", lambda _, found: not found["jobs"]),
    ("job get 2 --namespace b", "", "is in the namespace default", lambda _, job: job["id"] == 2),
    ("job get 1 --namespace default", "", "also the name of job 2", lambda _, job: job["id"] == 1),
]


@pytest.mark.parametrize(("line", "content", "warning", "check"), COMMANDS, ids=[f"{c[0]}: {c[2]}" for c in COMMANDS])
def test_a_command_succeeds_with_a_warning(
    node: Running,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    content: str,
    warning: str,
    check: Callable[[SyncClient, Any], object],
) -> None:
    monkeypatch.chdir(tmp_path)
    words = shlex.split(line)
    if content:
        Path(words[-1]).write_text(content)
    result = CliRunner().invoke(main, ["--node", node.address, "--json", *words])
    assert result.exit_code == 0, result.output
    assert warning in result.stderr
    assert check(node.client, json.loads(result.stdout))


@pytest.mark.parametrize("line", ["apply f --prune", "crontab import f --sync", "job cancel --all"])
def test_a_change_to_many_jobs_still_refuses_a_repeated_namespace(
    node: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("f").write_text("application: shop\n" if line.startswith("apply") else "0 2 * * * true\n")
    result = CliRunner().invoke(main, ["--node", node.address, *line.split(), "--namespace=a", "--namespace=b"])
    assert (result.exit_code, "takes one value" in result.stderr) == (2, True)


ZEROS = {"handler": "h", "cron_expr": "0 2 * * *", "retry": {"max_attempts": 0, "multiplier": 0}}


@pytest.mark.parametrize(
    ("path", "body", "warned", "expected"),
    [
        ("jobs", ZEROS, ["max_attempts", "multiplier"], {"max_attempts": 3}),
        ("jobs", ZEROS | {"retry": {"multiplier": "0.0"}}, ["multiplier"], {"max_attempts": 3}),
        # A large body is parsed in another thread.
        ("jobs", ZEROS | {"payload_text": "x" * 5_000}, ["max_attempts", "multiplier"], {"max_attempts": 3}),
        ("jobs/2?namespace=b", None, ["namespace"], {"job_id": "2"}),
        ("jobs/1?namespace=default", None, ["by"], {"job_id": "1"}),
        ("jobs/2?namespace=default", None, [], {"job_id": "2"}),
    ],
)
def test_a_rest_call_succeeds_with_a_warning_header(
    node: Running, path: str, body: Any, warned: list[str], expected: dict[str, Any]
) -> None:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"{node.http_url}/api/{path}", body and json.dumps(body).encode(), DEADLINE_S) as response:
        assert expected.items() <= json.load(response).items()
        assert [text.partition(":")[0] for text in response.headers.get_all("Raftsched-Warning", [])] == warned


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.create("h", every=HOURLY, retry=RetryPolicy(max_attempts=0)),
        lambda client: client.create("h", every=HOURLY, retry=replace(RetryPolicy(), multiplier=0)),
        lambda client: client.update("first", retry={"max_attempts": 0}),
    ],
)
def test_the_sdk_warns_once_at_the_callers_line(node: Running, call: Callable[[SyncClient], Job]) -> None:
    with pytest.warns(InputWarning, match="=0 means the default") as caught:
        assert retry_of(call(node.client)) == (3, 2)
    assert [(one.filename, one.lineno) for one in caught] == [(__file__, call.__code__.co_firstlineno)]


async def test_the_asyncio_client_warns_about_a_zero_in_an_update(node: Running) -> None:
    async with Client([node.address]) as client:
        with pytest.warns(InputWarning, match="multiplier=0") as caught:
            assert retry_of(await client.update("first", retry={"multiplier": 0})) == (3, 2)
    assert [one.filename for one in caught] == [__file__]


async def test_an_update_warns_also_when_it_runs_as_a_task(node: Running) -> None:
    async with Client([node.address]) as client:
        with pytest.warns(InputWarning, match="max_attempts=0"):
            await asyncio.create_task(client.update("first", retry={"max_attempts": 0}))


@pytest.mark.filterwarnings("ignore::raftsched.client.InputWarning")
def test_a_zero_is_sent_unchanged_so_that_request_fingerprints_stay_the_same() -> None:
    retry = job_message(JobSpec("h", retry=RetryPolicy(max_attempts=0, multiplier=0)), "default").retry
    assert (retry.max_attempts, retry.multiplier) == (0, 0)
