"""The layouts of the main tables' values, and the functions that change the rows of jobs and executions.

A row is a fixed-size head followed by a tail of varying length, with big-endian numbers. Fields that change together
are adjacent, so a batch replaces one named slice of each row without decoding it. In the layout comments, a number
before a field is its offset. The `*_rows.py` modules in the subpackages have the other layouts.
"""

import struct
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

# The row of a job. jobs/job_table.py stores these rows.
#   0 state u8 | 1 last_execution u64 | 9 scheduled_for_ms u64 | 17 payload_bytes u32 | 21 profile u32
#   25 schedule u32 (0: one-off) | 29 created_ms u64 | 37 cancelled_ms u64 | 45 name: u16 length, utf-8
#   then the labels in order of key, each: u8 length, key, u16 length, value (utf-8)
# scheduled_for_ms is the time of the occurrence that waits in the due index. For a one-off that has fired, it is that
# of the newest occurrence. In JOB_AWAITING_TICKS, it is the last tick that was fired or skipped.
# The first byte of payload_bytes is always 0, so JOB_PAYLOAD_BYTES leaves it out.
JOB = struct.Struct(">BQQIIIQQH")
JOB_STATE = 0
JOB_LAST_EXECUTION = slice(1, 9)
JOB_SCHEDULED_FOR = slice(9, 17)
JOB_PAYLOAD_BYTES = slice(18, 21)
JOB_PROFILE = slice(21, 25)
JOB_SCHEDULE = slice(25, 29)
JOB_CREATED_MS = slice(29, 37)
JOB_CANCELLED_MS = slice(37, 45)
JOB_NAME_BYTES = slice(45, 47)
# The *head* is the part of the row that firing needs.
JOB_HEAD_BYTES = JOB_SCHEDULE.stop
# Slices over several fields, for code that copies or compares them in one step.
JOB_PAYLOAD_TO_SCHEDULE = slice(JOB_SCHEDULED_FOR.stop, JOB_SCHEDULE.stop)
JOB_AFTER_SCHEDULED_FOR = slice(JOB_SCHEDULED_FOR.stop, None)
JOB_NAME_AND_LABELS = slice(JOB_NAME_BYTES.start, None)
# The values of JOB_SCHEDULE, JOB_PAYLOAD_BYTES and JOB_NAME_BYTES for a job without a schedule, payload or name.
NO_SCHEDULE, NO_PAYLOAD, NO_NAME = bytes(4), bytes(3), bytes(2)

# The stored states of a job follow. In this state, the job's next occurrence waits in the due index.
JOB_WAITING = 1
# A one-off that has fired: its outcome is in its last execution.
JOB_FIRED = 2
# A cron job whose tick table has run out. It is listed in the table `awaiting_ticks` until the leader adds ticks.
JOB_AWAITING_TICKS = 3
JOB_CANCELLED = 4
# A job that waits for its upstreams. If an upstream recurs, the job keeps this state while it runs.
JOB_BLOCKED = 7
# A dependent job that cannot run. Either its upstreams are one-offs, and its dependency rule cannot be met unless a
# dead letter is replayed; or it has recurring upstreams, and none of them will tick again.
JOB_UPSTREAM_FAILED = 8
# A paused job has no row in the due index, and EXTRA_PAUSE records the pause. scheduled_for_ms is the time of its next
# occurrence; if the job is also listed in `awaiting_ticks`, it is the last tick that was fired or skipped.
JOB_PAUSED = 5
# A paused dependent job. Its upstreams' outcomes are still counted, but do not start it yet.
JOB_BLOCKED_PAUSED = 9
PAUSED_STATES = (JOB_PAUSED, JOB_BLOCKED_PAUSED)
# In these states, a job with a schedule still has ticks to come.
TICKING_STATES = (JOB_WAITING, JOB_AWAITING_TICKS, JOB_PAUSED)
# A recurring job whose schedule has ended, or that has run max_runs times. Also a named schedule with a single date,
# if it has let that date pass, or if retention has removed its execution.
JOB_COMPLETED = 6

