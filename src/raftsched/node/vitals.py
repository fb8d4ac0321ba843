"""Collects the measurements of the node itself for its metrics.

They are all taken at one moment, on the core thread.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.model.meters import Series
from raftsched.node.credentials.expiry import CertificateExpiry
from raftsched.node.disk_watch import DiskReading
from raftsched.node.engine import Engine
from raftsched.pki.pem import UnusableFile


@dataclass(frozen=True, slots=True)
class Vitals:
    """One set of measurements. `disk` and `clock_offset_ms` are None until they are known."""

    view: ClusterView
    now_ms: int
    leader_changes: int
    proposals_pending: int
    log_flushes: Series
    round_trips_s: Mapping[int, float]
    disk: DiskReading | None
    refuses_work: bool
    # How far this machine's clock is ahead of the cluster's time.
    clock_offset_ms: int | None
    certificates: tuple[CertificateExpiry, ...] = ()
    credential_problems: tuple[UnusableFile, ...] = ()
    # The load from this node's workers; see dispatch/load.py.
    is_overloaded: bool = False
    worker_delay_ms: int = 0
    exchange_interval_ms: int = 0


def vitals_of(engine: Engine, log_flushes: Series) -> Vitals:
    behind_ms = engine.clock.offset_ms()
    return Vitals(
        view=engine.view(),
        now_ms=engine.clock.wall_ms(),
        leader_changes=engine.replica.leader_changes,
        proposals_pending=engine.proposals_pending,
        log_flushes=log_flushes,
        round_trips_s=engine.replica.round_trips_s if engine.replica.is_leader else {},
        disk=engine.disk_watch.reading,
        refuses_work=engine.disk_watch.refusal() is not None,
        clock_offset_ms=None if behind_ms is None else -behind_ms,
        certificates=engine.credential_status().expiries,
        credential_problems=engine.credential_status().problems,
        is_overloaded=engine.rounds.load.is_overloaded(engine.clock.monotonic()),
        worker_delay_ms=engine.rounds.delay_ms(),
        exchange_interval_ms=engine.rounds.pacing.interval_ms,
    )
