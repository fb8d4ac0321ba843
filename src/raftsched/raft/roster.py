"""Tracks the membership that is in effect on this node.

The journal reports appends and truncations here, and the replica reports applied entries. Each change is propagated to
the transport and, through `on_changed`, to the rest of the replica.
"""

import logging
from collections.abc import Callable

from raftsched.raft.config import RaftConfig
from raftsched.raft.entries import MEMBERSHIP, content_of
from raftsched.raft.log import RaftLog
from raftsched.raft.membership import Membership, MembershipHistory
from raftsched.raft.ports import PeerTransport, StateMachine

logger = logging.getLogger(__name__)


class Roster:
    """This node's current view of the membership. Only the core thread uses it.

    Invariant: after `load`, `membership` is `history.current`, the newest membership in the log or the state. `peers`
    holds the ids of its members other than this node, including learners.
    """

    def __init__(self, config: RaftConfig, transport: PeerTransport, on_changed: Callable[[], None]) -> None:
        self._config, self._transport, self._on_changed = config, transport, on_changed
        self.membership = Membership.of_voters(config.peers)
        self.history = MembershipHistory(0, self.membership)
        self.peers: tuple[int, ...] = ()
        # Whether a peer has refused this node as a non-member. `Elections` clears it at the next message from a leader.
        self.is_refused = False

    @property
    def is_member(self) -> bool:
        return self._config.node_id in self.membership.members and not self.is_refused

    @property
    def is_voter(self) -> bool:
        return self._config.node_id in self.membership.voters and not self.is_refused

    @property
    def seen_membership_index(self) -> int:
        """The index of the newest membership that a peer has announced when it connected, or 0."""
        return self._transport.seen_membership_index

    @property
    def has_seen_newer_membership(self) -> bool:
        """Whether a peer has announced, when it connected, a newer membership than this node has."""
        return self.seen_membership_index > self.history.index

    def electors(self, log: RaftLog) -> frozenset[int]:
        """Returns the nodes to ask for votes, or for their terms: the members, and any voter whose removal is
        uncommitted.
        """
        return self.history.possible_voters(log.commit_index)

    def load(self, machine: StateMachine, log: RaftLog) -> None:
        """Rebuilds the history from the state's membership and the later ones in the log.

        A new node has neither, and uses the `peers` of its settings.
        """
        index, content = machine.membership
        found = Membership.unpack(content) if content else Membership.of_voters(self._config.peers)
        self.history = MembershipHistory(index, found)
        first = max(machine.applied_index, log.base_index) + 1
        while first <= log.last_index:
            batch = log.entries(first, self._config.append_max_bytes)
            for at, entry in enumerate(batch, first):
                if entry.command[:1] == MEMBERSHIP:
                    self.history.appended(at, Membership.unpack(content_of(entry.command).membership))
            first += len(batch)
        self._adopt_current()

    def appended(self, index: int, command: bytes) -> None:
        """Handles a new log entry.

        A membership takes effect as soon as it is in the log, even before it is committed.
        """
        if command[:1] == MEMBERSHIP:
            self.history.appended(index, Membership.unpack(content_of(command).membership))
            self._adopt_current()

    def truncated(self, index: int) -> None:
        if self.history.truncated(index):
            self._adopt_current()

    def applied(self, index: int) -> None:
        self.history.applied(index)
        self._update_transport()

    def on_refused(self, peer: int, index: int) -> None:
        """Handles a peer's claim that the membership at `index` excludes this node.

        The claim is ignored if this node has a newer membership.
        """
        if index >= self.history.index and not self.is_refused:
            self.is_refused = True
            logger.warning(
                "this node is no member of the cluster: it was removed, or has not been added yet",
                extra={"peer": peer, "index": index},
            )

    def _adopt_current(self) -> None:
        before, self.membership = self.membership, self.history.current
        self.peers = tuple(number for number in self.membership.members if number != self._config.node_id)
        if self.membership != before:
            voters, learners = sorted(self.membership.voters), sorted(self.membership.learners)
            logger.info("members", extra={"voters": voters, "learners": learners, "index": self.history.index})
        self._update_transport()
        self._on_changed()

    def _update_transport(self) -> None:
        """Gives the transport the addresses of all memberships in the history.

        A node that is being removed thus stays connected until its removal is applied.
        """
        addresses: dict[int, str] = {}
        for membership in self.history:
            addresses |= {number: member.address for number, member in membership.members.items()}
        self._transport.set_peers(addresses, self.history.index, self.history.applied_index)
