"""Detects that this node's state has diverged from its peers', in which case the node must stop serving.

The *digest* is a running hash of all writes, so it must be equal on all nodes at the same applied index. Nodes report
their index and digest to each other periodically. A node considers itself wrong if it differs from a majority, or if it
differs from the leader and no peer agrees with it.
"""

from collections import OrderedDict
from collections.abc import Collection

# The number of recent digests kept, for peers that report an index that this node has passed. It covers some seconds
# under full load.
HISTORY = 4_096


class DivergenceWatch:
    """The comparisons of this node's digests with its peers'. Only the core thread uses it.

    `members` is the number of voters.
    """

    def __init__(self, *, members: int) -> None:
        self._members = members
        # This node's recent digests by applied index, oldest first.
        self._digests: OrderedDict[int, bytes] = OrderedDict()
        # By peer: a reported (index, digest) that cannot be compared until this node has applied that index.
        self._ahead: dict[int, tuple[int, bytes]] = {}
        # By peer: whether the last comparison found equal digests.
        self._agrees: dict[int, bool] = {}

    def sync_members(self, members: int, peers: Collection[int]) -> None:
        """Sets the number of voters, and forgets all nodes but `peers`, the other voters."""
        self._members = members
        for known in (self._ahead, self._agrees):
            for gone in known.keys() - set(peers):
                del known[gone]

    def applied(self, index: int, digest: bytes) -> None:
        """Records this node's digest at `index`, and compares the reports that waited for it."""
        self._digests[index] = digest
        if len(self._digests) > HISTORY:
            self._digests.popitem(last=False)
        for peer, (peer_index, peer_digest) in list(self._ahead.items()):
            if peer_index <= index:
                del self._ahead[peer]
                self._compare(peer, peer_index, peer_digest)

    def reported(self, peer: int, index: int, digest: bytes) -> None:
        """Compares a peer's digest at `index`, now or once this node has applied that index."""
        newest = next(reversed(self._digests), 0)
        if index > newest:
            self._ahead[peer] = (index, digest)
        else:
            self._compare(peer, index, digest)

    def restarted_from_snapshot(self) -> None:
        """Forgets all digests and comparisons, because a snapshot has replaced the state."""
        self._digests.clear()
        self._ahead.clear()
        self._agrees.clear()

    def _compare(self, peer: int, index: int, digest: bytes) -> None:
        own = self._digests.get(index)
        if own is not None:
            self._agrees[peer] = own == digest

    def differs_from(self) -> list[int]:
        """Returns the peers whose last compared digest differed from this node's."""
        return [peer for peer, agrees in self._agrees.items() if not agrees]

    def is_diverged(self, leader: int | None) -> bool:
        """Whether this node, rather than a peer, has the wrong state."""
        different = self.differs_from()
        majority = self._members // 2 + 1
        if len(different) >= majority:
            return True
        nobody_agrees = len(different) == len(self._agrees)
        return bool(different) and nobody_agrees and leader in different
