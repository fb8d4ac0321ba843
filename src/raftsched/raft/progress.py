"""Flow control for one follower. pysyncobj keeps the next index and the match index."""

from collections import deque
from dataclasses import dataclass, field
from enum import Enum

from raftsched.internal.v1 import peer_pb2

JUDGED_EVERY_S = 60.0
# A follower that lacks no more entries has caught up: a loaded leader has so many on the way.
CAUGHT_UP_ENTRIES = 16
RECOVERED = peer_pb2.RECOVERY_STAGE_UNSPECIFIED


class Mode(Enum):
    # The point where the logs agree is unknown: one message, then wait for the answer.
    PROBE = "probe"
    # The logs agree: keep sending, a window ahead.
    REPLICATE = "replicate"
    # The follower needs entries that the log no longer has.
    SNAPSHOT = "snapshot"


@dataclass(slots=True)
class Refill:
    """After a snapshot: the log keeps the entries that the follower lacks, as long as they grow fewer."""

    lacked: int
    judged_s: float

    def goes_on(self, lacks: int, now_s: float) -> bool:
        """`lacks`: entries, now. False once it is hopeless: the log would grow for ever."""
        if now_s - self.judged_s >= JUDGED_EVERY_S:
            if lacks >= self.lacked:
                return False
            self.lacked, self.judged_s = lacks, now_s
        return True


@dataclass(slots=True)
class Progress:
    # When the follower last answered, whether or not that counts as contact.
    answered_s: float
    mode: Mode = Mode.PROBE
    # The probe has been sent; the next entries wait for its answer, or for the answer to a heartbeat.
    probing: bool = False
    # Last index and bytes of each message of entries that is not answered yet.
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    in_flight_bytes: int = 0
    # The latest commit index and round it was told, the latest round it has answered.
    told_commit: int = 0
    told_round: int = 0
    answered_round: int = 0
    # The follower is told at once when these are committed: the newest entry with a command of its own, and its newest
    # command that waits for an entry, by its number in the queue (0: none).
    awaited_index: int = 0
    awaited_command: int = 0
    # The follower was given a snapshot and has not caught up since.
    refill: Refill | None = None
    # The latest time from a message to its answer; and the message being timed, by its last index and its departure.
    round_trip_s: float | None = None
    timed: tuple[int, float] | None = None
    # How far the follower has recovered from a new disk.
    recovery: peer_pb2.RecoveryStage = RECOVERED

    @property
    def counts(self) -> bool:
        """Whether the follower can confirm the next entry."""
        return self.recovery == RECOVERED and self.mode is not Mode.SNAPSHOT

    def may_send(self, window_bytes: int) -> bool:
        if self.mode is Mode.PROBE:
            return not self.probing
        # One message always fits, however large its only entry.
        return self.mode is Mode.REPLICATE and (not self.in_flight or self.in_flight_bytes < window_bytes)

    def sent(self, last: int, size: int) -> None:
        """Entries up to `last` have been handed to the transport."""
        if self.mode is Mode.PROBE:
            self.probing = True
            return
        self.in_flight.append((last, size))
        self.in_flight_bytes += size

    def told(self, append: peer_pb2.AppendEntries, now_s: float) -> None:
        """A message has left, with or without entries."""
        last = append.prev_index + len(append.entries)
        if last >= append.commit_index:
            self.told_commit = append.commit_index
        if not append.notice:
            self.told_round = append.round
            self.timed = self.timed or (last, now_s)

    def wants_notice(self, commit_index: int, *, is_due: bool) -> bool:
        """Whether the commit index is worth a message of its own."""
        return (
            self.told_commit < commit_index
            and (is_due or self.told_commit < self.awaited_index <= commit_index)
            and self.mode is Mode.REPLICATE
        )

    def accepted(self, match: int) -> None:
        """The follower has everything up to `match`."""
        while self.in_flight and self.in_flight[0][0] <= match:
            self.in_flight_bytes -= self.in_flight.popleft()[1]
        if self.timed is not None and self.timed[0] <= match:
            self.round_trip_s, self.timed = self.answered_s - self.timed[1], None
        self.mode, self.probing = Mode.REPLICATE, False

    def probe(self) -> None:
        """Goes back to one message at a time."""
        self.mode, self.probing, self.timed = Mode.PROBE, False, None
        self.in_flight.clear()
        self.in_flight_bytes = 0
