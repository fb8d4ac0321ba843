"""Concurrent creates are coalesced into bulk calls, and each caller still gets its own response or error."""

import asyncio
from datetime import UTC, datetime
from typing import Any

import grpc
import pytest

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
from raftsched.client.transport import channels
from raftsched.v1 import job_pb2
from tests.unit.client.scripted_jobs import JobsNode, create_error, hang, last, refusal
from tests.waiting import DEADLINE_S

NOW = datetime(2026, 7, 12, 2, tzinfo=UTC)
UNAVAILABLE = grpc.StatusCode.UNAVAILABLE
FULL = grpc.StatusCode.RESOURCE_EXHAUSTED


async def create(client: Client, *names: str) -> list[Job | BaseException]:
    """Creates the named jobs concurrently, and returns each job or its error."""
    async with asyncio.timeout(DEADLINE_S):
        calls = (client.create("h", run_at=NOW, name=name, request_id=f"key-{name}") for name in names)
        return await asyncio.gather(*calls, return_exceptions=True)


def names_of(request: Any) -> list[str]:
    """Returns the names of the jobs in one single or bulk request."""
    requests = [request] if isinstance(request, job_pb2.CreateJobRequest) else request.requests
    return [one.job.name for one in requests]


class Held:
    """A script step that blocks the call until the test releases it."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self._let_go = asyncio.Event()

    async def __call__(self, _context: Any) -> None:
        self.begun.set()
        await self._let_go.wait()

    def let_go(self) -> None:
        self._let_go.set()


async def test_one_alone_goes_as_a_call_of_its_own() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        for _ in range(3):
            await client.create("h", run_at=NOW)
        assert [type(request) for request in node.requests] == [job_pb2.CreateJobRequest] * 3


async def test_those_that_are_asked_for_at_once_go_together_and_each_gets_its_own_answer() -> None:
    names = [f"job-{number}" for number in range(50)]
    async with JobsNode() as node, Client([node.address]) as client:
        jobs = await create(client, *names)
        assert [job.name for job in jobs if isinstance(job, Job)] == names
        assert [names_of(request) for request in node.requests] == [names]
        assert [one.request_id for one in node.requests[0].requests] == [f"key-{name}" for name in names]
        await client.get(1)
        assert node.requests[-1].read.min_index == 50


async def test_what_is_asked_for_meanwhile_goes_when_a_call_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node, Client([node.address]) as client:
        held = Held()
        node.script.append(held)
        first = asyncio.create_task(create(client, "a"))
        await held.begun.wait()
        others = [asyncio.create_task(create(client, name)) for name in "bcd"]
        await client.status()
        assert [names_of(request) for request in node.requests[:1]] == [["a"]]
        held.let_go()
        await asyncio.gather(first, *others)
        assert names_of(node.requests[-1]) == ["b", "c", "d"]


async def test_a_call_that_hangs_holds_up_others_for_a_moment_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 0.05)
    async with JobsNode() as node, Client([node.address]) as client:
        held = [Held() for _ in range(coalescing.MAX_CALLS)]
        node.script.extend(held)
        hanging = []
        for step in held:
            hanging.append(asyncio.create_task(create(client, "a")))
            await step.begun.wait()
        assert isinstance((await create(client, "b"))[0], Job)
        assert not any(task.done() for task in hanging)
        for step in held:
            step.let_go()
        await asyncio.gather(*hanging)


async def test_an_error_reaches_the_one_whose_it_is_with_all_it_says() -> None:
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


async def test_what_may_succeed_elsewhere_is_asked_for_again_and_nothing_else() -> None:
    async with JobsNode() as first, JobsNode() as second:
        for node in (first, second):
            node.refusals["b"] = create_error(UNAVAILABLE, "OUTCOME_UNKNOWN")
        async with Client([first.address, second.address]) as client:
            jobs = await create(client, "a", "b", "c")
        assert all(isinstance(job, Job) for job in jobs)
        requests = [*first.requests, *second.requests]
        assert sorted(names_of(request) for request in requests) == [["a", "b", "c"], ["b"], ["b"]]
        assert {one.request_id for request in requests for one in request.requests if one.job.name == "b"} == {"key-b"}


async def test_a_message_that_a_node_refuses_goes_to_the_next() -> None:
    async with JobsNode() as first, JobsNode() as second:
        for node in (first, second):
            node.script.append(refusal(UNAVAILABLE, "NODE_DRAINING"))
        async with Client([first.address, second.address]) as client:
            jobs = await create(client, "a", "b")
        assert all(isinstance(job, Job) for job in jobs)


@pytest.mark.parametrize("max_wait_s", [0.0, 60.0])
async def test_what_may_still_be_carried_out_is_not_said_to_be_impossible(
    max_wait_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    # With 0, each create is retried singly after the bulk call fails. With 60, it has too little time left for that.
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", max_wait_s)
    monkeypatch.setattr(channels, "_FIRST_ATTEMPT_S", 0.05)
    async with JobsNode() as node, Client([node.address], timeout_s=0.6) as client:
        node.script.extend([hang, *[refusal(UNAVAILABLE, "NO_QUORUM")] * 50])
        errors = await create(client, "a", "b")
        assert [type(error) for error in errors] == [DeadlineExceeded] * 2


async def test_full_disks_are_told_at_once() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(refusal(FULL, "DISKS_NEARLY_FULL"))
        with pytest.raises(DisksNearlyFull):
            await client.create("h", run_at=NOW)
        node.refusals["b"] = create_error(FULL, "DISKS_NEARLY_FULL")
        first, error = await create(client, "a", "b")
        assert isinstance(first, Job)
        assert isinstance(error, DisksNearlyFull)
        assert len(node.requests) == 2


async def test_what_was_perhaps_accepted_before_the_disks_were_full_is_not_said_to_be_refused() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.extend([refusal(UNAVAILABLE, "OUTCOME_UNKNOWN"), refusal(FULL, "DISKS_NEARLY_FULL")])
        with pytest.raises(OutcomeUnknown):
            await client.create("h", run_at=NOW)
        node.script.append(refusal(UNAVAILABLE, "OUTCOME_UNKNOWN"))
        node.refusals["b"] = create_error(FULL, "DISKS_NEARLY_FULL")
        _, error = await create(client, "a", "b")
        assert isinstance(error, OutcomeUnknown)


async def test_when_the_time_is_over_each_has_an_error_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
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
        async with Client([node.address], timeout_s=0.3) as client:
            assert all(isinstance(error, DeadlineExceeded) for error in await create(client, "a", "b"))


async def test_one_who_gives_up_does_the_others_no_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node, Client([node.address]) as client:
        held = Held()
        node.script.append(held)
        tasks = [asyncio.create_task(create(client, name)) for name in "abc"]
        await held.begun.wait()
        waiting = [asyncio.create_task(create(client, name)) for name in "def"]
        await client.status()
        tasks[1].cancel()
        waiting[1].cancel()
        held.let_go()
        for task in (tasks[0], tasks[2], waiting[0], waiting[2]):
            assert isinstance((await task)[0], Job)
        assert names_of(node.requests[-1]) == ["d", "f"]


async def test_nodes_that_do_not_know_of_it_get_single_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    async def unknown(context: Any) -> None:
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")

    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(unknown)
        for _ in range(2):
            assert all(isinstance(job, Job) for job in await create(client, "a", "b", "c"))
        kinds = [type(request) for request in node.requests]
        assert kinds == [job_pb2.BulkCreateJobsRequest, *[job_pb2.CreateJobRequest] * 6]
        monkeypatch.setattr(client._creates, "_singly_until_s", 0.0)
        await create(client, "a", "b")
        assert type(node.requests[-1]) is job_pb2.BulkCreateJobsRequest


async def test_a_message_refused_as_a_whole_leaves_each_its_own_call() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(refusal(grpc.StatusCode.INTERNAL, "INTERNAL"))
        assert all(isinstance(job, Job) for job in await create(client, "a", "b"))


async def test_closing_ends_those_under_way_and_those_that_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "MAX_WAIT_S", 60.0)
    monkeypatch.setattr(coalescing, "MAX_CALLS", 1)
    async with JobsNode() as node:
        held = Held()
        node.script.append(held)
        client = Client([node.address])
        tasks = [asyncio.create_task(create(client, "a", "b"))]
        await held.begun.wait()
        tasks.append(asyncio.create_task(create(client, "c", "d")))
        tasks.append(asyncio.create_task(create(client, "e")))
        await client.status()
        await client.close()
        tasks.append(asyncio.create_task(create(client, "f", "g")))
        errors = [error for task in tasks for error in await task]
        assert len(errors) == 7
        assert all(isinstance(error, ClientClosed) for error in errors)
        held.let_go()


async def test_a_message_is_bounded_by_number_and_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coalescing, "BULK_REQUESTS", 10)
    monkeypatch.setattr(coalescing, "BULK_BYTES", 5_000)
    async with JobsNode() as node, Client([node.address]) as client:
        small = [client.create("h", run_at=NOW) for _ in range(25)]
        large = [client.create("h", run_at=NOW, payload=b"x" * 2_000) for _ in range(5)]
        await asyncio.gather(*small, *large)
        assert sorted(len(names_of(request)) for request in node.requests) == [1, 2, 7, 10, 10]


async def test_a_node_that_hangs_costs_one_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    # The retry gets twice this timeout.
    monkeypatch.setattr(channels, "_FIRST_ATTEMPT_S", 1.0)
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(hang)
        jobs = await create(client, "a", "b")
        assert not any(isinstance(job, RaftschedError) for job in jobs)
        assert [names_of(request) for request in node.requests] == [["a", "b"]] * 2
