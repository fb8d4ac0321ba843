"""The table `families`: parents, their children, waits and signals. See state/rules/children/.

A family's id is that of its first execution, or of its round, and stays the same over replays. The first byte of a key
is its kind:

    OWN, family u64 -> Family
    OWN, family u64, SPAWN, spawn u32 -> Spawn
    OWN, family u64, SPAWN_KEY, hash of the key -> spawn u32
    OWN, family u64, UPLOAD, hash of the key -> Upload
    OWN, family u64, RANGE, spawn u32, position of the last child u32 -> ChildRange
    OWN, family u64, TIMED_OUT, Wait.identity -> empty; written only under leases without a journal
    OWN, family u64, LATE_FAILURE, child job u64 -> Spawn.showings u64 when the child last became a dead letter
    OWN, family u64, CLEANUPS -> Upload: its pages are the cleanups that have not started, keyed by their hashed names
    OWN, family u64, NEXT_ROUND -> token u64, the round's id u64, its payload
    BY_EXECUTION, execution u64 -> family u64
    BY_JOB, parent job u64, family u64 -> empty
    BY_CHILD, last job of the range u64 -> ChildRange
    WAIT, parent job u64, family u64 -> Wait
    SUPERSEDED, execution u64 -> empty: a child's dead letter that bulk replays skip, although its family is removed
    PAGE, Upload.id u64, offset u32 -> time of arrival u64, internal.v1.Command with `create_jobs` and `trace`

Three more kinds are queues of deferred work:

    TO_RECHECK, family u64 -> empty: its wait may be over
    TO_CREATE, log index u64, Upload.id u64 -> family u64, spawn u64: these pages have yet to become jobs
    TO_DISCARD, Upload.id u64 -> empty: these pages have yet to be deleted

family_walks.py describes WALK, and its queue TO_WALK. journals.py, signal_rows.py, orphan_rows.py and winding_down.py
describe the rest.
"""

import json
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.store import keys, rows
from raftsched.store.cursors import ids_with_rows, keys_with_prefix, rows_beyond
from raftsched.store.environment import Reads
from raftsched.store.writer import Writer

OWN, BY_EXECUTION, BY_JOB, BY_CHILD, WAIT, SIGNAL, PAGE = b"F", b"E", b"J", b"C", b"W", b"S", b"P"
SPAWN, SPAWN_KEY, UPLOAD, RANGE, TIMED_OUT, LATE_FAILURE = b"s", b"k", b"u", b"r", b"t", b"l"
RECEIVED, ROOT, CLEANUPS, NEXT_ROUND, WINDING_CHILD, CLEANING_CHILD, REMOVAL = b"g", b"o", b"c", b"n", b"w", b"e", b"m"
WALK, TRIGGERED, ORPHANS, WINDING_DOWN = b"K", b"T", b"O", b"X"
JOURNAL_OF, JOURNAL, BY_LEASE, SUPERSEDED = b"H", b"N", b"L", b"D"
# The queues sort last, so one seek shows whether there is any work.
TO_FORGET, TO_WALK, TO_RECHECK, TO_CREATE, TO_DISCARD = b"v", b"w", b"x", b"y", b"z"
# The deadline of a wait without a timeout: the start of the year 9999.
NEVER_MS = 253_370_764_800_000
# The ids of rounds begin here, so that they equal no execution's id.
FIRST_ROUND_ID = 1 << 62

_FAMILY = struct.Struct(">QQQBII???")
_SPAWN = struct.Struct(">QIIIIIIQB")
# The flags in the last byte of _SPAWN.
_CANCELLED, _IS_CLEANUP = 1, 2
_UPLOAD = struct.Struct(">QQII")
_RANGE = struct.Struct(">QIIQI")
_WAIT = struct.Struct(">QQQII?I?H")


class Family(NamedTuple):
    id: int
    job: int
    # The parent: the first execution, or its latest replay.
    execution: int
    # The number of the parent's ancestors.
    depth: int
    # The numbers of sealed spawns, and of the children in them.
    spawns: int = 0
    children: int = 0
    # The parent was cancelled, and spawns no more.
    cancelled: bool = False
    # The parent's replay is still replaying children, so the counts must not end a wait.
    replaying: bool = False
    # The handler waited for children before its first spawn, so that wait covers no children in later runs either.
    # Without this flag, a run that waits before it spawns is taken to have skipped its spawns, and waits for them all.
    waits_first: bool = False

    @property
    def is_of_past_round(self) -> bool:
        """Whether the flow has continued as new. The family then awaits its removal, and `execution` does not exist."""
        return self.execution >= FIRST_ROUND_ID


