"""The rows of the table `expiry`, the expiry index. state/rules/expiry.py writes it.

    a check: (Timing u8, time_ms u64, Check u8, its first number u64) -> its numbers, u64 each
    a waiter: (Awaited u8, job u64, a number u64, the waiting execution u64) -> empty

The index lists what retention must examine. A *check* asks it to examine some *subjects*, such as jobs or executions,
at a given time. A *waiter* is an execution that retention must keep until an event happens in the job that the key
names.

The values of Timing and Awaited do not overlap, so the first byte of a key selects a section of the table.
"""

import struct
from enum import IntEnum

CHECK_KEY = struct.Struct(">BQBQ")
WAITER_KEY = struct.Struct(">BQQQ")


class Timing(IntEnum):
    """When a check is due."""

    # At once. The time only orders these checks, so a rewind of the clock does not postpone them.
    NOW = 1
    AT = 2
    # At its time plus the cluster's default retention age, so that a change of the default rewrites no row.
    AFTER_DEFAULT_AGE = 3


class Awaited(IntEnum):
    """The event that a waiter awaits. Each comment also says what the number in the waiter's key is."""

    # One of the job's runs changes, for example by ending. The number is its scheduled time, or 0 for any run.
    RUN = 4
    # An older execution of the job is removed, or gets the flag STEPPED_OVER. The number is that execution's id.
    OLDER = 5
    # Not an event but a flag, which lasts until the execution is removed; the number is the execution's own id. This
    # execution and all older ones of its job are terminal, so retention may remove newer ones while it keeps this one.
    STEPPED_OVER = 6
    # The job, a parent, no longer needs one family of its children. The number is the family's id, and the waiter is a
    # child's execution.
    PARENT = 7
    # The same, but the waiter is the child job itself.
    PARENT_OF_JOB = 8


class Check(IntEnum):
    """What a check examines. Its numbers are ids, unless a comment says otherwise."""

    EXECUTIONS = 1
    # A job's number of executions, its ranges of skipped ticks, and the job itself.
    JOBS = 2
    SESSIONS = 3
    # Triples (execution, job, oldest execution): the job's history from `execution` back to `oldest execution`.
    HISTORIES = 4
    # Groups of (job, Awaited, number, execution, last number), each a range of one job's waiters for one kind of event.
    # The first four values give the key at which the range starts, and it ends with the waiters of `last number`.
    WAITERS = 5

    @property
    def width(self) -> int:
        """How many numbers describe one subject."""
        return {Check.HISTORIES: 3, Check.WAITERS: 5}.get(self, 1)


# A wildcard for the number in a waiter's key. It sorts after every real number, so it also serves as the end of a
# range.
ANY = (1 << 63) - 1


def waiters_of(awaited: int, job: int, number: int) -> bytes:
    """Returns the key prefix of the waiters with this event, job and number. `number` may be ANY."""
    return struct.pack(">BQ", awaited, job) if number == ANY else struct.pack(">BQQ", awaited, job, number)
