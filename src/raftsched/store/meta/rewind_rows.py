"""The rows in the table `meta` about rewinds.

A *rewind* sets the replicated clock back after it has run ahead. A sweep then repairs the stored times, in bounded
slices (state/commands/rewind/).
"""

import struct
from dataclasses import astuple, dataclass

from raftsched.store import keys

# The key of the RewindRow.
META_REWIND = b"rewind"
# (META_RAN_AHEAD, tick_ms u64, job u64) -> empty. The job ran that tick while the clock was ahead, and must not rerun
# it.
META_RAN_AHEAD = b"ran_ahead"

_REWIND = struct.Struct(">10QB")


def ran_ahead(tick_ms: int, packed_job: bytes) -> bytes:
    return META_RAN_AHEAD + keys.pack_id(tick_ms) + packed_job


# A `run_at` this close to the time of its request is taken to mean "now". Such a time comes from the clock of the node
# that received the call, and nodes' clocks differ by less than this.
_NOW_WITHIN_MS = 2_000


@dataclass(slots=True)
class RewindRow:
    """The latest rewind, and the progress of its sweep. All fields are zero before the first rewind.

    The clock was set back to `to_ms`, by `by_ms`. The state machine keeps one object of this class, which the rewind
    and the slices of its sweep change on the core thread.
    """

    # The number of rewinds so far.
    epoch: int = 0
    to_ms: int = 0
    by_ms: int = 0
    # The highest time that the clock had shown before it was set back. No row that still needs repair was written
    # later.
    from_ms: int = 0
    # The id of the newest execution at the time of the rewind.
    last_execution: int = 0
    # The earliest and the latest tick that any job ever ran while the clock was ahead. A tick outside this range needs
    # no lookup under META_RAN_AHEAD.
    ran_from_ms: int = 0
    ran_until_ms: int = 0
    # The sweep scans each job's executions, newest first, for ticks after `to_ms`, which may take several slices. These
    # are the job, the next execution to read, and the earliest such tick so far. The last becomes 0 when the scan finds
    # a tick up to `to_ms`, or an execution that has been removed.
    scanned_job: int = 0
    scan_at: int = 0
    earliest_ms: int = 0
    # The sweep's phase, counted from 1 (0: finished), and the key at which that phase resumes.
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
        """Whether some job may have run this tick while the clock was ahead. False is certain."""
        return self.ran_from_ms <= tick_ms <= self.ran_until_ms and self.epoch > 0

    def excess_ms(self, stamp_ms: int, now_ms: int) -> int:
        """Returns how far to move a future timestamp back: at least `by_ms`, and enough to reach `now_ms`.

        For any other timestamp it returns 0, since that may have been written while the clock was right.
        """
        return max(self.by_ms, stamp_ms - now_ms) if stamp_ms > now_ms else 0

    def corrected_run_at_ms(self, run_at_ms: int, asked_ms: int, now_ms: int, *, is_delayed: bool) -> int:
        """Returns a one-off job's time, moved back if it was "now" or a delay by a clock that read `asked_ms`."""
        if is_delayed or run_at_ms <= asked_ms + _NOW_WITHIN_MS:
            return max(min(run_at_ms, now_ms), run_at_ms - self.excess_ms(asked_ms, now_ms))
        return run_at_ms
