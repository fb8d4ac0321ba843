"""The client's calls that show the cluster and change its members."""

from collections.abc import Sequence

from raftsched.client.calls.part import ClientPart
from raftsched.client.cluster_values import ClusterStatus, NodeStatus
from raftsched.client.health import ClusterHealth, health_value
from raftsched.client.messages import convert
from raftsched.client.messages.fields import build
from raftsched.v1 import cluster_pb2, job_pb2


class ClusterCalls(ClientPart):
    """A part of Client."""

    async def status(self, address: str | None = None, *, linearizable: bool = False) -> ClusterStatus:
        """One node's view of the cluster. `address` picks one of `addresses`; by default any node answers."""
        # No min_index: a node that lags behind should say so rather than keep its operator waiting.
        request = build(cluster_pb2.GetStatusRequest, read=job_pb2.ReadOptions(linearizable=linearizable))
        answer = await self._pool.call(
            lambda stubs: stubs.cluster.GetStatus, request, timeout_s=self._timeout_s, address=address
        )
        return convert.status_value(answer)

    async def health(self, address: str | None = None, *, linearizable: bool = False) -> ClusterHealth:
        """Judges the nodes and the work, and names each problem with its next step. `address` is as for `status`."""
        request = build(cluster_pb2.GetHealthRequest, read=job_pb2.ReadOptions(linearizable=linearizable))
        answer = await self._pool.call(
            lambda stubs: stubs.cluster.GetHealth, request, timeout_s=self._timeout_s, address=address
        )
        return health_value(answer)

    async def add_node(self, node_id: int, address: str, *, request_id: str | None = None) -> Sequence[NodeStatus]:
        """Adds a node to the cluster; returns its nodes. The new one is a learner until it has caught up.

        Repeating it changes nothing. The errors have the reasons MEMBER_EXISTS (with another address),
        MEMBERSHIP_CHANGE_IN_PROGRESS, LEADER_NOT_READY.
        """
        request = build(
            cluster_pb2.AddNodeRequest, id=node_id, address=address, request_id=convert.request_id(request_id)
        )
        answer = await self._mutate(lambda stubs: stubs.cluster.AddNode, request)
        return convert.node_values(answer.nodes)

    async def remove_node(self, node_id: int, *, request_id: str | None = None) -> Sequence[NodeStatus]:
        """Removes a node from the cluster, and returns the remaining nodes. Safe to repeat.

        Errors have the reasons of `add_node`, QUORUM_AT_RISK, or CANNOT_LEAD if the node leads and no other node can.
        """
        answer = await self._mutate(
            lambda stubs: stubs.cluster.RemoveNode,
            build(cluster_pb2.RemoveNodeRequest, id=node_id, request_id=convert.request_id(request_id)),
        )
        return convert.node_values(answer.nodes)

    async def transfer_leadership(self, to: int | None = None, *, request_id: str | None = None) -> int:
        """Moves leadership to node `to`, or by default to any other node. Returns the new leader.

        Errors have the reasons NODE_NOT_FOUND and CANNOT_LEAD.
        """
        answer = await self._mutate(
            lambda stubs: stubs.cluster.TransferLeadership,
            build(cluster_pb2.TransferLeadershipRequest, to=to or 0, request_id=convert.request_id(request_id)),
        )
        return answer.leader
