"""Workflow steps in lists: their names, searching for them, and the filter for recurring jobs."""

import asyncio
import shlex
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftsched.api.search import search_page
from raftsched.client import BulkKind, Client, JobOrder, JobSpec, Node, RaftschedError, WorkflowSpec
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.search.support import MINUTE, START, fail_next
from tests.unit.api.support import Api
from tests.unit.cli.conftest import CommandLine


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    """Jobs 3 and 4 are the steps of daily-import, and 6 and 7 those of a nameless one-off. Job 3 has failed."""
    later = START + 600 * MINUTE
    async with Client([api.address]) as client:
        await client.create("etl", name="old-prices", run_at=later)
        await client.create("etl", name="hourly", cron="30 * * * *")
        nodes = [Node("prices", JobSpec("etl", cron="* * * * *")), Node("load", JobSpec("etl"), depends_on=["prices"])]
        await client.ensure_workflow(WorkflowSpec(name="daily-import", nodes=nodes))
        await client.create("etl", run_at=later)
        await client.create_workflow(
            [Node("unpack", JobSpec("etl", run_at=later)), Node("Load", JobSpec("etl"), depends_on=["unpack"])]
        )
        await client.create("etl", run_at=later)
        api.core.now_ms += 60_000
        api.core.fire()
        fail_next(api, "shop.GatewayError", "gateway returned 502")
        api.core.machine.commit()
        yield client


async def test_jobs_executions_and_failures_name_their_step(client: Client) -> None:
    named = {job.id: (job.workflow_name, job.step) async for job in client.list() if job.step}
    assert named == {3: ("daily-import", "prices"), 4: ("daily-import", "load"), 6: ("", "unpack"), 7: ("", "Load")}
    (group,) = (await client.failures()).groups
    for one in (await client.get_execution(1), group.example, *group.steps):
        assert (one.workflow_id, one.workflow_name, one.step) == (3, "daily-import", "prices")
    assert [one.scheduled_for for one in group.steps] == [START + MINUTE]


@pytest.mark.parametrize("page_cost", [1, search_page.PAGE_MAX_COST])
async def test_steps_and_recurring_jobs_are_found(
    client: Client, monkeypatch: pytest.MonkeyPatch, page_cost: int
) -> None:
    monkeypatch.setattr(search_page, "PAGE_MAX_COST", page_cost)
    cases: list[tuple[Any, list[int]]] = [
        ({"name_contains": "prices"}, [1]),
        ({"name_contains": "prices", "search_steps": True}, [1, 3]),
        ({"name_contains": "DAILY", "search_steps": True}, [3, 4]),
        ({"name_contains": "load", "search_steps": True}, [4, 7]),
        ({"name_contains": "import / pri", "search_steps": True}, [3]),
        ({"name_contains": "daily-import/load", "search_steps": True}, [4]),
        ({"recurring": True}, [2, 3, 4]),
    ]
    for where, ids in cases:
        for order in (JobOrder.OLDEST, JobOrder.NEWEST, JobOrder.NEXT_RUN):
            assert sorted([job.id async for job in client.list(order=order, **where)]) == ids, (where, order)
    for text, ids in (("daily", [1]), ("prices", [1]), ("load", [])):
        assert [one.id async for one in client.find_executions(name_contains=text, search_steps=True)] == ids


async def test_a_bulk_action_takes_steps_only_when_asked(api: Api, client: Client) -> None:
    assert (await client.preview_bulk_action(BulkKind.DELETE_JOBS, name_contains="prices")).count == 1
    with pytest.raises(RaftschedError) as caught:
        await client.create_bulk_action(BulkKind.DELETE_JOBS, search_steps=True)
    assert caught.value.field in ("all", "action.all")
    await client.create_bulk_action(BulkKind.PAUSE_JOBS, name_contains="prices", search_steps=True, recurring=True)
    leader = Leader(api)
    while leader.poll():
        api.core.machine.commit()
    assert [job.id async for job in client.list() if job.pause_time] == [3]


@pytest.mark.usefixtures("client")
async def test_the_command_line_names_and_finds_steps(api: Api) -> None:
    async def run(line: str) -> str:
        return await asyncio.to_thread(CommandLine(api.address).text, *shlex.split(line))

    for line in ("job list --search daily", "execution list --search prices", "dead-letter list", "job get 3", "why 3"):
        assert "daily-import / prices" in await run(line), line
    assert "workflow 6 / unpack" in await run("job list")
    assert [row.split()[0] for row in (await run("job list --recurring")).splitlines()[1:]] == ["2", "3", "4"]
    shown = await run("failures --search prices --search-steps")
    assert "daily-import / prices" in shown
    assert "gateway returned 502" in shown
    assert "would replay 1 dead letter" in await run(shown.partition("  raftsched ")[2] + " --dry-run")
