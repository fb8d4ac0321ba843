"""How fresh a read is, how long it waits for that freshness, and which error it gets on a timeout.

Concurrent reads share a read barrier, but never a barrier that started before they arrived.
"""

import asyncio
import gc
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api import core_gate
from raftsched.api.core_gate import SharedBarrier
from raftsched.client import Client, NameTaken
from raftsched.model import levels
from raftsched.model.errors import NoQuorum
from raftsched.v1 import broadcast_pb2, broadcast_pb2_grpc, cluster_pb2, execution_pb2, job_pb2
from tests.unit.api.support import START_MS, Api, Refused, another_node, refused, running_api
from tests.waiting import DEADLINE_S, EXPIRING_S

FAR = job_pb2.ReadOptions(min_index=2**64 - 1)
LINEARIZABLE = job_pb2.ReadOptions(linearizable=True)


async def create(api: Api, count: int = 1) -> job_pb2.BatchCreateJobsResponse:
    job = job_pb2.Job(handler="h", run_at=Timestamp(seconds=START_MS // 1000 + 60))
    return await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=[job] * count))


async def listed(api: Api, read: job_pb2.ReadOptions | None = None) -> job_pb2.ListJobsResponse:
    return await api.jobs.ListJobs(job_pb2.ListJobsRequest(read=read))


async def test_a_node_reads_its_own_writes_even_before_the_store_commits(api: Api) -> None:
    created = await create(api)
    assert api.core.machine.committed_index < created.index
    page = await listed(api)
    assert [job.id for job in page.jobs] == list(created.job_ids)
    assert page.index >= created.index


