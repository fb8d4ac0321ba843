"""Moves a node's name to another address under a running client or worker, or gives the name two addresses.

`move_name` runs this module in network and mount namespaces of its own. There it has its own hosts file, and no lookup
can leave the machine.
"""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest
from grpc import StatusCode

from tests.conformance.running import running
from tests.conformance.worker_cluster import WorkerCluster
from tests.programs import require_program
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.scripted_jobs import JobsNode, refusal
from tests.unit.pages import ROOT

NAME, PORT = "node-1.test", 7100
OLD, NEW = "127.0.0.2", "127.0.0.3"
# The call's timeout and the session's TTL. It is shorter than the 30 s for which gRPC keeps a lookup by default.
LIMIT_MS = 20_000
_ENTER = 'ip link set lo up; for f in hosts resolv.conf; do mount --bind "$0/$f" "/etc/$f"; done; exec "$@"'


def move_name(scenario_name: str, command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    """Runs one of `_SCENARIOS`. It exits with 0 if the program has followed the name."""
    require_program("ip", "on Debian, iproute2 has it")
    unshare = [require_program("unshare", "on Debian, util-linux has it"), "--net", "--mount"]
    if subprocess.run([*unshare, "true"], capture_output=True).returncode:
        pytest.skip("unshare cannot create namespaces, which needs root")
    (directory / "hosts").touch()
    (directory / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    scenario = [sys.executable, "-m", __name__, scenario_name, directory, *command]
    return subprocess.run(
        [*unshare, "sh", "-ec", _ENTER, directory, *scenario], cwd=ROOT, capture_output=True, text=True
    )


def _publish(directory: Path, host: str, target: str) -> FaultyProxy:
    """Points the name at `host`, and returns a proxy from there to the fake node."""
    # The file is overwritten in place, so that no lookup finds it empty.
    with (directory / "hosts").open("r+") as hosts:
        hosts.write(f"{host} {NAME}\n")
    return FaultyProxy(target, listen=f"{host}:{PORT}")


async def _client(directory: Path, command: list[str]) -> None:
    async with JobsNode() as node:
        old = _publish(directory, OLD, node.address)
        async with running([*command, "calls", str(LIMIT_MS)], [f"{NAME}:{PORT}"]) as program:
            async with old:
                assert await program.send() == "1"
            pending = asyncio.create_task(program.send())
            await _outage()
            async with _publish(directory, NEW, node.address):
                assert await pending == "2"


async def _worker(directory: Path, command: list[str]) -> None:
    async with WorkerCluster(ttl_ms=LIMIT_MS) as cluster:
        cluster.gate = directory / "gate"
        old = _publish(directory, OLD, cluster.addresses[0])
        async with running([*command, "worker"], [f"{NAME}:{PORT}"]) as cluster.program:
            async with old:
                entries = await cluster.hold()
            await _outage()
            async with _publish(directory, NEW, cluster.addresses[0]):
                await cluster.heartbeats(2)
                cluster.gate.touch()
                await cluster.succeed_once(entries)


async def _two_addresses(directory: Path, command: list[str]) -> None:
    (directory / "hosts").write_text(f"{OLD} {NAME}\n{NEW} {NAME}\n")
    async with JobsNode(f"{OLD}:{PORT}") as one, JobsNode(f"{NEW}:{PORT}") as other:
        other.jobs, other.script = one.jobs, one.script
        one.script += [refusal(StatusCode.UNAVAILABLE, "NO_QUORUM")] * 3
        async with running([*command, "calls", str(LIMIT_MS)], [f"{NAME}:{PORT}"], AS_TASK="1") as program:
            assert await program.send() == "1"
        assert (len(one.requests), len(other.requests)) == (2, 2)
    async with (
        WorkerCluster(ttl_ms=LIMIT_MS) as cluster,
        FaultyProxy(cluster.addresses[0], listen=f"{OLD}:{PORT}") as first,
        FaultyProxy(cluster.addresses[0], listen=f"{NEW}:{PORT}") as second,
        running([*command, "worker"], [f"{NAME}:{PORT}"]) as cluster.program,
    ):
        # Python's worker picks an address at random.
        for _ in range(25 if command[0] == sys.executable else 2):
            await cluster.heartbeats(2)
            if first.connections and second.connections:
                return
            first.cut()
            second.cut()
        raise AssertionError("the worker keeps to one address")


async def _outage() -> None:
    """The name outlasts its old address for a while, so the program looks up the wrong address once more."""
    await asyncio.sleep(2)


_SCENARIOS = {"client": _client, "worker": _worker, "two addresses": _two_addresses}

if __name__ == "__main__":
    asyncio.run(_SCENARIOS[sys.argv[1]](Path(sys.argv[2]), sys.argv[3:]))
