"""Concurrent creates are coalesced into bulk calls, and each caller still gets its own response or error."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import grpc
import pytest

from raftsched.api.executions.dedup_service import DedupService
from raftsched.client import (
    Client,
    ClientClosed,
    DeadlineExceeded,
    DisksNearlyFull,
    Job,
    NameTaken,
    NoQuorum,
    OutcomeUnknown,
    RaftschedError,
)
from raftsched.client.calls import coalescing
from raftsched.client.transport import failover
from raftsched.v1 import job_pb2
from tests.unit.api.support import running_api
from tests.unit.client.scripted_jobs import JobsNode, create_error, hang, last, refusal
from tests.waiting import DEADLINE_S, EXPIRING_S, advance_loop_clock, eventually

pytestmark = pytest.mark.usefixtures("_send_streams")

NOW = datetime(2026, 7, 12, 2, tzinfo=UTC)
UNAVAILABLE = grpc.StatusCode.UNAVAILABLE
FULL = grpc.StatusCode.RESOURCE_EXHAUSTED


async def create(client: Client, *names: str) -> list[Job | BaseException]:
    """Creates the named jobs concurrently, and returns each job or its error."""
    async with asyncio.timeout(DEADLINE_S):
        calls = (client.create("h", run_at=NOW, name=name, request_id=f"key-{name}") for name in names)
        return await asyncio.gather(*calls, return_exceptions=True)


def hang_for_one_attempt(patch: pytest.MonkeyPatch) -> Callable[[Any], Any]:
    """Returns a script step that never responds, and makes the attempt time out once the node has received it."""
    patch.setattr(failover, "_FIRST_ATTEMPT_S", attempt_s := DEADLINE_S / 4)

    async def step(context: Any) -> None:
        advance_loop_clock(attempt_s)
        await hang(context)

    return step


def names_of(request: Any) -> list[str]:
    """Returns the names of the jobs in one single or bulk request."""
    requests = [request] if isinstance(request, job_pb2.CreateJobRequest) else request.requests
    return [one.job.name for one in requests]


class BlockingStep:
    """A script step that blocks the call until the test releases it."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self._released = asyncio.Event()

    async def __call__(self, _context: Any) -> None:
        self.begun.set()
        await self._released.wait()

    def release(self) -> None:
        self._released.set()


async def test_a_lone_create_is_sent_as_a_single_call() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        for _ in range(3):
            await client.create("h", run_at=NOW)
        assert [type(request) for request in node.requests] == [job_pb2.CreateJobRequest] * 3


async def test_concurrent_creates_share_one_call_and_each_gets_its_own_response() -> None:
    names = [f"job-{number}" for number in range(50)]
    async with JobsNode() as node, Client([node.address]) as client:
        jobs = await create(client, *names)
        assert [job.name for job in jobs if isinstance(job, Job)] == names
        assert [names_of(request) for request in node.requests] == [names]
        assert [one.request_id for one in node.requests[0].requests] == [f"key-{name}" for name in names]
        await client.get(1)
        assert node.requests[-1].read.min_index == 50


async def test_queued_creates_are_sent_when_the_call_in_flight_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node, Client([node.address]) as client:
        blocking = BlockingStep()
        node.script.append(blocking)
        first = asyncio.create_task(create(client, "a"))
        await blocking.begun.wait()
        others = [asyncio.create_task(create(client, name)) for name in "bcd"]
        await client.status()
        assert [names_of(request) for request in node.requests[:1]] == [["a"]]
        blocking.release()
        await asyncio.gather(first, *others)
        assert names_of(node.requests[-1]) == ["b", "c", "d"]


async def test_a_hung_call_delays_queued_creates_only_briefly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", EXPIRING_S)
    async with JobsNode() as node, Client([node.address]) as client:
        blocking = [BlockingStep() for _ in range(coalescing.MAX_CALLS)]
        node.script.extend(blocking)
        hanging = []
        for step in blocking:
            hanging.append(asyncio.create_task(create(client, "a")))
            await step.begun.wait()
        assert isinstance((await create(client, "b"))[0], Job)
        assert not any(task.done() for task in hanging)
        for step in blocking:
            step.release()
        await asyncio.gather(*hanging)


