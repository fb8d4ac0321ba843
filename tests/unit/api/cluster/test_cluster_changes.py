"""AddNode, RemoveNode and TransferLeadership over a real channel."""

import grpc
import pytest

from raftsched.model.errors import MemberExists, MembershipChangeInProgress, QuorumAtRisk, RaftschedError
from raftsched.v1 import cluster_pb2
from tests.unit.api.support import Api, refused


async def test_adding_and_removing_a_node_returns_the_members(api: Api) -> None:
    added = await api.cluster.AddNode(cluster_pb2.AddNodeRequest(id=2, address="node-2.example.org:7100"))
    assert [(node.id, node.address, node.role) for node in added.nodes] == [
        (1, "127.0.0.1:7001", cluster_pb2.NODE_ROLE_VOTER),
        (2, "node-2.example.org:7100", cluster_pb2.NODE_ROLE_LEARNER),
    ]
    status = await api.cluster.GetStatus(cluster_pb2.GetStatusRequest())
    assert list(status.nodes) == list(added.nodes)
    left = await api.cluster.RemoveNode(cluster_pb2.RemoveNodeRequest(id=2))
    assert [node.id for node in left.nodes] == [1]


async def test_leadership_is_transferred_to_a_given_node_or_to_any(api: Api) -> None:
    response = await api.cluster.TransferLeadership(cluster_pb2.TransferLeadershipRequest(to=3))
    assert response.leader == 1, "as this node knows"
    await api.cluster.TransferLeadership(cluster_pb2.TransferLeadershipRequest())
    assert api.core.transfers == [3, None]


@pytest.mark.parametrize("node_id", [0, 65_536])
async def test_an_invalid_node_id_is_refused(api: Api, node_id: int) -> None:
    for call in (
        api.cluster.AddNode(cluster_pb2.AddNodeRequest(id=node_id, address="h:1")),
        api.cluster.RemoveNode(cluster_pb2.RemoveNodeRequest(id=node_id)),
    ):
        async with refused() as error:
            await call
        assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, "id")


@pytest.mark.parametrize(
    "address", ["", "h", "h:", "h:0", "h:65536", "h:x", ":1", "h:1:2", "a b:1", "0.0.0.0:1", "[::]:1", "::1:1", "h:１"]
)
async def test_an_address_must_be_one_that_others_can_connect_to(api: Api, address: str) -> None:
    async with refused() as error:
        await api.cluster.AddNode(cluster_pb2.AddNodeRequest(id=2, address=address))
    assert (error.code, error.field) == (grpc.StatusCode.INVALID_ARGUMENT, "address")


@pytest.mark.parametrize("address", ["10.0.0.2:7100", "[2001:db8::1]:7100", "node_2.example.org:65535"])
async def test_host_names_and_ip_addresses_are_accepted(api: Api, address: str) -> None:
    await api.cluster.AddNode(cluster_pb2.AddNodeRequest(id=2, address=address))
    assert api.core.members[2] == address


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (MemberExists("Node 2 has another address."), grpc.StatusCode.ALREADY_EXISTS),
        (MembershipChangeInProgress(), grpc.StatusCode.FAILED_PRECONDITION),
        (QuorumAtRisk(), grpc.StatusCode.FAILED_PRECONDITION),
    ],
)
async def test_a_refusal_by_the_leader_reaches_the_caller(
    api: Api, error: RaftschedError, code: grpc.StatusCode
) -> None:
    api.core.refusal = error
    for call in (
        api.cluster.AddNode(cluster_pb2.AddNodeRequest(id=2, address="h:1")),
        api.cluster.RemoveNode(cluster_pb2.RemoveNodeRequest(id=2)),
        api.cluster.TransferLeadership(cluster_pb2.TransferLeadershipRequest(to=2)),
    ):
        async with refused() as refusal:
            await call
        assert (refusal.code, refusal.reason, refusal.message) == (code, error.reason, error.message)


async def test_a_node_that_has_diverged_changes_nothing(api: Api) -> None:
    api.core.health = cluster_pb2.NODE_HEALTH_DIVERGED
    async with refused() as error:
        await api.cluster.RemoveNode(cluster_pb2.RemoveNodeRequest(id=2))
    assert error.reason == "NODE_DIVERGED"
