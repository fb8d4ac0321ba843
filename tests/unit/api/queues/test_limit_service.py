"""LimitService over a real channel, and the client's calls to it."""

import threading
from datetime import timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.queues import limit_service
from raftsched.client import InvalidField, JobSpec, Limit, LimitScope, LimitSpec
from raftsched.client.async_client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.v1 import job_pb2, limit_pb2, limit_pb2_grpc
from tests.unit.api.old_rows import serving_converted
from tests.unit.api.support import START_MS, Api, refused
from tests.unit.state.support.sealed import SealedNode

EVERY = timedelta(minutes=1)
QUEUE, TENANT, HANDLER = limit_pb2.LIMIT_SCOPE_QUEUE, limit_pb2.LIMIT_SCOPE_TENANT, limit_pb2.LIMIT_SCOPE_HANDLER


@pytest.fixture
def stub(api: Api) -> Any:
    return limit_pb2_grpc.LimitServiceStub(api.channel)


async def put(stub: Any, **fields: Any) -> limit_pb2.Limit:
    response = await stub.PutLimit(limit_pb2.PutLimitRequest(limit=limit_pb2.Limit(**fields)))
    stored: limit_pb2.Limit = response.limit
    return stored


async def listed(stub: Any, page_size: int = 0) -> list[limit_pb2.Limit]:
    found: list[limit_pb2.Limit] = []
    token = ""
    while True:
        page = await stub.ListLimits(limit_pb2.ListLimitsRequest(page_size=page_size, page_token=token))
        found += page.limits
        token = page.next_page_token
        if not token:
            return found


async def create(api: Api, count: int, **fields: Any) -> None:
    job = job_pb2.Job(handler="h", run_at=Timestamp(seconds=START_MS // 1000), **fields)
    await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=[job] * count, request_id=f"{fields}"))
    api.core.fire()


async def test_a_limit_reports_its_settings_and_its_leased_executions(api: Api, stub: Any) -> None:
    stored = await put(stub, scope=TENANT, name="acme", concurrency=3, rate_per_s=0.5, weight=4)
    expected = limit_pb2.Limit(
        scope=TENANT, name="acme", concurrency=3, rate_per_s=0.5, burst=1, weight=4, etag=stored.etag
    )
    assert stored == expected
    etag = (await put(stub, scope=HANDLER, name="h", rate_per_s=12.345)).etag
    await create(api, 5, tenant="acme")
    leased = api.core.lease(api.core.open_session())
    assert len(leased.executions) == 1
    expected.leased = 1
    handler = limit_pb2.Limit(scope=HANDLER, name="h", rate_per_s=12.345, burst=12, leased=1, etag=etag)
    assert await listed(stub) == [expected, handler]
    api.core.succeed(leased)
    api.core.machine.commit()
    assert [limit.leased for limit in await listed(stub)] == [0, 0]


async def test_limits_are_ordered_by_scope_and_name_for_any_page_size(stub: Any) -> None:
    names = [(QUEUE, "b"), (QUEUE, "a"), (HANDLER, "b"), (TENANT, "ü"), (TENANT, "b"), (HANDLER, "a")]
    for scope, name in names:
        await put(stub, scope=scope, name=name, concurrency=1)
    expected = [(QUEUE, "a"), (QUEUE, "b"), (TENANT, "b"), (TENANT, "ü"), (HANDLER, "a"), (HANDLER, "b")]
    for page_size in (0, 1, 2, 5):
        assert [(limit.scope, limit.name) for limit in await listed(stub, page_size)] == expected


async def test_paging_continues_after_a_deleted_limit(stub: Any) -> None:
    for name in ("a", "b", "c"):
        await put(stub, scope=QUEUE, name=name, concurrency=1)
    page = await stub.ListLimits(limit_pb2.ListLimitsRequest(page_size=2))
    await stub.DeleteLimit(limit_pb2.DeleteLimitRequest(scope=QUEUE, name="b"))
    rest = await stub.ListLimits(limit_pb2.ListLimitsRequest(page_size=2, page_token=page.next_page_token))
    assert [limit.name for limit in rest.limits] == ["c"]


async def test_deleting_a_limit_is_idempotent_and_ends_the_throttling(api: Api, stub: Any) -> None:
    await put(stub, scope=QUEUE, name="default", concurrency=1)
    await create(api, 5)
    session = api.core.open_session()
    assert len(api.core.lease(session).executions) == 1
    assert len(api.core.lease(session).executions) == 0
    for _ in range(2):
        await stub.DeleteLimit(limit_pb2.DeleteLimitRequest(scope=QUEUE, name="default", request_id="r"))
    assert len(api.core.lease(session).executions) == 4
    assert await listed(stub) == []


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({}, "limit.scope"),
        ({"scope": 9, "name": "a"}, "limit.scope"),
        ({"scope": QUEUE}, "limit.name"),
        ({"scope": QUEUE, "name": "No Queue"}, "limit.name"),
        ({"scope": HANDLER, "name": "no handler"}, "limit.name"),
        ({"scope": TENANT, "name": ""}, "limit.name"),
        ({"scope": TENANT, "name": "t" * 101}, "limit.name"),
        ({"scope": QUEUE, "name": "a"}, "limit"),
        ({"scope": QUEUE, "name": "a", "concurrency": 1_000_001}, "limit.concurrency"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": -1.0}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": float("nan")}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": float("inf")}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": 1_000_000.5}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": 0.0001}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": 1.0005}, "limit.rate_per_s"),
        ({"scope": QUEUE, "name": "a", "concurrency": 1, "burst": 2}, "limit.burst"),
        ({"scope": QUEUE, "name": "a", "rate_per_s": 1.0, "burst": 1_000_001}, "limit.burst"),
        ({"scope": QUEUE, "name": "a", "weight": 2}, "limit.weight"),
        ({"scope": TENANT, "name": "a", "weight": 101}, "limit.weight"),
        ({"scope": TENANT, "name": "a", "weight": 1, "leased": 1}, "limit.leased"),
    ],
)
async def test_an_invalid_limit_is_refused(stub: Any, fields: dict[str, Any], field: str) -> None:
    async with refused() as error:
        await put(stub, **fields)
    assert (error.code, error.reason, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_FIELD", field)
    assert await listed(stub) == []


async def test_a_value_out_of_range_is_refused_with_the_range(stub: Any) -> None:
    async with refused() as error:
        await put(stub, scope=TENANT, name="a", weight=101)
    assert error.message.endswith("101 is not between 1 and 100")


async def test_an_invalid_name_cannot_be_deleted_and_an_empty_request_id_is_refused(stub: Any) -> None:
    for request, field in (
        (limit_pb2.DeleteLimitRequest(name="a"), "scope"),
        (limit_pb2.DeleteLimitRequest(scope=QUEUE), "name"),
        (limit_pb2.DeleteLimitRequest(scope=QUEUE, name="a", request_id=""), "request_id"),
    ):
        async with refused() as error:
            await stub.DeleteLimit(request)
        assert error.field == field


async def test_a_job_reports_its_concurrency_key_and_is_throttled_by_it(api: Api) -> None:
    await create(api, 5, concurrency_key="db", concurrency_limit=2)
    response = await api.jobs.GetJob(job_pb2.GetJobRequest(id=1))
    assert (response.job.concurrency_key, response.job.concurrency_limit) == ("db", 2)
    assert len(api.core.lease(api.core.open_session()).executions) == 2


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"concurrency_limit": 2}, "concurrency_limit"),
        ({"concurrency_key": "db", "concurrency_limit": 1_000_001}, "concurrency_limit"),
        ({"concurrency_key": "d" * 101, "concurrency_limit": 1}, "concurrency_key"),
        ({"concurrency_key": "d\n", "concurrency_limit": 1}, "concurrency_key"),
    ],
)
async def test_a_key_and_its_limit_go_together(api: Api, fields: dict[str, Any], field: str) -> None:
    job = job_pb2.Job(handler="h", run_at=Timestamp(seconds=1), **fields)
    async with refused() as error:
        await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job, request_id="k"))
    assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, f"job.{field}")


