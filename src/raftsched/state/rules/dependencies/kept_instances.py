"""Bounds the number of stored instances of a recurring dependent job.

An instance (the job's occurrence for one upstream tick) is *closed*, that is deleted, when it is complete. Incomplete
instances accumulate, for example while an upstream keeps failing. Beyond KEPT_INSTANCES_MAX the oldest are *dropped*,
and recorded as skipped if they were still OPEN (waiting for upstreams). The job's Kept row has the count, and
`passed_ms`, the scheduled time that the dropping has reached.

Each instance has a Place:

* RECENT: it is newer than `passed_ms`, and counts towards the bound.
* ASIDE: it was *set aside* instead of dropped, because it may still run. It does not count towards the bound.
* LATE: it counts towards the bound, but is not newer than `passed_ms`. Such instances are dropped first.

Every dead letter can keep one instance aside, so their number is unbounded, and no log entry may iterate over all of a
job's instances.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies import past_ticks, result_readers
from raftsched.state.rules.dependencies.excluded_upstreams import is_cancelled
from raftsched.state.rules.dependencies.instance_rows import (
    FINAL_STATES,
    UPSTREAM,
    DependentJob,
    counts_of,
    kept_times_ms,
    listed_times_ms,
    load,
    propagate,
    record_skipped,
    save,
    unlist,
)
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import replays
from raftsched.store.jobs.dependency_rows import (
    EDGES_RECURRING,
    Ended,
    Instance,
    InstanceState,
    Kept,
    Outcome,
    Place,
    Work,
    WorkKind,
)
from raftsched.v1 import execution_pb2

# The most instances stored for one job, not counting those that are set aside.
KEPT_INSTANCES_MAX = 1_000
# The most instances that one call examines for dropping.
_DROP_CANDIDATES = 64
_WITHOUT_RUN = frozenset(Outcome(ended, 0).pack() for ended in (Ended.EXCLUDED, Ended.MISSED))


def begin(context: ApplyContext, job: DependentJob, instance_ms: int, opens_ms: int) -> Place | None:
    """Counts a new instance towards the bound, dropping old instances if necessary, and returns its Place.

    Returns None if creating the instance could run its tick twice. That concerns every tick up to the newest that was
    dropped, or that a predecessor has run. Such a tick is still accepted if it is known not to have run, and it fired
    upstream (at `opens_ms`) only after the last drop, as happens in a catch-up.
    """
    kept = _kept(context, job.packed_job)
    if instance_ms <= kept.dropped_until_ms:
        if (past := past_ticks.of_tick(context, job, instance_ms)) == past_ticks.Past.RUN:
            return None
        if past == past_ticks.Past.FORGOTTEN_BY_PREDECESSOR:
            record_skipped(context, job, instance_ms, execution_pb2.SKIP_REASON_UPDATED)
            return None
        if past == past_ticks.Past.FORGOTTEN:
            # The downstreams may have run the tick too, so the skip must not create an instance there.
            _skip_dropped(context, job, instance_ms, 0)
            return None
        if opens_ms <= kept.dropped_ms:
            _skip_dropped(context, job, instance_ms, opens_ms)
            return None
    kept.count += 1
    if kept.count > KEPT_INSTANCES_MAX or instance_ms <= kept.passed_ms:
        kept.passed_ms = _placed_until_ms(context, job.packed_job, kept)
    if kept.count > KEPT_INSTANCES_MAX:
        _drop_oldest(context, job, kept)
    _save_kept(context, job, kept)
    return Place.LATE if instance_ms <= kept.passed_ms else Place.RECENT


def inherit_ticks(context: ApplyContext, packed_job: bytes) -> None:
    """Makes `begin` check a new successor's ticks, up to the latest that its predecessors have run."""
    job = load(context, packed_job) if context.level >= levels.REMEMBERED_TICKS else None
    if job and job.wait.recurring and (latest_ms := past_ticks.latest_inherited_ms(context, packed_job)):
        check_ticks_until(context, job, latest_ms)


