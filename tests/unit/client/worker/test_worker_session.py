"""A worker keeps its leases through the loss of nodes, and stops its handlers in time when its session may expire."""

import asyncio
import time
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import Context, StopReason, Worker
from raftsched.client.worker import session, streams, waits
from raftsched.v1 import worker_pb2
from tests.unit.client.conftest import WorkerClock
from tests.unit.client.scripted_cluster import Connection, Entry, ScriptedCluster, serving
from tests.waiting import DEADLINE_S, EXPIRING_S, advance_loop_clock


def started_worker(cluster: ScriptedCluster, gate: asyncio.Event, contexts: list[Context], **options: Any) -> Worker:
    """A worker whose handler "wait" waits for the gate."""
    worker = Worker(cluster.addresses, **options)

    @worker.handler("wait")
    async def wait(context: Context, _payload: bytes) -> None:
        contexts.append(context)
        await gate.wait()

    return worker


async def test_one_session_spans_a_stream_to_every_node_and_credit_is_spread_over_them() -> None:
    async with ScriptedCluster(3) as cluster:
        async with serving(Worker(cluster.addresses, concurrency=90)):
            await cluster.until(lambda: len(cluster.connections) == 3)
            await cluster.until(lambda: sum(connection.credit for connection in cluster.connections) == 90)
            opening = [hello for hello in cluster.all_messages("hello") if hello.session == 0]
            assert len(opening) == 1
            assert {connection.session for connection in cluster.connections} == {1}
        assert not cluster.sessions


async def test_acks_on_a_stream_that_dies_are_resent_through_another_node() -> None:
    async with ScriptedCluster(2) as cluster:
        first, second = cluster.nodes
        await second.stop()
        gate = asyncio.Event()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts)):
            entries = cluster.add("wait", 4)
            await cluster.until(lambda: len(contexts) == 4)
            first.deaf = True
            gate.set()
            await cluster.until(lambda: first.messages("ack"))
            await second.start()
            await cluster.until(lambda: second.connections)
            assert cluster.states(entries) == {"LEASED"}
            await first.stop()
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
            assert second.messages("ack")


async def test_releases_made_while_disconnected_are_sent_after_reconnecting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session, "_RELEASE_DROPPED_AFTER_S", EXPIRING_S)
    async with ScriptedCluster(1) as cluster:
        (node,) = cluster.nodes
        gate = asyncio.Event()
        worker = started_worker(cluster, gate, [], concurrency=1)
        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            node.idle = True
            entries = cluster.add("wait", 4)
            cluster.lease_to(connection, entries)
            send_cancel(connection, entries[1], 1)
            await cluster.until(lambda: cluster.cancel_answers)
            await node.stop()
            monkeypatch.setattr(waits, "_MAX_WAIT_S", 0.0)
            await cluster.until(lambda: worker.stats.waiting == 0)
            await node.start()
            await cluster.until(lambda: set(cluster.released) == {entry.id for entry in entries[1:]})
            # The block's token is still listed in heartbeats, because its first execution is running.
            assert entries[0].state == "LEASED"
            gate.set()


async def test_a_node_that_restarts_is_joined_again_and_leases_are_kept() -> None:
    async with ScriptedCluster(1) as cluster:
        (node,) = cluster.nodes
        gate = asyncio.Event()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts)):
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: contexts)
            await node.stop()
            gate.set()
            await asyncio.sleep(0)
            await node.start()
            await cluster.until(lambda: entry.state == "SUCCEEDED")
            hellos = node.messages("hello")
            assert [hello.session for hello in hellos[-1:]] == [1]
            (later,) = cluster.add("wait")
            await cluster.until(lambda: later.state == "SUCCEEDED")
        assert len(contexts) == 2


async def test_an_ack_is_resent_until_the_node_confirms_it() -> None:
    async with ScriptedCluster(1) as cluster:
        (node,) = cluster.nodes
        node.without_quorum = True
        gate = asyncio.Event()
        gate.set()
        async with serving(started_worker(cluster, gate, [])) as _:
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: len(node.messages("ack")) >= 2)
            node.without_quorum = False
            await cluster.until(lambda: entry.state == "SUCCEEDED")


