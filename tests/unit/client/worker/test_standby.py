"""A worker whose event loop is blocked keeps its session on a real node, and returns the work that it cannot start."""

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from raftsched.client import Context, JobSpec, RetryPolicy, StopReason, SyncClient, Worker
from raftsched.client.attempt import dedup
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.worker import loop_watch
from tests.cluster.harness import Cluster
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, until

TTL_S = 4


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncClient]:
    with closing(Cluster(tmp_path_factory.mktemp("cluster"), nodes=1, session_ttl_ms=TTL_S * 1000)) as cluster:
        cluster.start()
        with SyncClient([cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
            yield client


def last_run(client: SyncClient, job: int):
    return client.get_execution(client.get(job).last_execution_id)


async def test_a_loop_that_the_application_blocks_beyond_the_ttl_loses_no_lease(
    client: SyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    worker = Worker(client.addresses, queues=["kept"], concurrency=8)
    may_end, runs = threading.Event(), []

    @worker.handler("waits")
    def waits(context: Context) -> None:
        runs.append(context.job_id)
        may_end.wait(DEADLINE_S)
        context.raise_if_cancelled()

    def block_the_loop() -> int:
        began_s = time.monotonic()
        # The node leases this job at once, into a stream that nobody reads.
        late = client.create_spec(JobSpec("waits", queue="kept")).id
        may_end.set()
        until(lambda: time.monotonic() > began_s + 1.25 * TTL_S, "the TTL has passed")
        until(lambda: last_run(client, late).state.name == "PENDING", "the unread lease is released")
        return late

    async with serving(worker):
        early = [client.create_spec(JobSpec("waits", queue="kept", at_most_once=once)).id for once in (False, True)]
        await asyncio.to_thread(until, lambda: len(runs) == 2, "both handlers run")
        jobs = [*early, block_the_loop()]
        for job in jobs:
            await asyncio.to_thread(client.wait_result, job, DEADLINE_S)
    assert sorted(runs) == sorted(jobs)
    assert [(last_run(client, job).attempt, last_run(client, job).lost_leases) for job in jobs] == [(1, 0)] * 3
    assert "in block_the_loop" in caplog.text


async def test_a_short_standby_keeps_the_streams_and_the_unread_leases(
    client: SyncClient, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A loop that blocks again and again has no time to replace them."""
    monkeypatch.setattr(loop_watch, "_RELEASE_FRACTION", DEADLINE_S)
    caplog.set_level("INFO", "raftsched.client.worker.link")
    worker = Worker(client.addresses, queues=["short"], concurrency=8)
    tokens: list[int] = []
    worker.handler("notes")(lambda context: tokens.append(context.token))

    def send() -> int:
        return client.create_spec(JobSpec("notes", queue="short")).id

    async with serving(worker):
        await asyncio.to_thread(client.wait_result, send(), DEADLINE_S)
        await asyncio.to_thread(until, lambda: worker._link._outstanding(), "the node has credit")
        jobs = [send() for _ in range(6)]
        # The node revokes an unlisted lease after two heartbeat intervals.
        overdue_s = time.monotonic() + 2 * worker._link.session.heartbeat_interval_s
        until(lambda: worker._link.session.renewed_s > overdue_s, "the standby renews the session")
        for job in jobs:
            await asyncio.to_thread(client.wait_result, job, DEADLINE_S)
        await asyncio.to_thread(client.wait_result, send(), DEADLINE_S)
    assert len(tokens) == 8
    assert {last_run(client, job).lost_leases for job in jobs} == {0}
    assert caplog.text.count("connected to node") == 1


async def test_the_executions_behind_a_blocking_handler_go_to_another_worker(client: SyncClient) -> None:
    worker = Worker(client.addresses, queues=["behind"], concurrency=4)
    jobs = client.create_many([JobSpec("blocks", queue="behind")] * 4)
    runs: list[int] = []

    @worker.handler("blocks")
    async def blocks(context: Context) -> None:
        runs.append(context.job_id)
        if len(runs) == 1:
            others = set(jobs) - {context.job_id}
            until(lambda: {last_run(client, job).state.name for job in others} == {"PENDING"}, "they are released")

    async with serving(worker):
        for job in jobs:
            await asyncio.to_thread(client.wait_result, job, DEADLINE_S)
    assert sorted(runs) == sorted(jobs)
    assert {(last_run(client, job).attempt, last_run(client, job).lost_leases) for job in jobs} == {(1, 0)}


@pytest.mark.parametrize("reason", [StopReason.RUN_TIMEOUT, StopReason.CANCELLED, StopReason.LEASE_LOST])
async def test_a_handler_in_a_thread_is_stopped_while_the_loop_is_blocked(
    client: SyncClient, reason: StopReason, monkeypatch: pytest.MonkeyPatch
) -> None:
    if reason is StopReason.LEASE_LOST:
        monkeypatch.setattr(loop_watch, "_MAX_BLOCKED_S", 2.5)
    worker = Worker(client.addresses, queues=[reason.name.lower()])
    begun: list[Context] = []

    @worker.handler("waits")
    def waits(context: Context) -> None:
        begun.append(context)
        if len(begun) == 1:
            context.cancelled.wait(DEADLINE_S)
            context.raise_if_cancelled()

    timeout = {"run_timeout": 2} if reason is StopReason.RUN_TIMEOUT else {}
    async with serving(worker):
        job = client.create_spec(
            JobSpec("waits", queue=reason.name.lower(), retry=RetryPolicy(max_attempts=1), **timeout)
        ).id
        await asyncio.to_thread(until, lambda: begun and last_run(client, job).state.name == "RUNNING", "it runs")
        if reason is StopReason.CANCELLED:
            until(lambda: "raftsched-standby" in {one.name for one in threading.enumerate()}, "the standby begins")
            until(lambda: worker._link.session.renewed_s > time.monotonic() - 0.5, "the standby is connected")
            client.cancel_execution(begun[0].execution_id)
        assert begun[0].cancelled.wait(DEADLINE_S)
        assert begun[0].stop_reason is reason
        ending = {StopReason.RUN_TIMEOUT: "DEAD_LETTER", StopReason.CANCELLED: "CANCELLED"}.get(reason, "SUCCEEDED")
        await asyncio.to_thread(until, lambda: last_run(client, job).state.name == ending, ending)
        await asyncio.to_thread(until, lambda: not worker._link.session.tokens(), "no lease is left")


async def test_a_step_whose_call_times_out_behind_a_blocked_loop_does_not_fail(
    client: SyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dedup, "_TIMEOUT_S", 3.0)
    worker, change_key = Worker(client.addresses, queues=["steps"]), ClientRpc.change_key

    def block_the_loop() -> None:
        began_s = time.monotonic()
        until(lambda: time.monotonic() > began_s + 3.2, "the call's timeout has passed")

    async def block_during_the_first_call(*arguments):
        monkeypatch.setattr(ClientRpc, "change_key", change_key)
        asyncio.get_running_loop().call_soon(block_the_loop)
        return await change_key(*arguments)

    monkeypatch.setattr(ClientRpc, "change_key", block_during_the_first_call)

    @worker.handler("flow")
    async def flow(context: Context) -> str:
        return await context.astep("only", lambda: "done")

    async with serving(worker):
        job = client.create_spec(JobSpec("flow", queue="steps", retry=RetryPolicy(max_attempts=1)))
        assert await asyncio.to_thread(client.wait_result, job.id, DEADLINE_S) == b"done"
