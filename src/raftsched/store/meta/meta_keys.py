"""The keys of the table `meta`, which holds single facts about the state and small indexes."""

import struct

from raftsched.store.keys import pack_small_id

_REFUSED = struct.Struct(">QIQ")

# The format, u32, from which the level follows: see formats.py.
META_FORMAT = b"format"
# The first release that runs the level, from level 2 on: an older node names it when it refuses to start.
META_LEVEL_RELEASE = b"level_release"
# The id (u64) of the last job that was created at level 1; absent without such a job, and until the level rises.
META_LAST_JOB_OF_LEVEL_1 = b"last_job_of_level_1"
META_STATE = b"state"
# The time (u64) of the last verification, or else of the rise to level 2.
META_UNVERIFIED_SINCE = b"unverified_since"
# When the newest leader started u64, from level 2 on.
META_LEADER_STARTED = b"leader_started"
META_SHARD_OWNERS = b"shard_owners"
# With a job's id: cancelled, with more executions than one command could look at; its unfinished executions are not
# leased.
META_CANCELLING = b"cancelling"
META_REFUSED = b"refused"
# With a job's id: its unfinished executions stand in `unfinished` though its profile does not ask for it.
META_TRACKED = b"tracked"
# With a job's id: the ids of earlier holders of its name, whose runs count for its overlap policy.
META_SUCCESSOR = b"heir"
# With the id of a schedule and a job's: the job is paused or catches up, and may need ticks that are long over.
META_KEEP_TICKS = b"keep_ticks"
META_STAMPING = b"stamping"
# The position of Reclaim's pass; absent between two passes.
META_RECLAIM = b"reclaim"
# The same, for the rows that are removed aside while a pass is at the executions.
META_RECLAIM_ASIDE = b"reclaim_aside"
# Up to which execution (u64) all have been looked at once that are past the age by which most jobs go.
META_RECLAIMED_UNTIL = b"reclaimed_until"
# The least age, and whether there is a number of executions, that a profile asks for.
META_RETENTION = b"retention"
# The position of the search for jobs that wait for a tick which their schedule has lost.
META_RESTAMPING = b"restamping"
# With a schedule's id: its ticks later than this (u64) have changed.
META_RESTAMP_AFTER = b"restamp_after"
# With a schedule's id: how long before their ticks jobs that use it may be due (u64, milliseconds); absent: not at all.
META_EARLY = b"early"
META_MEMBERSHIP = b"membership"
# How many executions have been removed u64.
META_REMOVED = b"removed_executions"
# The newest id given to a backfill u64.
META_BACKFILLS = b"backfills"
# With a grant's name: internal.v1.PutGrant. From level 3 on.
META_GRANT = b"grant/"
# A value of raftsched.v1.AccessMode, u8; absent: open. From level 3 on.
META_ACCESS_MODE = b"access_mode"
# With an open session's id: the only namespace whose executions it is leased. From level 3 on.
META_SESSION_NAMESPACE = b"session_namespace"
# Present once lanes tell namespaces apart: MOVING while older lanes may still hold executions, then empty.
META_LANES_BY_NAMESPACE = b"lanes_by_namespace"
MOVING = b"\x01"


def meta_tick_table(schedule: int) -> bytes:
    """-> meta_rows.TickTableRow"""
    return b"tick_table" + pack_small_id(schedule)


def meta_restamp_after(schedule: int) -> bytes:
    return META_RESTAMP_AFTER + pack_small_id(schedule)


def meta_early(schedule: int) -> bytes:
    return META_EARLY + pack_small_id(schedule)


def meta_stamping(schedule: int) -> bytes:
    """The job (u64) from which on a schedule's starved jobs may find a tick; the row is there while some are left."""
    return META_STAMPING + pack_small_id(schedule)


def meta_cursor(prefix: bytes) -> bytes:
    """The key of the last turn among the lanes that begin with this prefix; see limit_rows.py."""
    return b"turn" + prefix


def meta_sole_lane(queue: int) -> bytes:
    """The lane of all jobs that a queue ever had, without the queue; empty if there are several.

    Before level 3 it ends with the tenant.
    """
    return b"share" + pack_small_id(queue)


def meta_interned(kind: int) -> bytes:
    """The newest id (u32) given to a HANDLER or CONCURRENCY_KEY."""
    return b"interned" + bytes((kind,))


def meta_refused(time_ms: int, origin: int, request: int) -> bytes:
    """A command that was refused then, by the node that asked and its number there; see state/memory/refusals.py."""
    return META_REFUSED + _REFUSED.pack(time_ms, origin, request)


def refused_request(key: bytes) -> tuple[int, int]:
    """(origin, request) of such a key."""
    _, origin, request = _REFUSED.unpack(key[len(META_REFUSED) :])
    return origin, request
