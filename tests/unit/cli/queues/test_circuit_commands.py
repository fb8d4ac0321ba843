"""`circuit close`, and how `limit put` and `limit list` treat open circuits."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from click.testing import Result

from raftsched.client import Client
from tests.unit.api.explain.support import fail_all_but_one
from tests.unit.api.support import Api, running_api
from tests.unit.cli.conftest import CommandLine


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with running_api(tmp_path) as api:
        yield api


async def run(api: Api, line: str) -> Result:
    return await asyncio.to_thread(CommandLine(api.address).run, *line.split())


async def fail(api: Api, count: int) -> None:
    async with Client([api.address]) as client:
        await fail_all_but_one(api, client, count)


async def test_a_pace_is_listed_until_it_is_closed(api: Api) -> None:
    await fail(api, 100)
    assert "The handler h is paced" in (await run(api, "limit list")).stdout
    assert (await run(api, "circuit close handler h")).stdout == "closed 1 circuit of the handler h\n"
    assert (await run(api, "circuit close handler h")).stdout == "no circuit of the handler h was open\n"
    assert (await run(api, "limit list")).stdout == "there are no limits\n"


@pytest.mark.parametrize(
    ("breakers", "put", "is_refused"),
    [
        (["handler h"], "handler h --concurrency 9", True),
        (["queue default"], "queue default --rate 9", True),
        (["handler *"], "handler h --ignore-streaks", True),
        (["handler *"], "handler * --ignore-streaks", True),
        (["handler *", "handler h"], "handler h --ignore-streaks", True),
        (["handler h"], "handler h --concurrency 9 --circuit-breaker", False),
        (["handler *"], "handler other --ignore-streaks", False),
        (["handler *", "handler h"], "handler h --concurrency 9", False),
        (["handler *", "handler h"], "handler * --ignore-streaks", False),
    ],
)
async def test_an_open_breaker_is_dropped_only_on_request(
    api: Api, breakers: list[str], put: str, is_refused: bool
) -> None:
    for owner in breakers:
        await run(api, f"limit put {owner} --circuit-breaker")
    await fail(api, 25)
    result = await run(api, f"limit put {put}")
    assert (result.exit_code, "--no-circuit-breaker" in result.stderr) == (2 * is_refused, is_refused)
    assert api.core.machine.queues.limits.circuits.open
    if is_refused:
        assert (await run(api, f"limit put {put} --no-circuit-breaker")).exit_code == 0
        assert not api.core.machine.queues.limits.circuits.open


@pytest.mark.parametrize(
    ("owner", "old", "new", "removed"),
    [
        ("tenant a", "--rate 2.5 --burst 9 --weight 3", "--concurrency 1", "--rate 2.5, --burst 9, --weight 3"),
        ("queue q", "--concurrency 2 --rate 5 --circuit-breaker", "--rate 7", "--concurrency 2, --circuit-breaker"),
        ("handler h", "--ignore-streaks", "--circuit-breaker", "--ignore-streaks"),
        ("tenant a", "--rate 5 --burst 9 --weight 3", "--rate 1 --burst 2 --weight 1", ""),
    ],
)
async def test_put_names_what_it_removes(api: Api, owner: str, old: str, new: str, removed: str) -> None:
    assert (await run(api, f"limit put {owner} {old}")).stderr == ""
    result = await run(api, f"--json limit put {owner} {new}")
    assert (result.stderr, "removed" in result.stdout) == (removed and f"removed from the limit: {removed}\n", False)


async def test_put_names_what_a_tenant_loses_of_the_default(api: Api) -> None:
    await run(api, "limit put tenant * --concurrency 5 --rate 10 --weight 2")
    assert (await run(api, "limit put tenant acme --weight 3")).stderr == ""
    result = await run(api, "--json limit put tenant globex --concurrency 9")
    assert result.stderr == "removed from the limit: --weight 2\n"
    # A limit that is read and put again must not turn what it inherits into its own.
    assert json.loads(result.stdout)["rate_per_s"] == 0
