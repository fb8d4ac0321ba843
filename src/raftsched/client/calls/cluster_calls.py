"""Client methods for the cluster's status, health and membership."""

from collections.abc import Sequence

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages import convert
from raftsched.client.messages.fields import build
from raftsched.client.types.cluster_values import ClusterStatus, NodeStatus
from raftsched.client.types.health import ClusterHealth, health_value
from raftsched.v1 import cluster_pb2, job_pb2


class ClusterCalls(ClientPart):
    """The cluster methods of Client."""

    async def status(self, address: str | None = None, *, linearizable: bool = False) -> ClusterStatus:
        """Returns one node's view of the cluster. `address` picks one of the client's nodes; by default any node."""
        # Other reads wait until the node has applied this client's changes (`min_index`). This one omits that, so that
        # a lagging node reports its lag instead of making the operator wait.
        request = build(cluster_pb2.GetStatusRequest, read=job_pb2.ReadOptions(linearizable=linearizable))
        response = await self._pool.call(
            lambda stubs: stubs.cluster.GetStatus, request, timeout_s=self._timeout_s, address=address
        )
        return convert.status_value(response)

    async def health(self, address: str | None = None, *, linearizable: bool = False) -> ClusterHealth:
        """Checks the nodes and the jobs, and returns each problem with a next step. `address` works as in `status`."""
        request = build(cluster_pb2.GetHealthRequest, read=job_pb2.ReadOptions(linearizable=linearizable))
        response = await self._pool.call(
            lambda stubs: stubs.cluster.GetHealth, request, timeout_s=self._timeout_s, address=address
        )
        return health_value(response)

    async def add_node(self, node_id: int, address: str, *, request_id: str | None = None) -> Sequence[NodeStatus]:
        """Adds a node to the cluster, and returns all members. The new node is a learner until it has caught up.

        Safe to repeat. An error's `reason` may be MEMBER_EXISTS (the id is in use with another address),
        PEERS_MISSING (a single node's settings must change first), MEMBERSHIP_CHANGE_IN_PROGRESS or LEADER_NOT_READY.
        """
        request = build(
            cluster_pb2.AddNodeRequest, id=node_id, address=address, request_id=self._request_id(request_id)
        )
        response = await self._mutate(lambda stubs: stubs.cluster.AddNode, request)
        return convert.node_values(response.nodes)

    async def remove_node(self, node_id: int, *, request_id: str | None = None) -> Sequence[NodeStatus]:
        """Removes a node from the cluster, and returns the remaining members. Safe to repeat.

        An error's `reason` may be one of those of `add_node`, QUORUM_AT_RISK if too few of the remaining nodes are
        reachable, or CANNOT_LEAD if the node is the leader and no other node can take over.
        """
        response = await self._mutate(
            lambda stubs: stubs.cluster.RemoveNode,
            build(cluster_pb2.RemoveNodeRequest, id=node_id, request_id=self._request_id(request_id)),
        )
        return convert.node_values(response.nodes)

    async def transfer_leadership(self, to: int | None = None, *, request_id: str | None = None) -> int:
        """Transfers leadership to node `to`, or by default to any other node. Returns the new leader's id.

        An error's `reason` may be NODE_NOT_FOUND or CANNOT_LEAD.
        """
        response = await self._mutate(
            lambda stubs: stubs.cluster.TransferLeadership,
            build(cluster_pb2.TransferLeadershipRequest, to=to or 0, request_id=self._request_id(request_id)),
        )
        return response.leader
