"""Workers cope with handlers that compute, block, hang or change their payload, and report their errors safely."""

import asyncio
import signal
from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import SLOTS, StartCluster, WorkerCluster
from tests.unit.client.scripted_cluster import Entry
from tests.waiting import DEADLINE_S

SHORT_TTL_MS = 4_000


@rule("W6")
@pytest.mark.cluster
async def test_a_late_handler_is_refused_or_takes_effect(worker: list[str], language: str, node: str) -> None:
    queue = f"late-{language}"
    async with Client([node], timeout_s=DEADLINE_S) as client, running(worker, [node], QUEUE=queue):
        outcome = await client.wait_result(await client.create("register", queue=queue), DEADLINE_S)
        if outcome != b"refused":
            assert await client.wait_result(await client.create("late", payload="hi", queue=queue), DEADLINE_S) == b"hi"


@rule("W11")
async def test_a_handler_cannot_change_the_payload_of_another(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.lease_only_at(None)
        entries = [cluster.offer("consume", bytes([n]) * size)[0] for size in (5, 10_000) for n in range(1, SLOTS + 1)]
        cluster.lease_to(cluster.connections[0], entries)
        cluster.lease_only_at(cluster.nodes[0])
        await cluster.succeed_once(entries)
        assert cluster.results() == {entry.id: entry.payload for entry in entries}


@rule("W15")
async def test_an_error_is_reported_with_its_own_class_and_its_bases(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        failure = await cluster.failure_of(*cluster.offer("fail", b"derived"))
        names = [name.rpartition(".")[2] for name in (failure.error_class, *failure.error_bases)]
        assert names[:2] == ["CardDeclined", "PaymentError"]


@rule("W16")
async def test_an_error_shows_neither_the_token_nor_its_properties(start_cluster: StartCluster) -> None:
    token = "the-token-of-this-worker"
    async with start_cluster(variables={"RAFTSCHED_TOKEN": token}) as cluster:
        assert "declined: ***" in (await cluster.failure_of(*cluster.offer("fail", b"leak"))).error
        assert "declined" in (await cluster.failure_of(*cluster.offer("fail", b"odd"))).error
        sent = b"".join(message.SerializeToString() for _, message in cluster.nodes[0].received)
        assert token.encode() not in sent
        assert b"a-secret" not in sent
        assert token not in cluster.program.log()


@rule("W16")
async def test_an_error_does_not_show_the_password_of_a_url(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        error = (await cluster.failure_of(*cluster.offer("fail", b"url"))).error
        assert "declined: postgres://shop:***@db/shop" in error
        assert "k3Jd8sPq" not in error + cluster.program.log()


@rule("W31")
async def test_stuck_handlers_are_logged_and_end_a_worker_that_they_fill(start_cluster: StartCluster) -> None:
    async def add_stuck(count: int) -> None:
        entries = cluster.offer("hang", count=count)
        await cluster.until(lambda: all(map(cluster.begins, entries)))
        for entry in entries:
            cluster.cancel(entry, "RUN_TIMEOUT")
            entry.state = "GONE"

    async with start_cluster(variables={"STUCK_AFTER_MS": "50"}) as cluster:
        await add_stuck(SLOTS - 1)
        await cluster.until(lambda: any("stuck" in one and "hang" in one for one in cluster.program.log().splitlines()))
        # These heartbeats take more than ten times STUCK_AFTER_MS, but one slot is still free.
        await cluster.heartbeats(6)
        await cluster.succeed_once(cluster.offer("echo"))
        await add_stuck(1)
        assert await cluster.program.exit_code() == 1


@rule("W22")
@pytest.mark.soak
async def test_no_handler_begins_after_blocking_ones_have_outlasted_the_session(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=SHORT_TTL_MS) as cluster:
        cluster.lease_only_at(None)
        entries = cluster.offer("block", bytes(cluster.gate), 2 * SLOTS)
        cluster.lease_to(cluster.connections[0], entries)
        await cluster.until(lambda: any(map(cluster.begins, entries)))
        await outlast_session(cluster, entries)
        begun = sum(map(cluster.begins, entries))
        cluster.gate.touch()
        await recover(cluster)
        assert sum(map(cluster.begins, entries)) == begun


@rule("W22")
@pytest.mark.soak
async def test_no_handler_begins_after_a_pause_has_outlasted_the_session(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=SHORT_TTL_MS) as cluster:
        cluster.program.process.send_signal(signal.SIGSTOP)
        threads = Path(f"/proc/{cluster.program.process.pid}/task")
        await cluster.until(lambda: all("T (stopped)" in one.read_text() for one in threads.glob("*/status")))
        entries = cluster.offer("echo", count=SLOTS)
        assert cluster.states(entries) == {"LEASED"}
        await outlast_session(cluster, entries)
        cluster.program.process.send_signal(signal.SIGCONT)
        await recover(cluster)
        assert not any(map(cluster.begins, entries))


@rule("W23")
@pytest.mark.soak
@pytest.mark.cluster
async def test_many_short_computations_keep_the_session(worker: list[str], language: str, node: str) -> None:
    queue = f"compute-{language}"
    async with Client([node], timeout_s=DEADLINE_S) as client:
        # Together they take 15 s, and the session's TTL is 10 s.
        jobs = await client.create_many([JobSpec("compute", payload=150, queue=queue)] * 100)
        async with running(worker, [node], QUEUE=queue, SLOTS="0") as program:
            for job in jobs:
                await client.wait_result(job, DEADLINE_S)
        assert len(program.lines) == len(jobs)
        for job in jobs:
            assert (await client.get_execution((await client.get(job)).last_execution_id)).lost_leases == 0


@rule("W24")
@pytest.mark.soak
async def test_a_blocking_handler_keeps_the_session(start_cluster: StartCluster, language: str) -> None:
    async with start_cluster(ttl_ms=SHORT_TTL_MS, heartbeat_ms=SHORT_TTL_MS // 4) as cluster:
        [entry] = cluster.offer("block", bytes(cluster.gate))
        await cluster.until(lambda: cluster.begins(entry))
        if language == "python":
            await cluster.until(lambda: "block_until_exists" in cluster.program.log())
        await cluster.heartbeats(6)
        cluster.gate.touch()
        await cluster.succeed_once([entry])


async def outlast_session(cluster: WorkerCluster, entries: list[Entry]) -> None:
    """Ignores the worker for longer than its session lasts. Other workers finish the executions meanwhile."""
    cluster.nodes[0].deaf = True
    for entry in entries:
        entry.state = "GONE"
    await asyncio.sleep(1.25 * SHORT_TTL_MS / 1000)


async def recover(cluster: WorkerCluster) -> None:
    """Waits until the worker reconnects by itself, and then until it works in a new session."""
    [node] = cluster.nodes
    streams = node.streams
    await cluster.until(lambda: node.streams > streams)
    cluster.expire()
    node.deaf = node.idle = False
    await cluster.succeed_once(cluster.offer("echo"))
