"""Adds, promotes and removes members, one node at a time (Raft's single-server changes).

If two memberships differ in one node, any two of their majorities overlap, so they cannot elect two leaders. A change
can therefore take effect as soon as it is in the log. This is safe only if the previous change is committed first. An
earlier leader may have left an uncommitted change on other nodes, so a new leader first commits an entry of its own
term, after which such a change can never take effect.

A new node joins as a learner, and the leader promotes it once it has caught up. Operators' requests for a leadership
transfer take the same path to the leader.
"""

# Each membership entry contains the whole membership. The first leader writes its configured members as its first
# entry, and snapshots include the membership. A node that joins later therefore never computes a majority from its own
# settings, which may be outdated.
#
# A removed node never receives the entry that removes it. Suppose that only the removed node of three received that
# entry, and the leader then died. The other survivor would need its vote. The removed node would refuse, because its
# log is longer, and would not campaign, because it is no member. So replication to a node stops just before that entry,
# and a leader transfers leadership before its own removal. The node learns of its removal when the others refuse its
# connections.

import logging
from collections.abc import Callable
from functools import partial

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import (
    CannotLead,
    LeaderNotReady,
    MemberExists,
    MembershipChangeInProgress,
    NodeNotFound,
    PeersMissing,
    QuorumAtRisk,
    RaftschedError,
)
from raftsched.raft.bootstrap import NAME_PEERS
from raftsched.raft.change_requests import ChangeRequests, Done, error_from_reply
from raftsched.raft.entries import MEMBERSHIP
from raftsched.raft.leadership_transfer import LeadershipTransfer
from raftsched.raft.membership import Membership
from raftsched.raft.progress import CAUGHT_UP_ENTRIES, Mode
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class MembershipChanges:
    """Both ends of a change request: the node that received it from a caller, and the leader that carries it out.

    `requests` holds this node's pending requests. They are resent, so the leader handles them idempotently.

    Invariant: a leader appends a membership only while `is_stable`, so it never has two uncommitted changes. (The first
    entry of a new cluster is written by `journal.py`.)
    """

    def __init__(self, shared: Shared, replication: Replication, transfer: LeadershipTransfer) -> None:
        config = shared.config
        self._node_id, self._clock, self._log, self._machine = config.node_id, shared.clock, shared.log, shared.machine
        self._consensus, self._wire = shared.consensus, shared.wire
        self._roster, self._journal = shared.roster, shared.journal
        self._bootstraps_alone = config.bootstraps_alone
        self._replication, self._leadership_transfer = replication, transfer
        self.requests = ChangeRequests(
            shared.request_numbers,
            node_id=self._node_id,
            resend_after_s=config.election_timeout_min_ms / 1000,
            not_ready_s=config.heartbeat_ms / 1000,
        )
        # The leader's deferred responses, by requesting node and request number: the index of the change's entry, and
        # the function that responds once that entry is committed. It is cleared when leadership is lost.
        self._on_committed: dict[tuple[int, int], tuple[int, Callable[[int], None]]] = {}

    # --- requests to this node ----------------------------------------------------------------------------------------

    def request(self, request: peer_pb2.ChangeRequest, done: Done, timeout_s: float) -> None:
        deadline_s = self._clock.monotonic() + timeout_s
        self.requests.add(request, done, leader=self._consensus.leader_id or 0, deadline_s=deadline_s)

    def send_requests(self, now_s: float) -> None:
        """Sends the requests that are due to the leader, or handles them if this node leads.

        A leader also promotes a learner that has caught up.
        """
        if self._consensus.is_leader:
            self._promote_learner()
        if not self.requests:
            return
        # Finished requests are removed before any are sent. Otherwise a new leader would be sent the very request for a
        # leadership transfer that made it the leader.
        self.finish(now_s)
        leader = self._consensus.leader_id or 0
        if self._consensus.is_leader:
            if not self._replication.has_quorum:
                # A leader without a quorum could not commit a change, so the requests wait.
                return
            for request in self.requests.take_due(leader, now_s):
                self._carry_out(
                    self._node_id,
                    request,
                    partial(self.requests.on_accepted, request.id),
                    partial(self.requests.on_refused, request.id, now_s=now_s),
                )
        elif leader in self._wire.connected:
            for request in self.requests.take_due(leader, now_s):
                self._wire.post_body(leader, change_request=request)

    def finish(self, now_s: float) -> None:
        if not self.requests:
            return
        self.requests.poll(
            leader=self._consensus.leader_id or 0,
            applied_index=self._machine.applied_index,
            is_member=self._roster.is_member,
            now_s=now_s,
        )

    def on_reply(self, reply: peer_pb2.ChangeReply) -> None:
        if reply.index:
            self.requests.on_accepted(reply.id, reply.index)
        else:
            self.requests.on_refused(reply.id, error_from_reply(reply.reason, reply.message), self._clock.monotonic())

    # --- the leader ---------------------------------------------------------------------------------------------------

    def on_request(self, peer: int, request: peer_pb2.ChangeRequest) -> None:
        """Handles a peer's request. A node that is not the leader ignores it, and the peer resends it to the leader."""

        def respond(index: int) -> None:
            self._wire.post_body(peer, change_reply=peer_pb2.ChangeReply(id=request.id, index=index))

        def refuse(error: RaftschedError) -> None:
            reply = peer_pb2.ChangeReply(id=request.id, reason=error.reason, message=error.message)
            self._wire.post_body(peer, change_reply=reply)

        if self._consensus.is_leader:
            self._carry_out(peer, request, respond, refuse)

    def _carry_out(
        self,
        requester: int,
        request: peer_pb2.ChangeRequest,
        respond: Callable[[int], None],
        refuse: Callable[[RaftschedError], None],
    ) -> None:
        """Carries out a request on the leader.

        Calls `refuse` at once, or `respond` when the change is committed. If the request starts a leadership transfer,
        neither is called.
        """
        index: int | None
        try:
            match request.WhichOneof("change"):
                case "add":
                    index = self._add(request.add.node, request.add.address)
                case "remove":
                    index = self._remove(request.remove)
                case _:
                    index = self._transfer(request.transfer or None)
        except RaftschedError as error:
            refuse(error)
            return
        if index is not None and index <= self._log.commit_index:
            respond(self._log.commit_index)
        elif index is not None:
            self._on_committed[requester, request.id] = index, respond

    def _add(self, node_id: int, address: str) -> int:
        """Adds a learner, unless it is a member already. Returns the index of the membership's entry."""
        members = self._roster.membership.members
        if node_id in members:
            if members[node_id].address != address:
                raise MemberExists(f"Node {node_id} has the address {members[node_id].address}; remove it first.")
            return self._roster.history.index
        for other in members.values():
            if other.address == address:
                raise MemberExists(f"Node {other.node_id} has the address {address}.")
        if self._bootstraps_alone:
            raise PeersMissing(
                f"Node {self._node_id} names no other node in its peers, so it would bootstrap a second cluster after"
                f" losing its disk. First {NAME_PEERS}, and restart it."
            )
        self._check_may_change()
        for learner in self._roster.membership.learners:
            raise MembershipChangeInProgress(
                f"Node {learner} was added and has not caught up yet; nodes are added one at a time."
            )
        return self._change(self._roster.membership.with_learner(node_id, address))

    def _remove(self, node_id: int) -> int | None:
        """Removes a member, and returns the index of the membership's entry.

        A leader does not remove itself: it starts a leadership transfer and returns None, and the request is resent to
        the next leader.
        """
        membership = self._roster.membership
        if node_id not in membership.members:
            return self._roster.history.index
        self._check_may_change()
        if node_id in membership.voters:
            self._check_quorum_without(node_id)
        if node_id == self._node_id:
            if not self._leadership_transfer.begin(None):
                raise CannotLead("No other node is fit to take over leadership.")
            return None
        return self._change(membership.without(node_id))

    def _transfer(self, target: int | None) -> int | None:
        """Starts a leadership transfer and returns None; the requesting node then waits to see the new leader.

        Returns the commit index if `target` already leads.
        """
        if target == self._node_id:
            return self._log.commit_index
        if target is not None and target not in self._roster.membership.members:
            raise NodeNotFound(f"The cluster has no node {target}.")
        if self._leadership_transfer.target is None and not self._leadership_transfer.begin(target):
            raise CannotLead() if target is not None else CannotLead("No other node is fit to take over leadership.")
        return None

    @property
    def is_stable(self) -> bool:
        """Whether the membership and an entry of this term are committed, and no transfer is in progress."""
        is_committed = self._journal.has_committed_in_term and self._roster.history.index <= self._log.commit_index
        return is_committed and self._leadership_transfer.target is None

    def _check_may_change(self) -> None:
        if not self._journal.has_committed_in_term:
            raise LeaderNotReady()
        if self._leadership_transfer.target is not None:
            raise LeaderNotReady("Leadership is being transferred to another node; try again.")
        if self._roster.history.index > self._log.commit_index:
            raise MembershipChangeInProgress()

    def _check_quorum_without(self, node_id: int) -> None:
        """Raises QuorumAtRisk unless the leader is in contact with a majority of the remaining voters."""
        left = self._roster.membership.voters - {node_id}
        if not left:
            raise QuorumAtRisk(f"Node {node_id} is the only one that votes.")
        in_contact_count, needed = self._replication.in_contact(left), len(left) // 2 + 1
        if in_contact_count < needed:
            raise QuorumAtRisk(
                f"Without node {node_id}, {len(left)} nodes vote, and {needed} must be connected to the leader: "
                f"{in_contact_count} are."
            )

    def _promote_learner(self) -> None:
        """Promotes a learner that has caught up and is in contact, if the enlarged membership would have a quorum."""
        membership = self._roster.membership
        if not membership.learners or not self.is_stable:
            return
        for learner in sorted(membership.learners):
            has_caught_up = (
                self._replication.progress[learner].mode is Mode.REPLICATE
                and self._consensus.match_index[learner] + CAUGHT_UP_ENTRIES >= self._log.last_index
                and self._replication.in_contact([learner])
            )
            grown = membership.with_voter(learner)
            if has_caught_up and self._replication.in_contact(grown.voters) >= grown.quorum:
                logger.info("learner has caught up, promoting it to voter", extra={"peer": learner})
                self._change(grown)
                return

    def _change(self, membership: Membership) -> int:
        """Appends the membership to the log, where it takes effect at once. Returns its index."""
        self._consensus.append(self._journal.stamp(MEMBERSHIP, command_pb2.Entry(membership=membership.pack())))
        return self._roster.history.index

    def on_committed(self) -> None:
        due = [key for key, (index, _) in self._on_committed.items() if index <= self._log.commit_index]
        for key in due:
            _, respond = self._on_committed.pop(key)
            respond(self._log.commit_index)

    def on_leadership_lost(self) -> None:
        # The requesting nodes resend their requests to the next leader.
        self._on_committed.clear()
