"""The rows of the tables `edges` and `waits`, which store job dependencies and their progress. keys.py has the keys.

An *instance* collects the outcomes of a dependent job's upstreams for one run. If all upstreams are one-offs, the job
has a single instance, NO_INSTANCE. If an upstream recurs, the job has an instance for each scheduled time for which an
upstream has run. The outcomes of one-off upstreams are then stored under NO_INSTANCE, and count in every instance.

The *dependency work queue* is the stored FIFO of `Work` items, such as notifying a job's downstreams. Each log entry
carries out a bounded number of them. Only the state machine changes these rows, on the core thread.
"""

import struct
from dataclasses import dataclass
from enum import IntEnum
from itertools import starmap

from raftsched.store import rows
from raftsched.store.environment import Reader

# The values of the row `keys.edges_of(upstream)`: whether the upstream runs once or recurs.
EDGES_ONCE = b"\x00"
EDGES_RECURRING = b"\x01"

# Wait: rule u8 (raftsched.v1.DependencyRule), recurring u8, number of one-off upstreams u16, number of recurring
#   upstreams that will not run again u16, the ids of the latter u64 each, the ids of all upstreams u64 each
_WAIT = struct.Struct(">BBHH")
WAIT_RECURRING = 1
WAIT_HEAD = slice(0, _WAIT.size)
# Instance: state u8, succeeded u16, failed u16, skipped u16, place * 2 + revived u8, the execution that it started u64,
#   opened_ms u64.
_INSTANCE = struct.Struct(">BHHHBQQ")
pack_instance = _INSTANCE.pack
# Outcome: a value of Ended u8, execution u64 (0: the upstream ended without one)
_OUTCOME = struct.Struct(">BQ")
pack_outcome, unpack_outcome = _OUTCOME.pack, _OUTCOME.unpack
# Kept: count u32, dropped_until_ms u64, dropped_ms u64, passed_ms u64
_KEPT = struct.Struct(">IQQQ")
# Work: kind u8, job u64, instance u64, execution u64, ended u8, opens_ms u64, resume_after u64
# A row may hold a batch of items. They have one kind, all concern successes, and their jobs are either all one-offs or
# all recurring. A single item may be followed by seen_ms u64.
_WORK = struct.Struct(">BQQQBQQ")
_WORK_IN_PROGRESS = struct.Struct(_WORK.format + "Q")


class Ended(IntEnum):
    """How an upstream ended.

    NONE retracts an earlier outcome: the upstream could not meet its own dependency rule, but now can again, as after
    the replay of a dead letter.
    """

    NONE = 0
    SUCCEEDED = 1
    FAILED = 2
    SKIPPED = 3
    # The upstream skipped the tick, and has neither an execution nor an instance for it, so a backfill may still run
    # it. It counts like SKIPPED.
    EXCLUDED = 4
    # The upstream missed its start deadline. Only an error step stores this value, and counts it like FAILED.
    MISSED = 5


class InstanceState(IntEnum):
    """The state of an instance. It is OPEN while it waits for upstreams, and FIRED once the job has started for it."""

    OPEN = 0
    FIRED = 1
    # The dependency rule can no longer be met, whatever the remaining upstreams do.
    UNMET = 2
    # The instance's occurrence waits in the job's overlap queue.
    QUEUED = 3


class Place(IntEnum):
    """Whether an instance counts towards the limit on a job's stored instances, beyond which the oldest are dropped."""

    # It counts, and the scan that drops old instances has not reached it: its scheduled time is after Kept.passed_ms.
    RECENT = 0
    # It was set aside instead of dropped, because it is in progress or a replay may need it, and does not count. Until
    # it starts, it is listed under `keys.instance_list`.
    ASIDE = 1
    # It counts, but the scan that drops old instances has already passed its scheduled time. It is listed under
    # `keys.instance_list`, so that it can still be found and dropped.
    LATE = 2


class WorkKind(IntEnum):
    """The kinds of items in the dependency work queue. The comments refer to the fields of `Work`."""

    # Notify the downstreams of `job` of how it ended.
    NOTIFY = 1
    # Check whether instances of `job` can start.
    EVALUATE = 2
    # Delete the `instance` of `job` if it is no longer needed: no replay can run it again, and all upstreams have been
    # counted.
    CLOSE = 3
    # `job` has been removed: delete its dependency rows.
    FORGET = 4
    # All jobs of the workflow `job` have been removed: delete the names of its steps.
    FORGET_WORKFLOW = 5
    # Notify the downstreams of the recurring `job` that it will not run again. `execution` has the *origin*: the
    # upstream, possibly indirect, whose end has left `job` without ticks, or 0.
    GONE = 6
    # The occurrence of an instance of `job` has left the overlap queue: it became `execution`, or was skipped (0).
    LEFT_QUEUE = 7
    # Apply an action, such as a pause, to further steps of the workflow `job`. `execution` has the token that
    # identifies the action (declared_keys.operation).
    WORKFLOW_OPERATION = 8
    # Notify the downstreams of `job` that it may have skipped the ticks from `instance` to `opens_ms`; see
    # Ended.EXCLUDED.
    EXCLUDED = 9
    # The work of a migration, which only the sealed machine does. A state with such an item is not settled.
    EARLIER_PAUSES = 10
    # Notify the downstreams of `job` that no replay can run its `instance` any more.
    RELEASE = 11