def check_ticks_until(context: ApplyContext, job: DependentJob, until_ms: int) -> None:
    """Makes `begin` check whether a recurring job, or a predecessor, has run a tick up to this time."""
    kept = _kept(context, job.packed_job)
    kept.dropped_until_ms = max(kept.dropped_until_ms, until_ms)
    _save_kept(context, job, kept)


def _placed_until_ms(context: ApplyContext, packed_job: bytes, kept: Kept) -> int:
    """Returns the scheduled time after which all instances are RECENT, which is normally `kept.passed_ms`.

    In rows that earlier releases wrote, `passed_ms` may have advanced although every instance is RECENT. If the oldest
    instance is RECENT, the result is therefore 0.
    """
    oldest = kept_times_ms(context, packed_job, 1) if kept.passed_ms else []
    found = context.writer.get_many(context.tables.waits, [packed_job + keys.pack_id(time_ms) for time_ms in oldest])
    return kept.passed_ms if any(Instance.unpack(value).place for _, value in found) else 0


def live_times_ms(context: ApplyContext, packed_job: bytes) -> list[int]:
    """Returns the times of the instances that count towards the bound or are unstarted, oldest first."""
    after_ms = _placed_until_ms(context, packed_job, _kept(context, packed_job))
    old = listed_times_ms(context, packed_job, Place.ASIDE) + listed_times_ms(context, packed_job, Place.LATE)
    return sorted(old) + kept_times_ms(context, packed_job, after_ms=after_ms)


def _drop_oldest(context: ApplyContext, job: DependentJob, kept: Kept) -> None:
    """Drops or sets aside the oldest instances until the bound is met, examining at most _DROP_CANDIDATES."""
    found = listed_times_ms(context, job.packed_job, Place.LATE, _DROP_CANDIDATES)
    found += kept_times_ms(context, job.packed_job, _DROP_CANDIDATES - len(found), kept.passed_ms)
    for time_ms in found:
        if kept.count <= KEPT_INSTANCES_MAX:
            return
        state = counts_of(context, job, keys.pack_id(time_ms))
        kept.count -= 1
        if _may_still_run(context, job, time_ms, state):
            state.place, kept.passed_ms = Place.ASIDE, max(kept.passed_ms, time_ms)
            save(context, job, time_ms, state)
        else:
            _drop(context, job, kept, time_ms, state)


def _drop(context: ApplyContext, job: DependentJob, kept: Kept, instance_ms: int, state: Instance) -> None:
    if state.state == InstanceState.OPEN:
        _skip_dropped(context, job, instance_ms, state.opens_ms)
    _remove(context, job, instance_ms, state)
    kept.dropped_until_ms, kept.dropped_ms = max(kept.dropped_until_ms, instance_ms), context.now_ms
    if state.state != InstanceState.FIRED:
        _release_downstreams(context, job.packed_job, instance_ms)


def release(context: ApplyContext, packed_job: bytes, instance_ms: int) -> int:
    """Drops an instance that was set aside, unless it may still run. Returns the units of work used.

    An OPEN instance is not dropped at once. It counts towards the bound again, and is dropped later like any other.
    """
    value = context.writer.get(context.tables.waits, packed_job + keys.pack_id(instance_ms))
    state = Instance.unpack(value) if value is not None else Instance()
    if state.place != Place.ASIDE or (job := load(context, packed_job)) is None:
        return 1
    if not _may_still_run(context, job, instance_ms, state):
        kept = _kept(context, packed_job)
        if state.state == InstanceState.OPEN:
            state.place, kept.count = Place.LATE, kept.count + 1
            save(context, job, instance_ms, state)
        else:
            _drop(context, job, kept, instance_ms, state)
        _save_kept(context, job, kept)
    return 1 + job.wait.total


