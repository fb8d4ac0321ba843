"""Searches through the client and the command line: filters, orders, histories and groups of failures."""

import asyncio
import shlex
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftsched.api.search import search_page
from raftsched.client import Client, ExecutionState, JobOrder, JobSpec, RaftschedError, RetryPolicy, RunOutcome
from raftsched.v1 import execution_pb2
from tests.unit.api.search.support import MINUTE, START, fail_next
from tests.unit.api.support import Api
from tests.unit.cli.conftest import CommandLine


@pytest.fixture(params=[1, search_page.PAGE_MAX_COST], ids=["tiny pages", "whole pages"])
async def client(api: Api, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Client]:
    """Job n has execution n at minute n: 1, 2, 3 and 7 are dead, 4 will be retried, 5 has succeeded, and 6 runs."""
    monkeypatch.setattr(search_page, "PAGE_MAX_COST", request.param)
    async with Client([api.address]) as client:
        for number in range(1, 8):
            await client.create(
                "odd" if number % 2 else "even",
                name=f"Größe-{number}",
                namespace="other" if number == 7 else "",
                run_at=START + number * MINUTE,
                labels={"third": str(number % 3)},
                retry=RetryPolicy(initial_backoff=30 * MINUTE),
            )
            api.core.now_ms += 60_000
            api.core.fire()
            if number in (5, 6):
                (api.core.succeed if number == 5 else api.core.started)(api.core.lease(api.core.open_session("w-9")))
            else:
                fail_next(api, "KeyError" if number == 2 else "db.Timeout", f"row {number}", permanent=number != 4)
        api.core.machine.commit()
        yield client


async def test_executions_are_found_by_each_filter(client: Client) -> None:
    await client.discard([1])
    cases: list[tuple[Any, list[int]]] = [
        ({}, [6, 5, 4, 3, 2, 1]),
        ({"namespace": "*", "state": ExecutionState.DEAD_LETTER}, [7, 3, 2, 1]),
        ({"state": ["FAILED", "DEAD_LETTER"], "unresolved": True}, [4, 3, 2]),
        ({"handler": "even", "queue": "default"}, [6, 4, 2]),
        ({"labels": {"third": "1"}}, [4, 1]),
        ({"name_contains": "GRÖSSE-5"}, [5]),
        ({"job": "Größe-3"}, [3]),
        ({"job": 7}, [7]),
        ({"since": START + 2 * MINUTE, "until": START + 4 * MINUTE}, [3, 2]),
        ({"error_class": "Timeout"}, [4, 3, 1]),
        ({"error_class": "Error"}, []),
        ({"error_contains": "ROW 2"}, [2]),
    ]
    for where, ids in cases:
        assert [one.id async for one in client.find_executions(**where)] == ids, where
    (running,) = [one async for one in client.find_executions(state=ExecutionState.RUNNING)]
    assert (running.worker, running.start_time, running.job_name) == ("w-9", START + 6 * MINUTE, "Größe-6")


async def test_dead_letters_are_filtered_in_both_orders(client: Client) -> None:
    cases: list[tuple[Any, list[int]]] = [
        ({"newest_first": True}, [3, 2, 1]),
        ({"handler": "odd"}, [1, 3]),
        ({"newest_first": True, "until": START + 3 * MINUTE}, [2, 1]),
        ({"since": START + 2 * MINUTE}, [2, 3]),
        ({"namespace": "*"}, [7, 3, 2, 1]),
    ]
    for where, ids in cases:
        found = [(one.execution.id, one.dead_time) async for one in client.dead_letters(**where)]
        assert found == [(number, START + number * MINUTE) for number in ids], where


async def test_failures_are_counted_by_group(client: Client) -> None:
    found = await client.failures()
    timeouts, retrying, others = found.groups
    assert (timeouts.error_class, timeouts.pattern, timeouts.handlers) == ("db.Timeout", "row *", ("odd",))
    assert (timeouts.count, timeouts.dead_letters, timeouts.example.id, others.count) == (2, 2, 3, 1)
    assert (retrying.task, retrying.pattern, retrying.count, retrying.dead_letters) == ("even", "row *", 1, 0)
    assert (timeouts.first_time, timeouts.last_time, found.complete) == (START + MINUTE, START + 3 * MINUTE, True)
    assert await client.failures(limit=5) == found
    assert (await client.failures(count_up_to=1)).complete == (search_page.PAGE_MAX_COST > 1)
    await client.replay([one.execution.id async for one in client.dead_letters(failure_group=timeouts.id)])
    assert [group.count for group in (await client.failures()).groups] == [1, 1]


