"""An orderly stop of a worker loses no outcome and no progress, and counts as no failure."""

import asyncio
import json

import pytest

from raftsched.client import Client, RetryPolicy
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import SLOTS, StartCluster, WorkerCluster
from tests.unit.client.scripted_cluster import Entry
from tests.waiting import DEADLINE_S, eventually


async def start_long(cluster: WorkerCluster, *endings: str) -> list[Entry]:
    entries = [cluster.offer("long", json.dumps({"stops": 1, "then": then}).encode())[0] for then in endings]
    await cluster.until(lambda: all(map(cluster.begins, entries)))
    return entries


def final_progress(cluster: WorkerCluster) -> dict[int, bytes]:
    return {note.execution_id: note.progress.value for fail in cluster.all_messages("fail") for note in fail.notes}


@rule("W51")
async def test_credit_states_the_slots_and_none_during_a_stop(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        await cluster.hold(1)
        assert {credit.slots for credit in cluster.all_messages("credit")} == {SLOTS}
        cluster.program.process.terminate()
        await cluster.until(lambda: not cluster.all_messages("credit")[-1].slots)
        assert cluster.all_messages("credit")[-1].HasField("slots")


@rule("W32")
async def test_a_stopping_worker_finishes_reports_and_says_goodbye(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [node] = cluster.nodes
        busy = await cluster.hold(SLOTS)
        cluster.lease_only_at(None)
        waiting = cluster.offer("echo", count=2)
        cluster.lease_to(cluster.connections[0], waiting)
        cluster.program.process.terminate()
        await cluster.until(lambda: cluster.released and any(beat.draining for beat in node.messages("heartbeat")))
        node.without_quorum = True
        cluster.gate.touch()
        await cluster.until(lambda: sum(bool(ack.leases) for ack in node.messages("ack")) > SLOTS)
        assert not node.messages("goodbye")
        node.without_quorum = False
        assert await cluster.program.exit_code() == 0
        await cluster.succeed_once(busy)
        assert sorted(cluster.released) == [entry.id for entry in waiting]
        assert [goodbye.all_reported for goodbye in node.messages("goodbye")] == [True]


@rule("W32")
async def test_leases_that_arrive_until_the_goodbye_do_not_count_as_unreported(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [node] = cluster.nodes
        await cluster.hold()
        cluster.lease_only_at(None)
        cluster.program.process.terminate()
        await cluster.until(lambda: any(beat.draining for beat in node.messages("heartbeat")))
        cluster.gate.touch()
        async with asyncio.timeout(DEADLINE_S):
            while not node.messages("goodbye"):
                for connection in cluster.connections:
                    cluster.lease_to(connection, cluster.offer("echo"))
                await asyncio.sleep(0.001)
        assert [goodbye.all_reported for goodbye in node.messages("goodbye")] == [True]


@rule("W32")
async def test_a_worker_that_has_abandoned_a_handler_does_not_claim_to_have_reported_all(
    start_cluster: StartCluster,
) -> None:
    async with start_cluster(ttl_ms=3_000) as cluster:
        [node] = cluster.nodes
        [entry] = await cluster.hold()
        cluster.renewing = False
        await cluster.stopped(entry, "LEASE_LOST")
        cluster.gate.touch()
        cluster.renewing = True
        await cluster.until(lambda: entry.state == "SUCCEEDED" and cluster.connections)
        cluster.program.process.terminate()
        assert await cluster.program.exit_code() == 0
        assert [goodbye.all_reported for goodbye in node.messages("goodbye")] == [False]


@rule("W33")
async def test_a_handler_sees_at_once_that_its_worker_is_draining(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"GRACE_MS": "3600000"}) as cluster:
        [entry] = await start_long(cluster, "yield")
        cluster.program.process.terminate()
        assert await cluster.program.exit_code() == 0
        failure = cluster.failures()[entry.id]
        assert (failure.snooze, failure.retry_after_ms, failure.error_class) == (True, 1, "raftsched.Shutdown")
        assert cluster.program.lines[-1] == f"draining {entry.id}"
        assert final_progress(cluster) == {entry.id: b"1"}


@rule("W34")
async def test_leases_are_released_with_the_last_progress_after_the_grace_period(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"GRACE_MS": "100"}) as cluster:
        [node] = cluster.nodes
        entries = await start_long(cluster, "return", "raise", "snooze")
        node.without_quorum = True
        cluster.program.process.terminate()
        await cluster.until(lambda: len(entries[0].errors) >= 2)
        assert not node.messages("goodbye")
        node.without_quorum = False
        assert await cluster.program.exit_code() == 0

        assert {f"stopped {entry.id} SHUTDOWN" for entry in entries} <= set(cluster.program.lines)
        failures = [cluster.failures()[entry.id] for entry in entries]
        assert all(failure.snooze and not failure.permanent for failure in failures)
        assert [failure.retry_after_ms for failure in failures] == [1, 1, 60_000]
        assert [failure.error_class for failure in failures[:2]] == ["raftsched.Shutdown"] * 2
        assert final_progress(cluster) == {entry.id: b"1" for entry in entries}
        # FAILED is the fake node's state for any Fail that it has stored under a valid lease.
        assert (cluster.states(entries), cluster.results(), cluster.sessions) == ({"FAILED"}, {}, set())


@rule("W34")
@pytest.mark.soak
async def test_the_lease_of_a_handler_that_ignores_the_stop_is_released_too(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"GRACE_MS": "100"}) as cluster:
        [entry] = cluster.offer("hang")
        await cluster.until(lambda: cluster.begins(entry))
        cluster.program.process.terminate()
        await cluster.program.exit_code()
        failure = cluster.failures()[entry.id]
        assert (failure.snooze, failure.error_class) == (True, "raftsched.Shutdown")
        assert (entry.state, cluster.sessions) == ("FAILED", set())


@rule("W35")
@pytest.mark.cluster
@pytest.mark.soak
async def test_a_long_job_outlives_orderly_stops(worker: list[str], language: str, node: str) -> None:
    stops = 25
    queue, order = f"long-{language}", {"stops": stops, "then": "raise"}
    async with Client([node], timeout_s=DEADLINE_S) as client:
        job = await client.create("long", payload=order, queue=queue, retry=RetryPolicy(max_attempts=1))
        for _ in range(stops):
            async with running(worker, [node], QUEUE=queue, GRACE_MS="50") as program:
                await eventually(lambda program=program: program.lines, "the handler begins")
                program.process.terminate()
                assert await program.exit_code() == 0
        async with running(worker, [node], QUEUE=queue):
            assert int(await client.wait_result(job, DEADLINE_S)) == stops
        execution = await client.get_execution((await client.get(job.id)).last_execution_id)
        assert (execution.state, execution.attempt, execution.lost_leases) == ("SUCCEEDED", 1, 0)
