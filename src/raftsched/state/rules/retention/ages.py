"""Computes when executions and skipped ticks reach their retention age."""

from dataclasses import dataclass

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, RETENTION_AGE_MAX_MS
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING

# The minimum retention of the skipped ticks of a job with downstreams. A downstream reads such a record only when
# another of its upstreams finishes the same tick, which may be much later.
UPSTREAM_SKIPS_KEPT_MS = 7 * DAY_MS
_FIRED, _LEASED, _ENDED = rows.EXECUTION_FIRED_MS, rows.EXECUTION_LEASED_MS, rows.EXECUTION_ENDED_MS


@dataclass(frozen=True, slots=True)
class Defaults:
    """The default retention, for jobs that set none: a maximum age and number of executions. 0 means no limit."""

    age_ms: int
    executions: int


def defaults_of(command: command_pb2.Reclaim) -> Defaults:
    """Raises InvalidField if an age in the command is out of range."""
    for name in ("age_ms", "request_id_age_ms"):
        if not 0 <= getattr(command, name) <= RETENTION_AGE_MAX_MS:
            raise InvalidField(f"must be 0–{RETENTION_AGE_MAX_MS:,} ms", field=name)
    return Defaults(command.age_ms, command.executions)


def corrected_ms(context: ApplyContext, execution_key: bytes, time_ms: int) -> int:
    """Caps the time of an execution from before a clock rewind at the time that the clock was set back to.

    Otherwise a timestamp in the future would stop Reclaim's cursor over execution ids, and block the removal of all
    later executions.
    """
    rewind = context.rewind
    return min(time_ms, rewind.to_ms) if keys.unpack_id(execution_key) <= rewind.last_execution else time_ms


def corrected_fired_ms(context: ApplyContext, batch: ExecutionBatch) -> Ints:
    """Like `corrected_ms`, for the times at which these executions fired."""
    fired_ms, rewind = batch["fired_ms"], context.rewind
    return np.where(batch.ids <= rewind.last_execution, np.minimum(fired_ms, rewind.to_ms), fired_ms)


def past_ms(context: ApplyContext, time_ms: int) -> int:
    """Returns the time of a past event. If a clock rewind has left it in the future, the time of the rewind counts."""
    return context.rewind.to_ms if time_ms > context.now_ms else time_ms


def end_ms(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> int:
    """Returns the time from which the execution's age counts: its end, as the worker reported it.

    The time is clamped, so that it is neither in the future nor before the execution's firing or lease.
    """
    fired_ms, leased_ms, ended_ms = (keys.unpack_id(execution_row[piece]) for piece in (_FIRED, _LEASED, _ENDED))
    if keys.unpack_id(execution_key) <= context.rewind.last_execution:
        return max(past_ms(context, time_ms) for time_ms in (fired_ms, leased_ms, ended_ms))
    return max(fired_ms, leased_ms, min(ended_ms, context.now_ms))


def ends_ms(context: ApplyContext, batch: ExecutionBatch) -> Ints:
    """Like `end_ms`, for each execution."""
    times_ms = np.stack((batch["fired_ms"], batch["leased_ms"], batch["ended_ms"]))
    # A row's times are unsigned, so a negative one lies in the future.
    is_future, rewind = (times_ms > context.now_ms) | (times_ms < 0), context.rewind
    times_ms[-1, is_future[-1]] = context.now_ms
    times_ms[is_future & (batch.ids <= rewind.last_execution)] = rewind.to_ms
    found: Ints = times_ms.max(axis=0)
    return found


def is_closed(job_row: bytes) -> bool:
    """Whether the job is a fired one-off or is cancelled. Such a job is removed together with its newest execution."""
    return job_row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_CANCELLED)


def skips_since_ms(context: ApplyContext, defaults: Defaults, job_row: bytes, cutoff: int) -> int:
    """Returns the time before which the job's skipped ticks have expired.

    `cutoff` is the id of the oldest execution that `max_executions` keeps. Ticks before that execution expire too.
    """
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
    age_ms = profile.retention_age_ms or defaults.age_ms
    since_ms = context.now_ms - age_ms + 1 if age_ms else 0
    if profile.retention_executions or defaults.executions:
        oldest = context.executions.get(keys.pack_id(cutoff))
        if oldest is not None:
            since_ms = max(since_ms, keys.unpack_id(oldest[rows.EXECUTION_SCHEDULED_FOR]))
    return since_ms


def is_scheduled_upstream(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job has a recurring schedule and downstreams, so that UPSTREAM_SKIPS_KEPT_MS applies to it."""
    has_downstreams = context.writer.get(context.tables.edges, keys.edges_of(packed_job)) == EDGES_RECURRING
    return has_downstreams and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE
