"""A node with a new disk finds out what its old disk may have promised, and counts for nothing until then.

The old disk may have held a vote or a confirmation of any term. The node takes entries from any leader, but confirms
only entries well below the commit index, until one of two things shows that no such promise matters any more:

* Every other member has told its term since this process began. No election or leadership is unknown then.
* The others have committed, without this node, a mark that this process has sent to the leader. A majority holds that
  entry, and so refuses both an earlier leader and a candidate with the old disk's vote.

Terms from a mere majority would not do: that candidate may be among the silent members, and ask for more votes later.
The questions and the mark are messages that every release knows.
"""

import logging
import math

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.raft import guards
from raftsched.raft.founding import Founding
from raftsched.raft.progress import CAUGHT_UP_ENTRIES, RECOVERED
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)

ASK_EVERY_S = 0.1
# No term and no worker's session has a number as large.
UNUSED = 1 << 63


class Recovery:
    """Nothing here is stored: a node that restarts before it has recovered asks again."""

    def __init__(self, shared: Shared) -> None:
        self._config, self._log = shared.config, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._founding = Founding(shared)
        number = UNUSED + next(shared.questions)
        # The answer to a pre-vote tells the term and repeats `for_term`. With this `last_term` the asker lacks nothing,
        # so no node thinks that it must lead in its place.
        self._question = peer_pb2.VoteRequest(pre_vote=True, for_term=number, last_term=UNUSED)
        self._answered = {self._config.node_id}
        # Closing a session that does not exist changes nothing.
        self._mark = command_pb2.Command(close_session={"session": number}).SerializeToString()
        self._wants_mark = self._has_mark = False
        self._ask_at_s = -math.inf
        self._warn_at_s = shared.clock.monotonic() + self._config.leader_fallback_ms / 1000

    @property
    def waits_for(self) -> frozenset[int]:
        """The members whose answers this node lacks. Empty once it knows the term."""
        if self._log.joined:
            return frozenset()
        return guards.missing_answers(self._roster.electors(self._log), self._answered, has_mark=self._has_mark)

    @property
    def stage(self) -> peer_pb2.RecoveryStage:
        if self._log.joined:
            return RECOVERED
        return peer_pb2.RECOVERY_STAGE_ASKING if self.waits_for else peer_pb2.RECOVERY_STAGE_FILLING

    @property
    def may_stand(self) -> bool:
        return self._log.joined or not (self.waits_for or self._founding.must_wait())

    def may_confirm(self, match_index: int, commit_index: int) -> bool:
        """Whether the leader may hear that the logs agree up to `match_index`. The recovery ends here."""
        log = self._log
        if log.joined:
            return True
        if self.waits_for:
            # A leader of an earlier release would promote a learner that is so close, and then need it for the mark.
            is_close = match_index + CAUGHT_UP_ENTRIES >= commit_index
            # An earlier mark might end up in a snapshot, unseen. Marks also move the commit index on, until this node
            # may answer again and gets the entries that it still lacks.
            self._wants_mark |= is_close
            return not is_close
        # An entry of the leader's own term follows all that earlier terms have committed.
        if match_index >= commit_index and log.term_at(match_index) == log.term:
            log.set_joined()
        return True

    @property
    def due_s(self) -> float:
        return self._ask_at_s if self.waits_for else math.inf

    def step(self, now_s: float) -> None:
        self._founding.check()
        if now_s < self.due_s:
            return
        self._ask_at_s, missing = now_s + ASK_EVERY_S, sorted(self.waits_for)
        for peer in missing:
            self._wire.tell(peer, vote_request=self._question)
        if self._wants_mark and (leader := self._consensus.leader_id) is not None:
            self._wants_mark = False
            self._wire.tell(leader, forward=peer_pb2.Forward(commands=[self._mark], ops=[1]))
        if now_s >= self._warn_at_s:
            self._warn_at_s = math.inf
            logger.warning("waiting for every member: this node is new or has lost its log", extra={"missing": missing})

    def is_answer(self, reply: peer_pb2.VoteReply) -> bool:
        return reply.for_term == self._question.for_term

    def on_answer(self, peer: int, term: int) -> None:
        if term > self._consensus.term:
            self._consensus.learn_term(peer, term)
        self._answered.add(peer)

    def on_applied(self, entry: bytes) -> None:
        if not self._log.joined and self._mark in entry:
            self._has_mark = True
