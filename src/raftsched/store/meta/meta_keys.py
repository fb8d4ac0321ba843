"""The keys of the table `meta`, which holds single values and small indexes.

Each comment describes the value. "Prefix" means that the full key continues with the ids that the comment names.
"""

import struct

from raftsched.store.keys import pack_small_id

_REFUSED = struct.Struct(">QIQ")

# The format number (u32), which implies the level; see formats.py.
META_FORMAT = b"format"
# The first release that supports the current level. An older node names it when it refuses to start.
META_LEVEL_RELEASE = b"level_release"
# A row that earlier releases wrote: the id (u64) of the last job that lacks keys.EXTRA_DELAYED even if it had a delay.
META_LAST_JOB_BEFORE_DELAYS = b"last_job_of_level_1"  # released name
# Likewise, the id of the last execution whose failure group depends on its error alone.
META_LAST_GROUPED_BY_ERROR = b"last_execution_of_level_5"  # released name
# Which rows have checksums; see checksums/coverage.py.
META_CHECKSUMS = b"checksums"
META_STATE = b"state"
# The time (u64) at which the nodes last compared the hashes of all their data (a verification), or else the time from
# which the first one is awaited.
META_UNVERIFIED_SINCE = b"unverified_since"
# The time (u64) at which the latest leader started.
META_LEADER_STARTED = b"leader_started"
META_SHARD_OWNERS = b"shard_owners"
# Prefix, then a job's id: the job was cancelled with more executions than one command could scan, or is a named
# schedule that was paused or removed during a run. Its remaining unfinished executions are not leased. For a schedule,
# that applies only up to the execution whose id is the value.
META_CANCELLING = b"cancelling"
META_REFUSED = b"refused"
# Prefix, then a job's id: what has gone wrong since its last success; see jobs/standing_rows.py.
META_STANDING = b"standing"
# The first and the last id (u64) of the executions that have yet to be scanned for standings.
META_UNJUDGED = b"unjudged"
# Prefix, then a group of named schedules: their number (u64); see jobs/schedule_records.py.
META_SCHEDULE_GROUP = b"schedule_group"
# Prefix, then a job's id: its unfinished executions are listed in the table `unfinished`, although its overlap policy
# does not normally need that list. A replay can cause this.
META_TRACKED = b"tracked"
# Prefix, then a job's id: it has deferred executions, or stopping handlers that count against its overlap policy.
# See state/rules/occurrences/deferral.py.
META_DEFERRING = b"deferring"
# Prefix, then a job's id: the ids of its predecessors, the replaced jobs whose runs count for its overlap policy.
META_SUCCESSOR = b"heir"  # released name
# Prefix, then a schedule's id and a job's id: the job is paused or catching up. It still needs past ticks, so they must
# not be deleted from the schedule's tick table.
META_KEEP_TICKS = b"keep_ticks"
META_STAMPING = b"stamping"
# The position of the scan that fills the expiry index; see state/rules/retention/reindexing.py.
META_REINDEXING = b"reindexing"
# The default `max_executions` (u64) of the latest Reclaim; absent means 0.
META_MAX_EXECUTIONS = b"max_executions"
# The execution (u64) at which retention resumes its scan for executions that are older than the cluster's default
# retention age.
META_RECLAIMED_UNTIL = b"reclaimed_until"
# An empty row, which exists once any job has had the setting `fifo`.
META_FIFO = b"fifo"
# The position of the scan for jobs whose next tick was removed from their schedule's tick table, as after a change of a
# calendar. The scan gives them a new next tick.
META_RESTAMPING = b"restamping"
# Prefix, then a schedule's id: the time (u64) after which its ticks were replaced. The scan of META_RESTAMPING checks
# the jobs that wait for a later tick.
META_RESTAMP_AFTER = b"restamp_after"
# Prefix, then a schedule's id: the most milliseconds (u64) by which jitter makes any of its jobs due before a tick;
# absent for 0.
META_EARLY = b"early"
# Prefix, then a schedule's id: its Lookback (two u64; state/memory/ticks.py); absent for the shortest.
META_LOOKBACK = b"lookback"
# Present until the scan of META_RESTAMPING has noted the lookbacks of the jobs that earlier releases created.
META_UNKNOWN_LOOKBACKS = b"unknown_lookbacks"
# Prefix, then a schedule's id and a time (u64): the leader must not omit the ticks around that time from the table.
META_TICK_PIN = b"tick_pin"
# The extent of the table `head_log`, and the progress of its merge; see jobs/head_log.py.
META_HEAD_LOG = b"head_log"
META_MEMBERSHIP = b"membership"
# The number of executions (u64) that have ever been removed, plus the ids that restores have skipped.
META_REMOVED = b"removed_executions"
# The id (u64) of the newest backfill.
META_BACKFILLS = b"backfills"
# Prefix, then a grant's name: the grant, as a serialized internal.v1.PutGrant.
META_GRANT = b"grant/"
# Prefix, then a token's hash: the token has been revoked or replaced. After a replacement the value is empty. After a
# revocation it is the former internal.v1.PutGrant, with the time of the revocation as the grant's create_time. The row
# is deleted when the token gets a grant again.
META_REVOKED_TOKEN = b"revoked_token/"
# A value of raftsched.v1.AccessMode (u8); absent means open.
META_ACCESS_MODE = b"access_mode"
# Prefix, then an open session's id: the only namespace from which it may lease.
META_SESSION_NAMESPACE = b"session_namespace"
# Prefix, then the id of an open session that accepts large payloads. The value is empty.
META_SESSION_LARGE = b"session_large"
# Prefix, then an open session's id: its worker's number of slots (u32).
META_SESSION_SLOTS = b"session_slots"
# Prefixes of the rows in queues/circuit_rows.py, and the serialized CircuitSettings, if any.
META_WORK_CIRCUIT = b"work_circuit"
META_WORKER_CIRCUIT = b"worker_circuit"
META_CIRCUIT_SETTINGS = b"circuit_settings"
# Prefix, then an open session's id: its handler_rows.SlotPoolRow.
META_SESSION_POOL = b"session_pool"
# Present once firing distinguishes the lanes of namespaces, which begins when the first worker that is restricted to
# one namespace connects. The value is MOVING at first, and then empty; see state/rules/executions/namespace_lanes.py.
META_LANES_BY_NAMESPACE = b"lanes_by_namespace"
# An empty row. The ids of profiles have wrapped around while whole rows (jobs/profile_rows.py) existed.
META_WHOLE_PROFILES = b"whole_profiles"
MOVING = b"\x01"