async def test_a_result_that_came_too_late_is_dropped_and_counted(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    async with ScriptedCluster(1) as cluster:
        gate = asyncio.Event()
        contexts: list[Context] = []
        worker = started_worker(cluster, gate, contexts)
        async with serving(worker):
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: contexts)
            entry.token += 1
            gate.set()
            await cluster.until(lambda: worker.stats.stale == 1)
            # The worker no longer lists the lease.
            await cluster.until(lambda: cluster.held_tokens == [])
        assert (worker.stats.succeeded, worker.stats.confirmed) == (1, 0)
        assert any(getattr(record, "executions", None) == [entry.id] for record in caplog.records)


async def test_heartbeats_list_exactly_the_current_leases() -> None:
    async with ScriptedCluster(2) as cluster:
        gate = asyncio.Event()
        async with serving(started_worker(cluster, gate, [])):
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: entry.state == "LEASED")
            token = entry.token
            await cluster.until(lambda: cluster.held_tokens == [token])
            gate.set()
            await cluster.until(lambda: entry.state == "SUCCEEDED")
            await cluster.until(lambda: cluster.held_tokens == [])


async def test_handlers_stop_before_an_unrenewed_session_can_expire_and_their_results_are_dropped(
    clock: WorkerClock,
) -> None:
    async with ScriptedCluster(2, ttl_ms=30_000) as cluster:
        stopped = asyncio.Event()
        contexts: list[Context] = []
        worker = Worker(cluster.addresses, grace=timedelta(0))

        @worker.handler("stubborn")
        async def stubborn(context: Context, _payload: bytes) -> None:
            contexts.append(context)
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                stopped.set()
                # The handler now returns normally, but that success must not be reported.

        async with serving(worker):
            (entry,) = cluster.add("stubborn")
            await cluster.until(lambda: contexts)
            clock.now_s += 10
            await cluster.until(lambda: cluster.all_messages("heartbeat"))
            cluster.renewing = False
            # The session now has half a second left.
            clock.now_s += 29.5
            await cluster.until(stopped.is_set)
            assert contexts[0].stop_reason is StopReason.LEASE_LOST
            assert contexts[0].cancelled.is_set()
            # The session has survived. Heartbeats omit the lease, so the cluster takes it back and leases it again.
            cluster.renewing = True
            await cluster.until(lambda: clock.advance() and len(contexts) == 2)
            assert contexts[1].execution_id == entry.id
            assert contexts[1].token > contexts[0].token
        assert not cluster.all_messages("ack")
        # Only the second run is reported, when the worker stops.
        assert entry.errors == ["the worker was shut down"]


async def test_results_that_were_ready_before_a_session_lapsed_are_still_reported(clock: WorkerClock) -> None:
    async with ScriptedCluster(1, ttl_ms=30_000) as cluster:
        (node,) = cluster.nodes
        contexts: list[Context] = []
        worker = started_worker(cluster, asyncio.Event(), contexts)

        @worker.handler("quick")
        async def quick(_context: Context, _payload: bytes) -> None: ...

        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            node.idle = True
            done, held = *cluster.add("quick"), *cluster.add("wait")
            node.deaf = True
            cluster.lease_to(connection, [done, held])
            await cluster.until(lambda: node.messages("ack") and contexts)
            clock.now_s += 30
            await cluster.until(lambda: contexts[0].stop_reason is StopReason.LEASE_LOST)
            await node.stop()
            node.deaf = False
            await node.start()
            await cluster.until(lambda: done.state == "SUCCEEDED")
            await cluster.until(lambda: clock.advance() and cluster.held_tokens == [])
        assert held.errors == []


async def test_a_lost_session_stops_everything_and_a_new_one_begins() -> None:
    async with ScriptedCluster(3) as cluster:
        gate = asyncio.Event()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts, concurrency=2)):
            entries = cluster.add("wait", 2)
            await cluster.until(lambda: len(contexts) == 2)
            await cluster.until(lambda: len(cluster.connections) == 3)
            cluster.expire()
            await cluster.until(lambda: len(contexts) == 4)
            assert [context.stop_reason for context in contexts[:2]] == [StopReason.LEASE_LOST] * 2
            await cluster.until(lambda: len(cluster.connections) == 3)
            assert {connection.session for connection in cluster.connections} == {2}
            gate.set()
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
        assert [hello.session for hello in cluster.all_messages("hello")].count(0) == 2


