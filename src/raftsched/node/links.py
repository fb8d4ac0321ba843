"""Judges the network links between the nodes, and moves the leadership away from a node whose links are poor.

A link *stalls* while TCP waits for a retransmission. The kernel acknowledges data for a busy process too, so a stall
shows packet loss, and never load. A link is *poor* if it has lately stalled for much of the time, if it drops large
packets, or if its other end is silent. Each node reports its poor links, so every node knows the state of all links.
"""

import logging
import math
from collections.abc import Collection, Sequence

from raftsched.dispatch.cluster_view import PeerView, poor_links
from raftsched.raft.ports import PeerTransport
from raftsched.raft.replica import Replica

logger = logging.getLogger(__name__)

# A link's share of stalled time is a moving average over about `_WINDOW_S`. From 0, a stall of 0.45 s makes it poor.
_WINDOW_S, _POOR_SHARE = 2.0, 0.2
# The links are sampled at most this often. A sample stands for no more than `_LONGEST_SAMPLE_S`.
_SAMPLE_EVERY_S, _LONGEST_SAMPLE_S = 0.1, 0.25
# A node yields at most this often. If all links lose packets, the idle ones between followers only look better.
_YIELD_EVERY_S = 20.0
# A snapshot that has advanced within this time keeps its leader. It may be the cause of the loss, and would restart.
_SNAPSHOT_ADVANCES_S = 10.0


class LinkWatch:
    """This node's view of its own links. Only the core thread uses it, and all times are monotonic."""

    def __init__(self, replica: Replica, transport: PeerTransport) -> None:
        self._replica, self._transport = replica, transport
        # By peer, while it is noticeably above 0.
        self._stalled_share: dict[int, float] = {}
        self._sampled_s = self._yielded_s = -math.inf
        # The peers to which this node's link loses packets.
        self.lossy: frozenset[int] = frozenset()

    def sample(self, now_s: float) -> float | None:
        """Updates `lossy`. Returns the seconds until the next sample, or None if that can wait for other work."""
        if now_s - self._sampled_s >= _SAMPLE_EVERY_S:
            weight = min(now_s - self._sampled_s, _LONGEST_SAMPLE_S) / _WINDOW_S
            self._sampled_s, stalled = now_s, self._transport.check_stalls()
            shares = {peer: share * (1 - weight) for peer, share in self._stalled_share.items() if share > 0.01}
            self._stalled_share = shares | {peer: shares.get(peer, 0.0) + weight for peer in stalled}
            poor = (peer for peer, share in self._stalled_share.items() if share >= _POOR_SHARE)
            self.lossy = frozenset((*poor, *self._transport.peers_behind_wrong_mtu()))
            self._replica.set_lossy_peers(self.lossy)
        return _SAMPLE_EVERY_S if self._stalled_share else None

    def may_yield(self, now_s: float) -> bool:
        """Whether this node leads, has not yielded lately, and sends no snapshot that advances."""
        after_s = max(self._yielded_s + _YIELD_EVERY_S, self._replica.snapshot_advanced_s + _SNAPSHOT_ADVANCES_S)
        return self._replica.is_leader and now_s >= after_s

    def yield_if_poorly_connected(self, peers: Sequence[PeerView], now_s: float) -> None:
        """Gives up the leadership if this node has good links to no majority, and another voter has."""
        replica, poor = self._replica, poor_links(peers)
        able = {one.node_id for one in peers if one.is_voter and not one.is_down} - replica.unable_followers

        def reaches_quorum(node: int, among: Collection[int]) -> bool:
            return sum((min(node, one), max(node, one)) not in poor for one in among) >= replica.membership.quorum

        others = able - {replica.node_id}
        better = [node for node in sorted(others - replica.lagging_peers) if reaches_quorum(node, others)]
        if better and not reaches_quorum(replica.node_id, able):
            successor = max(better, key=replica.match_indexes.__getitem__)
            logger.warning("this leader's links lose packets, so it steps down", extra={"to": successor})
            self._yielded_s = now_s
            replica.yield_to(successor)