# due: see due/ranges.py. An entry's type says whether it is a one-off's occurrence, a recurring job's tick, or a retry.
# A row's value begins with the kind of its first entry and a count.
DUE_FIRST = b"\x01"
DUE_TICK = b"\x02"
DUE_RETRY = b"\x03"
DUE_COUNT = 1

# The row of an execution. executions/blocks.py stores these rows.
#   0 job u64 | 8 previous execution of the job u64 | 16 scheduled_for_ms u64
#   24 cause u8 (raftsched.v1.ExecutionCause, 0: its schedule; the high bits are the five flags below)
#   25 payload_bytes u24 | 28 profile u32
#   32 fired_ms u64 | 40 failures u16 | 42 suspicion u8 (model/suspicion.py) | 43 lost_leases u8
#   44 attempt u16 (the latest attempt, 0: none) | 46 session u64 | 54 token u64 | 62 leased_ms u64 | 70 status u8
#   71 started_ms u64 | 79 ended_ms u64
# The tail, or "extra", is added only when needed, such as after an attempt that failed, was snoozed or lost its lease:
#   87 changed_ms u64 (FAILED, SNOOZED: when the next attempt is due; DEAD_LETTER: when it became a dead letter)
#   95 replayed_as u64, or DISCARDED | 103 first_began_ms u64 (when the first failed or lost attempt was leased)
#   111 error utf-8
EXECUTION = struct.Struct(">QQQIIQHBBHQQQBQQ")
EXECUTION_BYTES = EXECUTION.size
EXECUTION_JOB = slice(0, 8)
EXECUTION_PREVIOUS = slice(8, 16)
EXECUTION_SCHEDULED_FOR = slice(16, 24)
EXECUTION_CAUSE = 24
# The execution has its own payload, in the table `execution_payloads`, instead of its job's.
OWN_PAYLOAD = 0x40
# That own payload is the job's former payload, saved when an update replaced it.
OLD_PAYLOAD = 0x20
# A cancel was requested, and the worker was notified. The execution ends as CANCELLED unless it succeeds.
CANCEL_REQUESTED = 0x80
# The failed attempt's retry is another job. The execution is cancelled when its backoff ends.
HANDED_OVER = 0x10
# A step's try has failed, and the handler has made no progress since.
FAILING_STEP = 0x08
CAUSE_BITS = 0x07
EXECUTION_PAYLOAD_BYTES = slice(25, 28)
EXECUTION_PROFILE = slice(28, 32)
EXECUTION_FIRED_MS = slice(32, 40)
EXECUTION_FAILURES = slice(40, 42)
EXECUTION_SUSPICION = 42
EXECUTION_LOST_LEASES = slice(43, 44)
EXECUTION_ATTEMPT = slice(44, 46)
# The session and the token, which together are the key of the lease.
EXECUTION_LEASE = slice(46, 62)
EXECUTION_TOKEN = slice(54, 62)
EXECUTION_LEASED_MS = slice(62, 70)
EXECUTION_STATUS = 70
EXECUTION_STARTED_MS = slice(71, 79)
EXECUTION_ENDED_MS = slice(79, 87)
EXECUTION_CHANGED_MS = slice(87, 95)
EXECUTION_REPLAYED_AS = slice(95, 103)
EXECUTION_FIRST_BEGAN_MS = slice(103, 111)
EXECUTION_ERROR = slice(111, None)
EXECUTION_EXTRA = struct.Struct(">QQQ")


# leases: (session, token) -> leased_ms u64, n u16, m u16, n × run_timeout_ms u64 (each has a row in `deadlines`),
#   m × (profile u32, number of executions with that profile u32), then the execution ids u64 each
LEASE_HEAD = struct.Struct(">QHH")


# sessions: session -> flags u8, expiry_ms u64, ttl_ms u64, opened_ms u64, ended_ms u64, heartbeat u64,
#   grace_ms u64 if the session is absent, then worker and queues, each: u16 length, utf-8
SESSION = struct.Struct(">BQQQQQ")
_SESSION_GRACE = struct.Struct(">Q")
_SESSION_OPEN, _SESSION_DRAINING, _SESSION_CLAIMS_STARTS, _SESSION_ABSENT, _SESSION_RUN_GRACE = 1, 2, 4, 8, 16
_SESSION_STALLED, _SESSION_WARNING = 32, 64