def meta_tick_table(schedule: int) -> bytes:
    """Returns the key of a schedule's meta_rows.TickTableRow."""
    return b"tick_table" + pack_small_id(schedule)


def meta_restamp_after(schedule: int) -> bytes:
    return META_RESTAMP_AFTER + pack_small_id(schedule)


def meta_lookback(schedule: int) -> bytes:
    return META_LOOKBACK + pack_small_id(schedule)


def meta_tick_pins(schedule: int) -> bytes:
    return META_TICK_PIN + pack_small_id(schedule)


def meta_early(schedule: int) -> bytes:
    return META_EARLY + pack_small_id(schedule)


def meta_stamping(schedule: int) -> bytes:
    """Returns the key of the position of the scan that gives new ticks to a schedule's jobs that are awaiting ticks.

    The value is the job id (u64) at which the scan resumes. The row exists only while the scan is unfinished.
    """
    return META_STAMPING + pack_small_id(schedule)


def meta_cursor(prefix: bytes) -> bytes:
    """Returns the key of a round-robin cursor, a row that earlier releases wrote. Only the sweep still visits these.

    `prefix` is the beginning of a lane's key (queues/lane_keys.py), up to its queue, priority or tenant.
    """
    return b"turn" + prefix


def meta_sole_lane(queue: int) -> bytes:
    """Returns the key of the row that records whether all jobs that a queue ever had belong to one lane.

    The value is that lane's key without its first field, the queue; or empty if there are several lanes. Rows that
    earlier releases wrote may have only the lane's priority and tenant.
    """
    return b"share" + pack_small_id(queue)


def meta_interned(kind: int) -> bytes:
    """Returns the key of the highest id (u32) given to a name of this kind, unless StateRow has that id."""
    return b"interned" + bytes((kind,))


def meta_refused(time_ms: int, origin: int, request: int) -> bytes:
    """Returns the key that records a rejected command; see state/memory/refusals.py."""
    return META_REFUSED + _REFUSED.pack(time_ms, origin, request)


def refused_request(key: bytes) -> tuple[int, int]:
    """Returns the proposing node and its request number from a key of `meta_refused`."""
    _, origin, request = _REFUSED.unpack(key[len(META_REFUSED) :])
    return origin, request
