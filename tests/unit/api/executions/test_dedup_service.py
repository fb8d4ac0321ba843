"""DedupService over a real channel."""

import asyncio
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.client import Client, DisksNearlyFull, InvalidField, KeyClaim, KeyNotOwned, LeaseOver
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc, job_pb2
from tests.unit.api.support import START_MS, Api, refused


@pytest.fixture
def stub(api: Api) -> Any:
    return dedup_pb2_grpc.DedupServiceStub(api.channel)


async def run_one(api: Api) -> tuple[int, int, int]:
    """Leases one execution. Returns it with its fencing token and session."""
    job = job_pb2.Job(handler="h", run_at=Timestamp(seconds=START_MS // 1000))
    await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job))
    api.core.fire()
    session = api.core.open_session()
    leased = api.core.lease(session)
    return leased.executions[0], leased.token, session


async def test_a_key_is_claimed_completed_and_found_done(api: Api, stub: Any) -> None:
    execution, token, session = await run_one(api)
    claim = dedup_pb2.ClaimRequest(key="k", execution_id=execution, token=token, keep=Duration(seconds=60))
    first = await stub.Claim(claim)
    assert (first.claimed, first.completed, first.owner_token) == (True, False, token)
    assert first.expire_time == Timestamp(seconds=START_MS // 1000 + 60)
    await stub.Complete(dedup_pb2.CompleteRequest(key="k", token=token, result=b"r"))
    again = await stub.Claim(claim)
    assert (again.claimed, again.completed, again.result) == (False, True, b"r")
    assert again.index == api.core.machine.applied_index
    api.core.close_session(session)
    async with refused() as error:
        await stub.Claim(claim)
    assert (error.code, error.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "LEASE_OVER")


async def test_only_the_owner_of_a_key_can_complete_it(stub: Any) -> None:
    async with refused() as error:
        await stub.Complete(dedup_pb2.CompleteRequest(key="never claimed", token=7))
    assert (error.code, error.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "KEY_NOT_OWNED")


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"key": ""}, "key"),
        ({"key": "x" * 201}, "key"),
        ({"key": "a\nb"}, "key"),
        ({"namespace": "No Such"}, "namespace"),
        ({"execution_id": 0}, "execution_id"),
        ({"token": 0}, "token"),
        ({"read_only": True}, "token"),
        ({"keep": Duration(seconds=0)}, "keep"),
        ({"keep": Duration(seconds=366 * 86_400)}, "keep"),
    ],
)
async def test_an_invalid_claim_is_refused(stub: Any, fields: dict[str, Any], field: str) -> None:
    values = {"key": "k", "execution_id": 1, "token": 1, **fields}
    async with refused() as error:
        await stub.Claim(dedup_pb2.ClaimRequest(**values))
    assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, field)


async def test_an_invalid_completion_is_refused(stub: Any) -> None:
    for fields, field in (
        ({"key": "", "token": 1}, "key"),
        ({"key": "k"}, "token"),
        ({"key": "k", "token": 1, "put": dedup_pb2.KeyPut()}, "token"),
        ({"key": "k", "put": {"keep": Duration(seconds=366 * 86_400)}}, "put.keep"),
        ({"key": "k", "put": {"request_id": ""}}, "put.request_id"),
        ({"key": "k", "token": 1, "result": bytes(64 * 1024 + 1)}, "result"),
    ):
        async with refused() as error:
            await stub.Complete(dedup_pb2.CompleteRequest(**fields))
        assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, field)


@pytest.mark.parametrize("count", [0, 251])
async def test_a_bulk_call_has_a_bounded_number_of_requests(stub: Any, count: int) -> None:
    async with refused() as error:
        await stub.BulkChangeKeys(dedup_pb2.BulkChangeKeysRequest(claims=[dedup_pb2.ClaimRequest()] * count))
    assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, "claims")


