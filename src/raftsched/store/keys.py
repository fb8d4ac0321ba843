"""Builds and parses the keys of the store's tables.

All numbers are big-endian, so byte order equals numeric order. The key of a job, an execution or a session is its
8-byte id, and a `token` is a lease's fencing token. A comment of the form `table: (key) -> value` gives a layout, and
rows.py has most of the values. The keys of the table `meta` are in meta/meta_keys.py.
"""

import hashlib
import struct
from collections.abc import Iterable
from functools import lru_cache

SHARDS = 32
# Jobs with the same id // ADJACENT_IDS are *adjacent*: they share a shard, and may share a range of the due index.
ADJACENT_IDS = 64
# The heads of this many jobs are stored together (jobs/job_table.py). Four such values fill an LMDB page of 4 KiB. The
# number divides 256, so an id's last byte tells it from the others.
JOB_PAGE_IDS = 32
ID_BYTES = 8
SMALL_ID_BYTES = 4
# The keys of limits and of interned names have one byte for the scope or kind, and then the text.
KIND, AFTER_KIND = 0, slice(1, None)
# Times are milliseconds since the epoch, from 0 to below this (the year 10889), so their first two bytes are zero.
MAX_MS = 1 << 48
MAX_ID = (1 << 64) - 1
# LMDB's limit on the length of a key.
MAX_KEY_BYTES = 511

_ID = struct.Struct(">Q")
_SMALL_ID = struct.Struct(">I")
_SHARD = struct.Struct(">H")
_DUE = struct.Struct(">HQQQ")
_TICK = struct.Struct(">IQ")
_AWAITING_TICKS = struct.Struct(">IQ")
_PAIR = struct.Struct(">QQ")
_DEAD_LETTER = struct.Struct(">IQQ")
_DEADLINE = struct.Struct(">BQQQ")
# Copying a hash is faster than creating one.
_EMPTY_DIGEST = hashlib.blake2b(digest_size=32)

pack_id = _ID.pack
pack_small_id = _SMALL_ID.pack


def unpack_id(key: bytes) -> int:
    """Returns the id in an 8-byte key."""
    return int(_ID.unpack(key)[0])


def unpack_small_id(key: bytes) -> int:
    """Returns the id in a 4-byte key."""
    return int(_SMALL_ID.unpack(key)[0])


# due: (shard u16, due_ms u64, execution u64, job u64) -> a chunk that begins with this entry, see due/ranges.py
# This is the due index. `execution` is 0 unless the row is a retry. The shard comes first, so a shard's earliest row
# takes one seek, and its due rows form one range. `execution` comes before `job`, so jobs that are due at the same time
# are contiguous, with no retry between them.
DUE_SHARD = slice(0, 2)
DUE_MS = slice(2, 10)
DUE_EXECUTION = slice(10, 18)
DUE_JOB = slice(18, 26)
DUE_BYTES = 26
NO_EXECUTION = bytes(ID_BYTES)


def shard_of(job: int) -> int:
    """Returns a job's shard. Adjacent jobs share one, so that firing a batch from one shard touches few pages."""
    return job // ADJACENT_IDS % SHARDS


def due(job: int, due_ms: int, execution: int = 0) -> bytes:
    return _DUE.pack(shard_of(job), due_ms, execution, job)


def due_shard(shard: int) -> bytes:
    """Returns the prefix of all due rows of one shard."""
    return _SHARD.pack(shard)


def due_until(shard: int, due_ms: int) -> bytes:
    """Returns a key that sorts just after the shard's rows that are due at `due_ms`."""
    return _DUE.pack(shard, due_ms + 1, 0, 0)


def due_ms_of(key: bytes) -> int:
    return int(_ID.unpack(key[DUE_MS])[0])


# limits: (raftsched.v1.LimitScope u8, name utf-8) -> limit_rows.LimitRow
def limit(scope: int, name: str) -> bytes:
    return bytes((scope,)) + name.encode()


# leases: (session u64, token u64) -> rows.LeaseRow. A leased execution's row has the same 16 bytes as EXECUTION_LEASE.
def lease(session: int, token: int) -> bytes:
    return _PAIR.pack(session, token)


def unpack_pair(key: bytes) -> tuple[int, int]:
    """Returns the two numbers of a 16-byte key, such as a key of `leases` or `skipped`."""
    first, second = _PAIR.unpack(key)
    return first, second