async def test_a_caller_that_is_refused_a_name_finds_the_owning_job_at_any_node(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The client uses the nodes round-robin, here starting with the first.
    monkeypatch.setattr("raftsched.client.transport.chance.randrange", lambda _nodes: 0)
    job = job_pb2.Job(handler="h", name="nightly", run_at=Timestamp(seconds=START_MS // 1000))
    async with another_node(api.core) as behind, Client([api.address, behind.address]) as client:
        # After its first read, a node waits only for the index that a request asks for.
        await listed(behind)
        first = await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job))
        with pytest.raises(NameTaken):
            await client.create("h", every=timedelta(hours=1), name="nightly")
        assert (await client.get_by_name("nightly")).id == first.job.id


async def test_a_plain_read_does_not_wait_for_writes_through_other_nodes(api: Api) -> None:
    await create(api)
    await listed(api)
    committed = api.core.machine.committed_index
    await api.core.apply_nothing()
    assert (await listed(api)).index == committed


async def test_a_linearizable_read_sees_all_that_was_applied(api: Api) -> None:
    await listed(api)
    await api.core.apply_nothing()
    assert (await listed(api, LINEARIZABLE)).index == api.core.machine.applied_index == 1


async def test_without_a_quorum_a_linearizable_read_fails_and_a_plain_read_succeeds(api: Api) -> None:
    await create(api)
    api.core.has_quorum = False
    async with refused() as error:
        await listed(api, LINEARIZABLE)
    assert (error.code, error.reason) == (grpc.StatusCode.UNAVAILABLE, "NO_QUORUM")
    assert len((await listed(api)).jobs) == 1


async def test_a_wiped_node_does_not_serve_its_empty_state(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def of_the_leader() -> int:
        return 2

    monkeypatch.setattr(core_gate, "MAX_CATCH_UP_WAIT_S", EXPIRING_S)
    monkeypatch.setattr(api.core, "read_barrier", of_the_leader)
    async with another_node(api.core) as emptied:
        async with refused() as error:
            await listed(emptied)
        assert (error.code, error.reason) == (grpc.StatusCode.DEADLINE_EXCEEDED, "READ_TIMEOUT")
        monkeypatch.setattr(core_gate, "MAX_CATCH_UP_WAIT_S", DEADLINE_S)
        for _ in range(2):
            await api.core.apply_nothing()
        assert (await listed(emptied)).index == 2


async def test_a_restarted_node_catches_up_before_it_serves_reads(api: Api) -> None:
    await create(api)
    api.core.has_quorum = api.core.is_cut_off = False
    async with another_node(api.core) as emptied:
        async with refused() as error:
            await listed(emptied)
        assert (error.code, error.reason) == (grpc.StatusCode.UNAVAILABLE, "NO_QUORUM")
        api.core.is_cut_off = True
        assert len((await listed(emptied)).jobs) == 1


async def test_a_node_that_has_applied_no_entry_serves_nothing_without_a_quorum(tmp_path: Path) -> None:
    async with running_api(tmp_path, level=levels.FIRST) as empty:
        empty.core.has_quorum, empty.core.health = False, cluster_pb2.NODE_HEALTH_NO_QUORUM
        broadcasts = broadcast_pb2_grpc.BroadcastServiceStub(empty.channel)
        publish = broadcast_pb2.PublishBroadcastsRequest(messages=[{"topic": "news", "data": b"1"}])
        for call in (listed(empty), create(empty), broadcasts.PublishBroadcasts(publish)):
            async with refused() as error:
                await call
            assert error.reason == "NO_QUORUM"


@pytest.mark.parametrize(("left_s", "for_work_s"), [(-1.0, 0.0), (0.08, 0.04), (0.1, 0.05), (5.0, 4.9)])
def test_a_short_deadline_still_leaves_time_for_the_work(left_s: float, for_work_s: float) -> None:
    context = Mock(time_remaining=lambda: left_s)
    assert core_gate.remaining_s(context) == for_work_s


async def test_a_catch_up_continues_after_its_caller_times_out(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = 0
    may_respond = asyncio.Event()

    async def slow() -> int:
        nonlocal asked
        asked += 1
        await may_respond.wait()
        return 0

    monkeypatch.setattr(api.core, "read_barrier", slow)
    monkeypatch.setattr(core_gate, "MAX_CATCH_UP_WAIT_S", DEADLINE_S)
    async with another_node(api.core) as started:
        with monkeypatch.context() as patch:
            patch.setattr(core_gate, "MAX_WAIT_S", EXPIRING_S)
            async with refused() as error:
                await listed(started)
        assert (error.code, error.reason) == (grpc.StatusCode.DEADLINE_EXCEEDED, "READ_TIMEOUT")
        may_respond.set()
        await listed(started)
    assert asked == 1


async def test_a_removed_node_serves_only_its_status(api: Api) -> None:
    await create(api)
    await listed(api)
    api.core.health = cluster_pb2.NODE_HEALTH_NOT_A_MEMBER
    async with refused() as error:
        await listed(api)
    assert (error.code, error.reason) == (grpc.StatusCode.UNAVAILABLE, "NOT_A_MEMBER")
    async with refused() as error:
        await api.cluster.GetStatus(cluster_pb2.GetStatusRequest(read=LINEARIZABLE))
    assert error.reason == "NOT_A_MEMBER"
    status = await api.cluster.GetStatus(cluster_pb2.GetStatusRequest(read=job_pb2.ReadOptions()))
    assert status.health == cluster_pb2.NODE_HEALTH_NOT_A_MEMBER


async def test_a_read_waits_for_its_index(api: Api) -> None:
    read = asyncio.ensure_future(listed(api, job_pb2.ReadOptions(min_index=3)))
    await api.core.until_waiting(1)
    for _ in range(3):
        assert not read.done()
        await api.core.apply_nothing()
    assert (await read).index == 3


@pytest.mark.parametrize("service", ["jobs", "job", "execution", "history", "skipped", "dead letters", "status"])
async def test_a_read_that_times_out_reports_it_within_its_deadline(
    api: Api, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The first read waits for the node's catch-up, which must not time out.
    await listed(api)
    # Even on a busy machine, our error must arrive before gRPC's DEADLINE_EXCEEDED.
    monkeypatch.setattr(core_gate, "MAX_WAIT_S", EXPIRING_S)
    calls = {
        "jobs": (api.jobs.ListJobs, job_pb2.ListJobsRequest(read=FAR)),
        "job": (api.jobs.GetJob, job_pb2.GetJobRequest(id=1, read=FAR)),
        "execution": (api.executions.GetExecution, execution_pb2.GetExecutionRequest(id=1, read=FAR)),
        "history": (api.executions.ListExecutions, execution_pb2.ListExecutionsRequest(job_id=1, read=FAR)),
        "skipped": (
            api.executions.ListSkippedOccurrences,
            execution_pb2.ListSkippedOccurrencesRequest(job_id=1, read=FAR),
        ),
        "dead letters": (api.executions.ListDeadLetters, execution_pb2.ListDeadLettersRequest(read=FAR)),
        "status": (api.cluster.GetStatus, cluster_pb2.GetStatusRequest(read=FAR)),
    }
    call, request = calls[service]
    async with refused() as error:
        await call(request, timeout=5.2)
    assert (error.code, error.reason) == (grpc.StatusCode.DEADLINE_EXCEEDED, "READ_TIMEOUT")
    assert error.metadata["min_index"] == str(2**64 - 1)
    assert "another node" in error.message


async def test_without_a_quorum_nothing_is_changed(api: Api) -> None:
    api.core.has_quorum = False
    async with refused() as error:
        await create(api)
    assert (error.code, error.reason) == (grpc.StatusCode.UNAVAILABLE, "NO_QUORUM")
    assert api.core.machine.applied_index == 0


async def diverged(api: Api) -> Refused:
    api.core.health = cluster_pb2.NODE_HEALTH_DIVERGED
    async with refused() as error:
        await listed(api)
    return error


async def test_a_diverged_node_serves_only_its_status(api: Api) -> None:
    await create(api)
    error = await diverged(api)
    assert (error.code, error.reason) == (grpc.StatusCode.UNAVAILABLE, "NODE_DIVERGED")
    async with refused() as error:
        await create(api)
    assert error.reason == "NODE_DIVERGED"
    status = await api.cluster.GetStatus(cluster_pb2.GetStatusRequest())
    assert status.health == cluster_pb2.NODE_HEALTH_DIVERGED


class Quorum:
    """A fake read barrier that completes when the test says so, and returns the number of barriers started by then."""

    def __init__(self) -> None:
        self.questions: list[asyncio.Future[int]] = []
        self.barrier = SharedBarrier(self.ask)

    async def ask(self) -> int:
        question: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.questions.append(question)
        return await question

    async def asked(self, count: int) -> None:
        """Lets every task run until it blocks, and then asserts the total number of barriers started."""
        for _ in range(10):
            await asyncio.sleep(0)
        assert len(self.questions) == count

    def read(self) -> asyncio.Task[int]:
        return asyncio.create_task(self.barrier.index())


@pytest.fixture
def quorum() -> Quorum:
    return Quorum()


async def test_concurrent_reads_share_one_barrier(quorum: Quorum) -> None:
    reads = [quorum.read() for _ in range(100)]
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert [await read for read in reads] == [7] * 100


async def test_a_later_read_does_not_use_an_earlier_barrier(quorum: Quorum) -> None:
    early = quorum.read()
    await quorum.asked(1)
    late = [quorum.read() for _ in range(10)]
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert await early == 7
    await quorum.asked(2)
    assert not any(read.done() for read in late)
    quorum.questions[1].set_result(8)
    assert [await read for read in late] == [8] * 10


async def test_a_cancelled_read_does_not_cancel_the_barrier_for_others(quorum: Quorum) -> None:
    gone, patient = quorum.read(), quorum.read()
    await quorum.asked(1)
    gone.cancel()
    await quorum.asked(1)
    quorum.questions[0].set_result(7)
    assert await patient == 7
    assert gone.cancelled()


async def test_a_failure_reaches_all_readers_and_the_next_read_starts_a_new_barrier(quorum: Quorum) -> None:
    reads = [quorum.read() for _ in range(3)]
    await quorum.asked(1)
    quorum.questions[0].set_exception(NoQuorum())
    results = await asyncio.gather(*reads, return_exceptions=True)
    assert all(isinstance(result, NoQuorum) for result in results)
    later = quorum.read()
    await quorum.asked(2)
    quorum.questions[1].set_result(9)
    assert await later == 9


async def test_a_failure_without_waiting_readers_is_not_logged(
    quorum: Quorum, caplog: pytest.LogCaptureFixture
) -> None:
    read = quorum.read()
    await quorum.asked(1)
    read.cancel()
    await quorum.asked(1)
    quorum.questions[0].set_exception(NoQuorum())
    # asyncio logs an unretrieved exception when its task is freed. SharedBarrier keeps the task until the next barrier
    # starts.
    later = quorum.read()
    await quorum.asked(2)
    quorum.questions[1].set_result(9)
    assert await later == 9
    del read
    quorum.questions.clear()
    gc.collect()
    assert "NoQuorum" not in caplog.text
