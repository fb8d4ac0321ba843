"""The workers of all languages follow the rules of docs/worker-protocol.md. The tests use scripted fake nodes."""

import asyncio
import json
import time

import pytest

from raftsched.model.errors import Unauthenticated
from raftsched.model.limits import RESULT_MAX_BYTES
from raftsched.v1 import execution_pb2, worker_pb2
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import SLOTS, StartCluster, WorkerCluster
from tests.unit.client.scripted_cluster import LEASE_FEATURES, ScriptedCluster


@rule("W1", "W10")
async def test_all_streams_share_one_session_and_results_arrive(start_cluster: StartCluster) -> None:
    async with start_cluster(3) as cluster:
        hellos = cluster.all_messages("hello")
        assert sorted((hello.session, hello.cluster_id) for hello in hellos) == [(0, ""), (1, "ours"), (1, "ours")]
        assert all({"echo", "hold"} < set(hello.handlers) and hello.sends_receipts for hello in hellos)
        assert sum(one.credit for one in cluster.connections) <= 2 * SLOTS

        cluster.lease_only_at(None)
        entries = [
            *cluster.offer("echo", b"a\x00\xff"),
            *cluster.offer("echo"),
            *cluster.offer("add", b'{"a": 2, "b": 3}'),
            *cluster.offer("describe"),
        ]
        entries[3].attempt = 2
        # This token is too large for a JavaScript number.
        token = cluster.lease_to(cluster.connections[0], entries, token=2**63 + 1)
        await cluster.succeed_once(entries)
        echoed, nothing, added, described = (cluster.results()[entry.id] for entry in entries)
        assert (echoed, nothing, json.loads(added)) == (b"a\x00\xff", b"", {"sum": 5})
        assert described.decode() == f"1000004@1700000000004 2 {token}"
        await cluster.until(lambda: cluster.held_tokens == [])


@rule("W64")
@pytest.mark.parametrize(("named", "other"), [("", "shop"), ("shop", "default")])
async def test_a_worker_names_its_namespace_and_releases_executions_of_others(
    start_cluster: StartCluster, named: str, other: str
) -> None:
    async with start_cluster(variables={"NAMESPACE": named} if named else {}) as cluster:
        assert [hello.served_namespace for hello in cluster.all_messages("hello")] == [named or "default"]
        cluster.lease_only_at(None)
        [foreign], own = cluster.offer("echo", namespace=other), cluster.offer("echo", namespace=named or "default")
        cluster.lease_to(cluster.connections[0], [foreign, *own])
        await cluster.succeed_once(own)
        await cluster.until(lambda: cluster.all_messages("release") and cluster.held_tokens == [])
        released = {one for lease in cluster.all_messages("release")[0].leases for one in lease.execution_ids}
        assert (released, cluster.begins(foreign), cluster.failures()) == ({foreign.id}, 0, {})


@rule("W64")
async def test_a_worker_of_all_namespaces_runs_each(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"NAMESPACE": "*"}) as cluster:
        assert cluster.all_messages("hello")[0].served_namespace == "*"
        await cluster.succeed_once([*cluster.offer("echo", namespace="shop"), *cluster.offer("echo")])