async def test_an_error_reaches_only_its_own_caller_with_all_details() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.refusals["b"] = create_error(
            grpc.StatusCode.ALREADY_EXISTS, "NAME_TAKEN", message="taken", field="job.name", job_id="7"
        )
        first, error, last = await create(client, "a", "b", "c")
        assert isinstance(first, Job)
        assert isinstance(last, Job)
        assert isinstance(error, NameTaken)
        assert (error.reason, error.field, error.metadata) == ("NAME_TAKEN", "job.name", {"job_id": "7"})
        assert (error.code, error.request_id) == (grpc.StatusCode.ALREADY_EXISTS, "key-b")
        assert str(error) == "job.name: taken"


async def test_only_creates_with_a_retryable_error_are_retried() -> None:
    async with JobsNode() as first, JobsNode() as second:
        for node in (first, second):
            node.refusals["b"] = create_error(UNAVAILABLE, "OUTCOME_UNKNOWN")
        async with Client([first.address, second.address]) as client:
            jobs = await create(client, "a", "b", "c")
        assert all(isinstance(job, Job) for job in jobs)
        requests = [*first.requests, *second.requests]
        assert sorted(names_of(request) for request in requests) == [["a", "b", "c"], ["b"], ["b"]]
        creates = [one for request in requests for one in getattr(request, "requests", [request])]
        assert {one.request_id for one in creates if one.job.name == "b"} == {"key-b"}


async def test_a_bulk_call_fails_over_to_the_next_node() -> None:
    async with JobsNode() as first, JobsNode() as second:
        for node in (first, second):
            node.script.append(refusal(UNAVAILABLE, "NODE_DRAINING"))
        async with Client([first.address, second.address]) as client:
            jobs = await create(client, "a", "b")
        assert all(isinstance(job, Job) for job in jobs)