# attempts: (execution u64, token u64) -> attempt_rows.AttemptRow. Tokens ascend, so attempts sort oldest first.
def attempt(execution_key: bytes, token: int) -> bytes:
    return execution_key + _ID.pack(token)


# The length of a time followed by a 32-byte key. The tables `dedup` and `idempotency` list their rows under such keys,
# in order to find the expired ones; see state/rules/timed_keys.py.
TIMED_KEY_BYTES = 40


# skipped: (job u64, first scheduled_for_ms u64) -> rows.SkippedRow
def skipped(job: int, scheduled_for_ms: int) -> bytes:
    return _PAIR.pack(job, scheduled_for_ms)


# deadlines: (kind u8, time u64, a u64, b u64) -> a value that depends on the kind. By kind, (time, a, b) are:
# SESSION_EXPIRY: (expiry_ms, session, 0) -> empty
# RUN_TIMEOUT: (leased_ms + run_timeout_ms, session, token) -> run_timeout_ms u64. One row covers all executions of the
# lease that have this timeout.
# START_DEADLINE: (scheduled_for_ms + start_deadline_ms, execution, 0) -> empty. For an occurrence that waits in an
# overlap queue, a and b are the job and the position in that queue.
SESSION_EXPIRY = 1
RUN_TIMEOUT = 2
# BACKFILL: (when its next slice is due, backfill, 0) -> empty
# DELETION: (when the job was deleted, job, 0) -> the newest of the job's executions that is left to remove u64
# CANCELLED: (when the job was cancelled, job, 0) -> empty. Earlier releases wrote it for a job without executions, and
# it is deleted with that job.
START_DEADLINE = 3
DELETION = 4
BACKFILL = 5
CANCELLED = 6
# CANCELLATION: (when its next slice is due, job, 0) -> empty at first, then the next execution to check u64 and, during
# the first pass, the newest leased execution u64. See state/commands/cancelled_backlog.py.
CANCELLATION = 9
# BORROWING: (when to check a ready parent's limits, execution, 0) -> the period in ms u64. See
# state/rules/executions/borrowing.py.
BORROWING = 10
# REROUTING: (0, job, 0) -> the next execution to check u64. For job 0: the key in `sorted_names` after which the search
# continues. See state/commands/named_schedules/rerouting.py.
REROUTING = 11


def deadline(kind: int, time_ms: int, a: int, b: int = 0) -> bytes:
    return _DEADLINE.pack(kind, time_ms, a, b)


def unpack_deadline(key: bytes) -> tuple[int, int, int, int]:
    """Returns (kind, time_ms, a, b)."""
    kind, time_ms, a, b = _DEADLINE.unpack(key)
    return kind, time_ms, a, b


# ticks: (schedule u32, tick_ms u64) -> number u64
# A schedule's ticks are numbered in order, even those that are not stored, such as the ticks of a long outage. The
# difference of two numbers therefore counts all ticks from one to the other.
def tick(schedule: int, tick_ms: int) -> bytes:
    return _TICK.pack(schedule, tick_ms)


def tick_each(schedules: Iterable[int], ticks_ms: Iterable[int]) -> list[bytes]:
    return list(map(_TICK.pack, schedules, ticks_ms))


def unpack_tick(key: bytes) -> tuple[int, int]:
    schedule, tick_ms = _TICK.unpack(key)
    return schedule, tick_ms


# awaiting_ticks: (schedule u32, job u64) -> empty. The job waits for the leader to extend its schedule's tick table.
# For a cancelled job the value is rows.DEFERRED_SKIP.
AWAITING_TICKS_JOB = slice(4, 12)


def awaiting_ticks(schedule: int, job: int) -> bytes:
    return _AWAITING_TICKS.pack(schedule, job)


# calendars: (namespace, a zero byte, name) -> rows.CALENDAR, then a serialized raftsched.v1.Calendar
def calendar(namespace: str, name: str) -> bytes:
    return namespace.encode() + b"\x00" + name.encode()


def calendars_of(namespace: str) -> bytes:
    """Returns the prefix of a namespace's calendars."""
    return namespace.encode() + b"\x00"


# dead_letters: (namespace u32, dead_ms u64, execution u64) -> empty
def dead_letter(namespace: int, dead_ms: int, execution: int) -> bytes:
    return _DEAD_LETTER.pack(namespace, dead_ms, execution)


