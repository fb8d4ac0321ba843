"""A run that starts at most once claims its start, and outlasts an outage for its grace time."""

import asyncio
import contextlib
import json
from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import Client
from raftsched.model import levels
from raftsched.model.errors import LeaseOver, NoQuorum, PermissionDenied
from raftsched.v1 import dedup_pb2
from tests.cluster.harness import Cluster
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.conformance.worker_cluster import SLOTS, StartCluster
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.waiting import DEADLINE_S, eventually

HOUR_MS = 3_600_000


@rule("W52")
async def test_a_handler_waits_in_its_slot_until_its_start_is_claimed(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        claims = cluster.claims
        assert all(hello.claims_starts for hello in cluster.all_messages("hello"))
        claims.outage = NoQuorum()
        cancelled, *others = entries = cluster.offer("echo", count=SLOTS, at_most_once_grace_ms=HOUR_MS)
        await cluster.until(lambda: all(claims.counts[entry.id] >= 2 for entry in entries))
        assert claims.latest[cancelled.id] == dedup_pb2.ClaimRequest(
            namespace="default", execution_id=cancelled.id, token=cancelled.token, starts_attempt=True
        )
        assert await cluster.has_begun(cancelled)

        cluster.lease_only_at(None)
        [without_slot] = cluster.offer("echo", at_most_once_grace_ms=HOUR_MS)
        cluster.lease_to(cluster.connections[0], [without_slot])
        await cluster.until(lambda: without_slot.id in cluster.released)
        cluster.cancel(cancelled)
        await cluster.failure_of(cancelled)
        assert not any(map(cluster.begins, entries))

        claims.outage = None
        await cluster.succeed_once(others)
        assert (cluster.begins(cancelled), claims.counts[without_slot.id]) == (0, 0)


@rule("W52")
async def test_no_handler_is_called_after_a_refused_claim(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.lease_only_at(None)
        over, refused, granted = cluster.offer("echo", count=3, at_most_once_grace_ms=HOUR_MS)
        [ordinary] = cluster.offer("echo")
        cluster.claims.errors = {over.id: LeaseOver(), refused.id: PermissionDenied("no claims today")}
        cluster.lease_to(cluster.connections[0], [over, refused, granted, ordinary])
        await cluster.succeed_once([granted, ordinary])
        failure = await cluster.failure_of(refused)
        assert (failure.permanent, failure.snooze, "no claims today" in failure.error) == (False, False, True)
        await cluster.until(lambda: cluster.held_tokens == [] and cluster.claims.counts[over.id])
        assert (set(cluster.failures()), cluster.released) == ({refused.id}, [])
        assert (cluster.begins(over), cluster.begins(refused), cluster.claims.counts[ordinary.id]) == (0, 0, 0)


@rule("W20", "W53", "W54")
async def test_a_run_outlasts_an_outage_and_the_rest_of_its_batch_is_handed_back(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=3_000) as cluster:
        [node], early_gate = cluster.nodes, cluster.gate.with_name("early")
        cluster.lease_only_at(None)
        [lasting] = cluster.offer("hold", bytes(cluster.gate), at_most_once_grace_ms=HOUR_MS)
        [finishing] = cluster.offer("hold", bytes(early_gate), at_most_once_grace_ms=HOUR_MS)
        ordinary = cluster.offer("hold", bytes(cluster.gate), 2)
        cluster.lease_to(cluster.connections[0], [lasting, ordinary[0]])
        # During the outage, only an unconfirmed outcome keeps this token listed.
        cluster.lease_to(cluster.connections[0], [finishing, ordinary[1]])
        await cluster.until(lambda: lasting.started and all(map(cluster.begins, [lasting, finishing, *ordinary])))

        await node.stop()
        early_gate.touch()
        for entry in ordinary:
            await cluster.stopped(entry, "LEASE_LOST")
        lasting.started = False
        await node.start()

        await cluster.succeed_once([finishing])
        for entry in ordinary:
            failure = await cluster.failure_of(entry)
            assert (failure.snooze, failure.retry_after_ms, failure.error_class) == (True, 1, "raftsched.Shutdown")
        await cluster.until(lambda: lasting.started and cluster.held_tokens == [lasting.token])
        cluster.gate.touch()
        await cluster.succeed_once([lasting])
        assert cluster.sessions == {1}


@pytest.mark.suite("sdks")
@rule("W30", "W53", "W55")
async def test_each_run_is_stopped_at_its_own_grace_time_or_run_timeout(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=4_500) as cluster:
        [node] = cluster.nodes
        [lasting] = await cluster.hold(at_most_once_grace_ms=HOUR_MS)
        [stuck] = cluster.offer("linger", bytes(cluster.gate), at_most_once_grace_ms=6_000)
        await cluster.until(lambda: cluster.begins(stuck))
        [polite] = await cluster.hold(at_most_once_grace_ms=7_500)
        [slow] = await cluster.hold(at_most_once_grace_ms=HOUR_MS, run_timeout_ms=7_500)
        cluster.lease_only_at(None)
        cluster.released.clear()

        cluster.renewing = False
        await cluster.stopped(polite, "LEASE_LOST")
        await cluster.stopped(slow, "RUN_TIMEOUT")
        cluster.renewing = True

        assert (await cluster.failure_of(slow)).error_class == "raftsched.RunTimeout"
        for entry in (stuck, polite):
            failure = await cluster.failure_of(entry)
            assert (failure.permanent, failure.error_class) == (True, "raftsched.OutcomeUnknown")
            assert failure.error == (
                "outcome unknown: the worker had no contact with the cluster for the grace time of "
                f"{entry.kind.at_most_once_grace_ms} ms, and stopped the handler"
            )
        await cluster.heartbeats(2)
        assert cluster.failures()[stuck.id].still_runs
        assert stuck.token in node.messages("heartbeat")[-1].held_tokens
        assert stuck.id not in cluster.released
        cluster.gate.touch()
        await cluster.until(lambda: stuck.id in cluster.released)
        await cluster.succeed_once([lasting])


@rule("W21", "W53")
async def test_a_lost_session_stops_a_run_within_its_grace_time(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [entry] = await cluster.hold(at_most_once_grace_ms=HOUR_MS)
        cluster.lease_only_at(None)
        cluster.expire()
        await cluster.stopped(entry, "LEASE_LOST")
        await cluster.until(lambda: cluster.sessions == {2})
        assert not cluster.failures()


@rule("W53")
@pytest.mark.soak
async def test_an_unreported_outcome_keeps_no_worker_from_a_restored_cluster(
    start_cluster: StartCluster,
) -> None:
    async with start_cluster(ttl_ms=1_000) as cluster:
        [node] = cluster.nodes
        await cluster.hold(at_most_once_grace_ms=HOUR_MS)
        await node.stop()
        cluster.lease_only_at(None)
        cluster.expire()
        cluster.cluster_id = "restored"
        await node.start()
        cluster.gate.touch()
        await cluster.until(lambda: cluster.sessions)


@pytest.mark.suite("sdks")
@rule("W53")
async def test_a_stopping_worker_waits_out_an_outage_to_report(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=4_000) as cluster:
        [node] = cluster.nodes
        entries = await cluster.hold(at_most_once_grace_ms=HOUR_MS)
        await node.stop()
        cluster.program.process.terminate()
        cluster.gate.touch()
        # The sleep is the length of the outage. For an ordinary outcome, the worker would wait only one TTL.
        await asyncio.sleep(6)
        await node.start()
        assert await cluster.program.exit_code() == 0
        await cluster.succeed_once(entries)


@rule("J5")
async def test_a_draining_worker_continues_with_the_steps_of_such_a_run(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        script = {"script": [{"do": "drain", "name": ""}, {"do": "step", "name": "late"}], "pad": ""}
        entries = cluster.offer("flow", json.dumps(script).encode(), at_most_once_grace_ms=HOUR_MS)
        await cluster.until(lambda: "effect drain" in cluster.program.lines)
        cluster.program.process.terminate()
        assert await cluster.program.exit_code() == 0
        assert (cluster.states(entries), cluster.program.lines[-1]) == ({"SUCCEEDED"}, "effect late")


@rule("W52", "W53")
@pytest.mark.cluster
async def test_a_run_succeeds_once_across_a_network_gap(programs: dict[str, list[str]], tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    with Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=4_000).running() as cluster:
        node = cluster.addresses[1]
        await eventually(lambda: (status := cluster.status(1)) and status.level == levels.HIGHEST, "the highest level")
        async with Client([node], timeout_s=DEADLINE_S) as client, contextlib.AsyncExitStack() as stack:

            async def are_absent() -> bool:
                return len([one async for one in client.workers() if one.absent_since]) == len(programs)

            jobs, workers = [], []
            async with FaultyProxy(node) as network:
                for language, program in programs.items():
                    [job] = await output([*program, "fax", language, str(gate)], [node])
                    jobs.append(await client.get(int(job)))
                    worker = running([*program, "worker"], [network.address], QUEUE=language)
                    workers.append(await stack.enter_async_context(worker))
                await eventually(lambda: all(worker.lines for worker in workers), "the handlers begin")
            await eventually(are_absent, "the sessions expire", every_s=0.2)
            gate.touch()

            async with FaultyProxy(node, listen=network.address):
                for job, worker in zip(jobs, workers, strict=True):
                    assert (job.fifo, job.at_most_once, job.at_most_once_grace) == (True, True, timedelta(minutes=10))
                    await client.wait_result(job, DEADLINE_S)
                    execution = await client.get_execution((await client.get(job.id)).last_execution_id)
                    assert (execution.attempt, worker.lines) == (1, [f"begin {execution.id}"])


@rule("W61")
async def test_a_start_claim_skips_a_node_that_the_streams_have_dropped(start_cluster: StartCluster) -> None:
    async with start_cluster(nodes=2) as cluster:
        working, hung = cluster.nodes
        hung.deaf = True
        await cluster.until(lambda: hung.streams > 1)
        await cluster.heartbeats(3)
        cluster.lease_only_at(working)
        for _ in range(4):
            await cluster.succeed_once(cluster.offer("echo", at_most_once_grace_ms=HOUR_MS))
        assert cluster.claims.nodes == {working.number}
