"""Workers of all languages work through one node, in exchanges that it paces. The tests use scripted fake nodes."""

import time

import pytest

from raftsched.v1 import worker_pb2
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import SLOTS, StartCluster, WorkerCluster
from tests.unit.client.scripted_cluster import Connection, Entry

# Longer than any test. With this interval, only messages that do not wait for the pace arrive.
HOUR_MS = 3_600_000
NO_HEARTBEATS = {"heartbeat_ms": HOUR_MS, "ttl_ms": 4 * HOUR_MS}


async def set_interval(cluster: WorkerCluster, interval_ms: int) -> None:
    cluster.home.node.interval_ms = interval_ms
    await cluster.round_trip(cluster.home)


def push(cluster: WorkerCluster, handler: str, payload: bytes = b"", count: int = 1, **kind: object) -> list[Entry]:
    """Leases new executions to the home regardless of its credit, and stops the nodes from leasing by themselves."""
    cluster.lease_only_at(None)
    entries = cluster.offer(handler, payload, count, **kind)
    cluster.lease_to(cluster.home, entries)
    return entries


@rule("W44", "W45")
async def test_outcomes_and_credit_wait_for_the_interval_and_leave_together(start_cluster: StartCluster) -> None:
    async with start_cluster(**NO_HEARTBEATS) as cluster:
        [node] = cluster.nodes
        began_s = time.monotonic()
        await set_interval(cluster, 200)
        node.exchanges.clear()
        while sum("ack" in kinds for kinds in node.exchanges) < 3:
            push(cluster, "fail", b"snooze")
            [entry] = push(cluster, "echo")
            await cluster.until(lambda entry=entry: cluster.begins(entry) or entry.state == "PENDING")
        routine = [kinds for kinds in node.exchanges if not {"heartbeat", "release"} & set(kinds)]
        # A slow machine only lengthens the time, and so loosens this bound.
        assert len(routine) <= 1 + (time.monotonic() - began_s) / 0.18
        assert all(kinds.count(kind) <= 1 for kinds in routine for kind in ("ack", "fail"))
        assert any({"ack", "fail", "credit"} <= set(kinds) for kinds in node.exchanges)


@rule("W45")
async def test_a_busy_node_gets_the_next_outcome_a_second_after_an_unconfirmed_one(start_cluster: StartCluster) -> None:
    async with start_cluster(**NO_HEARTBEATS) as cluster:
        await set_interval(cluster, 1)
        cluster.home.node.confirms_after_s = HOUR_MS / 1000
        began_s = time.monotonic()
        await cluster.succeed_once(push(cluster, "echo"))
        await cluster.succeed_once(push(cluster, "echo"))
        assert time.monotonic() - began_s > 0.85


@rule("W45")
async def test_urgent_messages_ignore_the_interval_and_take_outcomes_along(start_cluster: StartCluster) -> None:
    async with start_cluster(**NO_HEARTBEATS) as cluster:
        await set_interval(cluster, HOUR_MS)
        # Each round trip ends with a receipt.
        [entry] = push(cluster, "echo")
        await cluster.until(lambda: cluster.begins(entry))
        for _ in range(1_000):
            if entry.state == "LEASED":
                await cluster.round_trip(cluster.home)
        assert entry.state == "SUCCEEDED"

        # An outcome near its run timeout, and then a full message.
        [entry] = push(cluster, "echo", run_timeout_ms=700)
        await cluster.until(lambda: entry.state != "LEASED")
        entries = push(cluster, "zeros", b"65536", 2)
        await cluster.until(lambda: "SUCCEEDED" in cluster.states(entries))

        # A release, the reply to a question, and the outcomes of a draining worker.
        held = push(cluster, "hold", bytes(cluster.gate), SLOTS)
        await cluster.until(lambda: all(map(cluster.begins, held)))
        [waiting] = push(cluster, "echo")
        await cluster.until(lambda: waiting.id in cluster.released)
        assert await cluster.has_begun(held[0])
        cluster.program.process.terminate()
        cluster.gate.touch()
        await cluster.succeed_once(held)
        assert await cluster.program.exit_code() == 0


