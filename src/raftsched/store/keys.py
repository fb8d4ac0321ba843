"""How keys of each table are packed: big-endian throughout, so that byte order is numeric order.

An id alone is 8 bytes. Lanes have their keys in queues/lane_keys.py, and the table `meta` in meta/meta_keys.py.
"""

import hashlib
import struct
from collections.abc import Iterable
from functools import lru_cache

SHARDS = 32
# Jobs whose ids have the same quotient by this are neighbours.
ADJACENT_IDS = 64
ID_BYTES = 8
SMALL_ID_BYTES = 4
# Keys of limits and of interned texts: one byte for the scope or kind, then the text.
KIND, AFTER_KIND = 0, slice(1, None)
# Times are milliseconds since the epoch, from 0 and below this (the year 10889): their first two bytes are zero.
MAX_MS = 1 << 48
MAX_ID = (1 << 64) - 1
# LMDB's limit.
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

pack_id = _ID.pack
pack_small_id = _SMALL_ID.pack


def unpack_id(key: bytes) -> int:
    """The id of an 8-byte key."""
    return int(_ID.unpack(key)[0])


def unpack_small_id(key: bytes) -> int:
    """The id of a 4-byte key."""
    return int(_SMALL_ID.unpack(key)[0])


# due: (shard u16, due_ms u64, execution u64, job u64) -> its kind, see rows.py. execution: 0 unless it is a retry. The
# shard leads, so that the earliest row of a shard is one seek and its due rows one range. Jobs that are due at one time
# follow each other, with no retry between them.
DUE_SHARD = slice(0, 2)
# Shard and time.
DUE_PLACE = slice(0, 10)
DUE_MS = slice(2, 10)
DUE_EXECUTION = slice(10, 18)
DUE_JOB = slice(18, 26)
DUE_BYTES = 26
NO_EXECUTION = bytes(ID_BYTES)


def shard_of(job: int) -> int:
    """The shard of a job: neighbours share one, so that a shard's batch touches few pages."""
    return job // ADJACENT_IDS % SHARDS


def due(job: int, due_ms: int, execution: int = 0) -> bytes:
    return _DUE.pack(shard_of(job), due_ms, execution, job)


def due_shard(shard: int) -> bytes:
    """Prefix of all due rows of one shard."""
    return _SHARD.pack(shard)


def due_from(shard: int, due_ms: int) -> bytes:
    """Sorts before every due row of the shard at or after `due_ms`."""
    return _DUE.pack(shard, due_ms, 0, 0)


def due_until(shard: int, due_ms: int) -> bytes:
    """Sorts after every due row of the shard at or before `due_ms` and before all later ones."""
    return _DUE.pack(shard, due_ms + 1, 0, 0)


def due_ms_of(key: bytes) -> int:
    return int(_ID.unpack(key[DUE_MS])[0])


# limits: (raftsched.v1.LimitScope u8, name utf-8) -> limit_rows.LimitRow
def limit(scope: int, name: str) -> bytes:
    return bytes((scope,)) + name.encode()


# leases: (session u64, token u64); the same 16 bytes stand in the execution row (rows.EXECUTION_LEASE).
def lease(session: int, token: int) -> bytes:
    return _PAIR.pack(session, token)


def unpack_pair(key: bytes) -> tuple[int, int]:
    """Both numbers of a leases or skipped key."""
    first, second = _PAIR.unpack(key)
    return first, second


# attempts: (execution u64, token u64) -> attempt_rows.AttemptRow; tokens ascend with the leases.
def attempt(execution_key: bytes, token: int) -> bytes:
    return execution_key + _ID.pack(token)


# A time and 32 bytes: in dedup and idempotency, see state/rules/timed_keys.py.
TIMED_KEY_BYTES = 40


# skipped: (job u64, first scheduled_for_ms u64)
def skipped(job: int, scheduled_for_ms: int) -> bytes:
    return _PAIR.pack(job, scheduled_for_ms)


