"""Builds the Prometheus metrics of the node, for `scrape.py`: Raft, load, disk, clock, certificates and version."""

from collections.abc import Iterator

from prometheus_client.core import Metric

from raftsched.api.health.storage import fitting_ages_ms
from raftsched.api.metrics.families import counter, gauge, gauges, histograms
from raftsched.node.vitals import Vitals
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2


def consensus(vitals: Vitals) -> Iterator[Metric]:
    view = vitals.view
    voters = [peer for peer in view.peers if peer.is_voter]
    yield gauge("has_leader", "1 if the node has a leader and a quorum.", view.has_quorum and bool(view.leader_id))
    yield gauge("is_leader", "1 if the node leads.", view.leader_id == view.node_id)
    yield counter("leader_changes_total", "Times that the node has found a new leader.", vitals.leader_changes)
    yield gauge("members", "Voting members of the cluster.", len(voters))
    yield gauge(
        "members_connected",
        "Voters that the node is connected to, including itself.",
        sum(peer.connected for peer in voters),
    )
    yield gauge("applied_index", "The last Raft entry that the node has applied.", view.applied_index)
    yield gauge("commit_index", "The last Raft entry known to be committed.", view.commit_index)
    yield gauge(
        "proposals_pending",
        "Changes that the node has proposed to Raft, and that have no result yet.",
        vitals.proposals_pending,
    )
    yield gauges(
        "peer_round_trip_seconds",
        "The time that a peer last took to respond to the leader. Only the leader reports it.",
        ["peer"],
        {(str(peer),): took_s for peer, took_s in vitals.round_trips_s.items()},
    )
    yield gauge("diverged", "1 if the node's state is corrupt.", view.health == cluster_pb2.NODE_HEALTH_DIVERGED)


def load(vitals: Vitals) -> Iterator[Metric]:
    yield gauge("overloaded", "1 if the node is the bottleneck, so more workers would not help.", vitals.is_overloaded)
    yield gauge(
        "worker_delay_seconds",
        "The longest time that a worker has recently waited for the node to confirm a report or to lease ready work.",
        vitals.worker_delay_ms / 1000,
    )
    yield gauge(
        "exchange_interval_seconds",
        "The time that the node asks each worker to leave between its messages. It grows with the busy workers.",
        vitals.exchange_interval_ms / 1000,
    )


def disk(vitals: Vitals, store: Store) -> Iterator[Metric]:
    yield histograms("log_fsync_seconds", "The duration of a synced write to the log.", [], {(): vitals.log_flushes})
    yield histograms("state_commit_seconds", "The duration of a synced commit of the state.", [], {(): store.commits})
    free, room, reserve, *_ = vitals.disk or (None, None, None)
    yield gauge("disk_free_bytes", "Free space on the data directory's disk.", free)
    yield gauge(
        "disk_room_bytes",
        "Free space, plus the space in the node's files that new data can reuse. The reserve is compared with this.",
        room,
    )
    yield gauge(
        "disk_reserve_bytes", "The free space below which the node counts as low on space: `disk_reserve`.", reserve
    )
    yield gauge("refuses_work", "1 if new work is refused because of full disks.", vitals.refuses_work)


def storage(vitals: Vitals) -> Iterator[Metric]:
    """Yields the size budget and this node's disk forecast."""
    view = vitals.view
    own = next((peer.disk for peer in view.peers if peer.node_id == view.node_id), None)
    yield gauge("size_budget_bytes", "The size budget of the state; 0 if it has none.", view.budget.budget_bytes)
    yield gauge("size_budget_unmet", "1 if the state stays larger than its size budget.", view.budget.is_unmet)
    yield gauge("disk_filling", "1 if the forecast for the disk is a health problem.", own.is_urgent if own else None)
    yield gauge(
        "disk_full_in_seconds",
        "The forecast time until the disk is down to its reserve. Absent if the state's growth ends before that.",
        own.full_in_ms / 1000 if own and own.HasField("full_in_ms") else None,
    )
    ages_ms = fitting_ages_ms(own) if own else {}
    yield gauges(
        "fitting_retention_seconds",
        "The value of a retention setting that would fit on the disk. Absent unless a change would help.",
        ["setting"],
        {(name,): age_ms / 1000 for name, age_ms in ages_ms.items()},
    )


def setup(vitals: Vitals) -> Iterator[Metric]:
    """Yields the clock offset, the expiry times of certificates, and the build information."""
    view, offset_ms = vitals.view, vitals.clock_offset_ms
    yield gauge(
        "clock_offset_seconds", "How far this node's clock is ahead of the others.", offset_ms and offset_ms / 1000
    )
    yield gauges(
        "certificate_expiry_timestamp_seconds",
        "The expiry time of each certificate in use: `node`, `authority` (the CA) or `http`.",
        ["use"],
        {(one.use,): one.expires_ms / 1000 for one in vitals.certificates},
    )
    yield gauges(
        "credential_unusable",
        "1 for each TLS or cluster secret file that the node has refused, or uses although it does not work.",
        ["file", "cause"],
        {(str(one.path), one.cause): 1 for one in vitals.credential_problems},
    )
    yield gauges(
        "build_info",
        "Always 1; the labels carry the information.",
        ["version", "level", "cluster_id", "node_id"],
        {(view.version, str(view.level.current), view.cluster_id, str(view.node_id)): 1},
    )
