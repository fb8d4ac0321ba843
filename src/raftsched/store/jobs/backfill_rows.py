"""The keys and rows of the table `backfills`. A backfill runs a recurring job for ticks in the past."""

import struct
from dataclasses import dataclass

from raftsched.store import keys
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.writer import Writer
from raftsched.v1 import backfill_pb2

_BACKFILL = b"\x01"
_OF_JOB = b"\x02"
_TICKS = b"\x03"
_ROW = struct.Struct(">QBQQQQIQQQQQQQ")
# The most ticks of a backfill in one row.
CHUNK = 500


def backfill_key(backfill: int) -> bytes:
    """Returns the key of a backfill's BackfillRow."""
    return _BACKFILL + keys.pack_id(backfill)


def of_job(job: bytes, backfill: int = 0) -> bytes:
    """Returns the key of an empty row that lists a backfill under its job. `job` is the job's packed id."""
    return _OF_JOB + job + keys.pack_id(backfill)


def id_of(key: bytes) -> int:
    """Returns the backfill's id from an `of_job` key."""
    return keys.unpack_id(key[-keys.ID_BYTES :])


def ticks_of(backfill: int) -> bytes:
    """Returns the prefix of the rows that hold a backfill's ticks."""
    return _TICKS + keys.pack_id(backfill)


def ticks_key(backfill: int, first_ms: int) -> bytes:
    """Returns the key of a row of up to CHUNK ascending ticks that the backfill has yet to fire.

    `first_ms` is the first tick that the row had when it was written. The key stays the same as ticks leave the row.
    """
    return ticks_of(backfill) + keys.pack_id(first_ms)


@dataclass(frozen=True, slots=True)
class BackfillRow:
    """A backfill, decoded. `state` is a value of raftsched.v1.BackfillState.

    It covers the period from `start_ms` to `end_ms`, and works in timed *slices*: the first ones scan for ticks that
    have run already, and each later one fires at most one tick. `interval_ms` is the pause after a tick has fired, and
    `priority` is that of the backfill's executions.
    """

    job: int
    state: int
    start_ms: int
    end_ms: int
    interval_ms: int
    priority: int
    # The profile of the backfill's executions: the job's profile with the backfill's priority. It applies only
    # until the job is updated.
    profile: int
    # The number of ticks in the period. `fired` of them have fired, and `passed_over` were excluded, for example
    # because they had run already.
    total: int
    fired: int
    passed_over: int
    created_ms: int
    # While the backfill is RUNNING: when its next slice is due.
    next_ms: int
    # The backfill scans the job's executions, newest first, for ticks that have run already. This is the execution at
    # which that scan resumes, or 0 once it has finished.
    search: int
    # The time at which the oldest execution scanned so far was fired.
    searched_ms: int

    @classmethod
    def unpack(cls, value: bytes) -> "BackfillRow":
        return cls(*_ROW.unpack(value))

    def pack(self) -> bytes:
        return _ROW.pack(
            self.job,
            self.state,
            self.start_ms,
            self.end_ms,
            self.interval_ms,
            self.priority,
            self.profile,
            self.total,
            self.fired,
            self.passed_over,
            self.created_ms,
            self.next_ms,
            self.search,
            self.searched_ms,
        )


def running_backfills(writer: Writer, packed_job: bytes) -> dict[int, BackfillRow]:
    """Returns a job's running backfills, by id."""
    table = writer.tables.backfills
    numbers = [id_of(key) for key, _ in with_prefix(writer, table, of_job(packed_job)[: -keys.ID_BYTES])]
    found = {number: BackfillRow.unpack(writer.get_all(table, [backfill_key(number)])[0]) for number in numbers}
    return {number: row for number, row in found.items() if row.state == backfill_pb2.BACKFILL_STATE_RUNNING}