# deadlines: (kind u8, time u64, a u64, b u64)
# SESSION_EXPIRY: (expiry_ms, session, 0) -> empty.
# RUN_TIMEOUT: (leased_ms + run_timeout_ms, session, token) -> run_timeout_ms u64; for all of the block that have it.
# START_DEADLINE: (scheduled_for_ms + start_deadline_ms, execution, 0), or (that, job, its place in the overlap queue)
# -> empty.
SESSION_EXPIRY = 1
RUN_TIMEOUT = 2
# BACKFILL: (when its next step is due, backfill, 0) -> empty
# DELETION: (when the job was deleted, job, 0) -> the newest of its executions that are left u64
# CANCELLED: (when the job was cancelled, job, 0) -> empty; for jobs that have no execution to go with.
START_DEADLINE = 3
DELETION = 4
BACKFILL = 5
CANCELLED = 6


def deadline(kind: int, time_ms: int, a: int, b: int = 0) -> bytes:
    return _DEADLINE.pack(kind, time_ms, a, b)


def unpack_deadline(key: bytes) -> tuple[int, int, int, int]:
    """(kind, time_ms, a, b)."""
    kind, time_ms, a, b = _DEADLINE.unpack(key)
    return kind, time_ms, a, b


# ticks: (schedule u32, tick_ms u64) -> number u64, ascending: the difference of two counts the ticks between them,
# also those that the table does not hold any more, or never did.
def tick(schedule: int, tick_ms: int) -> bytes:
    return _TICK.pack(schedule, tick_ms)


def unpack_tick(key: bytes) -> tuple[int, int]:
    schedule, tick_ms = _TICK.unpack(key)
    return schedule, tick_ms


# starved: (schedule u32, job u64) -> empty
AWAITING_TICKS_JOB = slice(4, 12)


def awaiting_ticks(schedule: int, job: int) -> bytes:
    return _AWAITING_TICKS.pack(schedule, job)


# calendars: namespace, a zero byte, name -> rows.CALENDAR and a serialized raftsched.v1.Calendar. In order of name.
def calendar(namespace: str, name: str) -> bytes:
    return namespace.encode() + b"\x00" + name.encode()


def calendars_of(namespace: str) -> bytes:
    """Prefix of a namespace's calendars."""
    return namespace.encode() + b"\x00"


# dead_letters: (namespace u32, dead_ms u64, execution u64) -> empty
def dead_letter(namespace: int, dead_ms: int, execution: int) -> bytes:
    return _DEAD_LETTER.pack(namespace, dead_ms, execution)


def unpack_dead_letter(key: bytes) -> tuple[int, int, int]:
    """(namespace, dead_ms, execution)."""
    namespace, dead_ms, execution = _DEAD_LETTER.unpack(key)
    return namespace, dead_ms, execution


# interned: (kind u8, utf-8) -> u32 id, and (kind + 128 u8, u32 id) -> utf-8.
NAMESPACE = 1
QUEUE = 2
TENANT = 3
HANDLER = 4
# A namespace, a zero byte and the key.
CONCURRENCY_KEY = 5
MAX_INTERNED_BYTES = MAX_KEY_BYTES - 1


def interned(kind: int, text: str) -> bytes:
    return bytes((kind,)) + text.encode()


def interned_text(kind: int, number: int) -> bytes:
    return bytes((kind + 128,)) + _SMALL_ID.pack(number)


def unpack_interned_text(key: bytes) -> tuple[int, int]:
    return key[0] - 128, unpack_small_id(key[1:])


# extras: (job u64, kind u8, and more for some kinds) -> data that few jobs have, see rows.py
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
EXTRA_PASSED = 12
EXTRA_SCHEDULED_SINCE = 13
EXTRA_UNSEARCHED = 14
EXTRA_DELAYED = 15
EXTRA_READERS = 16
EXTRA_RETIREMENT = 17
EXTRA_PREDECESSOR = 18
EXTRA_COMPLETED_PAUSE = 19
# The highest of these.
EXTRA_LAST = 19


def extra(job_key: bytes, kind: int) -> bytes:
    return job_key + bytes((kind,))


def extra_waiting(job_key: bytes, place: int) -> bytes:
    """An occurrence in the job's overlap queue; the lowest place is the first."""
    return extra(job_key, EXTRA_WAITING) + pack_id(place)


def extra_out_of_order(job_key: bytes, scheduled_for_ms: int, execution_key: bytes) -> bytes:
    """An execution that was started beside the schedule, hence is out of order among those of its job."""
    return extra(job_key, EXTRA_OUT_OF_ORDER) + pack_id(scheduled_for_ms) + execution_key


