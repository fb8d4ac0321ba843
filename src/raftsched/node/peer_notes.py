"""Keeps the facts that the members report of themselves for the cluster's status."""

from typing import NamedTuple

from raftsched.dispatch.cluster_view import PeerView
from raftsched.internal.v1 import report_pb2
from raftsched.node.reports import BETWEEN_FOLLOWERS_EVERY_S
from raftsched.raft.replica import Replica

SILENT_AFTER_S = 3 * BETWEEN_FOLLOWERS_EVERY_S


class _Note(NamedTuple):
    heard_s: float
    http_url: str = ""
    health: int = 0


class PeerNotes:
    """Used on the core thread. Times are monotonic."""

    def __init__(self, node_id: int, http_url: str, now_s: float) -> None:
        self._node_id = node_id
        self._notes = {node_id: _Note(float("inf"), http_url)}
        self._unheard = _Note(now_s)

    def reported(self, node_id: int, report: report_pb2.NodeReport, now_s: float) -> None:
        self._notes[node_id] = _Note(now_s, report.http_url, report.health)

    def views(self, replica: Replica, now_s: float) -> tuple[PeerView, ...]:
        """All members, this node included."""
        connected = replica.connected_ids
        matches = replica.match_indexes if replica.is_leader else {}
        return tuple(
            PeerView(
                node_id=node_id,
                address=member.address,
                connected=node_id == self._node_id or node_id in connected,
                match_index=matches.get(node_id, 0),
                is_voter=member.is_voter,
                http_url=note.http_url,
                health=note.health,
                is_silent=now_s - note.heard_s > SILENT_AFTER_S,
            )
            for node_id, member in replica.membership.members.items()
            for note in [self._notes.get(node_id, self._unheard)]
        )