async def test_the_client_puts_lists_and_deletes_limits(api: Api) -> None:
    async with Client([api.address]) as client:
        stored = await client.put_limit(LimitScope.TENANT, "acme", concurrency=2, rate_per_s=1.5, burst=7, weight=2)
        assert stored == Limit(
            scope=LimitScope.TENANT, name="acme", concurrency=2, rate_per_s=1.5, burst=7, weight=2, leased=0
        )
        await client.put_limit(LimitScope.QUEUE, "mail", concurrency=1)
        assert [limit.name async for limit in client.limits(page_size=1)] == ["mail", "acme"]
        await client.delete_limit(LimitScope.TENANT, "acme")
        assert [limit.name async for limit in client.limits()] == ["mail"]
        job = await client.create("h", every=EVERY, concurrency_key="db", concurrency_limit=3)
        assert (job.concurrency_key, job.concurrency_limit) == ("db", 3)
        with pytest.raises(InvalidField) as caught:
            await client.put_limit(LimitScope.QUEUE, "mail", weight=2)
        assert caught.value.field == "limit.weight"
        with pytest.raises(InvalidField):
            await client.put_limit("NOTHING", "mail", concurrency=2)  # type: ignore[arg-type]
        with pytest.raises(InvalidField):
            await client.put_limit(LimitScope.QUEUE, "mail", concurrency=-2)


async def test_counting_leases_under_limits_does_not_block_the_event_loop(
    stub: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads = []
    list_limits, get_limit = limit_service.list_limits, limit_service.get_limit

    def noted(look: Any) -> Any:
        def look_slowly(*args: Any, **settings: Any) -> Any:
            threads.append(threading.current_thread())
            return look(*args, **settings)

        return look_slowly

    monkeypatch.setattr(limit_service, "list_limits", noted(list_limits))
    monkeypatch.setattr(limit_service, "get_limit", noted(get_limit))
    request = limit_pb2.PutLimitRequest(limit=limit_pb2.Limit(scope=QUEUE, name="mail", rate_per_s=1), request_id="r")
    for _ in range(2):
        await stub.PutLimit(request)
    assert [limit.name for limit in await listed(stub)] == ["mail"]
    assert len(threads) == 2
    assert threading.current_thread() not in threads


async def test_a_key_without_a_limit_has_a_limit_of_one(api: Api, sdk: Client) -> None:
    spec = JobSpec("h", name="vacuum", every=EVERY, concurrency_key="db")
    assert [(await sdk.ensure_job(spec)).outcome for _ in range(2)] == ["CREATED", "UNCHANGED"]
    first, _ = await sdk.create_many([JobSpec("h", concurrency_key="db")] * 2)
    api.core.fire()
    assert list(api.core.lease(api.core.open_session()).jobs) == [first]
    assert (await sdk.update("vacuum", concurrency_key="")).concurrency_limit == 0
    assert (await sdk.update("vacuum", concurrency_key="disk")).concurrency_limit == 1


async def test_a_star_from_an_earlier_level_is_warned_of_until_it_is_put_again(tmp_path: Path) -> None:
    sealed = SealedNode(tmp_path / "state", level=3)
    sealed.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="*", concurrency=2))
    async with serving_converted(sealed) as (_, client):
        (old,) = [one async for one in client.limits()]
        assert "put again" in old.warning
        assert not old.is_default
        assert not (await client.ensure_limit(LimitSpec(LimitScope.TENANT, "*", concurrency=2))).differences
        assert [one async for one in client.limits()] == [old]
        assert old.warning in (await client.health()).summary
        changed = LimitSpec(LimitScope.TENANT, "*", concurrency=3)
        assert [one.field for one in (await client.ensure_limit(changed)).differences] == ["concurrency", "applies_to"]
        assert not (await client.ensure_limit(changed)).differences
        assert [(one.warning, one.is_default, one.weight) async for one in client.limits()] == [("", True, 1)]
        assert old.warning not in (await client.health()).summary


async def test_a_rate_needs_a_concurrency_key_and_goes_with_it(api: Api) -> None:
    async with Client([api.address]) as client:
        for key, per_s in (("", 1), ("k", -1), ("k", 0.0015), ("k", 2e6), ("k", float("nan"))):
            with pytest.raises(InvalidField, match="concurrency_rate_per_s"):
                await client.create("h", every=EVERY, concurrency_key=key, concurrency_rate_per_s=per_s)
        spec = JobSpec("h", every=EVERY, concurrency_key="k", concurrency_rate_per_s=2.5)
        job, *_ = await client.create_many([spec] * 50)
        assert (await client.get(job)).concurrency_rate_per_s == 2.5
        assert (await client.update(job, concurrency_rate_per_s=4)).concurrency_rate_per_s == 4
        assert (await client.update(job, concurrency_key="")).concurrency_rate_per_s == 0