def discarded(context: ApplyContext, packed_job: bytes, instance_ms: int) -> None:
    """Queues a check of the instances, here and downstream, that were set aside for a now discarded dead letter."""
    if not context.graph.has_edges:
        return
    value = context.writer.get(context.tables.waits, packed_job + keys.pack_id(instance_ms))
    if value is not None and Instance.unpack(value).place == Place.ASIDE:
        context.graph.add(Work(WorkKind.CLOSE, keys.unpack_id(packed_job), instance_ms))
    _release_downstreams(context, packed_job, instance_ms)


def _release_downstreams(context: ApplyContext, packed_job: bytes, instance_ms: int) -> None:
    if context.writer.get(context.tables.edges, keys.edges_of(packed_job)) == EDGES_RECURRING:
        context.graph.add(Work(WorkKind.RELEASE, keys.unpack_id(packed_job), instance_ms))


def _skip_dropped(context: ApplyContext, job: DependentJob, instance_ms: int, opens_ms: int) -> None:
    """Records a dropped instance as skipped, and propagates the skip to the job's downstreams."""
    is_paused = job.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED
    if record_skipped(context, job, instance_ms, execution_pb2.SKIP_REASON_PAUSED if is_paused else UPSTREAM):
        propagate(context, job, instance_ms, Ended.SKIPPED, opens_ms)


def close(context: ApplyContext, packed_job: bytes, instance_ms: int) -> int:
    """Deletes the instance if it is complete, or was set aside and can no longer run. Returns the units of work."""
    job = load(context, packed_job)
    if job is None or not instance_ms:
        return 1
    value = context.writer.get(context.tables.waits, packed_job + keys.pack_id(instance_ms))
    if value is None:
        return 1
    state = Instance.unpack(value)
    units = close_if_complete(context, job, instance_ms, state)
    return units + release(context, packed_job, instance_ms) if state.place == Place.ASIDE else units


