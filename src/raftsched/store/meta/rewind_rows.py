"""Rows of the table `meta` about rewinds of the replicated clock. They exist from level 2 on."""

import struct
from dataclasses import astuple, dataclass

from raftsched.store import keys

# -> RewindRow
META_REWIND = b"rewind"
# Followed by tick_ms u64 and job u64 -> empty. The job has had that tick while the clock was ahead.
META_RAN_AHEAD = b"ran_ahead"

_REWIND = struct.Struct(">10QB")


def ran_ahead(tick_ms: int, job_key: bytes) -> bytes:
    return META_RAN_AHEAD + keys.pack_id(tick_ms) + job_key


@dataclass(slots=True)
class RewindRow:
    """The latest rewind, and the progress of the sweep that follows it. All zero before the first."""

    # The number of rewinds so far.
    epoch: int = 0
    to_ms: int = 0
    by_ms: int = 0
    # No row that the sweep has yet to reach was written at a later time.
    from_ms: int = 0
    # The newest execution at the rewind.
    last_execution: int = 0
    # All ticks that ever ran ahead lie within these times.
    ran_from_ms: int = 0
    ran_until_ms: int = 0
    # The walk through one job's history, which may take several steps: the job, the next execution to look at, and the
    # earliest tick found (0: the history reaches back before `to_ms`).
    scanned_job: int = 0
    scan_at: int = 0
    earliest_ms: int = 0
    # The sweep's phase, counted from 1, and the key to go on at. 0: the sweep is over.
    phase: int = 0
    place: bytes = b""

    @classmethod
    def unpack(cls, value: bytes | None) -> "RewindRow":
        if value is None:
            return cls()
        row = cls(*_REWIND.unpack_from(value))
        row.place = value[_REWIND.size :]
        return row

    def pack(self) -> bytes:
        return _REWIND.pack(*astuple(self)[:-1]) + self.place

    def may_have_run(self, tick_ms: int) -> bool:
        """False if no job has had this tick while the clock was ahead."""
        return self.ran_from_ms <= tick_ms <= self.ran_until_ms and self.epoch > 0

    def excess_ms(self, stamp_ms: int, now_ms: int) -> int:
        """How far a time that was once "now" must move back. Only a time in the future is known to be wrong."""
        return max(self.by_ms, stamp_ms - now_ms) if stamp_ms > now_ms else 0
