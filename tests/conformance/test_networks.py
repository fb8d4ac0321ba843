"""Clients and workers recover from silent connections and changed addresses."""

from pathlib import Path

import pytest

from tests.conformance.moving_name import move_name
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import WorkerCluster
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


@rule("C6")
@pytest.mark.parametrize("role", ["client", "worker"])
def test_a_name_is_followed_to_its_new_address(sdk: list[str], role: str, tmp_path: Path) -> None:
    done = move_name(role, sdk, tmp_path)
    assert done.returncode == 0, done.stderr


@rule("C22")
def test_a_new_connection_takes_another_address_of_the_name(sdk: list[str], tmp_path: Path) -> None:
    done = move_name("two addresses", sdk, tmp_path)
    assert done.returncode == 0, done.stderr
