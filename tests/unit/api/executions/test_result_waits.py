"""WaitForResults returns when a job or an execution has ended in any way, and does nothing until then."""

import asyncio
from datetime import timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest

from raftsched.api.executions import long_polls, result_waits
from raftsched.api.http import transcoder
from raftsched.client import AccessMode, Client, JobSpec, Node, Role
from raftsched.client.errors import from_rpc
from raftsched.v1 import cluster_pb2
from raftsched.v1.execution_pb2 import AwaitedResult, WaitForResultsRequest
from tests.snapshots import write_snapshot
from tests.unit.api.access.support import bearer, two_teams
from tests.unit.api.apply.support import run_all
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api, LocalCore, running_api
from tests.waiting import EXPIRING_MS, eventually

LONG = timedelta(seconds=25)
SUCCESS = AwaitedResult(job_id=1, execution_id=1, ended=True, succeeded=True, handler="h")


class Waits:
    """Begins calls, and records the keys of each read that the node makes for them."""

    def __init__(self) -> None:
        self.reads: list[set[int]] = []

    async def begin(self, api: Api, token: str = "", **ids: list[Any]) -> Any:
        before = len(self.reads)
        request = WaitForResultsRequest(timeout=LONG, **ids)
        call = api.executions.WaitForResults(request, metadata=bearer(token) if token else ())
        await eventually(lambda: len(self.reads) > before)
        assert api.core.machine.change_watcher is not None
        return call


@pytest.fixture
def waits(monkeypatch: pytest.MonkeyPatch) -> Waits:
    waits, read = Waits(), result_waits.ResultWaits._read

    def recorded(self: Any, wait: Any, stale: set[int], *, is_last: bool) -> Any:
        assert not is_last, "the call was not woken"
        waits.reads.append(stale)
        return read(self, wait, stale, is_last=is_last)

    monkeypatch.setattr(result_waits.ResultWaits, "_read", recorded)
    return waits


async def refusal(call: Any) -> str:
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return from_rpc(raised.value).reason


async def test_a_success_ends_the_wait(tmp_path: Path, waits: Waits) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as sdk:
        await sdk.create("h")
        call = await waits.begin(api, job_ids=[1])
        run_all(api, 1)
        assert [*(await call).outcomes] == [SUCCESS]
        assert api.core.machine.change_watcher is None


async def test_only_the_ids_that_have_changed_are_read_again(api: Api, sdk: Client, waits: Waits) -> None:
    await sdk.create_many([JobSpec("h", delay=3_600)] * 3)
    call = await waits.begin(api, job_ids=[1, 2, 3])
    assert api.server.calls_in_flight == 0
    await sdk.create_many([JobSpec("h", delay=0)] * 100)
    run_all(api, 1)
    await sdk.delete(2)
    assert [*(await call).outcomes] == [AwaitedResult(job_id=2, ended=True)]
    assert waits.reads == [{-1, -2, -3}, {-2}]


async def test_a_failed_replay_of_an_upstream_ends_the_wait(api: Api, sdk: Client, waits: Waits) -> None:
    await sdk.create_workflow([Node("a", JobSpec("a", delay=0)), Node("b", JobSpec("b"), depends_on=["a"])])
    run_all(api, 1, failing=["a"])
    await sdk.replay([1])
    call = await waits.begin(api, job_ids=[2])
    run_all(api, failing=["a"])
    assert [*(await call).outcomes] == [AwaitedResult(job_id=2, ended=True, handler="b")]


async def test_a_success_that_arrives_in_a_snapshot_ends_the_wait(
    api: Api, sdk: Client, waits: Waits, tmp_path: Path
) -> None:
    await sdk.create("h")
    call = await waits.begin(api, job_ids=[1])
    (tmp_path / "leader/state").mkdir(parents=True)
    write_snapshot(api.core.machine, tmp_path / "leader/state/data.mdb")
    leader = LocalCore(tmp_path / "leader")
    leader.fire()
    leader.succeed(leader.lease(leader.open_session()))
    leader.machine.commit()
    write_snapshot(leader.machine, tmp_path / "snapshot")
    leader.machine.close()
    api.core.machine.install_snapshot(tmp_path / "snapshot")
    assert [*(await call).outcomes] == [SUCCESS]


