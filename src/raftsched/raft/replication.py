"""Log replication: exchanges AppendEntries and their replies between pysyncobj and the peers.

The library decides what each message contains. This module passes the messages through the guards (guards.py), and
applies flow control (progress.py). `Replica` calls it on the core thread, in every `tick` and for every such message.

The leader *probes* a follower while it does not know where their logs match: it sends one message, and waits for the
reply. A *commit notice* is an empty AppendEntries that only announces a new commit index.
"""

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

LEADER_CONTACT = "message from the leader"


class Replication:
    """The leader's and the follower's side of log replication.

    `_next` and `_match` are the library's own dicts of next and match indexes. The library updates them, and this class
    overwrites them where the library would be wrong or slow.

    Invariant: on a leader, `progress` has one item for each other member; elsewhere it is empty. `sync_members`
    restores this after every change of role or membership.

    Invariant: a follower's reply is sent only after the log changes that precede it are on disk.
    """

    def __init__(self, shared: Shared, recovery: Recovery) -> None:
        self._config, self._clock, self._log = shared.config, shared.clock, shared.log
        self._consensus, self._wire, self._roster = shared.consensus, shared.wire, shared.roster
        self._next, self._match = shared.consensus.next_index, shared.consensus.match_index
        self._recovery = recovery
        # The flow control state by peer id. `Forwarding`, `Snapshots` and `LeadershipTransfer` use this dict too.
        self.progress: dict[int, Progress] = {}
        # When to send a commit notice to the followers that no other message has given the new commit index. Infinite:
        # no notice is pending.
        self.notice_at_s = math.inf
        # The number of the leader's latest ReadIndex round: the heartbeat with which it checks, before a linearizable
        # read, that it still leads. Every AppendEntries carries the number. `ReadRounds` increments it, and it restarts
        # at 0 with each leadership.
        self.round = 0

    def sync_members(self) -> set[int]:
        """Updates `progress` after a change of role or membership. Returns the peers that were removed from it."""
        peers = self._roster.peers if self._consensus.is_leader else ()
        gone = self.progress.keys() - peers
        for peer in gone:
            del self.progress[peer]
        for peer in peers:
            self.progress.setdefault(peer, Progress(self._clock.monotonic()))
        if not self._consensus.is_leader:
            self.round, self.notice_at_s = 0, math.inf
        return gone

    # --- 1. the leader sends ------------------------------------------------------------------------------------------

    def send(self, now_s: float) -> None:
        """Sends each connected follower what is due: entries, a heartbeat, a new ReadIndex round or a commit notice."""
        is_heartbeat, is_notice = self._consensus.take_heartbeat(), now_s >= self.notice_at_s
        if is_notice:
            self.notice_at_s = math.inf
        log = self._log
        last, commit_index, base = log.last_index, log.commit_index, log.base_index
        for peer, progress in self.progress.items():
            if peer not in self._wire.connected or (self._next[peer] <= last and self._fill_window(peer, progress)):
                continue
            is_left_behind = self._next[peer] <= base and progress.mode is not Mode.SNAPSHOT
            if is_heartbeat or is_left_behind or progress.sent_round < self.round:
                self._send_one(peer, progress)
            elif progress.wants_notice(commit_index, is_due=is_notice) and commit_index < self._next[peer]:
                self._send_one(peer, progress, notice=True)
        if self.notice_at_s < math.inf and all(one.sent_commit >= commit_index for one in self.progress.values()):
            self.notice_at_s = math.inf

    def _fill_window(self, peer: int, progress: Progress) -> bool:
        """Sends entries until the follower's window is full, and returns whether any message was sent."""
        up_to = min(self._log.last_index, self._next[peer] + self._config.append_max_entries - 1)
        has_sent = False
        while self._next[peer] <= up_to and progress.may_send(self._config.append_window_bytes):
            self._send_one(peer, progress, up_to)
            has_sent = True
        return has_sent

    def _send_one(self, peer: int, progress: Progress, up_to: int = 0, *, notice: bool = False) -> None:
        first = self._next[peer]
        message = self._consensus.message_for(peer, up_to)
        append = message.append
        append.round, append.notice = self.round, notice
        # `lacks_quorum` warns the followers that this leader can commit nothing. It is computed only while a follower
        # recovers from a lost disk or receives a snapshot. In any other case a leader without a quorum steps down,
        # which the followers notice without the flag.
        append.lacks_quorum = not all(one.can_acknowledge for one in self.progress.values()) and not self.has_quorum
        if self._wire.post(peer, message):
            progress.on_message_sent(append, self._clock.monotonic())
        elif append.entries:
            # The send failed, so the leader probes. The reply to the next heartbeat shows where to resume.
            progress.become_probe()
        if append.entries:
            progress.on_entries_sent(self._next[peer] - 1, sum(len(entry.command) for entry in append.entries))
            if progress.mode is Mode.PROBE:
                # Building the message has advanced the peer's next index past these entries. It is set back, so that
                # heartbeats probe the same index until a reply arrives.
                self._next[peer] = first

    def forget_in_flight(self, peer: int) -> None:
        """Returns to probing after a connect or disconnect, because messages in flight may have been lost."""
        if (progress := self.progress.get(peer)) is not None:
            progress.become_probe()
            # Probing normally restarts just after the match index. A peer that has never replied has match index 0, but
            # may lack only a few entries. Restarting at index 1 would send it a needless snapshot, so probing starts at
            # the end of the log.
            match = self._match[peer]
            self._next[peer] = match + 1 if match else max(self._log.first_index, self._log.last_index)

    # --- 2. a follower replies ----------------------------------------------------------------------------------------

    def on_append(self, peer: int, term: int, append: peer_pb2.AppendEntries) -> None:
        """Passes an AppendEntries of the current or a later term to the library, and posts the reply."""
        log = self._log
        if (message := self._strip_known_entries(peer, term, append)) is None:
            return
        response = self._consensus.receive(peer, message, LEADER_CONTACT)
        if response is None:
            raise ImpossibleState(f"pysyncobj did not respond to the leader of term {term}")
        reply = response.append_reply
        prev = reply.prev_index = append.prev_index
        if reply.success:
            reply.match_index = min(reply.match_index, prev + len(append.entries))
            if not self._recovery.may_acknowledge(reply.match_index, append.commit_index) or append.notice:
                return
        elif prev <= log.commit_index:
            raise ImpossibleState(f"the leader's entry {prev} differs from the one committed here")
        elif prev <= log.last_index:
            reply.hint_index = guards.conflict_hint(reply.hint_index, log.commit_index)
        self._reply_to_leader(peer, append, response)

    def _strip_known_entries(self, peer: int, term: int, append: peer_pb2.AppendEntries) -> wire.Message | None:
        """Converts an AppendEntries for the library, without the entries that the log already has.

        Returns None if an entry fails its checksum.
        """
        log = self._log
        known = guards.known_entries(log, append)
        prev, prev_term = append.prev_index + known, append.entries[known - 1].term if known else append.prev_term
        entries = []
        for index, entry in enumerate(append.entries[known:], prev + 1):
            command = entry.command
            if checksum(index, entry.term, command) != entry.checksum:
                logger.error("entry was corrupted in transit", extra={"peer": peer, "index": index})
                return None
            entries.append((command, index, entry.term, entry.checksum))
        if prev < log.base_index:
            # The message's previous entry has been compacted here, so the log's base (its last compacted entry) takes
            # that place. Compacted entries are committed, so they are sure to match the leader's.
            prev, prev_term = log.base_index, log.base_term
        return wire.append_entries(term, prev, prev_term, entries, guards.verified_commit(append))

    def refuse(self, peer: int, append: peer_pb2.AppendEntries, *, needs_snapshot: bool = False) -> None:
        """Refuses an AppendEntries without passing it to the library.

        The refusal leaves `prev_index` at 0, which the recipient treats as outdated. A deposed leader may lead again by
        the time the refusal arrives, and would otherwise mistake it for a reply to a current message.
        """
        reply = peer_pb2.AppendReply(needs_snapshot=needs_snapshot)
        self._reply_to_leader(peer, append, peer_pb2.PeerMessage(term=self._consensus.term, append_reply=reply))

    def _reply_to_leader(self, peer: int, append: peer_pb2.AppendEntries, response: peer_pb2.PeerMessage) -> None:
        reply = response.append_reply
        # The leader detects a lost disk by a `last_index` below the follower's match index. A recovering node's new
        # disk may have a deposed leader's entries up to that index, which would hide the loss. So such a node reports
        # its commit index instead.
        reply.last_index = self._log.last_index if self._log.joined else self._log.commit_index
        reply.recovery = self._recovery.stage
        reply.round = guards.counted_round(reply, append.round)
        self._wire.post_when_durable(peer, response)

    # --- 3. the leader handles the reply, and its next tick commits ---------------------------------------------------

    def on_append_reply(self, peer: int, reply: peer_pb2.AppendReply) -> None:
        progress = self.progress[peer]
        progress.recovery = reply.recovery
        progress.acked_round = max(progress.acked_round, guards.counted_round(reply, reply.round))
        if progress.mode is Mode.SNAPSHOT:
            self.pass_response(peer, wire.next_node_idx())
        elif reply.needs_snapshot:
            # The follower asks for a snapshot. Its next index is set to 0, which is before the start of every log, so
            # the library switches to sending one.
            self._match[peer] = 0
            self._start_over(peer, 0)
        elif reply.success:
            before, match = self._next[peer], min(reply.match_index, self._log.last_index)
            self.pass_response(peer, wire.next_node_idx(match + 1, success=True))
            self._next[peer] = guards.next_after_success(before, self._next[peer])
            progress.on_accepted(match)
        else:
            self._on_refusal(peer, progress, reply)

    def _on_refusal(self, peer: int, progress: Progress, reply: peer_pb2.AppendReply) -> None:
        probed = self._next[peer] - 1 if progress.mode is Mode.PROBE else None
        if guards.has_lost_entries(reply, self._match[peer]):
            facts = {"peer": peer, "had": self._match[peer], "has": reply.last_index}
            logger.warning("follower has lost entries that it had on disk", extra=facts)
            self._match[peer] = 0
        elif guards.is_stale_refusal(reply.prev_index, self._match[peer], probed):
            self.pass_response(peer, wire.next_node_idx())
            return
        # The leader resumes after `hint_index`, the follower's guess at where the two logs agree, but never resends
        # entries up to the match index. The guess may be the follower's commit index, which can be lower than that.
        self._start_over(peer, max(min(reply.hint_index, self._log.last_index), self._match[peer]) + 1)

    def on_installed(self, peer: int, index: int) -> None:
        """Resumes replication to a peer that has installed a snapshot up to `index`."""
        self.pass_response(peer, wire.next_node_idx(index + 1, success=True))
        self._start_over(peer, self._match[peer] + 1)

    def _start_over(self, peer: int, index: int) -> None:
        """Sets the peer's next index to `index`, and probes from there."""
        self.pass_response(peer, wire.next_node_idx(index, reset=True))
        self.progress[peer].become_probe()

    def pass_response(self, peer: int, response: wire.Message) -> None:
        """Passes a follower's response to the library, and corrects the library's time of last contact."""
        progress, last_contact_s = self.progress[peer], self._consensus.last_contact_s
        self._consensus.receive(peer, response)
        progress.responded_s = last_contact_s[peer]
        responses_s = (one.responded_s for one in self.progress.values())
        last_contact_s[peer] = guards.contact_time(progress.recovery, progress.responded_s, responses_s)

    def on_committed(self, now_s: float) -> None:
        """Schedules a commit notice, after this leader has committed an entry.

        Its log then has all committed entries, so any recovery from an empty disk is over (`RaftLog.joined`).
        """
        self._log.set_joined()
        self.notice_at_s = min(self.notice_at_s, now_s + self._config.commit_notice_ms / 1000)

    # --- the leader's view of its followers ---------------------------------------------------------------------------

    def in_contact(self, nodes: Collection[int]) -> int:
        """Counts those of `nodes` that have responded within `leader_fallback_ms` and can acknowledge entries.

        The leader itself always counts, if it is among `nodes`.
        """
        since_s = self._clock.monotonic() - self._config.leader_fallback_ms / 1000
        own, last_contact_s = self._config.node_id, self._consensus.last_contact_s
        return sum(
            node == own or (last_contact_s[node] > since_s and self.progress[node].can_acknowledge) for node in nodes
        )

    @property
    def has_quorum(self) -> bool:
        membership = self._roster.membership
        return self.in_contact(membership.voters) >= membership.quorum

    def confirmed_round(self) -> int:
        """Returns the latest ReadIndex round that a majority of the voters has acknowledged."""
        membership, own = self._roster.membership, self._config.node_id
        rounds = [self.round if voter == own else self.progress[voter].acked_round for voter in membership.voters]
        return sorted(rounds)[-membership.quorum]