def unpack_dead_letter(key: bytes) -> tuple[int, int, int]:
    """Returns (namespace, dead_ms, execution)."""
    return _DEAD_LETTER.unpack(key)


# interned: (kind u8, name utf-8) -> id u32, and in reverse (kind + 128 u8, id u32) -> name utf-8
# Names are stored once here, and other rows refer to them by id. The kinds follow.
NAMESPACE = 1
QUEUE = 2
TENANT = 3
HANDLER = 4
# The text of a concurrency key is its namespace, a zero byte and the key.
CONCURRENCY_KEY = 5
# The settings that profiles share are interned like a name; see jobs/profile_rows.py.
SETTINGS = 6
MAX_INTERNED_BYTES = MAX_KEY_BYTES - 1


def interned(kind: int, text: str) -> bytes:
    return bytes((kind,)) + text.encode()


def interned_each(kind: int, values: Iterable[bytes]) -> list[bytes]:
    """Like `interned`, for encoded values. Settings may be too long for a key, so their key has their hash."""
    return [*map(bytes((kind,)).__add__, map(content, values) if kind == SETTINGS else values)]


def interned_text(kind: int, number: int) -> bytes:
    return bytes((kind + 128,)) + _SMALL_ID.pack(number)


def unpack_interned_text(key: bytes) -> tuple[int, int]:
    return key[0] - 128, unpack_small_id(key[1:])


# extras: (job u64, kind u8, and a suffix for some kinds) -> optional data that few jobs have. rows.py explains each
# kind.
EXTRA_RUNS = 1
EXTRA_WAITING = 2
EXTRA_PAUSE = 3
EXTRA_PACED = 4
EXTRA_WORKFLOW = 6
EXTRA_FAILURES_IN_A_ROW = 5
EXTRA_RETENTION = 7
EXTRA_TICK_NUMBER = 8
EXTRA_OUT_OF_ORDER = 9
EXTRA_LAST_TRIGGER = 10
EXTRA_GAP = 11
# Kind 12 is taken: earlier releases wrote such rows, which are deleted with their jobs.
EXTRA_SCHEDULED_SINCE = 13
EXTRA_UNSEARCHED = 14
EXTRA_DELAYED = 15
EXTRA_READERS = 16
EXTRA_RETIREMENT = 17
EXTRA_PREDECESSOR = 18
EXTRA_COMPLETED_PAUSE = 19
EXTRA_UPSTREAM_FAILED = 20
EXTRA_KEY = 21
EXTRA_SCHEDULE_RECORD = 22
EXTRA_REMOVED_SCHEDULE = 23
EXTRA_LAST_RUN_DATE = 24
EXTRA_DORMANT_RUNS = 25
EXTRA_FORGOTTEN_UNTIL = 26
EXTRA_PAYLOAD_BOUNDARY = 27
# The highest kind of extra.
EXTRA_LAST = 27


def extra(packed_job: bytes, kind: int) -> bytes:
    return packed_job + bytes((kind,))


def extra_waiting(packed_job: bytes, place: int) -> bytes:
    """Returns the key of an occurrence in the job's overlap queue. The lowest `place` is the head of the queue."""
    return extra(packed_job, EXTRA_WAITING) + pack_id(place)


def extra_out_of_order(packed_job: bytes, scheduled_for_ms: int, execution_key: bytes) -> bytes:
    """Returns the key that lists an execution under its scheduled time.

    A job's executions are linked in the order in which they fired, which is normally that of their scheduled times.
    These rows find the exceptions, such as a backfill's executions, or those that ran before a rewind of the clock.
    """
    return extra(packed_job, EXTRA_OUT_OF_ORDER) + pack_id(scheduled_for_ms) + execution_key


def extra_gap(packed_job: bytes, execution_key: bytes) -> bytes:
    """Returns the key that bridges a gap in the linked list of a job's executions.

    `execution_key` is an execution that retention has removed, and the value is an older one at which the list
    continues.
    """
    return extra(packed_job, EXTRA_GAP) + execution_key


# unfinished: (job u64, execution u64) -> empty
# It lists the unfinished executions of jobs whose overlap policy needs them, and of jobs flagged with META_TRACKED.
def unfinished(packed_job: bytes, execution_key: bytes) -> bytes:
    return packed_job + execution_key