class Spawn(NamedTuple):
    """A sealed list of children. Invariants: `succeeded + failed <= created <= total`, and `shown <= failed`."""

    family: int
    number: int
    total: int
    created: int = 0
    succeeded: int = 0
    failed: int = 0
    # The failures that a wait has reported to the handler, and the number of waits that have reported new ones.
    shown: int = 0
    showings: int = 0
    # The parent has cancelled these children, so their failures do not count against it.
    cancelled: bool = False
    key: str = ""
    # These are the cleanups of the cancelled parent, which that cancel does not cover. No spawn follows.
    is_cleanup: bool = False

    @property
    def unfinished(self) -> int:
        return self.total - self.succeeded - self.failed


class Counts(NamedTuple):
    """The fields of raftsched.v1.ChildCounts."""

    total: int = 0
    unfinished: int = 0
    succeeded: int = 0
    failed: int = 0

    @classmethod
    def of(cls, some: Iterable[Spawn]) -> "Counts":
        each = [(one.total, one.unfinished, one.succeeded, one.failed) for one in some]
        return cls(*map(sum, zip(*each, strict=True)))


class Upload(NamedTuple):
    """An incomplete list of children. Its `id` is unique in the cluster, and its `number` under the lease's `token`."""

    id: int
    token: int
    number: int
    size: int = 0

    @classmethod
    def unpack(cls, value: bytes) -> "Upload":
        return cls(*_UPLOAD.unpack(value))

    def pack(self) -> bytes:
        return _UPLOAD.pack(*self)


class ChildRange(NamedTuple):
    """The children from one page, which have consecutive job ids. `position` is that of the first in its spawn."""

    family: int
    spawn: int
    position: int
    first: int
    size: int

    @property
    def jobs(self) -> range:
        return range(self.first, self.first + self.size)


class Wait(NamedTuple):
    """A parent's current wait. raftsched.v1.CheckWaitRequest explains the fields that it shares."""

    # The fencing token of the latest lease under which CheckWait returned SUSPEND, or the handler returned.
    token: int
    began_ms: int
    deadline_ms: int = NEVER_MS
    after_spawn: int = 0
    through_spawn: int = 0
    fail_fast: bool = False
    repeat: int = 0
    # The handler has returned `result`, which is empty, or one byte for its encoding and then the value.
    returned: bool = False
    signal: str = ""
    result: bytes = b""
    other_signals: tuple[str, ...] = ()

    @property
    def signals(self) -> tuple[str, ...]:
        return (self.signal, *self.other_signals) if self.signal else ()

    @property
    def is_for_nothing(self) -> bool:
        """Whether the handler waits for children before its first spawn."""
        return not (self.signal or self.through_spawn or self.returned)

    @property
    def identity(self) -> bytes:
        """A hash that is equal for the same wait in different runs of the handler.

        It omits `after_spawn`, which is higher in a later run if an earlier wait then finds all its children ended.
        """
        return keys.digest_key((self._replace(token=0, began_ms=0, deadline_ms=0, after_spawn=0).pack(),))

    @classmethod
    def unpack(cls, value: bytes) -> "Wait":
        *head, size = _WAIT.unpack_from(value)
        end = _WAIT.size + size
        wait = cls._make((*head, value[_WAIT.size : end].decode(), value[end:], ()))
        if wait.signal and wait.result:
            return wait._replace(result=b"", other_signals=tuple(json.loads(wait.result)))
        return wait

    def pack(self) -> bytes:
        """The row ends with `result` or with `other_signals`, since no wait has both."""
        signal = self.signal.encode()
        tail = json.dumps(self.other_signals).encode() if self.other_signals else self.result
        return _WAIT.pack(*self[:-3], len(signal)) + signal + tail


def own_key(family: int, kind: bytes = b"", *numbers: int) -> bytes:
    return OWN + keys.pack_id(family) + kind + b"".join(map(keys.pack_small_id, numbers))


def key_of(kind: bytes, *ids: int) -> bytes:
    return kind + b"".join(map(keys.pack_id, ids))


def hashed(text: str) -> bytes:
    return keys.digest_key((text.encode(),))


