"""Keeps the details that each member reports about itself, such as its health, for the cluster's status."""

from typing import NamedTuple

from raftsched.dispatch.cluster_view import PeerView
from raftsched.internal.v1 import report_pb2
from raftsched.node.reports import BETWEEN_FOLLOWERS_EVERY_S
from raftsched.raft.replica import Replica

# A member is shown as silent after this long without a report, which is three of the longest intervals between reports.
SILENT_AFTER_S = 3 * BETWEEN_FOLLOWERS_EVERY_S


class _Note(NamedTuple):
    reported_s: float
    http_url: str = ""
    health: int = 0


class PeerNotes:
    """The last report of each member. Only the core thread uses it, and all times are monotonic."""

    def __init__(self, node_id: int, http_url: str, now_s: float) -> None:
        self._node_id = node_id
        self._notes = {node_id: _Note(float("inf"), http_url)}
        # Stands in for a member that has never reported. Its silence is measured from this node's start.
        self._never_reported = _Note(now_s)

    def reported(self, node_id: int, report: report_pb2.NodeReport, now_s: float) -> None:
        self._notes[node_id] = _Note(now_s, report.http_url, report.health)

    def views(self, replica: Replica, now_s: float) -> tuple[PeerView, ...]:
        """Returns the status of every member, including this node."""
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
                is_silent=now_s - note.reported_s > SILENT_AFTER_S,
            )
            for node_id, member in replica.membership.members.items()
            for note in [self._notes.get(node_id, self._never_reported)]
        )
