"""The timeouts and size limits of one Raft replica. `node/engine.py` sets a few from the node's settings."""

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from raftsched.model.errors import InvalidField

APPLY_SLICE_MS = 100
MIB = 1 << 20
LOG_KEEP_ENTRIES = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class LogWindow:
    """The limits of the log by time; see log_compaction.py."""

    # Entries stay this long, which covers a reboot of ten minutes, unless they take more than `max_bytes`.
    recent_ms: int = 15 * 60_000
    max_bytes: int = 4_096 * MIB
    # No entry stays longer, because entries contain the payloads of jobs that may have been deleted.
    max_age_ms: int = 24 * 3_600_000


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """The settings of a replica. Raises InvalidField if they are out of range or inconsistent."""

    node_id: int
    # The ids of the initial members, including this node. A mapping from id to address also supplies the addresses.
    peers: Collection[int]
    # The directory for snapshots that are being sent or received. Leftover snapshots are deleted at start.
    snapshot_dir: Path
    # Whether a node with an empty disk may bootstrap a cluster. None: it may, but a node without peers first waits for
    # `bootstrap_wait_ms`. It never does once a member of an existing cluster has connected to it. See bootstrap.py.
    new_cluster: bool | None = None
    # How long a node with an empty disk and no peers waits for an existing cluster's members to connect.
    bootstrap_wait_ms: int = 0

    # A follower starts an election after a random time in this range without a message from the leader.
    election_timeout_min_ms: int = 1_100
    election_timeout_max_ms: int = 1_800
    # If the connection to the leader breaks, a follower starts an election after a random time up to this. The leader's
    # process was probably killed, so there is no point in waiting for the full election timeout.
    leader_lost_max_ms: int = 300
    # Heartbeats are most of an idle cluster's work, so they are as rare as the election timeout allows.
    heartbeat_ms: int = 350
    # The longest delay before the leader sends a new commit index in a message of its own. A follower that proposed a
    # command of the entry is notified at once. The others usually get the index with the next AppendEntries, which in a
    # quiet cluster saves a message, an apply and a wake-up for most entries.
    commit_notice_ms: int = 10
    # A leader steps down after this long without responses from a majority (etcd's CheckQuorum).
    leader_fallback_ms: int = 2_000
    # While an entry is being applied, messages are exchanged this often.
    apply_slice_ms: int = APPLY_SLICE_MS

    # The size limits of a log entry. Operations estimate the cost of applying it, such as the number of jobs that it
    # creates. Bytes measure the cost for disk and network.
    entry_max_ops: int = 2_000
    entry_max_bytes: int = 4 * MIB
    command_max_bytes: int = 16 * MIB
    # The leader takes no commands from its queue while this many entries are uncommitted.
    entries_in_flight: int = 1

    # The limits on commands that wait to be appended or forwarded. Beyond them, `Replica.propose` raises
    # TooManyRequests.
    queue_max_ops: int = 200_000
    queue_max_bytes: int = 64 * MIB
    # While no leader is reachable, a queued command is dropped after this long.
    queue_timeout_ms: int = 1_000

    # The size limit of one AppendEntries message. A single larger entry is sent alone.
    append_max_bytes: int = 4 * MIB
    # The most entries sent to one follower in one call of `Replica.tick`. Even a small entry costs about 10 µs, and the
    # other followers get no heartbeats meanwhile.
    append_max_entries: int = 4_000
    # The most bytes in flight to one follower: sent, but not yet acknowledged.
    append_window_bytes: int = 16 * MIB

    # The timeout of a linearizable read, and the most reads that may wait at once.
    read_timeout_ms: int = 3_000
    reads_max: int = 10_000

    # A reader of the store sees the applied state after this much time; under heavy load, state_commits.py may stretch
    # it. The state is also committed after this many written rows.
    state_commit_interval_ms: int = 200
    state_commit_max_ops: int = 200_000

    # The log is compacted when it exceeds either limit. A follower that needs a compacted entry gets a snapshot.
    log_keep_entries: int = LOG_KEEP_ENTRIES
    log_keep_bytes: int = 256 * MIB
    # Keeps recent entries beyond these limits, and deletes old entries within them.
    log_window: LogWindow | None = None
    # The most entries that one call of `Replica.tick` compacts.
    compact_max_entries: int = 1_000

    # A snapshot is sent in chunks of this size, and at most `snapshot_window_chunks` of them may be unacknowledged.
    snapshot_chunk_bytes: int = MIB
    snapshot_window_chunks: int = 4
    # After this long without progress, the leader probes a snapshot transfer, and repeats what was dropped.
    snapshot_retry_ms: int = 2_000

    def __post_init__(self) -> None:
        if self.node_id not in self.peers:
            raise InvalidField(f"must name this node ({self.node_id}) too", field="peers")
        if min(self.peers) < 1:
            raise InvalidField("must have node ids from 1 on", field="peers")
        if self.heartbeat_ms < 1 or self.election_timeout_min_ms <= 3 * self.heartbeat_ms:
            raise InvalidField("must be more than three heartbeats", field="election_timeout_min_ms")
        if self.election_timeout_max_ms <= self.election_timeout_min_ms:
            raise InvalidField("must be more than the minimum", field="election_timeout_max_ms")
        if self.leader_fallback_ms < self.election_timeout_max_ms:
            raise InvalidField("must be at least the longest election timeout", field="leader_fallback_ms")
        for name in (
            "apply_slice_ms",
            "entry_max_ops",
            "entry_max_bytes",
            "command_max_bytes",
            "entries_in_flight",
            "queue_max_ops",
            "queue_timeout_ms",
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

    @property
    def bootstraps_alone(self) -> bool:
        """Whether these settings let a node with an empty disk start a cluster without any other node's consent."""
        return len(self.peers) == 1 and self.new_cluster is not False
