"""The settings of one node. They are validated together, before any file or port is opened."""

from dataclasses import dataclass, field
from pathlib import Path

from raftsched.model.errors import InvalidField
from raftsched.model.retention import RetentionSettings
from raftsched.node.alerts.settings import AlertSettings
from raftsched.node.auth_settings import AuthSettings
from raftsched.node.http_settings import HttpSettings
from raftsched.raft.peer_connection import NO_PORT, split_address

DEFAULT_CLUSTER_ID = "raftsched"
# How long a node with an empty disk and no peers waits before it starts a new cluster. If it has lost its disk and
# belongs to an existing cluster, the other members connect within this time: they redial every second, and TCP
# retransmits a lost connection attempt within three seconds.
BOOTSTRAP_WAIT_MS = 5_000


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The PEM files for TLS: this node's certificate and key, and the CA that signs those of all nodes and clients."""

    certificate: Path
    key: Path
    authority: Path
    # If false, the client port asks for no certificate, and callers authenticate with tokens.
    require_client_certificate: bool = True


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A node's settings. Raises InvalidField if they are out of range or inconsistent.

    `peers` maps node ids to client addresses ("host:port"), and includes this node. It is the membership at the
    cluster's first start. A node that joins later lists the existing members and itself. Once a node has joined, the
    replicated membership overrides `peers`.
    """

    node_id: int
    data_dir: Path
    listen: str
    peers: dict[int, str] = field(hash=False)
    # Nodes of different clusters refuse each other.
    cluster_id: str = DEFAULT_CLUSTER_ID
    # A worker that is silent for this long loses its leases. A shorter time detects a crash sooner; a longer one
    # tolerates longer worker pauses and elections.
    session_ttl_ms: int = 10_000
    # Handlers that run longer are recorded as RUNNING.
    started_after_ms: int = 500
    # The number of Raft log entries that are kept for lagging nodes. A node that is further behind gets a snapshot.
    # None: entries are kept by their age and the free disk space (raft/log_compaction.py).
    log_keep_entries: int | None = None
    # How long a graceful stop waits for calls and worker messages in flight.
    drain_grace_s: float = 10.0
    # The default retention, for jobs that set none. The leader's value applies.
    retention: RetentionSettings = field(default_factory=RetentionSettings)
    # A node's disk is low with less usable space than this. New work is refused if the loss of the nodes with low disks
    # would leave no majority (disk_watch.py). None: derived from the disk's size.
    disk_reserve_bytes: int | None = None
    # Pins the cluster's level (the version of its replicated behaviour), so that a downgrade stays possible.
    upgrade_hold: bool = False
    # An alarm is raised when a member has been unable to run the next level for this long.
    upgrade_alarm_after_ms: int = 3_600_000
    # The interval at which the nodes verify their data; 0 disables that. The leader's value applies.
    verify_every_ms: int = 7 * 24 * 3_600_000
    tls: TlsFiles | None = None
    # A file of shared secrets with which nodes authenticate each other, instead of certificates.
    cluster_secret_file: Path | None = field(default=None, kw_only=True)
    alerts: AlertSettings = field(default_factory=AlertSettings, kw_only=True)
    auth: AuthSettings = field(default_factory=AuthSettings, kw_only=True)
    # The "host:port" of other nodes' peer ports, where this node cannot use the usual address, as with port forwarding.
    routes: dict[int, str] = field(default_factory=dict, hash=False)
    http: HttpSettings = field(default_factory=HttpSettings)
    # Whether a node with an empty disk may start a new cluster. With None it may, but a node without peers first waits
    # for `bootstrap_wait_ms`, in case members of an existing cluster connect. See raft/bootstrap.py.
    new_cluster: bool | None = field(default=None, kw_only=True)
    bootstrap_wait_ms: int = field(default=0, kw_only=True)

    def __post_init__(self) -> None:
        if not 1 <= self.node_id <= 65_535:
            raise InvalidField("must be 1 to 65535", field="node_id")
        if self.node_id not in self.peers:
            raise InvalidField(f"must name this node ({self.node_id}) too", field="peers")
        if len(set(self.peers.values())) != len(self.peers):
            raise InvalidField("gives two nodes the same address", field="peers")
        for node_id, address in self.peers.items():
            _check_address(address, f"peers[{node_id}]")
        for node_id, address in self.routes.items():
            _check_address(address, f"routes[{node_id}]")
        _check_address(self.listen, "listen")
        if not 1_000 <= self.session_ttl_ms <= 3_600_000:
            raise InvalidField("must be 1 s to 1 h", field="session_ttl_ms")
        if self.verify_every_ms and self.verify_every_ms < 1_000:
            raise InvalidField('must be at least "1s", or "0s" for never', field="verify_every")
        if self.log_keep_entries is not None and self.log_keep_entries < 16:
            raise InvalidField("must be at least 16", field="log_keep_entries")

    @property
    def heartbeat_interval_ms(self) -> int:
        """The interval of worker heartbeats: a quarter of the session's TTL, so that a worker can miss one safely."""
        return self.session_ttl_ms // 4

    @property
    def grant_timeout_ms(self) -> int:
        """The age from which a lease that its worker's heartbeat does not list is revoked, as lost in transit.

        It is two heartbeat intervals, because the first heartbeat after a lease may have left the worker before the
        lease arrived.
        """
        return self.session_ttl_ms // 2


def _check_address(address: str, field_name: str) -> None:
    """Raises InvalidField unless `address` is "host:port" or "[v6]:port"."""
    host, port = split_address(address)
    if not host or port == NO_PORT:
        raise InvalidField(f"is {address!r}, which is not host:port", field=field_name)