async def test_a_timeout_reports_the_execution_of_each_job_that_has_fired(api: Api, sdk: Client) -> None:
    await sdk.create_many([JobSpec("h", delay=60), JobSpec("h", delay=0)])
    api.core.fire()
    request = WaitForResultsRequest(job_ids=[1, 2], execution_ids=[1], timeout=timedelta(milliseconds=EXPIRING_MS))
    fired = AwaitedResult(job_id=2, execution_id=1, handler="h")
    assert [*(await api.executions.WaitForResults(request)).outcomes] == [fired]


async def test_bad_requests_are_refused_and_unknown_ids_have_ended(api: Api) -> None:
    for fields in ({}, {"execution_ids": [0]}, {"job_ids": [1] * 1_001}, {"job_ids": [1], "timeout": 2 * LONG}):
        assert await refusal(api.executions.WaitForResults(WaitForResultsRequest(**fields))) == "INVALID_FIELD"
    request = WaitForResultsRequest(job_ids=[2**64 - 1], execution_ids=[2**64 - 1], timeout=LONG)
    assert [one.ended for one in (await api.executions.WaitForResults(request)).outcomes] == [True, True]


@pytest.mark.parametrize("health", ["DRAINING", "NO_QUORUM"])
async def test_a_node_that_cannot_serve_ends_its_waits(api: Api, sdk: Client, waits: Waits, health: str) -> None:
    await sdk.create("h")
    call = await waits.begin(api, job_ids=[1])
    api.core.health = cluster_pb2.NodeHealth.Value(f"NODE_HEALTH_{health}")
    assert (await refusal(call)).endswith(health)


@pytest.mark.parametrize("limit", ["MAX_WAITS", "MAX_AWAITED_IDS"])
async def test_a_cancelled_wait_frees_its_place(api: Api, sdk: Client, waits: Waits, monkeypatch, limit: str) -> None:
    monkeypatch.setattr(long_polls, limit, 1)
    await sdk.create("h")
    for _ in range(2):
        call = await waits.begin(api, job_ids=[1])
        request = WaitForResultsRequest(job_ids=[1], timeout=LONG)
        assert await refusal(api.executions.WaitForResults(request)) == "OVERLOADED"
        call.cancel()
        await eventually(lambda: api.core.machine.change_watcher is None)


async def test_waits_over_http_have_a_limit_of_their_own(api: Api, sdk: Client, waits: Waits, monkeypatch) -> None:
    monkeypatch.setattr(transcoder, "MAX_WAITS", 1)
    await sdk.create("h")
    request = "POST /api/results:wait", {"job_ids": ["1"], "timeout": "25s"}
    async with serving_http(api) as http:
        waiting = asyncio.create_task(http.ok(*request))
        await eventually(lambda: waits.reads)
        assert (await http.send(*request)).refusal == (429, "OVERLOADED")
        run_all(api, 1)
        assert (await waiting)["outcomes"][0]["succeeded"]
        assert await http.ok(*request) == await waiting


async def test_a_token_that_expires_during_the_wait_gets_no_result(tmp_path: Path, waits: Waits) -> None:
    async with two_teams(tmp_path) as teams:
        job = await teams.admin.create("h", delay=120)
        token = await teams.token(Role.VIEWER, expires_in=timedelta(minutes=1))
        call = await waits.begin(teams.api, token, job_ids=[job.id])
        run_all(teams.api, 120)
        assert await refusal(call) == "UNAUTHENTICATED"


async def test_roles_that_are_enforced_during_the_wait_apply_to_it(api: Api, sdk: Client, waits: Waits) -> None:
    await sdk.create("h")
    call = await waits.begin(api, job_ids=[1])
    await sdk.create_token("root", Role.ADMIN)
    await sdk.set_access_mode(AccessMode.ENFORCE)
    run_all(api, 1)
    assert await refusal(call) == "UNAUTHENTICATED"


async def test_a_name_is_looked_up_in_the_callers_namespace(tmp_path: Path, waits: Waits) -> None:
    async with two_teams(tmp_path) as teams:
        token, job = await teams.token(Role.VIEWER), teams.ids["shop"]["job"]
        call = await waits.begin(teams.api, token, job_names=[{"name": "shop-job"}])
        await teams.admin.cancel(job)
        assert [*(await call).outcomes] == [AwaitedResult(job_id=job, ended=True, handler="shop.handler")]
        other = WaitForResultsRequest(job_names=[{"namespace": "bank", "name": "bank-job"}])
        assert await refusal(teams.api.executions.WaitForResults(other, metadata=bearer(token))) == "PERMISSION_DENIED"