@rule("V2")
async def test_a_lone_empty_result_keeps_its_encoding(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        await cluster.succeed_once(cluster.offer("give.text", b'{"value": ""}'))
        [lease] = cluster.all_messages("ack")[0].leases
        assert (lease.results, lease.result_encodings) == ([b""], [execution_pb2.RESULT_ENCODING_TEXT])


@rule("W14")
async def test_each_kind_of_failure_is_reported_with_its_meaning(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        entries = [cluster.offer("fail", how)[0] for how in (b"plain", b"permanent", b"later", b"snooze", b"crash")]
        entries += [*cluster.offer("zeros", str(RESULT_MAX_BYTES + 1).encode()), *cluster.offer("unknown")]
        await cluster.until(lambda: len(cluster.failures()) == len(entries))
        failures = [cluster.failures()[entry.id] for entry in entries]
        assert [(one.permanent, one.snooze, one.retry_after_ms) for one in failures[:-1]] == [
            (False, False, 0),
            (True, False, 0),
            (False, False, 90_000),
            (False, True, 60_000),
            (False, False, 0),
            (True, False, 0),
        ]
        plain, *_, crash, _, unknown = failures
        assert plain.error_class == "app.Declined"
        assert "declined" in plain.error
        assert "declined" in crash.error
        assert 0 < plain.started_ms <= plain.ended_ms
        assert (unknown.snooze, unknown.permanent) == (True, False)


@rule("W8", "W18")
async def test_large_batches_arrive_and_reports_stay_small(start_cluster: StartCluster) -> None:
    # The node revokes a lease that two heartbeats omit. These large batches take a while to arrive, so the heartbeats
    # must be far apart.
    async with start_cluster(heartbeat_ms=7_500) as cluster:
        stream = cluster.connections[0]
        stream.send(lease_batch=worker_pb2.LeaseBatch(token=5, wants_receipt=True, **LEASE_FEATURES))
        await cluster.until(lambda: [receipt.token for receipt in cluster.all_messages("receipt")] == [5])
        cluster.lease_only_at(None)
        entries = [*cluster.offer("describe", bytes(256 * 1024), 24), *cluster.offer("zeros", b"65536", 40)]
        cluster.lease_to(stream, entries)
        cluster.lease_only_at(stream.node)
        entries += cluster.offer("echo", count=200)
        await cluster.succeed_once(entries)
        assert stream.node.streams == 1
        assert max(ack.ByteSize() for ack in cluster.all_messages("ack")) < 1024 * 1024


@rule("W9", "W13")
async def test_a_long_handler_is_reported_and_keeps_its_lease(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [entry] = await cluster.hold()
        # A batch that arrives twice runs once.
        cluster.lease_to(cluster.connections[0], [entry], token=entry.token)
        await cluster.until(lambda: entry.started and any(ack.notes for ack in cluster.all_messages("ack")))
        [note] = cluster.all_messages("ack")[0].notes
        assert (note.token, note.execution_id) == (entry.token, entry.id)
        assert (note.progress.value, note.progress.total, note.progress.message) == (b"3", 10, "holding")
        await cluster.heartbeats(2)
        assert cluster.held_tokens == [entry.token]
        cluster.gate.touch()
        await cluster.succeed_once([entry])


@rule("W29")
async def test_a_conditional_cancel_drops_only_an_unstarted_execution(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        stream = cluster.connections[0]
        busy = await cluster.hold(SLOTS)
        cluster.lease_only_at(None)
        waiting, overtaken, last = cluster.offer("echo", count=3)
        token = cluster.lease_to(stream, [waiting])
        assert await cluster.has_begun(busy[0])
        assert not await cluster.has_begun(waiting, token=token)
        assert not await cluster.has_begun(overtaken, token=777)
        cluster.lease_to(stream, [overtaken], token=777)
        cluster.gate.touch()
        await cluster.succeed_once(busy)
        cluster.lease_to(stream, [last])
        await cluster.succeed_once([last])
        assert cluster.begins(waiting) == cluster.begins(overtaken) == 0


@rule("W30")
async def test_handlers_are_stopped_and_only_a_cancel_or_a_timeout_is_reported(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cancelled, lost, replaced = await cluster.hold(3)
        cluster.lease_only_at(None)
        for entry, sent in ((lost, "LEASE_LOST"), (replaced, "REPLACED")):
            cluster.cancel(entry, sent)
            await cluster.stopped(entry, sent)
            entry.state = "GONE"
        cluster.cancel(cancelled)
        await cluster.stopped(cancelled, "CANCELLED")
        cluster.lease_only_at(cluster.nodes[0])
        slow = await cluster.begin_in_time("hold", bytes(cluster.gate), run_timeout_ms=1_000)
        await cluster.stopped(slow, "RUN_TIMEOUT")
        await cluster.until(lambda: slow.id in cluster.failures() and cluster.held_tokens == [])
        assert set(cluster.failures()) == {cancelled.id, slow.id}
        assert cluster.failures()[slow.id].error_class == "raftsched.RunTimeout"


def released(cluster: WorkerCluster, after: int = 0) -> set[int]:
    leases = [lease for release in cluster.all_messages("release")[after:] for lease in release.leases]
    return {execution for lease in leases for execution in lease.execution_ids}


@rule("W30", "W48")
async def test_a_timed_out_handler_is_held_until_it_has_stopped_and_its_failure_is_confirmed(
    start_cluster: StartCluster,
) -> None:
    async with start_cluster() as cluster:
        cluster.nodes[0].without_quorum = True
        stuck = await cluster.begin_in_time("hang", run_timeout_ms=500)
        late = await cluster.begin_in_time("linger", bytes(cluster.gate), run_timeout_ms=500)
        # A busy worker may have released a lease that it could not start within 50 ms (rule W36).
        earlier = len(cluster.all_messages("release"))
        cluster.lease_only_at(None)
        await cluster.until(lambda: len(cluster.failures()) == 2)
        assert all(failure.still_runs for failure in cluster.failures().values())
        cluster.gate.touch()
        sent = len(cluster.all_messages("fail"))
        await cluster.until(lambda: len(cluster.all_messages("fail")) > sent + 1)
        assert not released(cluster, earlier)
        cluster.nodes[0].without_quorum = False
        await cluster.until(lambda: released(cluster, earlier))
        await cluster.heartbeats(2)
        assert (released(cluster, earlier), cluster.held_tokens) == ({late.id}, [stuck.token])


@rule("W48")
@pytest.mark.parametrize("reason", ["REPLACED", "RUN_TIMEOUT", "LEASE_LOST"])
async def test_an_ended_lease_is_held_until_its_handler_has_stopped(start_cluster: StartCluster, reason: str) -> None:
    async with start_cluster() as cluster:
        [stuck] = cluster.offer("hang")
        await cluster.until(lambda: cluster.begins(stuck))
        [polite] = await cluster.hold()
        cluster.lease_only_at(None)
        # Each node that the worker is connected to sends the order.
        for entry in (stuck, stuck, polite):
            cluster.cancel(entry, reason, awaits_stop=True)
            entry.state = "GONE"
        await cluster.stopped(polite, reason)
        await cluster.until(lambda: released(cluster))
        await cluster.heartbeats(2)
        assert (released(cluster), cluster.held_tokens, cluster.failures()) == ({polite.id}, [stuck.token], {})


@rule("W17")
async def test_an_outcome_is_repeated_until_a_node_confirms_it(start_cluster: StartCluster) -> None:
    async with start_cluster(2) as cluster:
        first, second = cluster.nodes
        entries = await cluster.hold()
        first.without_quorum = second.without_quorum = True
        cluster.gate.touch()
        await cluster.until(lambda: sum(bool(ack.leases) for ack in cluster.all_messages("ack")) >= 2)
        await second.stop()
        first.deaf, first.without_quorum, second.without_quorum = True, False, False
        # The only remaining node receives the outcome, and dies before it confirms it.
        first.received.clear()
        await cluster.until(lambda: any(ack.leases for ack in first.messages("ack")))
        await first.stop()
        await second.start()
        await cluster.succeed_once(entries)


@rule("W27")
@pytest.mark.parametrize("end", ["dies", "drains"])
async def test_a_handler_survives_the_loss_of_the_node_that_leased_it(start_cluster: StartCluster, end: str) -> None:
    async with start_cluster(2) as cluster:
        stream = cluster.with_credit()
        entries = await cluster.hold()
        if end == "dies":
            await stream.node.stop()
        else:
            stream.node.leaving = stream.node.idle = True
            stream.send(drain=worker_pb2.Drain())
            await cluster.until(lambda: stream not in cluster.connections)
        cluster.gate.touch()
        await cluster.succeed_once(entries)
        stream.node.leaving = False
        if end == "dies":
            await stream.node.start()
        await cluster.until(lambda: [one.session for one in cluster.connections] == [1, 1])


@rule("W21")
async def test_a_lost_session_stops_its_handlers_and_a_new_session_opens(start_cluster: StartCluster) -> None:
    async with start_cluster(2) as cluster:
        [entry] = await cluster.hold()
        cluster.expire()
        await cluster.stopped(entry, "LEASE_LOST")
        await cluster.until(lambda: cluster.begins(entry) == 2)
        cluster.gate.touch()
        await cluster.until(
            lambda: entry.state == "SUCCEEDED" and [one.session for one in cluster.connections] == [2, 2]
        )
        assert not cluster.failures()


@rule("W20")
async def test_handlers_stop_when_the_session_is_not_renewed(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=3_000) as cluster:
        [entry] = await cluster.hold()
        cluster.renewing = False
        await cluster.stopped(entry, "LEASE_LOST")
        cluster.gate.touch()
        cluster.renewing = True
        await cluster.until(lambda: entry.state == "SUCCEEDED")
        assert not cluster.failures()


@rule("W12")
async def test_an_undecodable_payload_fails_permanently(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"TYPED": "1"}) as cluster:
        failure = await cluster.failure_of(*cluster.offer("add", b"no JSON"))
        assert failure.permanent
        assert "the payload does not fit" in failure.error


@rule("W7")
async def test_a_full_worker_leaves_waiting_work_to_others(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        busy = await cluster.hold(SLOTS)
        waiting = cluster.offer("echo", count=20)
        await cluster.heartbeats(2)
        await cluster.until(lambda: cluster.states(waiting) == {"PENDING"})
        assert not any(map(cluster.begins, waiting))
        cluster.gate.touch()
        await cluster.succeed_once(busy + waiting)


@rule("W36")
@pytest.mark.parametrize(("run_timeout_ms", "ahead"), [(2_000, 45), pytest.param(0, 160, marks=pytest.mark.soak)])
async def test_a_lease_that_waits_too_long_is_released(worker: list[str], run_timeout_ms: int, ahead: int) -> None:
    """The handlers ahead take 10 ms each, so the worker never stalls, and together they outlast the allowed wait."""
    async with WorkerCluster(1) as cluster, running(worker, cluster.addresses, SLOTS="1") as cluster.program:
        await cluster.succeed_once(cluster.offer("echo"))
        cluster.lease_only_at(None)
        entries = cluster.offer("compute", b"10", ahead)
        [last] = cluster.offer("echo", run_timeout_ms=run_timeout_ms)
        cluster.lease_to(cluster.connections[0], [*entries, last])
        await cluster.until(lambda: last.state != "LEASED")
        assert last.id in cluster.released
        cluster.lease_only_at(cluster.nodes[0])
        await cluster.succeed_once([*entries, last])


@rule("W4")
async def test_a_token_that_is_refused_after_an_outage_is_logged_once(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [node] = cluster.nodes
        await node.stop()
        cluster.hello_error = Unauthenticated("the token has expired")
        await node.start()
        await cluster.until(lambda: "the token has expired" in cluster.program.log())
        hellos = len(node.messages("hello"))
        await cluster.until(lambda: len(node.messages("hello")) > hellos)
        cluster.hello_error = None
        await cluster.succeed_once(cluster.offer("echo"))
        assert cluster.program.log().count("the token has expired") == 1


@rule("W3")
async def test_a_refused_worker_ends_with_the_error(worker: list[str]) -> None:
    async with ScriptedCluster() as cluster:
        cluster.refuse_hello = "no such queue"
        async with running(worker, cluster.addresses) as program:
            assert await program.exit_code() == 1
            assert program.lines[-1].startswith("error INVALID_")


@rule("J2")
async def test_a_lease_of_a_cluster_that_is_too_old_is_released(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.is_too_old = True
        (entry,) = cluster.offer("echo")
        await cluster.until(lambda: cluster.all_messages("release") and not cluster.home.unused_credit)
        await cluster.heartbeats(2)
        assert (entry.state, cluster.home.unused_credit, cluster.begins(entry)) == ("PENDING", 0, 0)
        assert cluster.program.log().count("NODE_TOO_OLD") == 1


@rule("J2")
@pytest.mark.soak
async def test_a_worker_resumes_after_the_upgrade(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        cluster.is_too_old = True
        (entry,) = cluster.offer("echo")
        await cluster.until(lambda: cluster.all_messages("release"))
        cluster.is_too_old = False
        await cluster.until(lambda: entry.state == "SUCCEEDED")


# The tests below take many seconds, or pass only on a machine that is not overloaded.


@rule("W20")
@pytest.mark.soak
async def test_handlers_stop_before_the_session_ends(start_cluster: StartCluster) -> None:
    async with start_cluster(ttl_ms=2_000, heartbeat_ms=500) as cluster:
        [entry] = await cluster.hold()
        await cluster.heartbeats(1)
        cluster.renewing, renewed_s = False, time.monotonic()
        await cluster.stopped(entry, "LEASE_LOST")
        assert 1 < time.monotonic() - renewed_s < 2.1


@rule("W25")
@pytest.mark.soak
async def test_the_session_and_credit_survive_a_hanging_node(start_cluster: StartCluster) -> None:
    async with start_cluster(3, ttl_ms=4_000, heartbeat_ms=1_000) as cluster:
        hanging = cluster.with_credit().node
        entries = await cluster.hold()
        for node in cluster.nodes:
            node.deaf = node.idle = node is hanging
        await cluster.heartbeats(8)
        entries += await cluster.hold(SLOTS - 1)
        cluster.gate.touch()
        await cluster.succeed_once(entries)
        assert cluster.sessions == {1}


@rule("W17")
@pytest.mark.soak
async def test_an_unconfirmed_report_is_sent_again(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        [node] = cluster.nodes
        entries = await cluster.hold()
        node.deaf = True
        cluster.gate.touch()
        await cluster.until(cluster.results)
        node.deaf = False
        await cluster.succeed_once(entries)


@rule("W28")
@pytest.mark.soak
async def test_handlers_survive_a_short_outage_of_all_nodes(start_cluster: StartCluster) -> None:
    async with start_cluster(2) as cluster:
        entries = await cluster.hold()
        for node in cluster.nodes:
            await node.stop()
        cluster.gate.touch()
        # The sleep is the length of the simulated outage.
        await asyncio.sleep(3)
        for node in cluster.nodes:
            await node.start()
        await cluster.succeed_once(entries)
        assert cluster.sessions == {1}


@rule("W18")
@pytest.mark.soak
async def test_many_small_leases_stay_below_the_message_rate_limit(start_cluster: StartCluster) -> None:
    async with start_cluster(batch=1) as cluster:
        began_s, entries = time.monotonic(), cluster.offer("echo", count=2_000)
        await cluster.until(lambda: cluster.lease() or cluster.states(entries) == {"SUCCEEDED"})
        assert len(cluster.nodes[0].received) / (time.monotonic() - began_s) < 3_000


@rule("W2")
@pytest.mark.soak
async def test_a_node_of_another_cluster_is_not_joined(start_cluster: StartCluster) -> None:
    async with start_cluster(2) as cluster:
        await cluster.nodes[1].stop()
        other = ScriptedCluster()
        other.cluster_id, other.nodes[0].port = "theirs", cluster.nodes[1].port
        async with other:
            await other.until(lambda: other.all_messages("hello"))
            await cluster.succeed_once(cluster.offer("echo", count=10))
            assert not other.sessions
