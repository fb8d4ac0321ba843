"""Carries pysyncobj's entries and answers between nodes, through the guards and at a pace that followers can keep."""

import logging
import math
from collections.abc import Collection

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.raft import guards, wire
from raftsched.raft.log_records import checksum
from raftsched.raft.progress import Mode, Progress
from raftsched.raft.recovery import Recovery
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)

HEARD_FROM_LEADER = "heard from the leader"


class Replication:
    def __init__(self, shared: Shared, recovery: Recovery) -> None:
        self._config, self._clock, self._log = shared.config, shared.clock, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._next, self._match = shared.consensus.next_index, shared.consensus.match_index
        self._recovery = recovery
        # Empty unless this node leads.
        self.progress: dict[int, Progress] = {}
        # The time to tell followers of a new commit index that no other message has carried.
        self.notice_at_s = math.inf
        # Counts the times this leader has asked whether it still leads, for the read barrier.
        self.round = 0

    def follow_members(self) -> set[int]:
        """Follows a change of role or members. Returns the peers that this node no longer sends to."""
        peers = self._roster.peers if self._consensus.is_leader else ()
        gone = self.progress.keys() - peers
        for peer in gone:
            del self.progress[peer]
        for peer in peers:
            self.progress.setdefault(peer, Progress(self._clock.monotonic()))
        if not self._consensus.is_leader:
            self.round, self.notice_at_s = 0, math.inf
        return gone

    # --- 1. the leader sends ----------------------------------------------------------------------------------------

    def send(self, now_s: float) -> None:
        is_heartbeat, is_notice = self._consensus.take_heartbeat(), now_s >= self.notice_at_s
        if is_notice:
            self.notice_at_s = math.inf
        log = self._log
        last, commit_index, base = log.last_index, log.commit_index, log.base_index
        for peer, progress in self.progress.items():
            if peer not in self._wire.connected or (self._next[peer] <= last and self._fill_window(peer, progress)):
                continue
            is_left_behind = self._next[peer] <= base and progress.mode is not Mode.SNAPSHOT
            if is_heartbeat or is_left_behind or progress.told_round < self.round:
                self._send_one(peer, progress)
            elif progress.wants_notice(commit_index, is_due=is_notice) and commit_index < self._next[peer]:
                self._send_one(peer, progress, notice=True)
        if self.notice_at_s < math.inf and all(one.told_commit >= commit_index for one in self.progress.values()):
            self.notice_at_s = math.inf

    def _fill_window(self, peer: int, progress: Progress) -> bool:
        """Returns whether the window had room. The answers make room for more."""
        up_to = min(self._log.last_index, self._next[peer] + self._config.append_max_entries - 1)
        had_room = False
        while self._next[peer] <= up_to and progress.may_send(self._config.append_window_bytes):
            self._send_one(peer, progress, up_to)
            had_room = True
        return had_room

    def _send_one(self, peer: int, progress: Progress, up_to: int = 0, *, notice: bool = False) -> None:
        first = self._next[peer]
        message = self._consensus.message_for(peer, up_to)
        append = message.append
        append.round, append.notice = self.round, notice
        # Otherwise a leader without a quorum steps down, and its followers notice that.
        append.lacks_quorum = not all(one.counts for one in self.progress.values()) and not self.has_quorum
        if self._wire.post(peer, message):
            progress.told(append, self._clock.monotonic())
        elif append.entries:
            # The answer to the next heartbeat ends this probe.
            progress.probe()
        if append.entries:
            progress.sent(self._next[peer] - 1, sum(len(entry.command) for entry in append.entries))
            if progress.mode is Mode.PROBE:
                # Heartbeats ask about the same place until an answer comes.
                self._next[peer] = first

    def forget_in_flight(self, peer: int) -> None:
        """The connection has changed, so unconfirmed messages may be lost."""
        if (progress := self.progress.get(peer)) is not None:
            progress.probe()
            # A peer that has never answered may lack little. Going back to index 1 would cost it a snapshot.
            match = self._match[peer]
            self._next[peer] = match + 1 if match else max(self._log.first_index, self._log.last_index)

    # --- 2. a follower answers --------------------------------------------------------------------------------------

    def on_append(self, peer: int, term: int, append: peer_pb2.AppendEntries) -> None:
        """Hands the library a message of the current leader, or of a later one."""
        log = self._log
        if (message := self._news_in(peer, term, append)) is None:
            return
        answer = self._consensus.receive(peer, message, HEARD_FROM_LEADER)
        if answer is None:
            raise ImpossibleState(f"pysyncobj did not answer the leader of term {term}")
        reply = answer.append_reply
        prev = reply.prev_index = append.prev_index
        if reply.success:
            reply.match_index = min(reply.match_index, prev + len(append.entries))
            if not self._recovery.may_confirm(reply.match_index, append.commit_index) or append.notice:
                return
        elif prev <= log.commit_index:
            raise ImpossibleState(f"the leader's entry {prev} differs from the one committed here")
        elif prev <= log.last_index:
            reply.hint_index = guards.conflict_hint(reply.hint_index, log.commit_index)
        self._answer(peer, append, answer)

    def _news_in(self, peer: int, term: int, append: peer_pb2.AppendEntries) -> wire.Message | None:
        """The message for the library, without the entries that the log has. None if it was damaged on its way."""
        log = self._log
        known = guards.known_entries(log, append)
        prev, prev_term = append.prev_index + known, append.entries[known - 1].term if known else append.prev_term
        entries = []
        for index, entry in enumerate(append.entries[known:], prev + 1):
            command = entry.command
            if checksum(index, entry.term, command) != entry.checksum:
                logger.error("entry was damaged on its way", extra={"peer": peer, "index": index})
                return None
            entries.append((command, index, entry.term, entry.checksum))
        if prev < log.base_index:
            # Compacted entries are committed, so the leader has the same ones.
            prev, prev_term = log.base_index, log.base_term
        return wire.append_entries(term, prev, prev_term, entries, guards.verified_commit(append))

    def refuse(self, peer: int, append: peer_pb2.AppendEntries, *, needs_snapshot: bool = False) -> None:
        """The refusal names no entry: a deposed leader may lead again by then, and take it for a fresh answer."""
        reply = peer_pb2.AppendReply(needs_snapshot=needs_snapshot)
        self._answer(peer, append, peer_pb2.PeerMessage(term=self._consensus.term, append_reply=reply))

    def _answer(self, peer: int, append: peer_pb2.AppendEntries, answer: peer_pb2.PeerMessage) -> None:
        reply = answer.append_reply
        # A new disk may have a deposed leader's entries where the old disk had confirmed others. They must not hide
        # that loss from the leader.
        reply.last_index = self._log.last_index if self._log.joined else self._log.commit_index
        reply.recovery = self._recovery.stage
        reply.round = guards.counted_round(reply, append.round)
        self._wire.post_when_durable(peer, answer)

    # --- 3. the leader takes the answer, and its next tick commits --------------------------------------------------

    def on_append_reply(self, peer: int, reply: peer_pb2.AppendReply) -> None:
        progress = self.progress[peer]
        progress.recovery = reply.recovery
        progress.answered_round = max(progress.answered_round, guards.counted_round(reply, reply.round))
        if progress.mode is Mode.SNAPSHOT:
            self.hear(peer, wire.next_node_idx())
        elif reply.needs_snapshot:
            # No log reaches back to index 0, so the library turns to its serializer.
            self._match[peer] = 0
            self._start_over(peer, 0)
        elif reply.success:
            before, match = self._next[peer], min(reply.match_index, self._log.last_index)
            self.hear(peer, wire.next_node_idx(match + 1, success=True))
            self._next[peer] = guards.next_after_success(before, self._next[peer])
            progress.accepted(match)
        else:
            self._on_refusal(peer, progress, reply)

    def _on_refusal(self, peer: int, progress: Progress, reply: peer_pb2.AppendReply) -> None:
        probed = self._next[peer] - 1 if progress.mode is Mode.PROBE else None
        if guards.has_lost_entries(reply, self._match[peer]):
            facts = {"peer": peer, "had": self._match[peer], "has": reply.last_index}
            logger.warning("follower has lost entries that it had on disk", extra=facts)
            self._match[peer] = 0
        elif guards.is_stale_refusal(reply.prev_index, self._match[peer], probed):
            self.hear(peer, wire.next_node_idx())
            return
        # The hint may be the follower's commit index, which can lag behind its confirmations.
        self._start_over(peer, max(min(reply.hint_index, self._log.last_index), self._match[peer]) + 1)

    def on_installed(self, peer: int, index: int) -> None:
        """The peer has installed a snapshot, and goes on with entries."""
        self.hear(peer, wire.next_node_idx(index + 1, success=True))
        self._start_over(peer, self._match[peer] + 1)

    def _start_over(self, peer: int, index: int) -> None:
        self.hear(peer, wire.next_node_idx(index, reset=True))
        self.progress[peer].probe()

    def hear(self, peer: int, answer: wire.Message) -> None:
        """Hands the library a follower's answer."""
        progress, heard_s = self.progress[peer], self._consensus.heard_s
        self._consensus.receive(peer, answer)
        progress.answered_s = heard_s[peer]
        answers_s = (one.answered_s for one in self.progress.values())
        heard_s[peer] = guards.contact_time(progress.recovery, progress.answered_s, answers_s)

    def on_committed(self, now_s: float) -> None:
        self._log.set_joined()
        self.notice_at_s = min(self.notice_at_s, now_s + self._config.commit_notice_ms / 1000)

    # --- the leader's view of its followers -------------------------------------------------------------------------

    def in_contact(self, nodes: Collection[int]) -> int:
        """Counts those of `nodes` that have answered lately, and can confirm entries. The leader counts too."""
        since_s = self._clock.monotonic() - self._config.leader_fallback_ms / 1000
        own, heard_s = self._config.node_id, self._consensus.heard_s
        return sum(node == own or (heard_s[node] > since_s and self.progress[node].counts) for node in nodes)

    @property
    def has_quorum(self) -> bool:
        membership = self._roster.membership
        return self.in_contact(membership.voters) >= membership.quorum

    def confirmed_round(self) -> int:
        """The latest round in which a majority took this node for the leader."""
        membership, own = self._roster.membership, self._config.node_id
        rounds = [self.round if voter == own else self.progress[voter].answered_round for voter in membership.voters]
        return sorted(rounds)[-membership.quorum]