async def test_concurrent_requests_each_get_their_own_response(api: Api) -> None:
    async with Client([api.address]) as client:
        execution, token, _ = await run_one(api)
        await client.claim_key("a", execution_id=execution, token=token)
        responses = await asyncio.gather(
            client.claim_key("\n", execution_id=execution, token=token),
            client.complete_key("", token=token),
            client.claim_key("b", execution_id=execution, token=token),
            client.complete_key("a", token=token, result=b"r"),
            client.claim_key("c", execution_id=execution, token=token + 1),
            client.complete_key("d", token=token),
            return_exceptions=True,
        )
        assert [*map(type, responses)] == [InvalidField, InvalidField, KeyClaim, type(None), LeaseOver, KeyNotOwned]
        again = await asyncio.gather(*(client.claim_key(key, execution_id=execution, token=token) for key in "ab"))
        assert [(one.claimed, one.completed, one.result) for one in again] == [(False, True, b"r"), (True, False, b"")]


@pytest.mark.parametrize(("count", "result"), [(500, b""), (40, bytes(64 * 1024))], ids=["many", "large"])
async def test_concurrent_handlers_share_few_log_entries(api: Api, sdk: Client, count: int, result: bytes) -> None:
    execution, token, _ = await run_one(api)
    before = api.core.machine.applied_index

    async def handle(key: str) -> None:
        assert (await sdk.claim_key(key, execution_id=execution, token=token)).claimed
        await sdk.complete_key(key, token=token, result=result)

    await asyncio.gather(*(handle(str(number)) for number in range(count)))
    # Normally four entries, or more if a slow machine makes the client retry a call.
    assert api.core.machine.applied_index - before <= 8


@pytest.mark.parametrize(("count", "size"), [(0, 0), (600, 0), (20, 64 * 1024)], ids=["none", "many", "large"])
async def test_any_number_of_keys_can_be_put(sdk: Client, count: int, size: int) -> None:
    values = {f"revoked/{number}": b"%d" % number if not size else bytes(size) for number in range(count)}
    await sdk.put_keys(values, keep=365 * 86_400)
    assert await asyncio.gather(*map(sdk.get_key, [*values, "other"])) == [*values.values(), None]


async def test_a_bad_put_names_its_key(sdk: Client) -> None:
    bad: list[Any] = [{"a": b"", "bad\n": b""}, {"bad": "text"}, {"bad": bytes(70_000)}, ["bad"]]
    for values in bad:
        with pytest.raises(InvalidField, match="bad"):
            await sdk.put_keys(values)


async def test_reads_share_a_log_entry_with_concurrent_claims_and_log_nothing(
    api: Api, sdk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    execution, token, _ = await run_one(api)
    await sdk.put_keys({"revoked/3": b""})
    before = api.core.machine.applied_index

    async def begin(number: int) -> tuple[bool, bytes | None]:
        start = sdk.claim_key(str(number), execution_id=execution, token=token, records_start=True)
        claim, value = await asyncio.gather(start, sdk.get_key(f"revoked/{number}"))
        return claim.claimed, value

    with caplog.at_level("INFO"):
        assert await asyncio.gather(*map(begin, range(5))) == [(True, b"" if n == 3 else None) for n in range(5)]
        assert api.core.machine.applied_index == before + 1
        assert await sdk.get_key("missing") is None
    assert not caplog.records


async def test_only_new_puts_are_refused_while_the_disks_are_nearly_full(api: Api, sdk: Client, stub: Any) -> None:
    execution, token, _ = await run_one(api)
    accepted = dedup_pb2.CompleteRequest(key="a", result=b"v", put={"request_id": "r"})
    await stub.Complete(accepted)
    api.core.takes_work = False
    await stub.Complete(accepted)
    with pytest.raises(DisksNearlyFull):
        await sdk.put_keys({"b": b""})
    await sdk.claim_key("c", execution_id=execution, token=token)
    await sdk.complete_key("c", token=token)
    assert [await sdk.get_key(key) for key in "abc"] == [b"v", None, b""]
