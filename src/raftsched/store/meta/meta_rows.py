"""Rows of the meta table: the store's progress, the membership, the shards' owners and the rules of tick tables."""

import struct
from dataclasses import dataclass

from raftsched.model.errors import StoreCorrupt

# meta: of a tick table: final u8, version of the newest calendar u64, then the tz database's release, utf-8
_TICK_TABLE = struct.Struct(">BQ")

# meta
_STATE = struct.Struct(">QQQ16sQ12Q")
SHARD_OWNERS = struct.Struct(">32I")
# membership: index of its entry u64, serialized internal.v1.Membership
_MEMBERSHIP = struct.Struct(">Q")


def pack_membership(index: int, content: bytes) -> bytes:
    return _MEMBERSHIP.pack(index) + content


def unpack_membership(value: bytes) -> tuple[int, bytes]:
    """Raises StoreCorrupt when it is too short."""
    if len(value) <= _MEMBERSHIP.size:
        raise StoreCorrupt("the store's membership row is cut short")
    return _MEMBERSHIP.unpack_from(value)[0], value[_MEMBERSHIP.size :]


@dataclass(slots=True)
class StateRow:
    """The meta row that says how far the store is, written in the same transaction as the entries' changes."""

    applied_index: int = 0
    applied_term: int = 0
    now_ms: int = 0
    digest: bytes = bytes(16)
    # No session ends, and no attempt times out, before this.
    session_floor_ms: int = 0
    # The newest id given of each kind; for jobs, executions and sessions also how many there ever were.
    jobs: int = 0
    executions: int = 0
    sessions: int = 0
    profiles: int = 0
    schedules: int = 0
    namespaces: int = 0
    queues: int = 0
    tenants: int = 0
    # The present numbers of dead letters and leased executions.
    dead_letters: int = 0
    leased: int = 0
    jobs_cancelled: int = 0
    # Commands that could not be understood.
    unintelligible: int = 0

    def pack(self) -> bytes:
        return _STATE.pack(
            self.applied_index,
            self.applied_term,
            self.now_ms,
            self.digest,
            self.session_floor_ms,
            self.jobs,
            self.executions,
            self.sessions,
            self.profiles,
            self.schedules,
            self.namespaces,
            self.queues,
            self.tenants,
            self.dead_letters,
            self.leased,
            self.jobs_cancelled,
            self.unintelligible,
        )

    @classmethod
    def unpack(cls, value: bytes) -> "StateRow":
        """Raises StoreCorrupt when the length is wrong."""
        if len(value) != _STATE.size:
            raise StoreCorrupt("the store's state row has a wrong length")
        return cls(*_STATE.unpack(value))


@dataclass(frozen=True, slots=True)
class TickTableRow:
    """The versions that a schedule's tick table was evaluated with, decoded."""

    # No tick comes after the table's last.
    is_final: bool = False
    # The version of the schedule's newest calendar; 0 when it has none.
    calendars_version: int = 0
    # Empty where no zone matters.
    time_zone_database: str = ""

    @classmethod
    def unpack(cls, value: bytes) -> "TickTableRow":
        is_final, calendars_version = _TICK_TABLE.unpack_from(value)
        return cls(bool(is_final), calendars_version, value[_TICK_TABLE.size :].decode())

    def pack(self) -> bytes:
        return _TICK_TABLE.pack(self.is_final, self.calendars_version) + self.time_zone_database.encode()
