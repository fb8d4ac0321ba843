"""The dependencies that are injected into an engine.

A real node, the test cluster and the simulator each supply their own.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from raftsched.common.version import VERSION
from raftsched.internal.v1 import command_pb2
from raftsched.model.levels import Release
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.disk_watch import Measure
from raftsched.raft.background import InlineBackground
from raftsched.raft.config import MIB
from raftsched.raft.ports import Background, Clock, FindRoom, PeerTransport
from raftsched.state.results import LeaseEnded


class Listener(Protocol):
    """Receives the engine's notifications about workers' leases and sessions. It is called during `Engine.poll`."""

    def lease_ended(self, ended: LeaseEnded) -> None: ...

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None: ...

    def session_ended(self, session: int) -> None: ...


@dataclass(frozen=True, slots=True)
class EngineEnvironment:
    """An engine's time, randomness, network and threads.

    Each `Background` runs blocking work on a thread, or inline.
    """

    clock: Clock
    rng: random.Random
    transport: PeerTransport
    log_background: Background
    snapshot_background: Background
    listener: Listener
    # Runs the scan that verifies the node's data.
    verify_background: Background = field(default_factory=InlineBackground)
    # Runs the searches of bulk actions in payloads.
    search_background: Background = field(default_factory=InlineBackground)
    # Measures the node's disk. None: the disk is never considered low.
    measure_disk: Measure | None = None
    find_room: FindRoom = lambda _bytes: None
    snapshot_chunk_bytes: int = MIB
    release: Release = field(default=Release(VERSION))
    credential_status: Callable[[], CredentialStatus] = CredentialStatus
