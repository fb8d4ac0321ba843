"""The surroundings of an engine: the parts that a real node and the simulator each supply."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from raftsched.internal.v1 import command_pb2
from raftsched.model.levels import Release
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.disk_watch import Measure
from raftsched.raft.background import InlineBackground
from raftsched.raft.ports import Background, Clock, PeerTransport
from raftsched.state.results import LeaseEnded
from raftsched.version import VERSION


class Listener(Protocol):
    """Receives the engine's notices, from within `step`."""

    def lease_ended(self, ended: LeaseEnded) -> None: ...

    def cancel_relayed(self, relayed: command_pb2.RelayCancel) -> None: ...

    def session_ended(self, session: int) -> None: ...


@dataclass(frozen=True, slots=True)
class Outside:
    """The parts that an engine is given. Backgrounds run work off the engine's thread, or in line."""

    clock: Clock
    rng: random.Random
    transport: PeerTransport
    log_background: Background
    snapshot_background: Background
    listener: Listener
    # The reader of the whole state and log for a verification, and the share of the time that it may take.
    verify_background: Background = field(default_factory=InlineBackground)
    verify_share: float = 1.0
    # Tells of the node's disk; None: it is never short of room.
    measure_disk: Measure | None = None
    release: Release = field(default=Release(VERSION))
    credential_status: Callable[[], CredentialStatus] = CredentialStatus