# workflows: workflow -> number of steps u32, number of steps whose jobs still exist u32
WORKFLOW = struct.Struct(">II")

# skipped: (job, scheduled_for_ms) -> reason u8 (raftsched.v1.SkipReason), count u64, last scheduled_for_ms u64
SKIPPED = struct.Struct(">BQQ")

# meta: META_REINDEXING -> phase u8, then the key at which the scan resumes
RECLAIM_PHASE, RECLAIM_KEY = 0, slice(1, None)

# extras: the optional data of a job, by kind. An absent row means 0, or none.
# * EXTRA_RUNS: the number of scheduled occurrences that have started or are queued, u64. Only for jobs with max_runs,
#   and for named schedules that have had it; see state/commands/named_schedules/courses.py.
# * EXTRA_WAITING: an occurrence in the overlap queue: scheduled_for_ms u64, cause u8, profile u32 (0: the job's), and
#   with OWN_PAYLOAD its payload, unless that is large (jobs/movable_payloads.py).
# * EXTRA_PAUSE: paused_ms u64, resumed_ms u64 (0 while paused), note utf-8.
# * EXTRA_RETENTION: for a job that keeps only max_executions executions, retention counts back from the newest
#   (state/rules/retention/max_executions.py). The row has the oldest execution to keep u64 (0: all), the execution at
#   which the count began u64, the execution at which an unfinished count resumes u64 (0: none), the executions counted
#   so far, or added since a finished count, u32, and the value of max_executions u32.
# * EXTRA_FAILURES_IN_A_ROW: the number of dead letters since the last success, u32.
# * EXTRA_LAST_TRIGGER: the scheduled_for_ms of the newest triggered execution, u64.
# * EXTRA_PACED: the due_ms of the job's row in the due index, u64, if the job is catching up on missed ticks,
#   and its least interval between two such runs, or an unfinished run, has postponed that row. Also for a job with a
#   key that has kept its position there; see state/rules/job_keys/replacing.py.
# * EXTRA_COMPLETED_PAUSE: paused_ms u64 of a pause that stops the overlap queue and backfill of a COMPLETED job.
#   A named schedule that has fired for its single date may have it too.
# * EXTRA_WORKFLOW: the workflow of which the job is a step, u64.
# * EXTRA_TICK_NUMBER: the number (see the table `ticks`) of a paused job's next tick, u64.
# * EXTRA_OUT_OF_ORDER: empty; see keys.extra_out_of_order.
# * EXTRA_GAP: the execution at which the history continues after a gap, u64; see state/rules/executions/gaps.py.
# * EXTRA_SCHEDULED_SINCE: the time up to which the job followed an earlier schedule, u64. Absent if it had no other.
# * EXTRA_UNSEARCHED: empty. The job's overlap policy was changed while it may have had very many unfinished executions.
#   The table `unfinished` may lack some of them, so they must be searched for in the job's history.
# * EXTRA_READERS, then an execution: retention keeps an execution while a downstream may still read its result. This is
#   the downstream job u64 at which the scan for such readers resumes; see state/rules/dependencies/result_readers.py.
# * EXTRA_RETIREMENT, EXTRA_PREDECESSOR: see store/jobs/retirement_flags.py.
# * EXTRA_DELAYED: the scheduled time u64 of a one-off that was given a delay instead of a time. A rewind of the clock
#   moves such a job back too.
# * EXTRA_UPSTREAM_FAILED: when the job last became UPSTREAM_FAILED, u64.
# * EXTRA_KEY: see store/jobs/key_rows.py.
# * EXTRA_SCHEDULE_RECORD and EXTRA_REMOVED_SCHEDULE: see store/jobs/schedule_records.py.
# * EXTRA_LAST_RUN_DATE: the scheduled time u64 of a named schedule's last run before its timing last changed.
#   See state/commands/named_schedules/last_run.py.
# * EXTRA_DORMANT_RUNS: the ids u64 of a dormant job's deferred executions; see state/rules/occurrences/dormant_runs.py.
# * EXTRA_FORGOTTEN_UNTIL: the time u64 up to which retention may have removed the executions of ticks. Only for a
#   recurring dependent job, and for a cancelled job whose row has lost its newest execution; see jobs/lineage.py.
# * EXTRA_PAYLOAD_BOUNDARY: the newest execution u64 that was created before the job's payload last changed.
WAITING = struct.Struct(">QBI")
PAUSE = struct.Struct(">QQ")