@pytest.mark.parametrize(("max_wait_s", "requests"), [(0.0, 4), (DEADLINE_S, 2)], ids=["singly", "no time left"])
async def test_a_timed_out_bulk_call_is_not_reported_as_a_definite_failure(
    max_wait_s: float, requests: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # After the bulk call fails, each create is retried singly if it has this much time left.
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", max_wait_s)
    async with JobsNode() as node, Client([node.address], timeout_s=DEADLINE_S) as client:
        refuse = last(refusal(UNAVAILABLE, "NO_QUORUM"), monkeypatch)
        node.script.extend([hang_for_one_attempt(monkeypatch), *[refuse] * 3])
        errors = await create(client, "a", "b")
        assert [type(error) for error in errors] == [DeadlineExceeded] * 2
        assert len(node.requests) == requests


async def test_full_disks_are_reported_without_a_retry() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(refusal(FULL, "DISKS_NEARLY_FULL"))
        with pytest.raises(DisksNearlyFull):
            await client.create("h", run_at=NOW)
        node.refusals["b"] = create_error(FULL, "DISKS_NEARLY_FULL")
        first, error = await create(client, "a", "b")
        assert isinstance(first, Job)
        assert isinstance(error, DisksNearlyFull)
        assert len(node.requests) == 2


async def test_full_disks_after_an_unknown_outcome_are_reported_as_an_unknown_outcome() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.extend([refusal(UNAVAILABLE, "OUTCOME_UNKNOWN"), refusal(FULL, "DISKS_NEARLY_FULL")])
        with pytest.raises(OutcomeUnknown):
            await client.create("h", run_at=NOW)
        node.script.append(refusal(UNAVAILABLE, "OUTCOME_UNKNOWN"))
        node.refusals["b"] = create_error(FULL, "DISKS_NEARLY_FULL")
        _, error = await create(client, "a", "b")
        assert isinstance(error, OutcomeUnknown)


async def test_after_the_timeout_each_caller_gets_its_own_error(monkeypatch: pytest.MonkeyPatch) -> None:
    # No create is retried singly after the bulk call fails.
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    async with JobsNode() as node:
        refuse = refusal(UNAVAILABLE, "NO_QUORUM", message="no leader")
        node.script.extend([refuse, refuse, last(refuse, monkeypatch)])
        async with Client([node.address]) as client:
            first, second = await create(client, "a", "b")
        assert isinstance(first, NoQuorum)
        assert isinstance(second, NoQuorum)
        assert (first.request_id, second.request_id) == ("key-a", "key-b")
        node.script.append(hang)
        async with Client([node.address], timeout_s=EXPIRING_S) as client:
            assert all(isinstance(error, DeadlineExceeded) for error in await create(client, "a", "b"))


async def test_a_cancelled_create_does_not_affect_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node, Client([node.address]) as client:
        blocking = BlockingStep()
        node.script.append(blocking)
        tasks = [asyncio.create_task(create(client, name)) for name in "abc"]
        await blocking.begun.wait()
        waiting = [asyncio.create_task(create(client, name)) for name in "def"]
        await client.status()
        tasks[1].cancel()
        waiting[1].cancel()
        blocking.release()
        for task in (tasks[0], tasks[2], waiting[0], waiting[2]):
            assert isinstance((await task)[0], Job)
        assert names_of(node.requests[-1]) == ["d", "f"]


async def test_nodes_without_the_bulk_method_get_single_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    async def unknown(context: Any) -> None:
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")

    async with JobsNode() as node, Client([node.address]) as client:
        node.has_streams = False
        node.script.append(unknown)
        for _ in range(2):
            assert all(isinstance(job, Job) for job in await create(client, "a", "b", "c"))
        kinds = [type(request) for request in node.requests]
        assert kinds == [job_pb2.BulkCreateJobsRequest, *[job_pb2.CreateJobRequest] * 6]
        monkeypatch.setattr(client._creates, "_singly_until_s", 0.0)
        await create(client, "a", "b")
        assert type(node.requests[-1]) is job_pb2.BulkCreateJobsRequest


async def test_a_rejected_bulk_call_falls_back_to_single_calls() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.has_streams = False
        node.script.append(refusal(grpc.StatusCode.INTERNAL, "INTERNAL"))
        assert all(isinstance(job, Job) for job in await create(client, "a", "b"))


async def test_closing_fails_in_flight_and_queued_creates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node:
        blocking = BlockingStep()
        node.script.append(blocking)
        client = Client([node.address])
        tasks = [asyncio.create_task(create(client, "a", "b"))]
        await blocking.begun.wait()
        tasks.append(asyncio.create_task(create(client, "c", "d")))
        tasks.append(asyncio.create_task(create(client, "e")))
        await client.status()
        await client.close()
        tasks.append(asyncio.create_task(create(client, "f", "g")))
        errors = [error for task in tasks for error in await task]
        assert len(errors) == 7
        assert all(isinstance(error, ClientClosed) for error in errors)
        blocking.release()


async def test_a_message_is_bounded_by_number_and_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "BULK_REQUESTS", 10)
    monkeypatch.setattr(coalescing, "BULK_BYTES", 5_000)
    async with JobsNode() as node, Client([node.address]) as client:
        small = [client.create("h", run_at=NOW) for _ in range(25)]
        large = [client.create("h", run_at=NOW, payload=b"x" * 2_000) for _ in range(5)]
        await asyncio.gather(*small, *large)
        assert sorted(len(names_of(request)) for request in node.requests) == [1, 2, 7, 10, 10]


async def test_a_node_that_hangs_costs_one_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    async with JobsNode() as node, Client([node.address], timeout_s=DEADLINE_S) as client:
        node.script.append(hang_for_one_attempt(monkeypatch))
        jobs = await create(client, "a", "b")
        assert not any(isinstance(job, RaftschedError) for job in jobs)
        assert [names_of(request) for request in node.requests] == [["a", "b"]] * 2


async def test_callers_that_keep_asking_for_keys_stay_in_one_call(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(coalescing, "GATHER_S", DEADLINE_S)
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", DEADLINE_S)
    sizes, serve, arrived, release = [], DedupService.BulkChangeKeys, asyncio.Event(), asyncio.Event()

    async def counted(self: DedupService, request: Any, context: Any) -> Any:
        sizes.append(len(request.claims))
        arrived.set()
        await release.wait()
        return await serve(self, request, context)

    async def ask(times: int) -> None:
        for _ in range(times):
            assert await client.get_key("absent") is None

    monkeypatch.setattr(DedupService, "BulkChangeKeys", counted)
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        early = asyncio.gather(ask(4), ask(4), ask(4))
        await arrived.wait()
        late = asyncio.gather(ask(3), ask(3))
        await eventually(lambda: len(client._keys._waiting) == 2)
        release.set()
        await asyncio.gather(early, late)
    assert sizes == [3, 5, 5, 5]
