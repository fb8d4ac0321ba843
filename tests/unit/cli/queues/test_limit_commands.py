"""Limits from the command line, against a real node with a real worker."""

import asyncio
import json
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.v1 import limit_pb2
from tests.unit.api.support import running_api
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.state.support.sealed import SealedNode
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_a_limit_is_put_listed_and_deleted(cli: CommandLine) -> None:
    stored = cli.document(
        *("limit", "put", "tenant", "acme", "--concurrency", "3", "--rate", "2.5", "--burst", "9", "--weight", "4")
    )
    expected = {"scope": "TENANT", "name": "acme", "concurrency": 3, "rate_per_s": 2.5, "burst": 9, "weight": 4}
    assert stored == {
        **expected,
        "leased": 0,
        "warning": "",
        "is_default": False,
        "circuit_breaker": False,
        "open_circuits": 0,
        "open_handlers": [],
        "ignore_streaks": False,
    }
    cli.text("limit", "put", "queue", "slow", "--concurrency", "1")
    listed = cli.document("limit", "list")
    assert stored in listed["limits"]
    assert listed["more"] is False
    assert "acme" in cli.text("limit", "list")
    for _ in range(2):
        assert "has no limit" in cli.text("limit", "delete", "tenant", "acme")
    assert all(limit["name"] != "acme" for limit in cli.document("limit", "list")["limits"])
    cli.document("limit", "delete", "queue", "slow")


def test_one_limit_gives_every_handler_a_circuit_breaker(cli: CommandLine) -> None:
    assert "closed" in cli.text("limit", "put", "handler", "*", "--circuit-breaker")
    cli.text("limit", "delete", "handler", "*")


def test_a_limit_that_makes_no_sense_is_a_usage_error(cli: CommandLine) -> None:
    code, error = cli.failure("limit", "put", "queue", "slow")
    assert (code, error["reason"], error["field"]) == (2, "INVALID_FIELD", "limit")


def test_a_job_is_registered_with_a_concurrency_key(cli: CommandLine) -> None:
    job = cli.document(
        *("job", "create", "x", "--run-at", "in 1h", "--concurrency-key", "db", "--concurrency-limit", "2"),
        "--concurrency-rate-per-s=0.5",
    )
    assert (job["concurrency_key"], job["concurrency_limit"], job["concurrency_rate_per_s"]) == ("db", 2, 0.5)
    assert "concurrency key" in cli.text("job", "get", str(job["id"]))


@pytest.mark.suite("long")
def test_a_rate_throttled_execution_runs_once_the_limit_allows(cli: CommandLine) -> None:
    """The worker stays idle throughout, so the node itself must retry the lease once the rate limit allows it."""
    cli.document("limit", "put", "tenant", "slowly", "--rate", "4", "--burst", "1")
    jobs = [
        cli.document(
            *("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--tenant", "slowly"),
            *("--payload", '{"command": "true"}'),
        )["id"]
        for _ in range(3)
    ]
    for job in jobs:
        cli.wait_for_state(job, "SUCCEEDED")
    cli.document("limit", "delete", "tenant", "slowly")


def test_a_concurrency_throttled_execution_runs_when_the_other_finishes(cli: CommandLine, tmp_path: Path) -> None:
    cli.document("limit", "put", "handler", "shell.run", "--concurrency", "1")
    flag = tmp_path / "seen"
    payload = json.dumps({"command": f"until [ -e {flag} ]; do sleep 0.1; done"})
    jobs = [
        cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", payload)["id"] for _ in range(2)
    ]
    limits = until(
        lambda: [one for one in cli.document("limit", "list")["limits"] if one["leased"]], "one of them is leased"
    )
    assert [one["leased"] for one in limits] == [1]
    flag.touch()
    for job in jobs:
        cli.wait_for_state(job, "SUCCEEDED")
    cli.document("limit", "delete", "handler", "shell.run")


@pytest.mark.parametrize("is_default", [False, True])
async def test_the_list_warns_of_a_star_that_is_not_the_default(tmp_path: Path, is_default: bool) -> None:
    earlier = SealedNode(tmp_path / "state", level=4 if is_default else 3)
    earlier.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="*", weight=3))
    with earlier.converted():
        pass
    async with running_api(tmp_path) as api:
        listed = await asyncio.to_thread(CommandLine(api.address).run, "limit", "list")
    assert (listed.exit_code, "*" in listed.stdout) == (0, True)
    assert listed.stderr.count("the limit of the tenant *") == (0 if is_default else 1)
