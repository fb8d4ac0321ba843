"""The rows of `edges` and `waits`: each job's dependents, and the progress of each instance of a graph.

A job whose upstreams all run once has one instance, NO_INSTANCE. One with a recurring upstream has an instance for
each scheduled time that an upstream ran for; outcomes of upstreams that run once are those of NO_INSTANCE, and count
in every instance.
"""

import struct
from dataclasses import dataclass
from enum import IntEnum
from itertools import starmap

# edges: the value of an upstream's own row.
EDGES_ONCE = b"\x00"
EDGES_RECURRING = b"\x01"

# Wait: rule u8 (raftsched.v1.DependencyRule), recurring u8, upstreams that run once u16, recurring ones that will not
#   run again u16, ids of these u64, ids of all upstreams u64.
_WAIT = struct.Struct(">BBHH")
WAIT_RECURRING = 1
WAIT_HEAD = slice(0, _WAIT.size)
# Instance: state u8, succeeded u16, failed u16, skipped u16, place * 2 + revived u8, the execution that it started u64,
#   opened_ms u64.
_INSTANCE = struct.Struct(">BHHHBQQ")
pack_instance = _INSTANCE.pack
# Outcome: how it ended u8, execution u64 (0: it had none).
_OUTCOME = struct.Struct(">BQ")
pack_outcome, unpack_outcome = _OUTCOME.pack, _OUTCOME.unpack
# Kept: number of instances u32; the highest scheduled time that was dropped u64, and when that was u64; passed_ms u64.
_KEPT = struct.Struct(">IQQQ")
# Work: kind u8, job u64, instance u64, execution u64, outcome u8, opens_ms u64, the last downstream that was told u64.
#   From level 2 on, a row may hold a batch: several of one kind, all about successes, and all or none
#   of jobs that run once. From level 3 on, a single item may be followed by seen_ms u64.
_WORK = struct.Struct(">BQQQBQQ")
_WORK_IN_PROGRESS = struct.Struct(_WORK.format + "Q")


class Ended(IntEnum):
    """How an upstream ended. NONE takes back that its rule cannot be met."""

    NONE = 0
    SUCCEEDED = 1
    FAILED = 2
    SKIPPED = 3
    # Skipped without an execution or an instance, so a backfill may still bring one. From level 3 on.
    EXCLUDED = 4


class InstanceState(IntEnum):
    """The state of one instance of a dependent job."""

    OPEN = 0
    FIRED = 1
    # The rule cannot be met by those that have not ended.
    UNMET = 2
    # The instance's occurrence waits in the job's overlap queue.
    QUEUED = 3


class Place(IntEnum):
    """An instance's standing under the bound on kept instances. Before level 3, every instance is RECENT."""

    # Later than Kept.passed_ms, and counted.
    RECENT = 0
    # Not counted, since it is under way or a replay may need it. It has a row in a list while it is unstarted.
    ASIDE = 1
    # Counted, though not later than Kept.passed_ms. It has a row in a list.
    LATE = 2


class WorkKind(IntEnum):
    """The task of a row of the work list."""

    # Tell the downstream jobs of `job` how it ended.
    NOTIFY = 1
    # See whether an instance of `job` can start.
    EVALUATE = 2
    # The execution that an instance of `job` started has ended well: forget the instance once all has been counted.
    CLOSE = 3
    # The job is gone: remove its rows.
    FORGET = 4
    # All jobs of the workflow `job` are gone: remove the names of its steps.
    FORGET_WORKFLOW = 5
    # Tell the downstream jobs of `job`, a recurring one, that it will not run again.
    GONE = 6
    # The occurrence of an instance of `job` has left the overlap queue: as `execution`, or as skipped.
    LEFT_QUEUE = 7
    # Go on with the walk over the jobs from `job` on, whose token is `execution`. From level 2 on.
    WORKFLOW_OPERATION = 8
    # Tell the downstream jobs of `job` that it may be left out of the ticks from `instance` to `opens_ms`. From level 3
    # on.
    EXCLUDED = 9
    # Go on looking for workflows that were paused before level 3, below the id `told`.
    EARLIER_PAUSES = 10
    # Tell the downstream jobs of `job` that no replay may bring its `instance` any more. From level 3 on.
    RELEASE = 11