# awaiting_ticks, for a cancelled job: its ticks after a time u64 and up to a time u64 have yet to be recorded as
# skipped, for a reason u8.
DEFERRED_SKIP = struct.Struct(">QQB")

# schedules: schedule -> number of jobs that use it and are not cancelled u64, serialized internal.v1.Schedule
SCHEDULE = struct.Struct(">Q")

# calendars: key -> version u64 (the index of the log entry that wrote it), serialized raftsched.v1.Calendar
CALENDAR = struct.Struct(">Q")


# A fingerprint is a hash of the request, which detects the reuse of an idempotency key for a different request.
# idempotency, for a create: fingerprint 16 bytes, first job u64, number of jobs u32 (consecutive ids), created_ms u64
#   If any job was merged by its job key, the ids u64 of all jobs follow, and then for each whether it was merged u8.
#   Otherwise a checksum u32 of the payloads follows. Rows that earlier releases wrote may lack it.
# idempotency, for a trigger: fingerprint 16 bytes, execution u64 (0: none started), scheduled_for_ms u64, skipped u8
TRIGGERED = struct.Struct(">16sQQB")
IDEMPOTENCY = struct.Struct(">16sQIQ")


# idempotency, for changes of named schedules: fingerprint 16 bytes, n u16, then n × the number of schedules that a
#   change has found u8, then the key at which a removal by prefix continues
SCHEDULES_CHANGED = struct.Struct(">16sH")

TEXT_LENGTH = struct.Struct(">H")


# The value of `replayed_as` for a dead letter that was discarded. No execution has this id.
DISCARDED = (1 << 64) - 1


@dataclass(slots=True)
class JobRow:
    """A job's row, decoded."""

    state: int
    last_execution: int
    scheduled_for_ms: int
    payload_bytes: int
    profile: int
    schedule: int
    created_ms: int
    cancelled_ms: int
    name: str
    labels: dict[str, str]

    @classmethod
    def unpack(cls, value: bytes) -> "JobRow":
        (
            state,
            last_execution,
            scheduled_for_ms,
            payload_bytes,
            profile,
            schedule,
            created_ms,
            cancelled_ms,
            name_bytes,
        ) = JOB.unpack_from(value)
        at = JOB.size + name_bytes
        name = value[JOB.size : at].decode()
        labels = {}
        while at < len(value):
            size = value[at]
            label = value[at + 1 : at + 1 + size].decode()
            at += 1 + size
            (size,) = TEXT_LENGTH.unpack_from(value, at)
            labels[label] = value[at + 2 : at + 2 + size].decode()
            at += 2 + size
        return cls(
            state,
            last_execution,
            scheduled_for_ms,
            payload_bytes,
            profile,
            schedule,
            created_ms,
            cancelled_ms,
            name,
            labels,
        )


def job_name(job_row: bytes) -> str:
    return job_row[JOB.size : JOB.size + int.from_bytes(job_row[JOB_NAME_BYTES])].decode()


def job_labels(job_row: bytes) -> bytes:
    """Returns the job's labels in their packed form."""
    return job_row[JOB.size + int.from_bytes(job_row[JOB_NAME_BYTES]) :]


def pack_job_tail(name: str, labels: Iterable[tuple[str, str]]) -> bytes:
    """Packs a job's name and labels. The name's length is not included, because it belongs to the row's head."""
    parts = [name.encode()]
    for label, text in sorted(labels):
        key, value = label.encode(), text.encode()
        parts += len(key).to_bytes(), key, TEXT_LENGTH.pack(len(value)), value
    return b"".join(parts)


