"""The garbage collection of unused names (queues, handlers and so on) is invisible to callers."""

import grpc
import pytest

from raftsched.api.search.paging import Listing, encode_token
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Reclaimed
from raftsched.v1 import job_pb2, limit_pb2, limit_pb2_grpc
from tests.unit.api.support import Api
from tests.unit.state.support.machines import create_command, wrapped

QUEUE = limit_pb2.LIMIT_SCOPE_QUEUE


def sweep(api: Api) -> None:
    assert api.core.apply_as(Reclaimed, wrapped(command_pb2.Sweep(limit=1_000))).removed
    api.core.machine.commit()


@pytest.mark.parametrize("field", ["namespace", "queue", "handler"])
async def test_a_removed_name_lists_nothing_and_a_mistyped_one_is_still_refused(api: Api, field: str) -> None:
    api.core.apply(wrapped(create_command(**{field: "invoices"})))
    api.core.apply(wrapped(create_command()))
    api.core.apply(wrapped(command_pb2.DeleteJob(job=1)))
    sweep(api)
    assert not (await api.jobs.ListJobs(job_pb2.ListJobsRequest(filter={field: "invoices"}))).jobs
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await api.jobs.ListJobs(job_pb2.ListJobsRequest(filter={field: "invoises"}))
    assert caught.value.code() is grpc.StatusCode.NOT_FOUND


async def test_a_list_of_limits_continues_after_a_removed_name(api: Api) -> None:
    stub = limit_pb2_grpc.LimitServiceStub(api.channel)

    async def names_after(token: str) -> list[str]:
        return [limit.name for limit in (await stub.ListLimits(limit_pb2.ListLimitsRequest(page_token=token))).limits]

    for name in "abc":
        api.core.apply(wrapped(command_pb2.PutLimit(scope=QUEUE, name=name, concurrency=1)))
    api.core.machine.commit()
    token = (await stub.ListLimits(limit_pb2.ListLimitsRequest(page_size=2))).next_page_token
    api.core.apply(wrapped(command_pb2.DeleteLimit(scope=QUEUE, name="b")))
    sweep(api)
    assert await names_after(token) == ["c"]
    with pytest.raises(grpc.aio.AioRpcError, match="list again from the first page"):
        await names_after(encode_token(Listing.LIMITS, b"", QUEUE, 2))