@rule("W45")
async def test_heartbeats_ignore_the_interval(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        await set_interval(cluster, HOUR_MS)
        await cluster.succeed_once(cluster.offer("echo"))
        await cluster.heartbeats(2)


@rule("W44")
async def test_a_node_without_exchanges_is_refused_by_name(worker: list[str]) -> None:
    async with WorkerCluster() as cluster:
        cluster.nodes[0].uses_exchanges = False
        async with running(worker, cluster.addresses) as program:
            assert await program.exit_code() == 1
            assert program.lines[-1].startswith("error NODE_TOO_OLD")


@rule("W46")
async def test_a_worker_reports_at_home_and_keeps_one_credit_at_other_nodes(start_cluster: StartCluster) -> None:
    async with start_cluster(3, **NO_HEARTBEATS) as cluster:
        other, home, _ = cluster.connections
        assert [one.credit for one in cluster.connections] == [1, SLOTS - 2, 1]
        cluster.lease_only_at(other.node)
        await cluster.succeed_once(cluster.offer("echo", count=2))
        await cluster.until(lambda: other.unused_credit == 1)

        await set_interval(cluster, 5)
        await cluster.succeed_once(cluster.offer("echo"))
        cluster.lease_only_at(home.node)
        await cluster.succeed_once(cluster.offer("echo", count=10))
        await cluster.round_trip(other)
        assert other.unused_credit == 0
        assert home.node.messages("ack") == cluster.all_messages("ack")

        await set_interval(cluster, 0)
        await cluster.until(lambda: other.unused_credit == 1)


@rule("W46")
async def test_the_credit_moves_with_the_home(start_cluster: StartCluster) -> None:
    async with start_cluster(3, **NO_HEARTBEATS) as cluster:

        async def credit_becomes(*expected: int) -> None:
            await cluster.until(lambda: tuple(one.credit for one in cluster.connections) == expected)

        await cluster.nodes[1].stop()
        await credit_becomes(1, SLOTS - 1)
        await cluster.nodes[1].start()
        await credit_becomes(1, SLOTS - 2, 1)
        # The next session has the number 2.
        cluster.expire()
        await credit_becomes(1, 1, SLOTS - 2)


@rule("W46", "W25")
async def test_a_node_without_a_quorum_is_not_the_home_until_it_renews_again(start_cluster: StartCluster) -> None:
    """Such a node still accepts a Hello that joins a session."""
    async with start_cluster(2) as cluster:
        healthy, isolated = cluster.nodes
        streams = isolated.streams
        isolated.renewing, isolated.without_quorum, isolated.idle = False, True, True
        await cluster.until(lambda: isolated.streams > streams and isolated.connections)
        isolated.received.clear()
        await cluster.until(lambda: isolated.messages("heartbeat"))
        await cluster.succeed_once(cluster.offer("echo", count=10))
        assert healthy.messages("ack")
        assert not isolated.messages("ack")
        isolated.renewing, isolated.without_quorum = True, False
        await cluster.until(lambda: any(one.unused_credit > 1 for one in isolated.connections))


@rule("W46", "W25")
async def test_a_cluster_that_is_slow_everywhere_causes_no_reconnects(start_cluster: StartCluster) -> None:
    """Each heartbeat is renewed only after two later ones. With timers, a stall could reorder the renewals."""
    async with start_cluster(3, heartbeat_ms=600) as cluster:
        streams, renewed = cluster.connections, 0
        for node in cluster.nodes:
            node.interval_ms, node.confirms_after_s, node.renewing = 50, 0.8, False
            node.received.clear()

        def waiting() -> dict[int, Connection]:
            sent = ((one.sequence, stream) for stream in streams for one in stream.node.messages("heartbeat"))
            return {sequence: stream for sequence, stream in sent if sequence > renewed}

        entries = cluster.offer("echo")
        for _ in range(8):
            await cluster.until(lambda: len(waiting()) > 2)
            # Afterwards the worker has read the last renewal, and the nodes have read all earlier heartbeats.
            for stream in streams:
                await cluster.round_trip(stream)
            renewed = min(by_sequence := waiting())
            by_sequence[renewed].send(renewed=worker_pb2.Renewed(sequence=renewed))
        await cluster.succeed_once(entries)
        await cluster.heartbeats(1)
        assert [node.streams for node in cluster.nodes] == [1, 1, 1]


@rule("W47")
async def test_each_stream_remembers_its_kinds_and_tenants_are_a_column(start_cluster: StartCluster) -> None:
    async with start_cluster(2, **NO_HEARTBEATS) as cluster:
        other, home = cluster.connections
        cluster.lease_only_at(None)

        async def results(entries: list[Entry], *, stream=home) -> list[bytes]:
            cluster.lease_to(stream, entries)
            await cluster.succeed_once(entries)
            return [cluster.results()[entry.id] for entry in entries]

        assert await results(cluster.offer("echo", b"1")) == [b"1"]
        assert await results(cluster.offer("zeros", b"1"), stream=other) == [b"\0"]
        tenants = [cluster.offer("tenant", tenant=name)[0] for name in ("a", "", "b")]
        assert await results(tenants + cluster.offer("echo", b"2")) == [b"a", b"", b"b", b"2"]

        # A kind counts even if nothing in its batch runs.
        [cancelled] = cluster.offer("zeros", b"1")
        assert not await cluster.has_begun(cancelled, token=777)
        cluster.lease_to(home, [cancelled], token=777)
        assert await results(cluster.offer("zeros", b"2")) == [b"\0\0"]

        # The node replaces a kind, which does not affect the batch just before.
        [earlier] = push(cluster, "tenant", tenant="c")
        del home.kinds[1:]
        assert await results(cluster.offer("zeros", b"1") + cluster.offer("echo", b"3")) == [b"\0", b"3"]
        await cluster.succeed_once([earlier])
        assert cluster.results()[earlier.id] == b"c"


@rule("W7")
@pytest.mark.parametrize(("handler_ms", "count", "prefetches"), [(100, 4 * SLOTS, True), (1_100, SLOTS, False)])
async def test_only_short_handlers_are_prefetched_and_the_credit_says_so(
    start_cluster: StartCluster, handler_ms: int, count: int, prefetches: bool
) -> None:
    async with start_cluster(**NO_HEARTBEATS) as cluster:
        await set_interval(cluster, 100)
        await cluster.succeed_once(cluster.offer("sleep", b"%d" % handler_ms, count))
        grants = cluster.all_messages("credit")
        assert grants[0].prefetch == 0
        assert any(grant.prefetch for grant in grants) == prefetches
        # The slots finish at most 30 executions in 0.75 s.
        assert cluster.home.unused_credit <= SLOTS + (30 if prefetches else 0)


@rule("W7")
async def test_quick_failures_earn_no_prefetch(start_cluster: StartCluster) -> None:
    async with start_cluster(**NO_HEARTBEATS) as cluster:
        for execution in cluster.offer("fail", b"plain", 8 * SLOTS):
            await cluster.failure_of(execution)
        assert not any(grant.prefetch for grant in cluster.all_messages("credit"))
