"""The settings of one replica, checked as a whole."""

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from raftsched.model.errors import InvalidField

MIB = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """`peers` holds the ids of all members, this node's too (a mapping keyed by id will do). Raises InvalidField."""

    node_id: int
    peers: Collection[int]
    # Where snapshots are written while they are sent or received; emptied at start.
    snapshot_dir: Path
    # Whether a node with an empty disk may found a cluster. None: unless it hears of one; see founding.py.
    new_cluster: bool | None = None
    # A lone node with an empty disk gives the members of an existing cluster so long to call.
    founding_wait_ms: int = 0

    # A follower that hears nothing for a random time between these asks for an election.
    election_timeout_min_ms: int = 1_100
    election_timeout_max_ms: int = 1_800
    # A follower whose connection to the leader breaks asks after a random time up to this: a process that was killed
    # need not be waited for.
    leader_lost_max_ms: int = 300
    # Heartbeats are most of an idle cluster's work, so they are as rare as the election timeout allows.
    heartbeat_ms: int = 350
    # A follower is told at once that an entry with its own commands is committed, of others with the next message or
    # after so long: in a quiet cluster that is a message, an apply and a wake-up less for most entries.
    commit_notice_ms: int = 10
    # A leader that does not hear from a majority for so long gives up.
    leader_fallback_ms: int = 2_000

    # The bounds of an entry. Operations measure the cost of applying, bytes the cost for disk and network.
    entry_max_ops: int = 2_000
    entry_max_bytes: int = 4 * MIB
    command_max_bytes: int = 16 * MIB
    entries_in_flight: int = 1

    # The bounds of the commands that wait to be proposed or forwarded; beyond them propose() raises.
    queue_max_ops: int = 200_000
    queue_max_bytes: int = 64 * MIB
    # How long a command waits for a leader to appear.
    queue_hold_ms: int = 1_000

    append_max_bytes: int = 4 * MIB
    # The most entries sent to one follower in one step: small ones cost some 10 µs each, and the others wait for
    # heartbeats meanwhile.
    append_max_entries: int = 4_000
    # The most bytes sent to one follower and not answered yet.
    append_window_bytes: int = 16 * MIB

    read_timeout_ms: int = 3_000
    reads_max: int = 10_000

    # The applied state is committed at least this often, in time and in operations, while entries keep coming.
    state_commit_interval_ms: int = 200
    state_commit_max_ops: int = 200_000

    # The log's start moves when it holds more than either; a node that was away longer gets a snapshot.
    log_keep_entries: int = 10_000
    log_keep_bytes: int = 256 * MIB
    # Entries deleted from the log at once.
    compact_max_entries: int = 1_000

    snapshot_chunk_bytes: int = MIB
    snapshot_window_chunks: int = 4
    # A transfer without progress for so long is taken up again.
    snapshot_retry_ms: int = 2_000

    def __post_init__(self) -> None:
        if self.node_id not in self.peers:
            raise InvalidField(f"must name this node ({self.node_id}) too", field="peers")
        if min(self.peers) < 1:
            raise InvalidField("node ids start at 1", field="peers")
        if self.heartbeat_ms < 1 or self.election_timeout_min_ms <= 3 * self.heartbeat_ms:
            raise InvalidField("must be more than three heartbeats", field="election_timeout_min_ms")
        if self.election_timeout_max_ms <= self.election_timeout_min_ms:
            raise InvalidField("must be more than the minimum", field="election_timeout_max_ms")
        if self.leader_fallback_ms < self.election_timeout_max_ms:
            raise InvalidField("must be at least the longest election timeout", field="leader_fallback_ms")
        for name in (
            "entry_max_ops",
            "entry_max_bytes",
            "command_max_bytes",
            "entries_in_flight",
            "queue_max_ops",
            "queue_hold_ms",
            "commit_notice_ms",
            "append_max_bytes",
            "append_max_entries",
            "append_window_bytes",
            "read_timeout_ms",
            "reads_max",
            "state_commit_interval_ms",
            "state_commit_max_ops",
            "log_keep_entries",
            "log_keep_bytes",
            "compact_max_entries",
            "snapshot_chunk_bytes",
            "snapshot_window_chunks",
            "snapshot_retry_ms",
        ):
            if getattr(self, name) < 1:
                raise InvalidField("must be at least 1", field=name)
        if self.queue_max_bytes < self.command_max_bytes:
            raise InvalidField("must hold the largest command", field="queue_max_bytes")
