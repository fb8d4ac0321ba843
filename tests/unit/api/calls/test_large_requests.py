"""Requests that are not small share budgets."""

import asyncio

import pytest

from raftsched.api.calls import large_requests
from raftsched.api.calls.large_requests import (
    LARGE_BUDGET_BYTES,
    MEDIUM_BUDGET_BYTES,
    MEDIUM_BYTES,
    SMALL_BYTES,
    LargeRequests,
)
from raftsched.client import Client
from raftsched.model.errors import TooManyRequests
from raftsched.v1 import job_pb2
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S


async def accepted(requests: LargeRequests, *sizes: int) -> list[bool]:
    """Makes concurrent calls of these sizes."""

    async def call(size_bytes: int) -> bool:
        return not isinstance(requests.parse(len, bytes(size_bytes)), TooManyRequests)

    return await asyncio.gather(*map(call, sizes))


async def test_large_requests_are_refused_until_earlier_calls_have_ended() -> None:
    requests, large = LargeRequests(), LARGE_BUDGET_BYTES // 8
    assert await accepted(requests, *[large] * 9, MEDIUM_BYTES, 1) == [True] * 8 + [False, True, True]
    assert await accepted(requests, large) == [True]


async def test_medium_requests_have_a_budget_of_their_own() -> None:
    count = MEDIUM_BUDGET_BYTES // MEDIUM_BYTES
    sizes = *[MEDIUM_BYTES] * count, SMALL_BYTES + 1, SMALL_BYTES, MEDIUM_BYTES + 1
    assert await accepted(LargeRequests(), *sizes) == [True] * count + [False, True, True]


async def test_a_request_above_the_budget_is_accepted_alone() -> None:
    requests, huge, large = LargeRequests(), LARGE_BUDGET_BYTES + 1, MEDIUM_BYTES + 1
    assert await accepted(requests, huge, large) == [True, False]
    assert await accepted(requests, large, huge) == [True, False]


async def test_a_stream_of_sends_uses_the_budget_only_until_its_response(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_requests, "LARGE_BUDGET_BYTES", 1)
    job = job_pb2.Job(handler="h", delay={}, payload=bytes(MEDIUM_BYTES + 1))
    stream = api.jobs.SendJobs(timeout=DEADLINE_S)
    for _ in range(2):
        await stream.write(job_pb2.SendJobsRequest(sends=[{"request": {"job": job}}]))
        created = (await stream.read()).outcomes[0].created.job
        assert (await sdk.get(created.id)).payload == job.payload
        await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job))
    await stream.done_writing()
