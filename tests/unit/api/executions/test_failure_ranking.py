"""The ranking of failure groups agrees with a search, and a group's id selects exactly what the group counts."""

import asyncio
import random
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.executions import failure_ranking
from raftsched.client import Client, JobSpec, Node, RetryPolicy
from raftsched.model.failure_groups import earlier_group_of
from raftsched.v1.execution_pb2 import ListFailureGroupsRequest
from tests.unit.api.old_rows import serving_converted
from tests.unit.api.search.support import START, fail_next
from tests.unit.api.support import Api
from tests.unit.cli.conftest import CommandLine
from tests.unit.state.support.sealed import SealedNode

_SILENT = "exit status 1, no output"


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


def _fail_all(api: Api, error: str, worker: str = "w", limit: int = 1_000) -> None:
    api.core.fire()
    api.core.fail(api.core.lease(api.core.open_session(worker), limit=limit), error=error)
    api.core.machine.commit()


async def _dead(client: Client, **where: Any) -> list[int]:
    return [one.execution.id async for one in client.dead_letters(**where)]


@pytest.mark.suite("long")
async def test_the_ranking_follows_failures_retries_replays_and_deletes(api: Api, client: Client) -> None:
    rng = random.Random(1)
    for _ in range(12):
        retry = RetryPolicy(max_attempts=rng.randint(1, 3), initial_backoff=timedelta(seconds=1))
        spec = JobSpec(rng.choice("ab"), namespace=rng.choice(("default", "sales")), run_at=START, retry=retry)
        await client.create_many([spec] * rng.randint(1, 30))
        api.core.now_ms += 60_000
        _fail_all(api, rng.choice(("no file '{}'", "HTTP 503 for {}")).format(rng.random()), rng.choice("vw"), 20)
        if dead := await _dead(client, namespace="*"):
            await rng.choice((client.replay, client.discard))(dead[:2])
        if len(dead) > 2:
            await client.delete((await client.get_execution(dead[-1])).job_id)
        filters: list[Any] = [{"namespace": "*"}, {"namespace": spec.namespace, "handler": spec.handler}]
        for where in [*filters, {"since": START + timedelta(minutes=5)}]:
            ranked, searched = await client.failures(limit=100, **where), await client.failures(**where)
            assert [group.count for group in ranked.groups] == [group.count for group in searched.groups]
            for group, same in zip(
                *(sorted(one.groups, key=lambda g: g.id) for one in (ranked, searched)), strict=True
            ):
                assert set(group.workers) == set(same.workers)
                assert (group.id, group.example, group.first_time) == (same.id, same.example, same.first_time)
                assert group.dead_letters == len(await _dead(client, failure_group=group.id, **where))


async def test_a_ranking_counts_on_until_the_oldest_failure(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failure_ranking, "AT_ONCE", 50)
    monkeypatch.setattr(failure_ranking, "IN_BACKGROUND", 150)
    for handler, count in (("receipt", 300), ("thumbnail", 120), ("export", 4)):
        await client.create_many([JobSpec(handler, run_at=START, retry=RetryPolicy(max_attempts=1))] * count)
        _fail_all(api, "down")
    first = await api.executions.ListFailureGroups(ListFailureGroupsRequest(ranked=True))
    assert first.totals.count + first.totals.uncounted == 424
    found = await client.failures(limit=2, count_up_to=1)
    assert [(group.task, group.count) for group in found.groups] == [("receipt", 300), ("thumbnail", 120)]
    assert (found.complete, found.group_count) == (True, 3)


async def test_commands_are_grouped_by_job_declaration_or_program(api: Api, client: Client) -> None:
    def command(text: str, **settings: Any) -> JobSpec:
        when: Any = {"cron": "* * * * *"} if settings else {"run_at": START}
        return JobSpec("shell.run", payload={"command": text}, retry=RetryPolicy(max_attempts=1), **when, **settings)

    on_hosts = [command("logrotate", name=f"{host}/logs", labels={"declared-as": "logs"}) for host in "abc"]
    one_offs = map(command, ("gzip /a/red.txt", "gzip '/b/old.txt'", "tool sync", "tool prune"))
    await client.create_many([*on_hosts, *one_offs, command("false", name="backup"), command("false", name="report")])
    api.core.now_ms += 60_000
    _fail_all(api, _SILENT)
    found = sorted((group.task, group.count) for group in (await client.failures(limit=10)).groups)
    assert found == [("backup", 1), ("gzip", 2), ("logs", 3), ("report", 1), ("tool", 1), ("tool", 1)]


async def test_the_id_of_an_earlier_level_keeps_its_meaning(api: Api, client: Client) -> None:
    await client.create_many([JobSpec(handler, run_at=START) for handler in "abc"])
    api.core.fire()
    for text in ("row 1", "row 2", "full"):
        fail_next(api, "E", text)
    api.core.machine.commit()
    earlier = earlier_group_of("E", "row 1").id
    assert len(await _dead(client, failure_group=earlier)) == 2
    assert [group.count for group in (await client.failures(limit=5, failure_group=earlier)).groups] == [1, 1]


async def test_the_command_line_names_the_task_and_worker_of_a_failed_workflow(api: Api, client: Client) -> None:
    await client.create_workflow([Node("load", JobSpec("etl", run_at=START))])
    _fail_all(api, "down", "web-2")
    cli = CommandLine(api.address)
    assert {"etl", "web-2", "down"} <= set((await asyncio.to_thread(cli.text, "failures")).split())
    assert "COMPLETED" not in await asyncio.to_thread(cli.text, "workflow", "list")


async def test_the_failures_of_a_job_from_an_earlier_level_are_those_of_its_task(tmp_path: Path) -> None:
    old = SealedNode(tmp_path / "state", level=5)
    session = old.open_session()
    for leased in (old.run(session, 2, handler="charge"), old.run(session, handler="mail", names=["news"])):
        old.fail(leased.token, leased.executions, error="down", permanent=True)
    async with serving_converted(old) as (api, client):
        charge, mail = (await client.failures(limit=2)).groups
        text = await asyncio.to_thread(CommandLine(api.address).text, "failures", "news")
        assert f"--group {mail.id}" in text
        assert charge.id not in text
