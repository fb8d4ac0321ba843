"""The values in the table `meta`: the applied state, membership, shard owners and tick table versions."""

import struct
from dataclasses import dataclass

from raftsched.model.errors import StoreCorrupt

# TickTableRow: is_final u8, calendars_version u64, then the tz database's release, utf-8
_TICK_TABLE = struct.Struct(">BQ")

# The value of META_STATE: the fields of StateRow, in order.
_STATE = struct.Struct(">QQQ16sQ12Q")
SHARD_OWNERS = struct.Struct(">32I")
# The value of META_MEMBERSHIP: the index of its log entry u64, then a serialized internal.v1.Membership.
_MEMBERSHIP = struct.Struct(">Q")


def pack_membership(index: int, content: bytes) -> bytes:
    return _MEMBERSHIP.pack(index) + content


def unpack_membership(value: bytes) -> tuple[int, bytes]:
    """Returns the log index and the serialized membership. Raises StoreCorrupt if the value is too short."""
    if len(value) <= _MEMBERSHIP.size:
        raise StoreCorrupt("the store's membership row is truncated")
    return _MEMBERSHIP.unpack_from(value)[0], value[_MEMBERSHIP.size :]


@dataclass(slots=True)
class StateRow:
    """The state machine's position, replicated clock, digest and counters.

    The machine keeps one object of this class, and commands change it on the core thread. `digest` is a running hash of
    all writes.

    Invariant: the stored row matches the other tables, because each commit writes it in the same transaction.
    """

    applied_index: int = 0
    applied_term: int = 0
    now_ms: int = 0
    digest: bytes = bytes(16)
    # No session expires and no attempt times out before this time. A new leader sets it, to give workers a grace
    # period.
    session_floor_ms: int = 0
    # The newest id of each kind. Ids ascend by one, except at a restore (id_gaps.py).
    jobs: int = 0
    executions: int = 0
    sessions: int = 0
    profiles: int = 0
    schedules: int = 0
    namespaces: int = 0
    queues: int = 0
    tenants: int = 0
    # The current numbers of dead letters and of leased executions.
    dead_letters: int = 0
    leased: int = 0
    jobs_cancelled: int = 0
    # The number of entries and commands that could not be decoded, or are unknown.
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
        """Raises StoreCorrupt if the length is wrong."""
        if len(value) != _STATE.size:
            raise StoreCorrupt("the store's state row has a wrong length")
        return cls(*_STATE.unpack(value))


@dataclass(frozen=True, slots=True)
class TickTableRow:
    """The versions with which a schedule's tick table was computed, decoded."""

    # Whether the schedule has no tick after the table's last.
    is_final: bool = False
    # The highest version among the schedule's calendars, or 0 if it has none.
    calendars_version: int = 0
    # The release of the tz database, or "" if the schedule does not depend on it.
    time_zone_database: str = ""

    @classmethod
    def unpack(cls, value: bytes) -> "TickTableRow":
        is_final, calendars_version = _TICK_TABLE.unpack_from(value)
        return cls(bool(is_final), calendars_version, value[_TICK_TABLE.size :].decode())

    def pack(self) -> bytes:
        return _TICK_TABLE.pack(self.is_final, self.calendars_version) + self.time_zone_database.encode()
