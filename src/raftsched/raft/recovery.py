"""Lets a node with a new (empty) disk rejoin safely, although it has forgotten its votes and acknowledgements.

The lost disk may have held a vote or an acknowledgement from any term. Until the node has recovered, it counts towards
no quorum. It accepts entries from any leader. But it acknowledges only entries that are more than CAUGHT_UP_ENTRIES
below the commit index, which lets it catch up without helping to commit anything. That restriction ends when one of two
events shows that the forgotten votes and acknowledgements no longer matter:

* Every other member has reported its term since this process started. Then no election or leader is unknown.
* The other voters have committed, without this node, a *barrier entry*: a no-op command that this process sent to the
  leader. A majority has that entry, and so refuses both an earlier leader and any candidate that this node voted for
  before it lost its disk, since that candidate's log lacks the entry.

The terms of a mere majority would not suffice: that candidate may be among the members that have not responded, and
collect more votes later. The query for the terms is a vote request that nobody grants.
"""

import logging
import math

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.raft import guards
from raftsched.raft.bootstrap import Bootstrap
from raftsched.raft.progress import CAUGHT_UP_ENTRIES, RECOVERED
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)

# The interval between term queries to a member that has not responded.
QUERY_EVERY_S = 0.1
# No real term or worker session id is this large, so a message can use such a number without matching a real one.
UNUSED = 1 << 63


class Recovery:
    """The recovery of this node, on the core thread. It has three stages, which it reports in every AppendReply:

    * ASKING: `waits_for` is not empty, so the node does not know the current term.
    * FILLING: it knows the term, but its log lacks committed entries.
    * RECOVERED: its log has held all committed entries, which the flag `RaftLog.joined` records.

    Invariant: while it is ASKING, the node does not campaign, and acknowledges no entry within CAUGHT_UP_ENTRIES of the
    commit index or beyond it.

    Only `joined` is persisted. A node that restarts before it has recovered starts over, with a new random number in
    its term query and its barrier.
    """

    def __init__(self, shared: Shared) -> None:
        self._config, self._log = shared.config, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._bootstrap = Bootstrap(shared)
        number = UNUSED + next(shared.request_numbers)
        # The term query is a pre-vote request, because the reply carries the voter's term and echoes `for_term`. The
        # huge `last_term` makes this node's log look up to date. A voter that sees a candidate with an outdated log
        # would conclude that it must campaign itself, even if its clock is not trusted (elections.py).
        self._term_query = peer_pb2.VoteRequest(pre_vote=True, for_term=number, last_term=UNUSED)
        # The members that have responded to this process's term query, and this node itself.
        self._responded = {self._config.node_id}
        # The barrier command closes a worker session that does not exist, which changes nothing.
        self._barrier = command_pb2.Command(close_session={"session": number}).SerializeToString()
        # Whether the next poll is to send the barrier to the leader, and whether this process has applied its barrier.
        self._wants_barrier = self._has_barrier = False
        # The monotonic times of the next term query, and of the one warning about missing members.
        self._query_at_s = -math.inf
        self._warn_at_s = shared.clock.monotonic() + self._config.leader_fallback_ms / 1000

    @property
    def waits_for(self) -> frozenset[int]:
        """The members that have yet to report their term. Empty once this node knows the current term."""
        if self._log.joined:
            return frozenset()
        return guards.missing_responses(
            self._roster.electors(self._log), self._responded, has_barrier=self._has_barrier
        )

    @property
    def stage(self) -> peer_pb2.RecoveryStage:
        if self._log.joined:
            return RECOVERED
        return peer_pb2.RECOVERY_STAGE_ASKING if self.waits_for else peer_pb2.RECOVERY_STAGE_FILLING

    @property
    def may_campaign(self) -> bool:
        return self._log.joined or not (self.waits_for or self._bootstrap.must_wait())

    def may_acknowledge(self, match_index: int, commit_index: int) -> bool:
        """Whether this node may acknowledge entries up to `match_index`, given the leader's `commit_index`.

        Sets `joined`, which ends the recovery, once the node knows the term and has all committed entries.
        """
        log = self._log
        if log.joined:
            return True
        if self.waits_for:
            # The node does not acknowledge entries within CAUGHT_UP_ENTRIES of the commit index, because the leader
            # promotes a learner that has acknowledged that much. Once a voter, this node could be needed
            # to commit its own barrier entry, which it may not acknowledge.
            is_close = match_index + CAUGHT_UP_ENTRIES >= commit_index
            # The node notices its barrier only by applying that entry. So the barrier is sent only once the node is
            # that close to the commit index, when the barrier can no longer arrive inside a snapshot. While the node
            # stays close, it sends further barriers. Each advances the commit index, until the node is far enough
            # behind to acknowledge again, after which the leader sends it more entries.
            self._wants_barrier |= is_close
            return not is_close
        # The leader's commit index may be outdated early in its term. But an entry of the leader's own term comes after
        # all entries that earlier terms have committed, so a log that has one misses none of them.
        if match_index >= commit_index and log.term_at(match_index) == log.term:
            log.set_joined()
        return True

    @property
    def due_s(self) -> float:
        return self._query_at_s if self.waits_for else math.inf

    def poll(self, now_s: float) -> None:
        """Sends the term queries and the barrier when they are due.

        Raises the InvalidField of `Bootstrap.check`.
        """
        self._bootstrap.check()
        if now_s < self.due_s:
            return
        self._query_at_s, missing = now_s + QUERY_EVERY_S, sorted(self.waits_for)
        for peer in missing:
            self._wire.post_body(peer, vote_request=self._term_query)
        if self._wants_barrier and (leader := self._consensus.leader_id) is not None:
            self._wants_barrier = False
            self._wire.post_body(leader, forward=peer_pb2.Forward(commands=[self._barrier], ops=[1]))
        if now_s >= self._warn_at_s:
            self._warn_at_s = math.inf
            logger.warning("waiting for every member: this node is new or has lost its log", extra={"missing": missing})

    def check_leader(self, commit_index: int) -> None:
        """Raises InvalidField if this node's restored state is no part of the leader's history."""
        self._bootstrap.check_restore(commit_index)

    def is_term_reply(self, reply: peer_pb2.VoteReply) -> bool:
        return reply.for_term == self._term_query.for_term

    def on_term_reply(self, peer: int, term: int) -> None:
        if term > self._consensus.term:
            self._consensus.learn_term(peer, term)
        self._responded.add(peer)

    def on_applied(self, entry: bytes) -> None:
        if not self._log.joined and self._barrier in entry:
            self._has_barrier = True