async def test_jobs_are_sorted_and_found_by_their_last_run(client: Client) -> None:
    await client.create_many(JobSpec("h", run_at=START + minutes * MINUTE) for minutes in (90, 20, 37))
    for order, ids in ((JobOrder.NEWEST, [10, 9, 8, 6, 5, 4, 3, 2, 1]), (JobOrder.NEXT_RUN, [9, 10, 8, *range(1, 7)])):
        shares: list[float] = []
        assert [job.id async for job in client.list(order=order, page_size=2, on_progress=shares.append)] == ids
        assert shares == sorted(shares)
        assert 0 < shares[0] < shares[-1] < 1
    (job,) = [job async for job in client.list(last_outcome=ExecutionState.DEAD_LETTER, name_contains="e-2")]
    assert job.last_run is not None
    assert (job.last_run.execution_id, job.last_run.error) == (2, "KeyError: row 2")


async def test_bad_filters_name_their_field(client: Client) -> None:
    cases: list[tuple[Any, str]] = [
        ({"state": "DONE"}, "state"),
        ({"state": "UNSPECIFIED"}, "filter.states"),
        ({"colour": "red"}, "colour"),
        ({"job": 0}, "job"),
        ({"job": 99}, "filter.job_id"),
        ({"job": "nobody"}, "filter.job_name"),
        ({"queue": "never"}, "filter.queue"),
        ({"since": START, "until": START - MINUTE}, "filter.until"),
        ({"failure_group": "abc"}, "filter.failure_group"),
        ({"error_contains": "x" * 1_001}, "filter.error_contains"),
    ]
    for where, field in cases:
        with pytest.raises(RaftschedError) as caught:
            await client.failures(**where)
        assert caught.value.field == field


async def test_the_short_history_has_runs_and_skips(api: Api) -> None:
    async with Client([api.address]) as client:
        await client.create("h", every=MINUTE)
        for minute in range(4):
            api.core.now_ms += 60_000
            api.core.fire()
            if minute == 2:
                fail_next(api, "E", "late")
        api.core.succeed(api.core.lease(api.core.open_session()))
        await client.trigger(1, payload=b"own")
        (job,) = [job async for job in client.list(recent_runs=3)]
        assert [run.outcome for run in job.recent_runs] == [
            RunOutcome.PENDING,
            RunOutcome.SUCCEEDED,
            RunOutcome.SKIPPED,
        ]
        assert job.recent_runs[2].skip_reason == "overlap"
        dead, triggered = await client.get_execution(1), await client.get_execution(3)
        assert (dead.payload, triggered.payload, dead.attempts[0].token) == (None, b"own", dead.token)
    assert " Xs+. " in await asyncio.to_thread(CommandLine(api.address).text, "job", "list")


@pytest.mark.suite("long")
async def test_long_errors_make_pages_short(api: Api) -> None:
    async with Client([api.address]) as client:
        await client.create_many([JobSpec("h", run_at=START)] * 700)
    api.core.fire()
    api.core.fail(api.core.lease(api.core.open_session()), error="e" * 4_000)
    api.core.machine.commit()
    for page in (
        await api.executions.ListExecutions(execution_pb2.ListExecutionsRequest(filter={}, page_size=1_000)),
        await api.executions.ListDeadLetters(execution_pb2.ListDeadLettersRequest(page_size=1_000)),
    ):
        assert page.next_page_token
        assert page.ByteSize() < 2_200_000


@pytest.mark.usefixtures("client")
async def test_the_command_line_lists_and_leads_to_the_replay(api: Api) -> None:
    async def run(line: str) -> str:
        return await asyncio.to_thread(CommandLine(api.address).text, *shlex.split(line))

    async def ids(line: str) -> list[int]:
        return [int(row.split()[0]) for row in (await run(line)).splitlines()[1:]]

    assert await ids("execution list --state failed") == [4, 3, 2, 1]
    assert "w-9" in await run("execution list --state running")
    assert await ids("job list --last failed --handler odd --queue '' --sort newest") == [3, 1]
    assert await ids("dead-letter list --newest --error-class Timeout") == [3, 1]
    assert "no failed execution" in await run("failures Größe-5")
    for line, similar in (("failures 7", [7]), (f"failures Größe-3 --since {(START + 2 * MINUTE).isoformat()}", [3])):
        shown = await run(line)
        assert "in run" in shown
        assert await ids("dead-letter list" + shown.partition("raftsched dead-letter replay")[2]) == similar
