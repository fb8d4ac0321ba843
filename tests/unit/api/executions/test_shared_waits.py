"""Callers of `wait_result` share a few calls, outlive each other, and poll where a long poll fails."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import pytest

from raftsched.api.executions.result_waits import ResultWaits
from raftsched.client import Client, InvalidField, JobFailed, JobNotFound, JobSpec, Role, WaitTimeout, Worker
from raftsched.client.calls import long_polls
from raftsched.client.transport import failover
from raftsched.v1.execution_pb2 import WaitForResultsRequest, WaitForResultsResponse
from tests.unit.api.access.support import two_teams
from tests.unit.api.apply.support import run_all
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually


def calls_at(node: Api) -> list[set[int]]:
    """Returns the ids in each call that waits at the node."""
    watcher: Any = node.core.machine.change_watcher
    return [{*map(abs, wait.executions)} for wait in watcher.__self__._waits] if watcher else []


async def until_awaited(node: Api, ids: Any) -> None:
    await eventually(lambda: set().union(*calls_at(node)) == set(ids))


@pytest.mark.suite("long")
@pytest.mark.parametrize("in_threads", [False, True])
async def test_many_waiters_share_few_calls_and_do_not_delay_a_newcomer(
    api: Api, sdk: Client, in_threads: bool
) -> None:
    jobs = await sdk.create_many([JobSpec("h", delay=60)] * 200)
    with closing(Worker([api.address]).client) as client, ThreadPoolExecutor(201) as threads:

        def wait(job: int) -> asyncio.Future[bytes]:
            if in_threads:
                return asyncio.wrap_future(threads.submit(client.wait_result, job, DEADLINE_S))
            return asyncio.create_task(client._arun(lambda one: one.wait_result(job, DEADLINE_S)))

        waiting = asyncio.gather(*map(wait, jobs))
        await until_awaited(api, jobs)
        assert len(calls_at(api)) <= 8
        job = await asyncio.to_thread(client.create, "h")
        newcomer = wait(job.id)
        await until_awaited(api, [*jobs, job.id])
        run_all(api, 1)
        assert await newcomer == b""
        run_all(api, 60)
        assert await waiting == [b""] * 200


async def test_the_waiters_of_a_short_call_move_into_the_next_long_one(api: Api, sdk: Client, monkeypatch) -> None:
    monkeypatch.setattr(long_polls, "_SPARE_CALLS", 1)
    monkeypatch.setattr(long_polls, "MIN_LONG_S", EXPIRING_S)
    waiting = asyncio.gather(*map(sdk.wait_result, await sdk.create_many([JobSpec("h", delay=60)] * 3)))
    await eventually(lambda: calls_at(api) == [{1, 2, 3}])
    run_all(api, 60)
    assert await waiting == [b""] * 3


async def test_another_waiter_takes_over_the_call_of_a_cancelled_one(api: Api, sdk: Client, monkeypatch) -> None:
    monkeypatch.setattr(long_polls, "_SPARE_CALLS", 0)
    jobs = await sdk.create_many([JobSpec("h", delay=60)] * 3)
    waiting = {job: asyncio.create_task(sdk.wait_result(job)) for job in jobs}
    for _ in range(2):
        await until_awaited(api, waiting)
        waiting.pop(sdk._long_polls._calls[0].waiters[0].key[0]).cancel()
    run_all(api, 60, failing=["h"])
    with pytest.raises(JobFailed, match="is DEAD_LETTER"):
        await waiting.popitem()[1]


async def test_an_id_that_the_node_refuses_fails_only_its_own_waiter(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(long_polls, "_SPARE_CALLS", 0)
    async with two_teams(tmp_path) as teams:
        jobs = await teams.admin.create_many([JobSpec("h", delay=60)] * 2)
        viewer = await teams.client(Role.VIEWER)
        send = viewer._long_poll

        async def delete_and_send(request: Any) -> Any:
            if len(request.job_ids) == 2:
                await teams.admin.delete(jobs[0])
                teams.api.core.machine.commit()
            return await send(request)

        monkeypatch.setattr(viewer, "_long_poll", delete_and_send)
        deleted, other = (asyncio.create_task(viewer.wait_result(job)) for job in jobs)
        with pytest.raises(JobNotFound):
            await deleted
        run_all(teams.api, 60)
        assert await other == b""


async def test_the_result_of_a_finished_job_takes_one_call_that_does_not_count_as_a_wait(
    api: Api, sdk: Client, monkeypatch
) -> None:
    job = await sdk.create("h")
    run_all(api, 1)
    monkeypatch.setattr("raftsched.api.executions.long_polls.MAX_WAITS", 0)
    monkeypatch.setattr(sdk, "get", None)
    assert await sdk.wait_result(job) == b""


@pytest.mark.parametrize("bad", [0, -1, None, 1.5, 2**70, True])
async def test_a_bad_id_is_refused_by_its_name(sdk: Client, bad: Any) -> None:
    with pytest.raises(InvalidField, match=r"^id: "):
        await sdk.wait_result(bad)


async def test_a_timeout_describes_the_execution(api: Api, sdk: Client, monkeypatch) -> None:
    monkeypatch.setattr("raftsched.client.calls.waiting.LAST_POLL_S", DEADLINE_S)
    await sdk.create("h")
    api.core.fire()
    with pytest.raises(WaitTimeout, match="execution 1 of job 1 is PENDING"):
        await sdk.wait_result(1, EXPIRING_S)


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_waiter_polls_if_the_call_is_missing_or_hangs(api: Api, sdk: Client, monkeypatch, hangs: bool) -> None:
    calls = []

    async def serve(_self: object, request: WaitForResultsRequest, context: Any) -> WaitForResultsResponse | None:
        if request.HasField("timeout"):
            calls.append(request)
        elif hangs:
            return WaitForResultsResponse()
        await (asyncio.Event().wait() if hangs else context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!"))
        return None

    monkeypatch.setattr(ResultWaits, "serve", serve)
    monkeypatch.setattr(long_polls, "MIN_LONG_S", EXPIRING_S)
    job = await sdk.create("h")
    if hangs:
        monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", EXPIRING_S)
    waiting = asyncio.create_task(sdk.wait_result(job, DEADLINE_S))
    await eventually(lambda: calls)
    run_all(api, 1)
    assert await waiting == b""