@dataclass(slots=True)
class Wait:
    """The header of a job that depends on others; `upstreams` is a column of ids, in the order of the request.

    `gone` is a column of the recurring ones that were cancelled or deleted: they count as skipped in each instance.
    """

    rule: int
    recurring: bool
    # How many of the upstreams run once.
    once: int
    upstreams: bytes
    gone: bytes = b""

    @property
    def total(self) -> int:
        return len(self.upstreams) // 8

    @classmethod
    def unpack(cls, value: bytes) -> "Wait":
        rule, recurring, once, gone = _WAIT.unpack_from(value)
        upstreams_at = _WAIT.size + 8 * gone
        return cls(rule, bool(recurring), once, value[upstreams_at:], value[_WAIT.size : upstreams_at])

    def pack(self) -> bytes:
        head = _WAIT.pack(self.rule, self.recurring, self.once, len(self.gone) // 8)
        return head + self.gone + self.upstreams


def upstreams_of(wait: bytes) -> tuple[bytes, ...]:
    """The keys of the upstreams in a packed Wait."""
    at = _WAIT.size + 8 * _WAIT.unpack_from(wait)[-1]
    return struct.unpack_from("8s" * ((len(wait) - at) // 8), wait, at)


@dataclass(slots=True)
class Instance:
    """How many upstreams have ended in each way, and what followed. All zero where there is no row."""

    state: int = InstanceState.OPEN
    succeeded: int = 0
    failed: int = 0
    skipped: int = 0
    # The instance was UNMET before it started: its execution counts only where the instance is still known.
    revived: bool = False
    execution: int = 0
    # When the tick fired that began it, in this job or in one before.
    opened_ms: int = 0
    place: int = Place.RECENT

    @property
    def ended(self) -> int:
        return self.succeeded + self.failed + self.skipped

    @property
    def is_unstarted(self) -> bool:
        return self.state in (InstanceState.OPEN, InstanceState.QUEUED)

    @property
    def opens_ms(self) -> int:
        """The value that the job's own dependents get as Work.opens_ms."""
        return 0 if self.revived else self.opened_ms

    def count(self, outcome: int, change: int) -> None:
        """Adds `change` to the number of upstreams that ended so."""
        if outcome == Ended.SUCCEEDED:
            self.succeeded += change
        elif outcome == Ended.FAILED:
            self.failed += change
        elif outcome in (Ended.SKIPPED, Ended.EXCLUDED):
            self.skipped += change

    @classmethod
    def unpack(cls, value: bytes) -> "Instance":
        state, succeeded, failed, skipped, flags, execution, opened_ms = _INSTANCE.unpack(value)
        return cls(state, succeeded, failed, skipped, flags & 1 == 1, execution, opened_ms, flags >> 1)

    def pack(self) -> bytes:
        flags = self.place * 2 + self.revived
        return _INSTANCE.pack(
            self.state, self.succeeded, self.failed, self.skipped, flags, self.execution, self.opened_ms
        )


@dataclass(frozen=True, slots=True)
class Outcome:
    """How an upstream ended in one instance, by which execution."""

    ended: int
    execution: int

    @classmethod
    def unpack(cls, value: bytes) -> "Outcome":
        return cls(*_OUTCOME.unpack(value))

    def pack(self) -> bytes:
        return _OUTCOME.pack(self.ended, self.execution)


@dataclass(slots=True)
class Kept:
    """How many instances of a recurring job count towards the bound, and up to where some have been dropped."""

    count: int = 0
    dropped_until_ms: int = 0
    dropped_ms: int = 0
    # The search for an instance to drop has passed those up to this scheduled time, which had to stay.
    passed_ms: int = 0

    @classmethod
    def unpack(cls, value: bytes) -> "Kept":
        return cls(*_KEPT.unpack(value))

    def pack(self) -> bytes:
        return _KEPT.pack(self.count, self.dropped_until_ms, self.dropped_ms, self.passed_ms)


@dataclass(slots=True)
class Work:
    """One item of the work list."""

    kind: int
    job: int
    instance: int = 0
    execution: int = 0
    ended: int = Ended.NONE
    # TELL: when the tick was fired, if it may begin an instance that is not known, else 0. A replay may not, nor the
    # execution of an instance that had been given up: the instance may have come to its end and been forgotten, and
    # must not run twice.
    opens_ms: int = 0
    # TELL: the downstream job told last, 0 before the first. JUDGE: the instance seen to last.
    resume_after: int = 0
    # The instance seen to last in the downstream job after `told`, if the news concerns many of its instances.
    seen_ms: int = 0

    @classmethod
    def unpack_all(cls, value: bytes) -> list["Work"]:
        if len(value) == _WORK_IN_PROGRESS.size:
            return [cls(*_WORK_IN_PROGRESS.unpack(value))]
        return list(starmap(cls, _WORK.iter_unpack(value)))

    def pack(self) -> bytes:
        return _WORK.pack(
            self.kind, self.job, self.instance, self.execution, self.ended, self.opens_ms, self.resume_after
        )

    def pack_in_progress(self) -> bytes:
        """Like `pack`, for an item that has its own row and may have `seen_ms`."""
        return self.pack() + self.seen_ms.to_bytes(8) if self.seen_ms else self.pack()
