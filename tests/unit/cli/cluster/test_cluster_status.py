"""Tests how `raftsched cluster status` combines the responses of several nodes."""

import json
from collections.abc import Iterator

import grpc
import pytest
from click.testing import CliRunner

from raftsched.api.cluster.protection import assess, warnings_of
from raftsched.cli.main import main
from raftsched.v1 import cluster_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_OPEN
from tests.unit.api.cluster.members import ENFORCES, SECRET, member
from tests.unit.cli.fake_node import FakeNode

DEAD_LETTERS = cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DEAD_LETTERS, message="many dead letters")


class Node(FakeNode):
    """A fake node that reports a cluster-wide alarm, and its own alarm about a nearly full disk."""

    def __init__(self, number: int, cluster: list["Node"]) -> None:
        self._number = number
        self._cluster = cluster
        super().__init__()

    def GetStatus(
        self, _request: cluster_pb2.GetStatusRequest, _context: grpc.ServicerContext
    ) -> cluster_pb2.GetStatusResponse:
        disk = cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DISK, message=f"disk of node {self._number}")
        return cluster_pb2.GetStatusResponse(
            node=self._number,
            leader=1,
            has_quorum=True,
            health=cluster_pb2.NODE_HEALTH_SERVING,
            nodes=[cluster_pb2.Node(id=number, address=node.address) for number, node in enumerate(self._cluster, 1)],
            alarms=[DEAD_LETTERS, disk],
        )


@pytest.fixture
def address() -> Iterator[str]:
    """Starts two fake nodes, and provides the address of one."""
    nodes: list[Node] = []
    nodes += [Node(1, nodes), Node(2, nodes)]
    yield nodes[0].address
    for node in nodes:
        node.stop()


def test_each_nodes_alarms_are_shown_and_cluster_alarms_only_once(address: str) -> None:
    arguments = ["cluster", "status", "--node", address]
    result = CliRunner().invoke(main, [*arguments, "--json"])
    reported = [alarm["message"] for alarm in json.loads(result.stdout)["cluster"]["alarms"]]
    assert reported == ["many dead letters", "disk of node 1", "disk of node 2"]
    assert CliRunner().invoke(main, arguments).stdout.count("ALARM") == 3


def test_nodes_of_an_earlier_release_give_no_verdict(address: str) -> None:
    result = CliRunner().invoke(main, ["cluster", "status", "--node", address])
    assert (result.exit_code, "gave no verdict" in result.stdout) == (0, True)
    assert "2 unknown unknown unknown" in " ".join(result.stdout.split())


class NodeWithProtection(Node):
    def GetStatus(
        self, request: cluster_pb2.GetStatusRequest, context: grpc.ServicerContext
    ) -> cluster_pb2.GetStatusResponse:
        status = super().GetStatus(request, context)
        members = member(1, SECRET, "127.0.0.1", auth=ENFORCES), member(2, SECRET, "127.0.0.1")
        status.protection.CopyFrom(assess(members, ACCESS_MODE_OPEN, has_admin=True))
        status.warnings.extend(warnings_of(status.protection))
        return status


def test_a_gap_is_shown_once_with_its_command_and_does_not_change_the_exit_code() -> None:
    nodes: list[Node] = []
    nodes += [NodeWithProtection(1, nodes), NodeWithProtection(2, nodes)]
    arguments = ["cluster", "status", "--node", nodes[0].address]
    text, as_json = (CliRunner().invoke(main, [*arguments, *more]) for more in ([], ["--json"]))
    for one in nodes:
        one.stop()
    assert (text.exit_code, text.stdout.count("WARNING"), text.stdout.count("raftsched auth enforce")) == (0, 1, 1)
    assert "2 anyone, unencrypted, loopback cluster secret, encrypted" in " ".join(text.stdout.split())
    cluster = json.loads(as_json.stdout)["cluster"]
    assert (cluster["protection"]["state"], len(cluster["warnings"])) == ("UNPROTECTED", 1)


class NodeWithVerdict(Node):
    def GetHealth(
        self, _request: cluster_pb2.GetHealthRequest, _context: grpc.ServicerContext
    ) -> cluster_pb2.GetHealthResponse:
        problem = cluster_pb2.HealthProblem(summary="The job a has failed.", next_step="Read it.", error="\x1b[2Jboom")
        return cluster_pb2.GetHealthResponse(verdict=cluster_pb2.VERDICT_UNHEALTHY, problems=[problem])


def test_a_newer_follower_gives_the_verdict_and_failing_jobs_exit_with_0() -> None:
    nodes: list[Node] = []
    nodes += [Node(1, nodes), NodeWithVerdict(2, nodes)]
    arguments = ["cluster", "status", "--node", nodes[0].address]
    text, as_json = (CliRunner().invoke(main, [*arguments, *more]) for more in ([], ["--json"]))
    for node in nodes:
        node.stop()
    assert (text.exit_code, as_json.exit_code) == (0, 0)
    assert "PROBLEM The job a has failed. error: \\x1b[2Jboom next: Read it." in " ".join(text.stdout.split())
    cluster = json.loads(as_json.stdout)["cluster"]
    assert (cluster["verdict"], len(cluster["problems"])) == ("UNHEALTHY", 1)