@dataclass(slots=True)
class Wait:
    """A dependent job's rule and upstreams. `upstreams` is a packed column of ids, in the order of the request.

    `recurring` is True if any upstream recurs. `gone` is a column of the recurring upstreams that were cancelled or
    deleted, which count as skipped in each instance.
    """

    rule: int
    recurring: bool
    # The number of upstreams that are one-offs.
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
    """Returns the keys of the upstreams in a packed Wait."""
    at = _WAIT.size + 8 * _WAIT.unpack_from(wait)[-1]
    return struct.unpack_from("8s" * ((len(wait) - at) // 8), wait, at)


@dataclass(slots=True)
class Instance:
    """One instance: its state, how many upstreams have ended in each way, and the execution that it started.

    An instance without a row has the default values.
    """

    state: int = InstanceState.OPEN
    succeeded: int = 0
    failed: int = 0
    skipped: int = 0
    # Whether the instance was UNMET, and could start after all, as after the replay of an upstream's dead letter. Its
    # outcome then counts only in downstream instances that still exist; see Work.opens_ms.
    revived: bool = False
    execution: int = 0
    # The time at which the tick that began this instance fired, in a direct or indirect upstream.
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
        """The value of Work.opens_ms with which this job's own downstreams are notified."""
        return 0 if self.revived else self.opened_ms

    def count(self, outcome: int, change: int) -> None:
        """Adds `change` to the number of upstreams with this outcome, a value of Ended."""
        if outcome == Ended.SUCCEEDED:
            self.succeeded += change
        elif outcome in (Ended.FAILED, Ended.MISSED):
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
    """How an upstream ended in one instance (a value of Ended), and with which execution (0: none)."""

    ended: int
    execution: int

    @classmethod
    def unpack(cls, value: bytes) -> "Outcome":
        return cls(*_OUTCOME.unpack(value))

    def pack(self) -> bytes:
        return _OUTCOME.pack(self.ended, self.execution)


@dataclass(slots=True)
class Kept:
    """The counters with which a recurring dependent job's stored instances are limited; see `Place`.

    `count` is the number of instances that count towards the limit. `dropped_until_ms` is the latest scheduled time of
    a dropped instance, and `dropped_ms` is the time of the last drop. Together they keep a late outcome from creating a
    dropped instance again. In a successor, `dropped_until_ms` also covers the ticks that its predecessors have run.
    """

    count: int = 0
    dropped_until_ms: int = 0
    dropped_ms: int = 0
    # The scan that drops the oldest instances has reached this scheduled time. Any instance that remains up to it is
    # ASIDE or LATE.
    passed_ms: int = 0

    @classmethod
    def unpack(cls, value: bytes) -> "Kept":
        return cls(*_KEPT.unpack(value))

    def pack(self) -> bytes:
        return _KEPT.pack(self.count, self.dropped_until_ms, self.dropped_ms, self.passed_ms)


@dataclass(slots=True)
class Work:
    """One item of the dependency work queue. `kind` is a WorkKind, which says what the other fields mean."""

    kind: int
    job: int
    instance: int = 0
    execution: int = 0
    ended: int = Ended.NONE
    # For NOTIFY: the time at which the tick fired, if the notification may begin a new instance downstream, and 0
    # otherwise. Neither a replay nor a revived instance may begin one: the downstream instance may have finished and
    # been deleted, and must not run twice.
    opens_ms: int = 0
    # The progress of an item that takes several entries. For NOTIFY it is the last downstream notified, and for
    # EVALUATE the last instance checked. It is 0 at the start.
    resume_after: int = 0
    # For an item that affects many instances of one downstream, and stopped among them: the last instance handled. That
    # downstream is the next one after `resume_after`.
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
        """Like `pack`, but includes `seen_ms` if it is set. The item must be alone in its row."""
        return self.pack() + self.seen_ms.to_bytes(8) if self.seen_ms else self.pack()


def is_recurring(reader: Reader, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job has a cron or interval schedule, or is downstream of a job that has one."""
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        return True
    wait = reader.get(reader.tables.waits, packed_job)
    return wait is not None and bool(wait[WAIT_RECURRING])
