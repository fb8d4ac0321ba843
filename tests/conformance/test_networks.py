"""Clients and workers recover from silent connections and changed addresses."""

import math
from pathlib import Path

import pytest

from tests.conformance.moving_name import move_name
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import StartCluster, WorkerCluster
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.scripted_jobs import JobsNode

# Each scenario waits for a timeout of the SDK, and fails if another timeout passes first.
pytestmark = pytest.mark.soak


@rule("C5")
async def test_a_call_on_a_silent_connection_is_repeated_on_a_new_one(sdk: list[str]) -> None:
    # The call's timeout passes before a keepalive ping could reveal the fault.
    async with (
        JobsNode() as node,
        FaultyProxy(node.address) as firewall,
        running([*sdk, "calls", "9000"], [firewall.address]) as program,
    ):
        assert await program.send() == "1"
        firewall.forget()
        assert await program.send() == "2"


@rule("W26")
async def test_a_silent_connection_is_replaced_within_the_session(worker: list[str], tmp_path: Path) -> None:
    async with (
        WorkerCluster(ttl_ms=10_000, heartbeat_ms=2_500) as cluster,
        FaultyProxy(cluster.addresses[0]) as firewall,
        running(worker, [firewall.address]) as cluster.program,
    ):
        cluster.gate = tmp_path / "gate"
        entries = await cluster.hold()
        firewall.forget()
        await cluster.heartbeats(3)
        cluster.gate.touch()
        await cluster.succeed_once(entries)
        assert cluster.sessions == {1}


@rule("W60")
async def test_undeliverable_results_are_given_up_unless_they_start_at_most_once(start_cluster: StartCluster) -> None:
    async with start_cluster(heartbeat_ms=500) as cluster:
        [node] = cluster.nodes
        node.largest_ack_bytes = 1_400
        cluster.lease_only_at(None)
        alone, beside_another = cluster.offer("echo", bytes(4_000), count=2)
        [once] = cluster.offer("echo", bytes(4_000), at_most_once_grace_ms=3_600_000)
        [long] = cluster.offer("hold", bytes(cluster.gate))
        for batch in ([once], [alone], [beside_another, long]):
            cluster.lease_to(cluster.connections[0], batch)
            await cluster.until(lambda first=batch[0]: first.id in cluster.results())
        assert not any(heartbeat.is_stalled for heartbeat in node.messages("heartbeat"))

        assert (await cluster.failure_of(beside_another)).snooze
        await cluster.until(lambda: alone.state == "PENDING")
        assert node.messages("heartbeat")[-1].is_stalled
        assert set(cluster.held_tokens or ()) == {once.token, long.token}

        node.largest_ack_bytes = math.inf
        cluster.gate.touch()
        await cluster.succeed_once([once, long])


@rule("C6")
@pytest.mark.parametrize("role", ["client", "worker"])
def test_a_name_is_followed_to_its_new_address(sdk: list[str], role: str, tmp_path: Path) -> None:
    done = move_name(role, sdk, tmp_path)
    assert done.returncode == 0, done.stderr


@rule("C22")
def test_a_new_connection_takes_another_address_of_the_name(sdk: list[str], tmp_path: Path) -> None:
    done = move_name("two addresses", sdk, tmp_path)
    assert done.returncode == 0, done.stderr