def pack_labels(key: bytes, values: list[bytes]) -> list[bytes]:
    """Packs one label for many jobs: returns the stored form of `key` with each of the `values`."""
    heads = {size: bytes((len(key),)) + key + TEXT_LENGTH.pack(size) for size in set(map(len, values))}
    return [heads[len(value)] + value for value in values]


@dataclass(slots=True)
class ExecutionRow:
    """An execution's row, decoded."""

    job: int
    previous: int
    scheduled_for_ms: int
    cause: int
    payload_bytes: int
    profile: int
    fired_ms: int
    failures: int
    suspicion: int
    lost_leases: int
    attempt: int
    session: int
    token: int
    leased_ms: int
    status: int
    started_ms: int
    ended_ms: int
    # This and the next three fields are the row's tail. `changed_ms` is when the next attempt is due, or when the
    # execution became a dead letter.
    changed_ms: int = 0
    replayed_as: int = 0
    first_began_ms: int = 0
    error: str = ""
    flags: int = field(default=0, kw_only=True)

    @property
    def cancel_requested(self) -> bool:
        return bool(self.flags & CANCEL_REQUESTED)

    @classmethod
    def unpack(cls, value: bytes) -> "ExecutionRow":
        extra: tuple[int | str, ...] = ()
        if len(value) > EXECUTION_BYTES:
            extra = EXECUTION_EXTRA.unpack_from(value, EXECUTION_BYTES)
            extra += (value[EXECUTION_ERROR].decode(errors="replace"),)
        job, previous, scheduled_for_ms, payload, *rest = EXECUTION.unpack_from(value)
        flags, payload_bytes = payload >> 24, payload & 0xFFFFFF
        return cls(
            job, previous, scheduled_for_ms, flags & CAUSE_BITS, payload_bytes, *rest, *extra, flags=flags & ~CAUSE_BITS
        )


def cause_of(execution_row: bytes) -> int:
    """Returns the execution's raftsched.v1.ExecutionCause, without the flags. 0 means the job's schedule."""
    return execution_row[EXECUTION_CAUSE] & CAUSE_BITS


def without_flags(execution_row: bytes, flags: int) -> bytes:
    row = bytearray(execution_row)
    row[EXECUTION_CAUSE] &= ~flags
    return bytes(row)


def number_at(row: bytes, part: slice) -> int:
    """Returns the number in a field of a row, or 0 if the row ends before that field."""
    return int.from_bytes(row[part])


def changed_job(
    job_row: bytes,
    *,
    state: int | None = None,
    last_execution: bytes | None = None,
    scheduled_for_ms: int | None = None,
    payload_bytes: int | None = None,
    profile: bytes | None = None,
    schedule: bytes | None = None,
    created_ms: int | None = None,
    cancelled_ms: int | None = None,
) -> bytes:
    """Returns the job's row with the given fields replaced. A field that refers to another row takes that row's key."""
    row = bytearray(job_row)
    if state is not None:
        row[JOB_STATE] = state
    if last_execution is not None:
        row[JOB_LAST_EXECUTION] = last_execution
    if scheduled_for_ms is not None:
        _put(row, JOB_SCHEDULED_FOR, scheduled_for_ms)
    if payload_bytes is not None:
        _put(row, JOB_PAYLOAD_BYTES, payload_bytes)
    if profile is not None:
        row[JOB_PROFILE] = profile
    if schedule is not None:
        row[JOB_SCHEDULE] = schedule
    if created_ms is not None:
        _put(row, JOB_CREATED_MS, created_ms)
    if cancelled_ms is not None:
        _put(row, JOB_CANCELLED_MS, cancelled_ms)
    return bytes(row)


def relabelled_job(job_row: bytes, name: str, labels: Iterable[tuple[str, str]]) -> bytes:
    """Returns the job's row with this name and these labels."""
    return job_row[: JOB_NAME_BYTES.start] + TEXT_LENGTH.pack(len(name.encode())) + pack_job_tail(name, labels)


