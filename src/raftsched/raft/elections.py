"""Runs elections: a pre-vote, and then pysyncobj's own election.

The library has no pre-vote, so that phase is implemented here. For the real election, this module passes vote requests
and votes to the library after the functions in guards.py have filtered them. `Replica` calls it on the core thread, for
election messages and timeouts.
"""

import logging
import math
import random
from collections.abc import Callable, Set
from functools import partial

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards, wire
from raftsched.raft.apply_lag import ApplyLag
from raftsched.raft.recovery import Recovery
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class Elections:
    """The candidate's and the voter's side of an election.

    A node has *joined* once its log has held all committed entries (`RaftLog.joined`). A node that has not joined may
    have lost its disk, so its vote counts only if every member agrees (`guards.trusted_votes`).

    An election *favours* current nodes for its first two timeouts: a node with a backlog (apply_lag.py) does not
    campaign, and a current node refuses the pre-vote of a lagging peer. After that any node may win, so that a cluster
    without a current candidate gets a leader too. Neither rule affects safety, because both only withhold a pre-vote.

    Invariant: `_pre_votes` is empty unless a pre-vote is in progress. A role change or a message from a leader ends it.

    Invariant: `_counted` is a subset of the keys of `_votes`, so the library receives each vote of an election once.
    """

    def __init__(
        self, shared: Shared, recovery: Recovery, lag: ApplyLag, rng: random.Random, needs_snapshot: Callable[[], bool]
    ) -> None:
        self._config, self._clock, self._log = shared.config, shared.clock, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._recovery, self._lag, self._rng, self._needs_snapshot = recovery, lag, rng, needs_snapshot
        # `_request_number` identifies this node's latest pre-vote or vote request. Replies to earlier requests are
        # ignored.
        self._request_numbers, self._request_number = shared.request_numbers, 0
        # The nodes that have granted the current pre-vote, and (in `_votes`) those that have voted for this node in its
        # latest real election. The value is whether the node has joined.
        self._pre_votes: dict[int, bool] = {}
        self._votes: dict[int, bool] = {}
        # The voters whose votes have been passed to the library in the latest election.
        self._counted: set[int] = set()
        # The members that did not grant the previous pre-vote, if it had a majority but had to be unanimous. It has no
        # meaning while `_pre_votes` is empty.
        self._missing: frozenset[int] = frozenset()
        # Whether this process has warned that an election waits for every member. It warns only once.
        self._has_logged_missing_members = False
        # The engine sets these two through `Replica`. `may_lead` is false while this machine's clock is not trusted.
        # With `may_lead_as_last_resort`, the node campaigns even then, if `_saw_outdated_candidate`.
        self.may_lead = True
        self.may_lead_as_last_resort = False
        # Whether a candidate with a log behind this node's has asked for a vote, since the last election timeout and
        # while no leader is known. This node refuses that vote, so it may be the only node that can win an election.
        self._saw_outdated_candidate = False
        # The peers to which this node's link loses packets; the engine sets it through `Replica`.
        self.lossy_peers: Set[int] = frozenset()
        # Until this monotonic time the node does not campaign, because it has handed the leadership to better nodes.
        self.abstains_until_s = -math.inf
        # The monotonic times of the last message from a leader, and of the last loss of the connection to a leader.
        self.leader_contact_s = self._leader_lost_s = -math.inf
        # The monotonic time until which current nodes are favoured. It is infinite until this node misses a leader.
        self._favours_until_s = math.inf
        # What this node does as soon as it has applied its backlog.
        self.deferred: Callable[[], None] | None = None

    # --- contact with the leader --------------------------------------------------------------------------------------

    def on_leader_contact(self, peer: int, term: int) -> None:
        """Records a message from `peer`, the leader of `term`, before the library receives it.

        `term` is at least this node's term.
        """
        if term == self._consensus.term and self._consensus.leader_id not in (None, peer):
            raise ImpossibleState(f"nodes {self._consensus.leader_id} and {peer} both lead term {term}")
        self.leader_contact_s = self._clock.monotonic()
        self._roster.is_refused, self.abstains_until_s = False, -math.inf
        self._pre_votes.clear()
        self._favours_until_s = math.inf

    def on_role_changed(self) -> None:
        self._pre_votes.clear()
        self._saw_outdated_candidate = self._saw_outdated_candidate and self._consensus.leader_id is None
        if self._consensus.is_leader:
            self._favours_until_s = math.inf

    def on_disconnected(self, peer: int) -> None:
        """Shortens the election timeout if `peer` is the leader, whose process may have died.

        If only this one connection broke, the other nodes still have a leader and refuse the pre-vote.
        """
        if peer == self._consensus.leader_id:
            self._leader_lost_s = self._clock.monotonic()
            self._hasten()

    def on_connected(self) -> None:
        """Soon repeats a pre-vote that is in progress, because it could not reach the peer that has connected."""
        if self._pre_votes:
            self._hasten()

    def _hasten(self, after_s: float = 0.0) -> None:
        wait_s = after_s + self._rng.random() * self._config.leader_lost_max_ms / 1000
        self._consensus.hasten_election(self._clock.monotonic() + wait_s)

    def _has_live_leader(self) -> bool:
        """Whether this node leads, or has had a message from its leader within the minimum election timeout.

        A message from before the connection to the leader broke does not count. Nor does any on a link that loses
        packets, since being heard now and then is not enough to commit entries.
        """
        alive_since_s = self._clock.monotonic() - self._config.election_timeout_min_ms / 1000
        is_recent = self.leader_contact_s > max(alive_since_s, self._leader_lost_s)
        leader = self._consensus.leader_id
        return self._consensus.is_leader or (leader is not None and is_recent and leader not in self.lossy_peers)

    def _favour_current_nodes(self, at_most_s: float = math.inf) -> float:
        """Begins or shortens the time in which current nodes are favoured, and returns the seconds that remain."""
        now_s, whole_s = self._clock.monotonic(), 2 * self._config.election_timeout_max_ms / 1000
        self._favours_until_s = min(self._favours_until_s, now_s + min(at_most_s, whole_s))
        return max(0.0, self._favours_until_s - now_s)

    # --- the candidate ------------------------------------------------------------------------------------------------

    @property
    def waits_for(self) -> frozenset[int]:
        """The disconnected members that keep this node from a unanimous election. Only the status reads it."""
        return self._missing - self._wire.connected if self._pre_votes else frozenset()

    def on_timeout(self) -> None:
        """Handles an election timeout: starts a pre-vote if this node may become the leader."""
        self._consensus.restart_election_timer()
        may_campaign = self.may_lead or (self.may_lead_as_last_resort and self._saw_outdated_candidate)
        self._saw_outdated_candidate = False
        if may_campaign and self._can_lead():
            self._consensus.forget_leader("election timeout")
            if not self._recovery.may_campaign or self._clock.monotonic() < self.abstains_until_s:
                return
            if (left_s := self._favour_current_nodes()) and self._lag.has_backlog:
                self.deferred = partial(self._time_out_if_leaderless, self._consensus.term)
                self._hasten(left_s)
            else:
                self.deferred = None
                self._begin_pre_vote()

    def _time_out_if_leaderless(self, term: int) -> None:
        if self._consensus.leader_id is None and term == self._consensus.term:
            self.on_timeout()

    def on_timeout_now(self, peer: int, term: int) -> None:
        """Handles the leader's request to take over: starts an election at once, without a pre-vote.

        A node with a backlog applies that first. The leader repeats its request with each heartbeat, until it gives up.
        """
        if self._lag.has_backlog:
            expires_s = self._clock.monotonic() + self._config.heartbeat_ms / 1000
            self.deferred = partial(self._take_over_unless_outdated, peer, term, expires_s)
        elif self.may_lead and self._can_lead() and self._recovery.may_campaign:
            self._consensus.receive(peer, wire.timeout_now(term))
            if self._consensus.has_accepted_timeout_now():
                logger.info("taking over leadership on request", extra={"term": term, "leader": peer})
                self._campaign(transfer=True)

    def _take_over_unless_outdated(self, peer: int, term: int, expires_s: float) -> None:
        if term == self._consensus.term and self._clock.monotonic() < expires_s:
            self.on_timeout_now(peer, term)

    def resume_deferred(self) -> None:
        if self.deferred is not None and not self._lag.has_backlog:
            resume, self.deferred = self.deferred, None
            resume()

    def _can_lead(self) -> bool:
        return self._roster.is_voter and not self._needs_snapshot() and not self._consensus.is_leader

    def _begin_pre_vote(self) -> None:
        """Asks the members whether they would vote for this node.

        This keeps a partitioned node from raising its term.
        """
        missing = self._roster.electors(self._log).difference(self._pre_votes)
        self._missing = missing if self._needs_every_member() else frozenset()
        self._pre_votes = {}
        self._broadcast(self._request(self._consensus.term + 1, pre_vote=True))
        self._count_pre_vote(self._config.node_id, self._log.joined)

    def _count_pre_vote(self, node: int, has_joined: bool) -> None:
        self._pre_votes[node] = has_joined
        if len(self._trusted(self._pre_votes)) >= self._roster.membership.quorum:
            self._campaign()
        elif self._needs_every_member() and not self._has_logged_missing_members:
            self._has_logged_missing_members = True
            logger.warning(
                "waiting for every member: some that are here have never joined the cluster, or lost their log",
                extra={"not_joined": sorted(node for node, joined in self._pre_votes.items() if not joined)},
            )

    def _needs_every_member(self) -> bool:
        """Whether the pre-vote is not unanimous yet, and has a majority only if nodes that have not joined count."""
        membership, votes = self._roster.membership, self._pre_votes
        return len(self._trusted(votes)) < membership.quorum <= len(votes.keys() & membership.voters)

    def _campaign(self, *, transfer: bool = False) -> None:
        # The library produces no request for a sole voter, so one is built here. If that voter has lost its disk, its
        # own vote counts only once its learners agree too (`guards.trusted_votes`).
        request = self._consensus.campaign() or self._request(self._consensus.term, pre_vote=False)
        request.transfer = transfer
        self._broadcast(request)
        self._votes, self._counted = {}, set()
        self._count_vote(self._config.node_id, self._log.joined)

    def _count_vote(self, node: int, has_joined: bool) -> None:
        self._votes[node] = has_joined
        for voter in sorted(guards.uncounted_votes(self._trusted(self._votes), self._counted)):
            self._counted.add(voter)
            self._consensus.receive(voter, wire.response_vote(self._consensus.term))

    def _trusted(self, votes: dict[int, bool]) -> Set[int]:
        """Returns the voters whose votes count towards the quorum."""
        return guards.trusted_votes(votes, self._roster.electors(self._log)) & self._roster.membership.voters

    def _request(self, term: int, *, pre_vote: bool) -> peer_pb2.VoteRequest:
        last_index, last_term = self._log.last_index, self._log.last_term
        return peer_pb2.VoteRequest(pre_vote=pre_vote, for_term=term, last_index=last_index, last_term=last_term)

    def _broadcast(self, request: peer_pb2.VoteRequest) -> None:
        request.question = self._request_number = next(self._request_numbers)
        for peer in sorted(self._roster.electors(self._log) - {self._config.node_id}):
            self._wire.post_body_when_durable(peer, vote_request=request)

    def on_vote_reply(self, peer: int, reply: peer_pb2.VoteReply) -> None:
        membership, term = self._roster.membership, self._consensus.term
        # A learner's reply matters only for the unanimous vote that a node with a lost disk needs. It counts as
        # agreement even if the learner refuses because its log is longer: a node that was never promoted has been in no
        # quorum, so no committed entry depends on its log.
        agrees = reply.granted or (reply.is_learner and peer in membership.learners)
        if (
            not agrees
            or peer not in self._roster.electors(self._log)
            or reply.question not in (0, self._request_number)
        ):
            return
        if reply.pre_vote:
            if reply.for_term == term + 1 and self._pre_votes:
                self._count_pre_vote(peer, reply.joined)
        elif self._consensus.is_candidate and reply.for_term == term:
            self._count_vote(peer, reply.joined)

    # --- the voter ----------------------------------------------------------------------------------------------------

    def on_vote_request(self, peer: int, request: peer_pb2.VoteRequest) -> None:
        """Responds to a pre-vote or vote request.

        Unlike the library, this sends refusals too, because they carry this node's term to the candidate.
        """
        reply = peer_pb2.VoteReply(pre_vote=request.pre_vote, for_term=request.for_term, joined=self._log.joined)
        reply.question = request.question
        if not guards.disturbs_leader(request, has_live_leader=self._has_live_leader()):
            reply.is_learner = self._config.node_id in self._roster.membership.learners
            is_new = request.for_term > self._consensus.term
            is_behind = (request.last_term, request.last_index) < (self._log.last_term, self._log.last_index)
            self._saw_outdated_candidate |= is_new and is_behind
            if is_new and is_behind and self._lag.has_backlog:
                # This node may be the only one that can win. It waits only until the others' timers have expired too.
                spread_ms = self._config.election_timeout_max_ms - self._config.election_timeout_min_ms
                self._hasten(self._favour_current_nodes(spread_ms / 1000))
            if request.pre_vote:
                reply.granted = is_new and not is_behind and not self._is_better_than(peer, request)
            elif self._consensus.vote(peer, wire.request_vote(request.for_term, request.last_index, request.last_term)):
                reply.granted = True
                logger.info("voted", extra={"term": request.for_term, "candidate": peer})
        self._wire.post_body_when_durable(peer, vote_reply=reply)

    def _is_better_than(self, peer: int, request: peer_pb2.VoteRequest) -> bool:
        """Whether the candidate lags, and this node could win in its place.

        The candidate may not know of its backlog, if it has lost its commit index, or may run an earlier release.
        """
        return (
            peer in self._lag.lagging
            and (request.last_term, request.last_index) == (self._log.last_term, self._log.last_index)
            and self.may_lead
            and self._can_lead()
            and self._favour_current_nodes() > 0
        )