# A text that may be too long for a key is stored under its hash.
def digest_key(parts: Iterable[bytes]) -> bytes:
    """Returns a 32-byte hash of byte strings. Each is prefixed with its length, so their boundaries affect the hash."""
    hashed = _EMPTY_DIGEST.copy()
    for part in parts:
        hashed.update(_SMALL_ID.pack(len(part)) + part)
    return hashed.digest()


def job_name(namespace: str, name: str) -> bytes:
    """Returns a name's hash. It is also the key of the rows that earlier releases wrote in the table `names`."""
    return digest_key((namespace.encode(), name.encode()))


IDEMPOTENCY_BYTES = 32


# idempotency, for expiry: (time from which the age counts u64, one of the keys below) -> usually empty
def idempotency_time(time_ms: int, key: bytes) -> bytes:
    """Returns the key in the expiry index. With `key` b"", it sorts before every key inserted at that time."""
    return _ID.pack(time_ms) + key


def idempotency(namespace: str, key: str) -> bytes:
    """Returns the key of a create's idempotency key in the table `idempotency`. Its value is rows.IDEMPOTENCY."""
    return digest_key((namespace.encode(), key.encode()))


def trigger(packed_job: bytes, key: str) -> bytes:
    """Returns the key of a trigger's idempotency key in the table `idempotency`. Its value is rows.TRIGGERED.

    It is a hash of three parts, so it cannot collide with a create's key from the function `idempotency`, which has
    two.
    """
    return digest_key((b"trigger", packed_job, key.encode()))


# Cached, because the same few profiles and schedules recur in most commands.
@lru_cache(maxsize=16_384)
def content(serialized: bytes) -> bytes:
    """Returns the key of a serialized message in `profile_ids` or `schedule_ids`.

    Its value is the interned id (u32).
    """
    return digest_key((serialized,))


# edges: (upstream job u64, downstream job u64) -> empty
# edges: (upstream job u64, 0) -> dependency_rows.EDGES_ONCE or EDGES_RECURRING, while the job has downstreams
def edge(upstream: bytes, downstream: bytes) -> bytes:
    return upstream + downstream


def edges_of(upstream: bytes) -> bytes:
    """Returns the key of the row that says that a job has downstreams. It sorts before the job's edges."""
    return upstream + NO_JOB


# waits: the progress of dependent jobs. dependency_rows.py has the values.
#   (downstream job u64) -> Wait
#   (downstream job u64, instance u64) -> Instance
#   (downstream job u64, instance u64, upstream job u64) -> Outcome
#   (downstream job u64, LAST_ID) -> Kept
#   (downstream job u64, LAST_ID, place u8, instance u64) -> empty: lists an old instance; see dependency_rows.Place
#   (upstream job u64, LAST_ID, first_ms u64, last_ms u64) -> empty: the notification that the job may have skipped
#     these ticks is in the work queue
#   (0 u64, number u64) -> Work: the work queue, a FIFO of items such as notifying a job's downstreams
# An instance is identified by the scheduled_for_ms of the upstream's tick, or by 0 if no upstream recurs.
NO_JOB = bytes(ID_BYTES)
LAST_ID = _ID.pack(MAX_ID)
NO_INSTANCE = bytes(ID_BYTES)
WAIT_INSTANCE = slice(8, 16)


def instance_list(packed_job: bytes, place: int) -> bytes:
    return packed_job + LAST_ID + bytes((place,))


def excluded_flag(packed_job: bytes, first_ms: int, last_ms: int) -> bytes:
    return packed_job + LAST_ID + pack_id(first_ms) + pack_id(last_ms)


def graph_work(number: int) -> bytes:
    return NO_JOB + _ID.pack(number)


# workflows: (workflow u64) -> rows.WORKFLOW; (workflow u64, position u32) -> the step's name, utf-8.
# A workflow's id is that of its first job; the ids of its jobs are consecutive.
def workflow_node(workflow: int, position: int) -> bytes:
    return _ID.pack(workflow) + _SMALL_ID.pack(position)


def after_prefix(prefix: bytes) -> bytes | None:
    """Returns the smallest key that is greater than every key with this prefix, or None if there is none."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return None
    return stripped[:-1] + bytes((stripped[-1] + 1,))
