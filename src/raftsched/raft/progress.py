"""The leader's flow control for one follower, modelled on the progress tracker of etcd's Raft.

pysyncobj keeps the follower's next index and match index; the remaining state is here.
"""

from collections import deque
from dataclasses import dataclass, field
from enum import Enum

from raftsched.internal.v1 import peer_pb2

# How often the leader checks that a follower is catching up after a snapshot.
CATCH_UP_CHECK_EVERY_S = 60.0
# A follower that lags by at most this many entries has caught up: a busy leader has that many in flight.
CAUGHT_UP_ENTRIES = 16
RECOVERED = peer_pb2.RECOVERY_STAGE_UNSPECIFIED


class Mode(Enum):
    # The index at which the logs match is unknown. The leader sends one message, and waits for the response.
    PROBE = "probe"
    # The logs match. The leader pipelines entries, up to a window of unacknowledged bytes.
    REPLICATE = "replicate"
    # The follower needs entries that have been compacted, so it is sent a snapshot.
    SNAPSHOT = "snapshot"


@dataclass(slots=True)
class CatchUp:
    """A follower's catch-up after a snapshot. Compaction spares the entries that it needs, while its lag shrinks.

    `lag_entries` is the follower's lag at the last check, and `checked_s` is the monotonic time of that check.
    """

    lag_entries: int
    checked_s: float

    def is_converging(self, lag_entries: int, now_s: float) -> bool:
        """Whether the lag has shrunk since the last check, or no check is due yet.

        If it has not shrunk, the follower will never catch up, and waiting for it would make the log grow without
        bound.
        """
        if now_s - self.checked_s >= CATCH_UP_CHECK_EVERY_S:
            if lag_entries >= self.lag_entries:
                return False
            self.lag_entries, self.checked_s = lag_entries, now_s
        return True


@dataclass(slots=True)
class Progress:
    """The leader's view of one follower. It is created when this node becomes leader, or when the follower is added.

    `mode` changes as follows:
    * PROBE -> REPLICATE: the follower accepts an AppendEntries (`on_accepted`).
    * any mode -> PROBE: the follower refuses one, entries cannot be sent, the connection changes, or a snapshot is
      installed (`become_probe`). In SNAPSHOT mode, replies to AppendEntries do not change the mode.
    * any mode -> SNAPSHOT: the follower's next entry has been compacted, or it asks for a snapshot
      (`Snapshots.getTransmissionData`).

    `Replication` changes most fields. `Forwarding` and `ReadRounds` set the `awaited_` fields, and `Snapshots` sets
    `catch_up`.

    Invariant: `in_flight` is ordered by index and is empty in PROBE mode. `in_flight_bytes` is the sum of its sizes.
    """

    # The monotonic time of the follower's last response. Unlike the library's time of last contact, it is not dated
    # back for a follower that is recovering from a lost disk (`guards.contact_time`).
    responded_s: float
    mode: Mode = Mode.PROBE
    # In PROBE mode: entries have been sent, and no more follow until the follower responds to them or to a heartbeat.
    probe_sent: bool = False
    # The last index and the size in bytes of each unacknowledged AppendEntries that carries entries.
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    in_flight_bytes: int = 0
    # The last commit index and ReadIndex round that were sent to the follower, and the last round that it acknowledged.
    # A round is a numbered heartbeat with which the leader checks, before a linearizable read, that it still leads.
    sent_commit: int = 0
    sent_round: int = 0
    acked_round: int = 0
    # A caller on the follower waits for the entry at `awaited_index`, so its commit is announced to the follower at
    # once. `awaited_command` is the sequence number (`CommandQueue.put_count`) of the newest command that the follower
    # has forwarded and the leader has not appended yet, or 0. Until that command is appended, each new entry becomes
    # the awaited one.
    awaited_index: int = 0
    awaited_command: int = 0
    # Set from the installation of a snapshot until the follower has caught up, or the leader stops waiting for that.
    catch_up: CatchUp | None = None
    # The last measured round-trip time. `timed` is the message being measured, as (last index, monotonic send time).
    round_trip_s: float | None = None
    timed: tuple[int, float] | None = None
    # The follower's stage of recovery from a lost disk, as of its last reply; see recovery.py.
    recovery: peer_pb2.RecoveryStage = RECOVERED

    @property
    def can_acknowledge(self) -> bool:
        """Whether the follower can acknowledge new entries: it is neither recovering nor waiting for a snapshot."""
        return self.recovery == RECOVERED and self.mode is not Mode.SNAPSHOT

    def may_send(self, window_bytes: int) -> bool:
        if self.mode is Mode.PROBE:
            return not self.probe_sent
        # An empty window always admits one message, however large its entry is.
        return self.mode is Mode.REPLICATE and (not self.in_flight or self.in_flight_bytes < window_bytes)

    def on_entries_sent(self, last: int, size: int) -> None:
        """Records that entries up to index `last`, of `size` bytes in total, were passed to the transport."""
        if self.mode is Mode.PROBE:
            self.probe_sent = True
            return
        self.in_flight.append((last, size))
        self.in_flight_bytes += size

    def on_message_sent(self, append: peer_pb2.AppendEntries, now_s: float) -> None:
        """Records the commit index and round of a sent AppendEntries, and times it unless one is being timed."""
        last = append.prev_index + len(append.entries)
        if last >= append.commit_index:
            self.sent_commit = append.commit_index
        if not append.notice:
            self.sent_round = append.round
            self.timed = self.timed or (last, now_s)

    def wants_notice(self, commit_index: int, *, is_due: bool) -> bool:
        """Whether to send a commit notice: an empty AppendEntries that only carries the new commit index.

        It is sent at once if a caller on the follower waits for a newly committed entry. Otherwise it is sent when
        `is_due`: `RaftConfig.commit_notice_ms` after the commit.
        """
        return (
            self.sent_commit < commit_index
            and (is_due or self.sent_commit < self.awaited_index <= commit_index)
            and self.mode is Mode.REPLICATE
        )

    def on_accepted(self, match: int) -> None:
        """Records that the follower's log matches up to index `match`, and enters REPLICATE mode."""
        while self.in_flight and self.in_flight[0][0] <= match:
            self.in_flight_bytes -= self.in_flight.popleft()[1]
        if self.timed is not None and self.timed[0] <= match:
            self.round_trip_s, self.timed = self.responded_s - self.timed[1], None
        self.mode, self.probe_sent = Mode.REPLICATE, False

    def become_probe(self) -> None:
        """Enters PROBE mode, and forgets the messages in flight."""
        self.mode, self.probe_sent, self.timed = Mode.PROBE, False, None
        self.in_flight.clear()
        self.in_flight_bytes = 0