def scan(reader: Reads, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """Returns the rows with this prefix, from the key `start` on."""
    cursor = reader.cursor(reader.tables.families)
    return ((key, cursor.value()) for key in keys_with_prefix(cursor, prefix, start))


def scan_keys(reader: Reads, prefix: bytes) -> Iterator[bytes]:
    """Returns the keys with this prefix, and reads no value."""
    return keys_with_prefix(reader.cursor(reader.tables.families), prefix)


def find(reader: Reads, family: int) -> Family | None:
    value = reader.get(reader.tables.families, own_key(family))
    return Family(*_FAMILY.unpack(value)) if value else None


def get(reader: Reads, family: int) -> Family:
    if (found := find(reader, family)) is None:
        raise ImpossibleState(f"family {family} is missing")
    return found


def put(writer: Writer, family: Family) -> None:
    writer.put(writer.tables.families, own_key(family.id), _FAMILY.pack(*family))


def of_execution(reader: Reads, execution: int) -> Family | None:
    value = reader.get(reader.tables.families, key_of(BY_EXECUTION, execution))
    # A replayed dead letter may outlast the family, which is removed with the latest replay.
    return find(reader, keys.unpack_id(value)) if value else None


def among_executions(reader: Reads, executions: Sequence[int]) -> list[tuple[int, Family]]:
    """Returns those of the executions that have a family, each with that family."""
    found = ids_with_rows(reader.cursor(reader.tables.families), BY_EXECUTION, executions)
    return [(execution, family) for execution in found if (family := of_execution(reader, execution))]


def of_job(reader: Reads, job: int) -> Iterator[Family]:
    """Returns the families of a parent job's executions, oldest first."""
    return (get(reader, keys.unpack_id(key[-keys.ID_BYTES :])) for key, _ in scan(reader, key_of(BY_JOB, job)))


def spawns(reader: Reads, family: int, after: int = 0, through: int = 0) -> list[Spawn]:
    """Returns the spawns with `after < number <= through`, or all of them if both are 0."""
    found = (_spawn(value) for _, value in scan(reader, own_key(family, SPAWN), own_key(family, SPAWN, after + 1)))
    return list(takewhile(lambda one: not through or one.number <= through, found))


def get_spawn(reader: Reads, family: int, number: int) -> Spawn:
    if (value := reader.get(reader.tables.families, own_key(family, SPAWN, number))) is None:
        raise ImpossibleState(f"spawn {number} of family {family} is missing")
    return _spawn(value)


def spawn_of_key(reader: Reads, family: int, key: str) -> Spawn | None:
    value = reader.get(reader.tables.families, own_key(family, SPAWN_KEY) + hashed(key))
    return get_spawn(reader, family, keys.unpack_small_id(value)) if value else None


def _spawn(value: bytes) -> Spawn:
    *counts, flags = _SPAWN.unpack_from(value)
    return Spawn._make((*counts, bool(flags & _CANCELLED), value[_SPAWN.size :].decode(), bool(flags & _IS_CLEANUP)))


def put_spawn(writer: Writer, spawn: Spawn) -> None:
    flags = spawn.cancelled * _CANCELLED | spawn.is_cleanup * _IS_CLEANUP
    value = _SPAWN.pack(*spawn[:-3], flags) + spawn.key.encode()
    writer.put(writer.tables.families, own_key(spawn.family, SPAWN, spawn.number), value)


def named_cleanups(reader: Reads, family: int) -> Upload | None:
    """Returns the upload whose pages are the cleanups that have not started."""
    value = reader.get(reader.tables.families, own_key(family, CLEANUPS))
    return Upload.unpack(value) if value else None


def cleanup_spawn(reader: Reads, family: Family) -> Spawn | None:
    """Returns the cleanups of a cancelled parent, if it has any."""
    last = get_spawn(reader, family.id, family.spawns) if family.cancelled and family.spawns else None
    return last if last and last.is_cleanup else None


def add_counts(writer: Writer, children: ChildRange, *, succeeded: int = 0, failed: int = 0) -> None:
    """Counts children of this range as ended."""
    old = get_spawn(writer, children.family, children.spawn)
    spawn = old._replace(succeeded=old.succeeded + succeeded, failed=old.failed + failed)
    if spawn.unfinished < 0:
        raise ImpossibleState(f"a child of family {spawn.family} was counted twice")
    put_spawn(writer, spawn)
    if not spawn.unfinished or (spawn.failed and not old.failed):
        recheck_later(writer, spawn.family)


def note_dead_letters(writer: Writer, children: ChildRange, jobs: Sequence[int]) -> None:
    """Records that no wait has shown these new dead letters of this range, for `count_replay`.

    A child without a row failed before its spawn's first showing, as most do.
    """
    if showings := get_spawn(writer, children.family, children.spawn).showings:
        late = [key_of(own_key(children.family, LATE_FAILURE), job) for job in jobs]
        writer.put_many(writer.tables.families, late, [keys.pack_id(showings)] * len(late))


def showings_before(reader: Reads, children: ChildRange, job: int) -> int:
    """Returns `Spawn.showings` from when this child of the range last became a dead letter."""
    return int.from_bytes(
        reader.get(reader.tables.families, key_of(own_key(children.family, LATE_FAILURE), job)) or b""
    )


def count_replay(writer: Writer, children: ChildRange, job: int) -> None:
    """Counts a child of this range, which is a dead letter, as unfinished again."""
    old = get_spawn(writer, children.family, children.spawn)
    if not old.failed:
        raise ImpossibleState(f"a child of family {old.family} was replayed twice")
    was_shown = old.showings > showings_before(writer, children, job)
    put_spawn(writer, old._replace(failed=old.failed - 1, shown=old.shown - was_shown))


def recheck_later(writer: Writer, family: int) -> None:
    """Has the family's wait evaluated again, normally at the end of this log entry."""
    writer.put(writer.tables.families, key_of(TO_RECHECK, family), b"")


def has_work(reader: Reads) -> bool:
    return reader.cursor(reader.tables.families).set_range(TO_FORGET)


def range_keys(children: ChildRange) -> tuple[bytes, bytes]:
    in_order = own_key(children.family, RANGE, children.spawn, children.position + children.size - 1)
    return in_order, key_of(BY_CHILD, children.jobs[-1])


def put_range(writer: Writer, children: ChildRange) -> None:
    for key in range_keys(children):
        writer.put(writer.tables.families, key, _RANGE.pack(*children))


def ranges(reader: Reads, family: int, spawn: int = 0, position: int = 0) -> Iterator[ChildRange]:
    """Returns the family's ranges in the order of spawning, from the one that has this child on."""
    found = scan(reader, own_key(family, RANGE), own_key(family, RANGE, spawn, position))
    return (ChildRange(*_RANGE.unpack(value)) for _, value in found)


def ranges_among(reader: Reads, jobs: Sequence[int]) -> Iterator[tuple[ChildRange, int]]:
    """Yields each range that has some of these ascending jobs, with how many it has. Each takes one seek."""
    cursor, at = reader.cursor(reader.tables.families), 0
    while at < len(jobs) and cursor.set_range(BY_CHILD + keys.pack_id(jobs[at])) and cursor.key().startswith(BY_CHILD):
        found = ChildRange(*_RANGE.unpack(cursor.value()))
        start, at = bisect_left(jobs, found.first, at), bisect_right(jobs, found.jobs[-1], at)
        if start < at:
            yield found, at - start


def range_of(reader: Reads, job: int) -> ChildRange | None:
    """Returns the range that has this job; None if the job is no child."""
    for found, _ in ranges_among(reader, [job]):
        return found
    return None


def parent_of(reader: Reads, job: int) -> Family | None:
    """Returns the family in which the job is a child. Its `job` and `execution` are the parent.

    The children of a past round are ordinary jobs.
    """
    family = get(reader, found.family) if (found := range_of(reader, job)) else None
    return None if family is None or family.is_of_past_round else family


def ranges_beyond(reader: Reads, job: int, *, backwards: bool) -> Iterator[ChildRange]:
    """Yields the ranges of all families in the order of job ids, from this job on."""
    if backwards and (own := range_of(reader, job)):
        yield own
    for key, value in rows_beyond(reader.cursor(reader.tables.families), key_of(BY_CHILD, job), backwards=backwards):
        if not key.startswith(BY_CHILD):
            return
        yield ChildRange(*_RANGE.unpack(value))


def wait_key(family: Family) -> bytes:
    return key_of(WAIT, family.job, family.id)


def wait_of(reader: Reads, family: Family) -> Wait | None:
    return wait_at(reader, wait_key(family))


def wait_at(reader: Reads, key: bytes) -> Wait | None:
    """Returns a wait without its `result`, which may have megabytes; see `held_result`."""
    table = reader.tables.families
    if not (head := reader.get_part(table, key, 0, _WAIT.size)):
        return None
    wait = Wait.unpack(head)
    return wait if wait.returned else Wait.unpack(reader.get(table, key) or b"")


def held_result(writer: Writer, family: Family) -> bytes:
    """Returns `Wait.result` of a parent that has returned, and counts it towards the command's budget."""
    (value,) = writer.get_all(writer.tables.families, [wait_key(family)])
    writer.read_bytes += len(value)
    return Wait.unpack(value).result


def may_be_suspended(execution_row: bytes) -> bool:
    """Whether the execution is SNOOZED, or FAILED for a step's pause. Such a pause has not failed the attempt."""
    if (status := execution_row[rows.EXECUTION_STATUS]) != ExecutionState.FAILED:
        return status == ExecutionState.SNOOZED
    has_failing_step = bool(execution_row[rows.EXECUTION_CAUSE] & rows.FAILING_STEP)
    return has_failing_step and execution_row[rows.EXECUTION_ATTEMPT] > execution_row[rows.EXECUTION_FAILURES]


def wait_under(reader: Reads, execution: int, token: int) -> Wait | None:
    """Returns the wait that was recorded under this lease. An execution that `may_be_suspended` then is so."""
    family = of_execution(reader, execution)
    wait = wait_of(reader, family) if family else None
    return wait if wait and wait.token == token else None
