"""The pre-vote that comes before pysyncobj's election, and the way of votes to and from the library."""

import logging
import math
import random
from collections.abc import Callable, Set

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards, wire
from raftsched.raft.recovery import Recovery
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class Elections:
    def __init__(
        self, shared: Shared, recovery: Recovery, rng: random.Random, needs_snapshot: Callable[[], bool]
    ) -> None:
        self._config, self._clock, self._log = shared.config, shared.clock, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._recovery, self._rng, self._needs_snapshot = recovery, rng, needs_snapshot
        # The number of this node's latest request.
        self._questions, self._question = shared.questions, 0
        # The nodes that agree, each with whether it has joined. There are pre-votes only while this node asks.
        self._pre_votes: dict[int, bool] = {}
        self._votes: dict[int, bool] = {}
        # The votes that the library has been given.
        self._counted: set[int] = set()
        self._has_told_who_is_missing = False
        # See the properties of Replica.
        self.may_lead = True
        self.may_stand_in = False
        # A candidate lacked entries that this node has.
        self._is_missed = False
        # When a leader was last heard, and when the connection to a leader last broke.
        self.leader_heard_s = self._leader_lost_s = -math.inf

    # --- the leader, seen from a follower ---------------------------------------------------------------------------

    def hear_leader(self, peer: int, term: int) -> None:
        """`peer` leads `term`, which is at least this node's. The library gets the message next."""
        if term == self._consensus.term and self._consensus.leader_id not in (None, peer):
            raise ImpossibleState(f"nodes {self._consensus.leader_id} and {peer} both lead term {term}")
        self.leader_heard_s = self._clock.monotonic()
        self._roster.is_refused = False
        self._pre_votes.clear()

    def on_role_changed(self) -> None:
        self._pre_votes.clear()
        self._is_missed = self._is_missed and self._consensus.leader_id is None

    def on_disconnected(self, peer: int) -> None:
        """The leader's process may have ended. If only the connection broke, the others refuse the pre-vote."""
        if peer == self._consensus.leader_id:
            self._leader_lost_s = self._clock.monotonic()
            wait_s = self._rng.random() * self._config.leader_lost_max_ms / 1000
            self._consensus.hasten_election(self._leader_lost_s + wait_s)

    def _hears_leader(self) -> bool:
        alive_since_s = self._clock.monotonic() - self._config.election_timeout_min_ms / 1000
        is_heard = self.leader_heard_s > max(alive_since_s, self._leader_lost_s)
        return self._consensus.is_leader or (self._consensus.leader_id is not None and is_heard)

    # --- the candidate ----------------------------------------------------------------------------------------------

    def on_timeout(self) -> None:
        self._consensus.restart_election_timer()
        may_stand = self.may_lead or (self.may_stand_in and self._is_missed)
        self._is_missed = False
        if may_stand and self._can_lead():
            self._consensus.forget_leader("election timeout")
            if self._recovery.may_stand:
                self._begin_pre_vote()

    def on_timeout_now(self, peer: int, term: int) -> None:
        if self.may_lead and self._can_lead() and self._recovery.may_stand:
            self._consensus.receive(peer, wire.timeout_now(term))
            if self._consensus.is_asked_to_take_over():
                logger.info("taking over leadership on request", extra={"term": term, "leader": peer})
                self._stand(transfer=True)

    def _can_lead(self) -> bool:
        return self._roster.is_voter and not self._needs_snapshot() and not self._consensus.is_leader

    def _begin_pre_vote(self) -> None:
        """Asks whether an election could be won, so that a node that is cut off does not raise its term."""
        self._pre_votes = {}
        self._ask_members(self._request(self._consensus.term + 1, pre_vote=True))
        self._take_pre_vote(self._config.node_id, self._log.joined)

    def _take_pre_vote(self, node: int, has_joined: bool) -> None:
        self._pre_votes[node] = has_joined
        membership = self._roster.membership
        if len(self._trusted(self._pre_votes)) >= membership.quorum:
            self._stand()
        elif len(self._pre_votes.keys() & membership.voters) >= membership.quorum and not self._has_told_who_is_missing:
            self._has_told_who_is_missing = True
            logger.warning(
                "waiting for every member: some that are here have never joined the cluster, or lost their log",
                extra={"not_joined": sorted(node for node, joined in self._pre_votes.items() if not joined)},
            )

    def _stand(self, *, transfer: bool = False) -> None:
        # The library writes no request for a sole voter, whose learners are asked all the same.
        request = self._consensus.stand() or self._request(self._consensus.term, pre_vote=False)
        request.transfer = transfer
        self._ask_members(request)
        self._votes, self._counted = {}, set()
        self._take_vote(self._config.node_id, self._log.joined)

    def _take_vote(self, node: int, has_joined: bool) -> None:
        self._votes[node] = has_joined
        for voter in sorted(guards.uncounted_votes(self._trusted(self._votes), self._counted)):
            self._counted.add(voter)
            self._consensus.receive(voter, wire.response_vote(self._consensus.term))

    def _trusted(self, votes: dict[int, bool]) -> Set[int]:
        return guards.trusted_votes(votes, self._roster.electors(self._log)) & self._roster.membership.voters

    def _request(self, term: int, *, pre_vote: bool) -> peer_pb2.VoteRequest:
        last_index, last_term = self._log.last_index, self._log.last_term
        return peer_pb2.VoteRequest(pre_vote=pre_vote, for_term=term, last_index=last_index, last_term=last_term)

    def _ask_members(self, request: peer_pb2.VoteRequest) -> None:
        request.question = self._question = next(self._questions)
        for peer in sorted(self._roster.electors(self._log) - {self._config.node_id}):
            self._wire.tell_when_durable(peer, vote_request=request)

    def on_vote_reply(self, peer: int, reply: peer_pb2.VoteReply) -> None:
        membership, term = self._roster.membership, self._consensus.term
        # A learner that was never promoted has committed nothing, however long its log is.
        agrees = reply.granted or (reply.is_learner and peer in membership.learners)
        if not agrees or peer not in self._roster.electors(self._log) or reply.question not in (0, self._question):
            return
        if reply.pre_vote:
            if reply.for_term == term + 1 and self._pre_votes:
                self._take_pre_vote(peer, reply.joined)
        elif self._consensus.is_candidate and reply.for_term == term:
            self._take_vote(peer, reply.joined)

    # --- the voter --------------------------------------------------------------------------------------------------

    def on_vote_request(self, peer: int, request: peer_pb2.VoteRequest) -> None:
        """Refusals are sent too, unlike in the library: they tell the candidate this node's term."""
        reply = peer_pb2.VoteReply(pre_vote=request.pre_vote, for_term=request.for_term, joined=self._log.joined)
        reply.question = request.question
        if not guards.disturbs_leader(request, hears_leader=self._hears_leader()):
            reply.is_learner = self._config.node_id in self._roster.membership.learners
            is_new = request.for_term > self._consensus.term
            is_behind = (request.last_term, request.last_index) < (self._log.last_term, self._log.last_index)
            self._is_missed |= is_new and is_behind
            if request.pre_vote:
                reply.granted = is_new and not is_behind
            elif self._consensus.vote(peer, wire.request_vote(request.for_term, request.last_index, request.last_term)):
                reply.granted = True
                logger.info("voted", extra={"term": request.for_term, "candidate": peer})
        self._wire.tell_when_durable(peer, vote_reply=reply)