def extra_gap(job_key: bytes, execution_key: bytes) -> bytes:
    """An execution that is not kept any more, whereas older ones are."""
    return extra(job_key, EXTRA_GAP) + execution_key


# unfinished: (job u64, execution u64) -> empty. For jobs whose overlap policy asks for it, and those of META_TRACKED.
def unfinished(job_key: bytes, execution_key: bytes) -> bytes:
    return job_key + execution_key


# Texts that may be longer than a key are found by their hash.
def digest_key(parts: Iterable[bytes]) -> bytes:
    """32 bytes for a sequence of byte strings; each is preceded by its length, so that none runs into the next."""
    hashed = hashlib.blake2b(digest_size=32)
    for part in parts:
        hashed.update(_SMALL_ID.pack(len(part)))
        hashed.update(part)
    return hashed.digest()


def job_name(namespace: str, name: str) -> bytes:
    """names: -> job u64, the newest that took the name."""
    return digest_key((namespace.encode(), name.encode()))


IDEMPOTENCY_BYTES = 32


# idempotency: also (when it was put there u64, one of the keys below) -> empty.
def idempotency_time(time_ms: int, key: bytes) -> bytes:
    """`key` b"" sorts before every key that was put there then."""
    return _ID.pack(time_ms) + key


def idempotency(namespace: str, key: str) -> bytes:
    """idempotency: -> rows.IDEMPOTENCY."""
    return digest_key((namespace.encode(), key.encode()))


def trigger(job_key: bytes, key: str) -> bytes:
    """idempotency: -> rows.TRIGGERED. Three parts, hence none of the keys that `idempotency` makes."""
    return digest_key((b"trigger", job_key, key.encode()))


# A few distinct values keep coming.
@lru_cache(maxsize=16_384)
def content(serialized: bytes) -> bytes:
    """profile_ids, schedule_ids: serialized message -> u32 id."""
    return digest_key((serialized,))


# edges: (upstream job u64, downstream job u64) -> empty; (upstream job u64, 0) -> rows.EDGES_* while it has any.
def edge(upstream: bytes, downstream: bytes) -> bytes:
    return upstream + downstream


def edges_of(upstream: bytes) -> bytes:
    """The row that says that a job has downstream jobs; it comes before those of its edges."""
    return upstream + NO_JOB


# waits: of jobs that depend on others; what the rows hold is said in dependency_rows.py
#   (downstream job u64) -> Wait
#   (downstream job u64, instance u64) -> Instance
#   (downstream job u64, instance u64, upstream job u64) -> Outcome
#   (downstream job u64, LAST_ID) -> Kept
#   (downstream job u64, LAST_ID, place u8, instance u64) -> b"": the instance is in the list of that Place
#   (upstream job u64, LAST_ID, first_ms u64, last_ms u64) -> b"": work of the kind EXCLUDED waits
#   (0 u64, number u64) -> Work: what is to be told to downstream jobs, in order
# The instance is the scheduled_for_ms that a tick hands down, 0 for what has no tick.
NO_JOB = bytes(ID_BYTES)
LAST_ID = _ID.pack(MAX_ID)
NO_INSTANCE = bytes(ID_BYTES)
WAIT_INSTANCE = slice(8, 16)


def instance_list(job_key: bytes, place: int) -> bytes:
    return job_key + LAST_ID + bytes((place,))


def excluded_flag(job_key: bytes, first_ms: int, last_ms: int) -> bytes:
    return job_key + LAST_ID + pack_id(first_ms) + pack_id(last_ms)


def graph_work(number: int) -> bytes:
    return NO_JOB + _ID.pack(number)


# workflows: (workflow u64) -> rows.WORKFLOW; (workflow u64, position u32) -> the step's name, utf-8.
# A workflow's id is that of its first job; the ids of its jobs are consecutive.
def workflow_node(workflow: int, position: int) -> bytes:
    return _ID.pack(workflow) + _SMALL_ID.pack(position)


def after_prefix(prefix: bytes) -> bytes | None:
    """The least key greater than every key with this prefix; None when there is none."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return None
    return stripped[:-1] + bytes((stripped[-1] + 1,))