async def test_a_cancel_query_drops_an_unstarted_execution_and_keeps_a_running_one() -> None:
    async with ScriptedCluster(1) as cluster:
        gate = asyncio.Event()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts, concurrency=1)):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            cluster.nodes[0].idle = True
            entries = cluster.add("wait", 3)
            cluster.lease_to(connection, entries)
            await cluster.until(lambda: contexts)
            for question, entry in enumerate(entries[:2], start=1):
                send_cancel(connection, entry, question)
            send_cancel(connection, entries[1], 3)
            await cluster.until(lambda: len(cluster.cancel_answers) == 3)
            assert [(reply.question, reply.begun) for reply in cluster.cancel_answers] == [
                (1, True),
                (2, False),
                (3, False),
            ]
            gate.set()
            await cluster.until(lambda: entries[0].state == entries[2].state == "SUCCEEDED")
        assert [context.execution_id for context in contexts] == [entries[0].id, entries[2].id]


async def test_an_execution_cancelled_before_its_lease_arrives_never_starts() -> None:
    async with ScriptedCluster(1) as cluster:
        gate = asyncio.Event()
        gate.set()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts)):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            cluster.nodes[0].idle = True
            entries = cluster.add("wait", 2)
            entries[0].token = 7
            send_cancel(connection, entries[0], 1)
            await cluster.until(lambda: cluster.cancel_answers)
            assert not cluster.cancel_answers[0].begun
            cluster.lease_to(connection, entries, token=7)
            await cluster.until(lambda: entries[1].state == "SUCCEEDED")
        assert [context.execution_id for context in contexts] == [entries[1].id]


async def test_a_cancel_without_a_question_stops_the_handler() -> None:
    async with ScriptedCluster(1) as cluster:
        contexts: list[Context] = []
        async with serving(started_worker(cluster, asyncio.Event(), contexts)):
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: contexts)
            (connection,) = cluster.connections
            send_cancel(connection, entry, 0, worker_pb2.CANCEL_REASON_RUN_TIMEOUT)
            await cluster.until(lambda: contexts[0].stop_reason is StopReason.RUN_TIMEOUT)
            await cluster.until(lambda: cluster.held_tokens == [])
        assert not cluster.all_messages("ack")
        assert not cluster.all_messages("fail")


async def test_a_worker_closes_the_stream_to_a_draining_node_and_continues_with_the_others() -> None:
    async with ScriptedCluster(2) as cluster:
        gate = asyncio.Event()
        contexts: list[Context] = []
        async with serving(started_worker(cluster, gate, contexts, concurrency=10)):
            await cluster.until(lambda: len(cluster.connections) == 2)
            leaving = cluster.nodes[0]
            (connection,) = leaving.connections
            entries = cluster.add("wait", 4)
            await cluster.until(lambda: len(contexts) == 4)
            leaving.idle = True
            connection.send(drain=worker_pb2.Drain())
            # The worker closes the stream itself.
            await cluster.until(lambda: connection not in leaving.connections)
            gate.set()
            more = cluster.add("wait", 20)
            await cluster.until(lambda: cluster.states([*entries, *more]) == {"SUCCEEDED"})


async def test_reconnects_to_a_draining_node_back_off() -> None:
    async with ScriptedCluster(1) as cluster:
        (node,) = cluster.nodes
        node.leaving = True
        async with serving(Worker(cluster.addresses)):
            began_s = time.monotonic()
            await cluster.until(lambda: len(node.messages("hello")) == 4)
            # The three backoffs last at least 50, 100 and 200 ms.
            assert time.monotonic() - began_s > 0.35
            node.leaving = False
            await cluster.until(lambda: node.messages("credit"))


@pytest.mark.parametrize("responds_after_s", [0.0, 0.25], ids=["at once", "after two intervals"])
async def test_the_stream_to_a_hung_node_is_reopened_while_another_node_responds(responds_after_s: float) -> None:
    async with ScriptedCluster(2, heartbeat_ms=100) as cluster:
        cluster.nodes[1].renews_after_s = responds_after_s
        async with serving(Worker(cluster.addresses)):
            await cluster.until(lambda: len(cluster.connections) == 2)
            hanging = cluster.nodes[0]
            (connection,) = hanging.connections
            hanging.deaf = True
            await cluster.until(lambda: connection not in hanging.connections)
            hanging.deaf = False
            await cluster.until(lambda: len(cluster.connections) == 2)
        assert len([hello for hello in cluster.all_messages("hello") if hello.session == 0]) == 1