def changed_execution(
    execution_row: bytes,
    *,
    status: bytes | None = None,
    add_flags: int = 0,
    scheduled_for_ms: int | None = None,
    payload_bytes: int | None = None,
    profile: int | None = None,
    attempt: int | None = None,
    failures: int | None = None,
    suspicion: int | None = None,
    lost_leases: int | None = None,
    started_ms: int | None = None,
    ended_ms: int | None = None,
    changed_ms: int | None = None,
    replayed_as: int | None = None,
    first_began_ms: int | None = None,
    error: str | None = None,
) -> bytes:
    """Returns the execution's row with the given fields replaced.

    The last four parameters belong to the row's optional tail. Passing one of them adds the tail if the row lacks it.
    The exception is `changed_ms=0` without the other three, since a missing tail already reads as 0.
    """
    row = bytearray(execution_row)
    if changed_ms or (replayed_as, first_began_ms, error) != (None, None, None):
        row = row.ljust(EXECUTION_ERROR.start, b"\0")
    row[EXECUTION_CAUSE] |= add_flags
    if status is not None:
        (row[EXECUTION_STATUS],) = status
    if suspicion is not None:
        row[EXECUTION_SUSPICION] = suspicion
    for part, number in (
        (EXECUTION_SCHEDULED_FOR, scheduled_for_ms),
        (EXECUTION_PAYLOAD_BYTES, payload_bytes),
        (EXECUTION_PROFILE, profile),
        (EXECUTION_ATTEMPT, attempt),
        (EXECUTION_FAILURES, failures),
        (EXECUTION_LOST_LEASES, lost_leases),
        (EXECUTION_STARTED_MS, started_ms),
        (EXECUTION_ENDED_MS, ended_ms),
        (EXECUTION_CHANGED_MS, changed_ms),
        (EXECUTION_REPLAYED_AS, replayed_as),
        (EXECUTION_FIRST_BEGAN_MS, first_began_ms),
    ):
        if number is not None and part.start < len(row):
            _put(row, part, number)
    if error is not None:
        row[EXECUTION_ERROR] = error.encode()
    return bytes(row)


def _put(row: bytearray, part: slice, number: int) -> None:
    row[part] = number.to_bytes(part.stop - part.start)


@dataclass(frozen=True, slots=True)
class LeaseRow:
    """A lease, decoded. `executions` is a packed column of the ids that are still leased under its token."""

    leased_ms: int
    run_timeouts_ms: tuple[int, ...]
    executions: bytes
    # The number of those executions by profile id.
    profiles: Mapping[int, int] = field(default_factory=dict)

    @classmethod
    def unpack(cls, value: bytes) -> "LeaseRow":
        leased_ms, timeouts, profiles = LEASE_HEAD.unpack_from(value)
        numbers = struct.unpack_from(f">{timeouts}Q{2 * profiles}I", value, LEASE_HEAD.size)
        start = LEASE_HEAD.size + 8 * timeouts + 8 * profiles
        counts = numbers[timeouts:]
        return cls(leased_ms, numbers[:timeouts], value[start:], dict(zip(counts[::2], counts[1::2], strict=True)))

    def pack(self) -> bytes:
        timeouts, counts = self.run_timeouts_ms, [0, 0] * len(self.profiles)
        counts[::2], counts[1::2] = self.profiles, self.profiles.values()
        head = LEASE_HEAD.pack(self.leased_ms, len(timeouts), len(self.profiles))
        return head + struct.pack(f">{len(timeouts)}Q{len(counts)}I", *timeouts, *counts) + self.executions