def close_if_complete(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> int:
    """Deletes the instance if it is complete, and returns the units of work used.

    An instance is complete when it has fired, all upstreams have an outcome, and its execution, if it has one, has
    finished and can no longer be replayed. An instance stays while a backfill could still run its tick in an upstream;
    see `_has_excluded_upstream`.
    """
    wait = job.wait
    if not instance_ms or state.state != InstanceState.FIRED:
        return 1
    if state.ended + wait.once < wait.total or counts_of(context, job, keys.NO_INSTANCE).ended < wait.once:
        return 1
    if (state.skipped or state.failed) and _has_excluded_upstream(context, job, instance_ms):
        return 1
    execution_row = context.executions.get(keys.pack_id(state.execution))
    if execution_row is not None and not _has_ended_permanently(context, execution_row):
        return 1
    if (
        execution_row is None
        and state.execution
        and result_readers.has_open_replay(context, job.packed_job, instance_ms)
    ):
        return 1
    if state.place != Place.ASIDE:
        kept = _kept(context, job.packed_job)
        kept.count -= 1
        _save_kept(context, job, kept)
    return _remove(context, job, instance_ms, state)


def _has_excluded_upstream(context: ApplyContext, job: DependentJob, instance_ms: int) -> bool:
    """Whether an upstream skipped the instance's tick without running it, so that a backfill may still run it.

    The instance must then stay. If it were deleted, the backfill's outcome would create it again, and the job would run
    the tick twice.
    """
    prefix = job.packed_job + keys.pack_id(instance_ms)
    outcomes = [prefix + upstream for upstream in id_columns.split_ids(job.wait.upstreams)]
    return not _WITHOUT_RUN.isdisjoint(context.writer.get_each(context.tables.waits, outcomes))


def _has_ended_permanently(context: ApplyContext, execution_row: bytes) -> bool:
    """Whether the execution, or the last of its replays, has succeeded, been cancelled or been deleted."""
    execution = rows.ExecutionRow.unpack(execution_row)
    while execution.replayed_as:
        found = context.executions.get(keys.pack_id(execution.replayed_as))
        if found is None:
            return True
        execution = rows.ExecutionRow.unpack(found)
    return execution.status in FINAL_STATES


def _remove(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> int:
    """Deletes the instance's rows, and returns their number."""
    if state.place:
        unlist(context, job, instance_ms)
    prefix = job.packed_job + keys.pack_id(instance_ms)
    gone: list[bytes] = []
    cursor = context.writer.cursor(context.tables.waits)
    if cursor.set_range(prefix):
        for key in cursor.iternext(values=False):
            if not key.startswith(prefix):
                break
            gone.append(key)
    context.writer.delete_many(context.tables.waits, gone)
    expiry.wake(context, keys.unpack_id(job.packed_job), instance_ms)
    return len(gone)


def _kept(context: ApplyContext, packed_job: bytes) -> Kept:
    value = context.writer.get(context.tables.waits, packed_job + keys.LAST_ID)
    return Kept.unpack(value) if value is not None else Kept()


def _save_kept(context: ApplyContext, job: DependentJob, kept: Kept) -> None:
    context.writer.put(context.tables.waits, job.packed_job + keys.LAST_ID, kept.pack())


def _may_still_run(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> bool:
    """Whether an old instance must be kept because it may still run.

    It may run if it is queued or running, or has a dead letter. It may also run if upstream outcomes have made its
    rule unmet, now or earlier, and a direct upstream may still succeed for its tick, as by a replay. An instance that
    has only ever waited for its upstreams is not kept.

    Each event that can end such a reason adds an item (named here by its WorkKind) to the queue of deferred work in
    work_queue.py. Processing the item repeats this check:

    * A finished execution adds a CLOSE for the instance that started it, and a NOTIFY for the downstreams' instances.
    * A discarded dead letter adds a CLOSE for its instance, and a RELEASE for the downstreams' instances.
    * A dropped instance adds a RELEASE, and a cancelled or deleted job a GONE, both for the downstreams' instances.
    """
    if state.state == InstanceState.QUEUED:
        return True
    if state.state == InstanceState.FIRED:
        return _has_unfinished(context, job.packed_job, instance_ms, state.execution)
    if state.state == InstanceState.OPEN and not state.revived:
        return False
    upstreams = id_columns.split_ids(job.wait.upstreams)
    return any(_may_succeed(context, job, instance_ms, upstream) for upstream in upstreams)


def _may_succeed(context: ApplyContext, job: DependentJob, instance_ms: int, upstream: bytes) -> bool:
    """Whether a recurring upstream that has not succeeded for this tick may still do so.

    One-off upstreams are ignored, because a single dead letter would otherwise keep the instances of all future ticks.
    """
    writer, tables, instance = context.writer, context.tables, keys.pack_id(instance_ms)
    value = writer.get(tables.waits, job.packed_job + instance + upstream)
    outcome = Outcome.unpack(value) if value is not None else Outcome(Ended.NONE, 0)
    if outcome.ended == Ended.SUCCEEDED or is_cancelled(context, upstream):
        return False
    if writer.get(tables.edges, keys.edges_of(upstream)) != EDGES_RECURRING:
        return False
    own = writer.get(tables.waits, upstream + instance)
    return (
        (own is not None and Instance.unpack(own).state != InstanceState.FIRED)
        or _has_unfinished(context, upstream, instance_ms, outcome.execution)
        or context.graph.is_end_pending(upstream, instance)
    )


def _has_unfinished(context: ApplyContext, packed_job: bytes, instance_ms: int, execution: int) -> bool:
    """Whether the job has an execution for this tick that is unfinished or can be replayed.

    Checks the job's replays for the tick, and `execution`. The latter is ignored if it belongs to another job: an
    outcome may have been inherited from the job that this one has replaced.
    """
    execution_row = context.executions.get(keys.pack_id(execution))
    if execution_row and execution_row[rows.EXECUTION_JOB] == packed_job and not replays.is_finished(execution_row):
        return True
    return result_readers.has_open_replay(context, packed_job, instance_ms)