def send_cancel(
    connection: Connection,
    entry: Entry,
    question: int,
    reason: worker_pb2.CancelReason = worker_pb2.CANCEL_REASON_REQUESTED,
) -> None:
    """Sends CancelExecution. A non-zero `question` only asks whether the handler has started; 0 orders it to stop."""
    cancel = worker_pb2.CancelExecution(execution_id=entry.id, token=entry.token, question=question, reason=reason)
    connection.send(cancel_execution=cancel)


async def test_a_worker_survives_a_node_that_dies_while_its_stream_waits_for_the_opening_lock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(streams, "_WELCOME_TIMEOUT_S", timeout_s := DEADLINE_S / 4)
    async with ScriptedCluster(2) as cluster:
        for node in cluster.nodes:
            node.deaf = True
        async with serving(Worker(cluster.addresses)):
            await cluster.until(lambda: all(node.streams for node in cluster.nodes))
            await cluster.until(lambda: cluster.all_messages("hello"))
            (asked,) = [node for node in cluster.nodes if node.messages("hello")]
            (waiting,) = [node for node in cluster.nodes if node is not asked]
            await waiting.stop()
            asked.deaf = False
            advance_loop_clock(timeout_s)
            await cluster.until(lambda: asked.connections)


async def test_a_worker_switches_to_the_cluster_that_replaced_its_own(clock: WorkerClock) -> None:
    async with ScriptedCluster(1, ttl_ms=30_000) as cluster:
        (node,) = cluster.nodes
        cluster.cluster_id = "old"
        gate = asyncio.Event()
        gate.set()
        async with serving(started_worker(cluster, gate, [])):
            # Credit shows that the worker has read its Welcome.
            await cluster.until(lambda: node.messages("credit"))
            await node.stop()
            cluster.cluster_id = "restored"
            cluster.sessions.clear()
            await node.start()
            await cluster.until(lambda: len(node.messages("hello")) > 2)
            assert not cluster.sessions
            clock.now_s += 31
            (entry,) = cluster.add("wait")
            await cluster.until(lambda: clock.advance() and entry.state == "SUCCEEDED")
        sessions = [(hello.cluster_id, hello.session) for hello in node.messages("hello")]
        # The worker keeps naming the old cluster for as long as it may still have leases there.
        assert sessions[0] == sessions[-1] == ("", 0)
        assert set(sessions[1:-1]) == {("old", 1)}


@pytest.mark.parametrize("is_lost", [False, True])
async def test_without_stop_on_lapse_a_handler_runs_until_the_cluster_says_otherwise(
    clock: WorkerClock, is_lost: bool
) -> None:
    async with ScriptedCluster(1, ttl_ms=1_000) as cluster:
        (node,) = cluster.nodes
        gate = asyncio.Event()
        contexts: list[Context] = []
        worker = started_worker(cluster, gate, contexts, concurrency=1, stop_on_lapse=False)
        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            node.idle = True
            running, waiting, late = cluster.add("wait", 3)
            token = cluster.lease_to(cluster.connections[0], [running, waiting])
            await cluster.until(lambda: contexts)
            cluster.renewing = False
            clock.now_s += 5
            await cluster.until(lambda: waiting.state == "PENDING")
            # A lease that arrives now is released too, except for a duplicate of the running execution.
            cluster.lease_to(cluster.connections[0], [running, late], token)
            await cluster.until(lambda: late.state == "PENDING")
            cluster.held_tokens = None
            await cluster.until(lambda: clock.advance() and cluster.held_tokens == [token])
            assert (cluster.released, contexts[0].stop_reason) == ([waiting.id, late.id], None)
            cluster.renewing, node.idle = True, False
            if is_lost:
                cluster.expire()
                await cluster.until(lambda: contexts[0].stop_reason is StopReason.LEASE_LOST)
            gate.set()
            await cluster.until(lambda: clock.advance() and cluster.states([running, waiting, late]) == {"SUCCEEDED"})
        assert len(contexts) == 3 + is_lost