@dataclass(frozen=True, slots=True)
class SessionRow:
    """A worker's session, decoded.

    The row outlives the session, because executions refer to their worker through it.
    """

    open: bool
    expiry_ms: int
    ttl_ms: int
    opened_ms: int
    # 0 while the session is open.
    ended_ms: int
    worker: str
    queues: tuple[str, ...]
    # The highest sequence number of any heartbeat so far.
    heartbeat: int = 0
    # Whether the worker has reported that it is draining.
    draining: bool = False
    # Whether the worker claims the starts of runs that start at most once.
    claims_starts: bool = False
    # Not 0 exactly while the session is *absent*: it has expired, but stays open this much longer for its runs.
    grace_ms: int = 0
    # The grace time of its RUNNING executions whose jobs have none of their own.
    run_grace_ms: int = 0
    # Whether the newest heartbeat has said that the worker's reports do not get through.
    is_stalled: bool = False
    # The fault that the newest heartbeat has reported.
    warning: str = ""

    @property
    def deadline_ms(self) -> int:
        """The time at which the session loses leases unless it is renewed."""
        return self.expiry_ms + self.grace_ms

    @property
    def served_queues(self) -> tuple[str, ...]:
        return () if self.grace_ms else self.queues

    @property
    def renewed_ms(self) -> int:
        """The time at which the session was last renewed."""
        return self.expiry_ms - self.ttl_ms

    def renewed(self, now_ms: int, heartbeat: int, is_stalled: bool = False, warning: str = "") -> "SessionRow":
        # A fleet sends a thousand heartbeats a second, and `dataclasses.replace` takes twice as long.
        unchanged = self.ttl_ms, self.opened_ms, self.ended_ms, self.worker, self.queues
        if heartbeat < self.heartbeat:
            heartbeat, is_stalled, warning = self.heartbeat, self.is_stalled, self.warning
        rest = heartbeat, self.draining, self.claims_starts, 0, self.run_grace_ms, is_stalled, warning
        return SessionRow(self.open, now_ms + self.ttl_ms, *unchanged + rest)

    @classmethod
    def unpack(cls, value: bytes) -> "SessionRow":
        flags, expiry_ms, ttl_ms, opened_ms, ended_ms, heartbeat = SESSION.unpack_from(value)
        texts = []
        at, grace_ms, run_grace_ms = SESSION.size, 0, 0
        if flags & _SESSION_ABSENT:
            at, (grace_ms,) = at + _SESSION_GRACE.size, _SESSION_GRACE.unpack_from(value, at)
        if flags & _SESSION_RUN_GRACE:
            at, (run_grace_ms,) = at + _SESSION_GRACE.size, _SESSION_GRACE.unpack_from(value, at)
        while at < len(value):
            (size,) = TEXT_LENGTH.unpack_from(value, at)
            texts.append(value[at + 2 : at + 2 + size].decode())
            at += 2 + size
        is_open, draining = bool(flags & _SESSION_OPEN), bool(flags & _SESSION_DRAINING)
        reported = bool(flags & _SESSION_STALLED), texts.pop() if flags & _SESSION_WARNING else ""
        head = is_open, expiry_ms, ttl_ms, opened_ms, ended_ms, texts[0], tuple(texts[1:]), heartbeat, draining
        return cls(*head, bool(flags & _SESSION_CLAIMS_STARTS), grace_ms, run_grace_ms, *reported)

    def pack(self) -> bytes:
        flags = self.open * _SESSION_OPEN | self.draining * _SESSION_DRAINING
        flags |= self.claims_starts * _SESSION_CLAIMS_STARTS | bool(self.grace_ms) * _SESSION_ABSENT
        flags |= bool(self.run_grace_ms) * _SESSION_RUN_GRACE | self.is_stalled * _SESSION_STALLED
        texts = self.queues
        if self.warning:
            flags, texts = flags | _SESSION_WARNING, (*texts, self.warning)
        head = SESSION.pack(flags, self.expiry_ms, self.ttl_ms, self.opened_ms, self.ended_ms, self.heartbeat)
        if self.grace_ms:
            head += _SESSION_GRACE.pack(self.grace_ms)
        if self.run_grace_ms:
            head += _SESSION_GRACE.pack(self.run_grace_ms)
        return head + pack_text(self.worker) + b"".join(map(pack_text, texts))


@dataclass(frozen=True, slots=True)
class SkippedRow:
    """A range of occurrences that did not run, decoded."""

    reason: int
    count: int
    last_scheduled_for_ms: int

    @classmethod
    def unpack(cls, value: bytes) -> "SkippedRow":
        return cls(*SKIPPED.unpack(value))

    def pack(self) -> bytes:
        return SKIPPED.pack(self.reason, self.count, self.last_scheduled_for_ms)


def pack_text(text: str) -> bytes:
    encoded = text.encode()
    return TEXT_LENGTH.pack(len(encoded)) + encoded
