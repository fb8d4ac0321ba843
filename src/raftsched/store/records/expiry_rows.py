"""The rows of the table `expiry`, the expiry index. It exists from level 4 on; state/rules/expiry.py writes it.

    a check: (Timing u8, time_ms u64, Check u8, its first number u64) -> its numbers, u64 each
    a waiter: (Awaited u8, job u64, a number u64, the waiting execution u64) -> empty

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
    """What an execution waits for. Each comment explains the number in the waiter's key."""

    # A change of the job's run at this scheduled time; 0 means any run of the job.
    RUN = 4
    # That this older execution of the job is removed, or can be stepped over.
    OLDER = 5
    # Its own removal; the number is its id. The row is a flag: this execution and all older ones of its job are
    # terminal, so removal may step over it.
    STEPPED_OVER = 6
    # That this family of the job no longer needs its children. The waiter is a child's execution.
    PARENT = 7
    # The same, but the waiter is the child job itself.
    PARENT_OF_JOB = 8


class Check(IntEnum):
    """What a check examines. Its numbers are ids, unless a comment says otherwise."""

    EXECUTIONS = 1
    # A job's number of executions, its ranges of skipped ticks, and the job itself.
    JOBS = 2
    SESSIONS = 3
    # Triples (execution, job, oldest execution): the job's history from the one execution back to the other.
    HISTORIES = 4
    # Groups of (job, Awaited, number, execution, last number): the waiters from that key up to the last number.
    WAITERS = 5

    @property
    def width(self) -> int:
        """How many numbers describe one subject."""
        return {Check.HISTORIES: 3, Check.WAITERS: 5}.get(self, 1)


# Stands for every number of a job's waiters, and sorts after all of them.
ANY = (1 << 63) - 1


def waiters_of(awaited: int, job: int, number: int) -> bytes:
    """Returns the prefix of these waiters' keys."""
    return struct.pack(">BQ", awaited, job) if number == ANY else struct.pack(">BQQ", awaited, job, number)
