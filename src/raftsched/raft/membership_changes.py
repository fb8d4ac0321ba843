"""Changes of the membership, one at a time: which the leader makes, what it refuses, and when a learner votes.

Two majorities of memberships that differ in one node have a node in common, so a change may count as soon as it is in
the log: no two leaders can be elected, one by each. That holds only while a change is not made before the one before
it is committed, and a leader knows that of earlier leaders' changes only once an entry of its own is.
"""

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
    QuorumAtRisk,
    RaftschedError,
)
from raftsched.raft.change_requests import ChangeRequests, Done, refusal
from raftsched.raft.entries import MEMBERSHIP
from raftsched.raft.handover import Handover
from raftsched.raft.membership import Membership
from raftsched.raft.progress import CAUGHT_UP_ENTRIES, Mode
from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class MembershipChanges:
    def __init__(self, shared: Shared, replication: Replication, handover: Handover) -> None:
        config = shared.config
        self._node_id, self._clock, self._log, self._machine = config.node_id, shared.clock, shared.log, shared.machine
        self._consensus, self._wire = shared.consensus, shared.wire
        self._roster, self._journal = shared.roster, shared.journal
        self._replication, self._handover = replication, handover
        self.requests = ChangeRequests(
            shared.questions,
            node_id=self._node_id,
            ask_again_s=config.election_timeout_min_ms / 1000,
            not_ready_s=config.heartbeat_ms / 1000,
        )
        # On the leader, by asking node and request number: the change's entry, and the callback for its commit.
        self._on_committed: dict[tuple[int, int], tuple[int, Callable[[int], None]]] = {}

    # --- requests to this node -----------------------------------------------------------------------------------

    def request(self, request: peer_pb2.ChangeRequest, done: Done, timeout_s: float) -> None:
        deadline_s = self._clock.monotonic() + timeout_s
        self.requests.add(request, done, leader=self._consensus.leader_id or 0, deadline_s=deadline_s)

    def ask(self, now_s: float) -> None:
        if self._consensus.is_leader:
            self._promote_learner()
        if not self.requests:
            return
        # A new leader must not be asked for the transfer that made it the leader.
        self.finish(now_s)
        leader = self._consensus.leader_id or 0
        if self._consensus.is_leader:
            if not self._replication.has_quorum:
                # This leader could not commit the change.
                return
            for request in self.requests.to_ask(leader, now_s):
                self._consider(
                    self._node_id,
                    request,
                    partial(self.requests.done_at, request.id),
                    partial(self.requests.refused, request.id, now_s=now_s),
                )
        elif leader in self._wire.connected:
            for request in self.requests.to_ask(leader, now_s):
                self._wire.tell(leader, change_request=request)

    def finish(self, now_s: float) -> None:
        if not self.requests:
            return
        self.requests.step(
            leader=self._consensus.leader_id or 0,
            applied_index=self._machine.applied_index,
            is_member=self._roster.is_member,
            now_s=now_s,
        )

    def on_reply(self, reply: peer_pb2.ChangeReply) -> None:
        if reply.index:
            self.requests.done_at(reply.id, reply.index)
        else:
            self.requests.refused(reply.id, refusal(reply.reason, reply.message), self._clock.monotonic())

    # --- the leader -----------------------------------------------------------------------------------------------

    def on_request(self, peer: int, request: peer_pb2.ChangeRequest) -> None:
        """A peer that finds another leader here asks again by itself."""

        def answer(index: int) -> None:
            self._wire.tell(peer, change_reply=peer_pb2.ChangeReply(id=request.id, index=index))

        def refuse(error: RaftschedError) -> None:
            reply = peer_pb2.ChangeReply(id=request.id, reason=error.reason, message=error.message)
            self._wire.tell(peer, change_reply=reply)

        if self._consensus.is_leader:
            self._consider(peer, request, answer, refuse)

    def _consider(
        self,
        asker: int,
        request: peer_pb2.ChangeRequest,
        answer: Callable[[int], None],
        refuse: Callable[[RaftschedError], None],
    ) -> None:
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
            answer(self._log.commit_index)
        elif index is not None:
            self._on_committed[asker, request.id] = index, answer

    def _add(self, node_id: int, address: str) -> int:
        members = self._roster.membership.members
        if node_id in members:
            if members[node_id].address != address:
                raise MemberExists(f"Node {node_id} has the address {members[node_id].address}; remove it first.")
            return self._roster.history.index
        for other in members.values():
            if other.address == address:
                raise MemberExists(f"Node {other.node_id} has the address {address}.")
        self._check_may_change()
        for learner in self._roster.membership.learners:
            raise MembershipChangeInProgress(
                f"Node {learner} was added and has not caught up yet; nodes are added one at a time."
            )
        return self._change(self._roster.membership.with_learner(node_id, address))

    def _remove(self, node_id: int) -> int | None:
        """None: leadership goes to another node first, which must then be asked."""
        membership = self._roster.membership
        if node_id not in membership.members:
            return self._roster.history.index
        self._check_may_change()
        if node_id in membership.voters:
            self._check_quorum_without(node_id)
        if node_id == self._node_id:
            if not self._handover.begin(None):
                raise CannotLead("No other node is fit to take over leadership.")
            return None
        return self._change(membership.without(node_id))

    def _transfer(self, target: int | None) -> int | None:
        """None: the transfer has begun, and the asking node will see the new leader."""
        if target == self._node_id:
            return self._log.commit_index
        if target is not None and target not in self._roster.membership.members:
            raise NodeNotFound(f"The cluster has no node {target}.")
        if self._handover.target is None and not self._handover.begin(target):
            raise CannotLead() if target is not None else CannotLead("No other node is fit to take over leadership.")
        return None

    @property
    def is_settled(self) -> bool:
        """Whether this leader can be sure of the members, and is not handing over."""
        is_committed = self._journal.has_committed_in_term and self._roster.history.index <= self._log.commit_index
        return is_committed and self._handover.target is None

    def _check_may_change(self) -> None:
        if not self._journal.has_committed_in_term:
            raise LeaderNotReady()
        if self._handover.target is not None:
            raise LeaderNotReady("The leader is handing over to another node; try again.")
        if self._roster.history.index > self._log.commit_index:
            raise MembershipChangeInProgress()

    def _check_quorum_without(self, node_id: int) -> None:
        """The remaining voters must be able to go on."""
        left = self._roster.membership.voters - {node_id}
        if not left:
            raise QuorumAtRisk(f"Node {node_id} is the only one that votes.")
        heard, needed = self._replication.in_contact(left), len(left) // 2 + 1
        if heard < needed:
            raise QuorumAtRisk(
                f"Without node {node_id}, {len(left)} nodes vote, and {needed} must be connected to the leader: "
                f"{heard} are."
            )

    def _promote_learner(self) -> None:
        """Lets a learner vote that has caught up and is there."""
        membership = self._roster.membership
        if not membership.learners or not self.is_settled:
            return
        for learner in sorted(membership.learners):
            has_caught_up = (
                self._replication.progress[learner].mode is Mode.REPLICATE
                and self._consensus.match_index[learner] + CAUGHT_UP_ENTRIES >= self._log.last_index
                and self._replication.in_contact([learner])
            )
            grown = membership.with_voter(learner)
            if has_caught_up and self._replication.in_contact(grown.voters) >= grown.quorum:
                logger.info("learner has caught up, it votes from now on", extra={"peer": learner})
                self._change(grown)
                return

    def _change(self, membership: Membership) -> int:
        """Puts the membership into the log, where it counts at once."""
        self._consensus.append(self._journal.stamp(MEMBERSHIP, command_pb2.Entry(membership=membership.pack())))
        return self._roster.history.index

    def on_committed(self) -> None:
        due = [asked for asked, (index, _) in self._on_committed.items() if index <= self._log.commit_index]
        for asked in due:
            _, answer = self._on_committed.pop(asked)
            answer(self._log.commit_index)

    def on_leadership_lost(self) -> None:
        # The askers turn to the next leader.
        self._on_committed.clear()
