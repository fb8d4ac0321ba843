"""Decides from the peers' reports which of them are live enough to dispatch work.

The due jobs are split into shards, and the leader assigns each shard to one live node, which fires its jobs.
"""

from collections.abc import Callable, Set
from dataclasses import dataclass

# A peer that has not reported for this long loses its shards to the other nodes.
SILENT_AFTER_S = 2.0
# So does a peer whose state lags by more than this, because it would fire and lease late.
BEHIND_AFTER_S = 5.0


@dataclass(slots=True)
class _Peer:
    # The credit of the peer's workers (how many executions they have leased or would accept), and when the peer last
    # reported it.
    credit: int
    reported_s: float
    # The peer's lag is measured against a target, `expected_index`. When the peer reports that it has applied that
    # index, `kept_up_s` becomes the current time, and this node's own applied index becomes the next target.
    kept_up_s: float
    expected_index: int


class LivePeers:
    def __init__(self) -> None:
        self._peers: dict[int, _Peer] = {}

    def __contains__(self, node_id: int) -> bool:
        return node_id in self._peers

    def reported(self, node_id: int, *, credit: int, applied_index: int, own_index: int, now_s: float) -> None:
        before = self._peers.get(node_id)
        if before is None or applied_index >= before.expected_index:
            self._peers[node_id] = _Peer(credit, now_s, now_s, own_index)
        else:
            self._peers[node_id] = _Peer(credit, now_s, before.kept_up_s, before.expected_index)

    def sync_members(self, peers: Set[int]) -> None:
        for gone in self._peers.keys() - peers:
            del self._peers[gone]

    def credits(self, now_s: float, keeps_up: Callable[[int, float], bool]) -> dict[int, int]:
        """Returns the worker credit of each live peer.

        A peer may be able to send reports but not receive anything, so `keeps_up(peer, since_s)` must confirm that it
        has also responded to the leader's Raft messages since that time.
        """
        since_s = now_s - SILENT_AFTER_S
        return {
            node_id: peer.credit
            for node_id, peer in self._peers.items()
            if peer.reported_s > since_s and peer.kept_up_s > now_s - BEHIND_AFTER_S and keeps_up(node_id, since_s)
        }
