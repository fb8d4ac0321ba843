"""Tests `cluster status` and `cluster verify` through a forwarded port, with unreachable member addresses."""

import json
from collections.abc import Iterator

import grpc
import pytest
from click.testing import CliRunner

from raftsched.cli.cluster import verify_command
from raftsched.cli.main import main
from raftsched.client.transport import failover
from raftsched.v1 import cluster_pb2
from tests.cluster.processes import free_ports
from tests.unit.cli.fake_node import FakeNode
from tests.waiting import EXPIRING_S


class Forwarded(FakeNode):
    """A fake node 1 of three, which is the only reachable one."""

    def __init__(self) -> None:
        self.connected, self.same, self.other = [2, 3], [1, 2, 3], list[int]()
        self._addresses = {number: f"127.0.0.1:{port}" for number, port in enumerate(free_ports(3), 1)}
        super().__init__()

    def GetStatus(self, _request: object, _context: grpc.ServicerContext) -> cluster_pb2.GetStatusResponse:
        nodes = [cluster_pb2.Node(id=n, address=at, connected=n in self.connected) for n, at in self._addresses.items()]
        return cluster_pb2.GetStatusResponse(
            node=1, leader=1, has_quorum=True, health=cluster_pb2.NODE_HEALTH_SERVING, nodes=nodes
        )

    def StartVerification(self, _request: object, _context: object) -> cluster_pb2.StartVerificationResponse:
        return cluster_pb2.StartVerificationResponse(index=9)

    def GetVerification(self, _request: object, _context: object) -> cluster_pb2.GetVerificationResponse:
        return cluster_pb2.GetVerificationResponse(
            node=1, index=9, state=cluster_pb2.VERIFICATION_STATE_SAME, same=self.same, other=self.other
        )


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Iterator[Forwarded]:
    # The members refuse connections at once, and are not tried again.
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    monkeypatch.setattr(verify_command, "_SILENCE_S", EXPIRING_S)
    forwarded = Forwarded()
    yield forwarded
    forwarded.stop()


def reported(node: Forwarded, command: str, key: str) -> tuple[int, list[str]]:
    result = CliRunner().invoke(main, ["cluster", command, "--node", node.address, "--json"])
    return result.exit_code, [one[key] for one in json.loads(result.stdout)["nodes"]]


def test_the_reachable_node_reports_which_peers_are_connected(node: Forwarded) -> None:
    assert reported(node, "status", "error") == (0, ["", "connected to node 1", "connected to node 1"])
    node.connected = [2]
    assert reported(node, "status", "error") == (1, ["", "connected to node 1", "does not respond"])


def test_the_reachable_node_relays_its_peers_verification_results(node: Forwarded) -> None:
    assert reported(node, "verify", "verdict") == (0, ["SAME", "SAME", "SAME"])
    node.same = [1, 2]
    assert reported(node, "verify", "verdict") == (1, ["SAME", "SAME", "NO_ANSWER"])
    node.other = [3]
    assert reported(node, "verify", "verdict") == (1, ["SAME", "SAME", "DIFFERS"])
