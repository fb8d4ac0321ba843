"""Bounds the instances of a recurring dependent job: drops the oldest, and forgets those that are complete.

From level 3 on, an old instance that may still run is set aside instead: it stays, and no longer counts. A job may have
as many of these as there are dead letters, so no entry may go through all of its instances.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import replayable, result_readers
from raftsched.state.rules.dependencies.instance_rows import (
    FINAL_STATES,
    UPSTREAM,
    DependentJob,
    counts_of,
    is_finished,
    kept_times_ms,
    listed_times_ms,
    load,
    propagate,
    record_skipped,
    save,
    unlist,
)
from raftsched.store import id_columns, keys, rows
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

# Instances that are kept of one recurring job; those that are set aside come on top.
KEPT_INSTANCES_MAX = 1_000
# The instances that are looked at for some to drop.
_DROP_CANDIDATES = 64


def begin(context: ApplyContext, waiting: DependentJob, instance_ms: int, opens_ms: int) -> Place | None:
    """Counts a new instance, and returns its place.

    None refuses an instance that may have been dropped already, whose execution might start twice. A tick that fired
    after the drop may begin it all the same, such as a tick that is caught up with, unless another upstream's tick had
    started it.
    """
    kept = _kept(context, waiting.job_key)
    if instance_ms <= kept.dropped_until_ms:
        if _has_started(context, waiting, instance_ms):
            return None
        if opens_ms <= kept.dropped_ms:
            _skip_dropped(context, waiting, instance_ms, opens_ms)
            return None
    kept.count += 1
    is_placed = context.level >= levels.LEVEL_3
    if is_placed and (kept.count > KEPT_INSTANCES_MAX or instance_ms <= kept.passed_ms):
        kept.passed_ms = _placed_until_ms(context, waiting.job_key, kept)
    if kept.count > KEPT_INSTANCES_MAX:
        _drop_oldest(context, waiting, kept)
    _save_kept(context, waiting, kept)
    return Place.LATE if is_placed and instance_ms <= kept.passed_ms else Place.RECENT


def _placed_until_ms(context: ApplyContext, job_key: bytes, kept: Kept) -> int:
    """The time after which all instances are RECENT. Earlier levels have passed instances without placing them."""
    oldest = kept_times_ms(context, job_key, 1) if kept.passed_ms else []
    found = context.writer.get_many(context.tables.waits, [job_key + keys.pack_id(time_ms) for time_ms in oldest])
    return kept.passed_ms if any(Instance.unpack(value).place for _, value in found) else 0


def live_times_ms(context: ApplyContext, job_key: bytes) -> list[int]:
    """The times of the instances that count or have yet to start, oldest first."""
    after_ms = _placed_until_ms(context, job_key, _kept(context, job_key))
    old = listed_times_ms(context, job_key, Place.ASIDE) + listed_times_ms(context, job_key, Place.LATE)
    return sorted(old) + kept_times_ms(context, job_key, after_ms=after_ms)


def _drop_oldest(context: ApplyContext, waiting: DependentJob, kept: Kept) -> None:
    """Drops the oldest instances that need not stay until few enough are left, or many have been looked at."""
    found = listed_times_ms(context, waiting.job_key, Place.LATE, _DROP_CANDIDATES)
    found += kept_times_ms(context, waiting.job_key, _DROP_CANDIDATES - len(found), kept.passed_ms)
    for time_ms in found:
        if kept.count <= KEPT_INSTANCES_MAX:
            return
        state = counts_of(context, waiting, keys.pack_id(time_ms))
        if context.level < levels.LEVEL_3 and _is_in_flight(context, state):
            kept.passed_ms = time_ms
            continue
        kept.count -= 1
        if context.level >= levels.LEVEL_3 and replayable.must_stay(context, waiting, time_ms, state):
            state.place, kept.passed_ms = Place.ASIDE, max(kept.passed_ms, time_ms)
            save(context, waiting, time_ms, state)
        else:
            _drop(context, waiting, kept, time_ms, state)
    if len(found) < _DROP_CANDIDATES and context.level < levels.LEVEL_3:
        kept.passed_ms = 0


def _is_in_flight(context: ApplyContext, state: Instance) -> bool:
    is_running = state.state == InstanceState.FIRED and not is_finished(context, state.execution)
    return is_running or state.state == InstanceState.QUEUED


def _drop(context: ApplyContext, waiting: DependentJob, kept: Kept, instance_ms: int, state: Instance) -> None:
    if state.state == InstanceState.OPEN:
        _skip_dropped(context, waiting, instance_ms, state.opens_ms)
    _remove(context, waiting, instance_ms, state)
    kept.dropped_until_ms, kept.dropped_ms = max(kept.dropped_until_ms, instance_ms), context.now_ms
    if state.state != InstanceState.FIRED and context.level >= levels.LEVEL_3:
        _release_downstreams(context, waiting.job_key, instance_ms)


def release(context: ApplyContext, job_key: bytes, instance_ms: int) -> int:
    """Drops an instance that was set aside, unless it must still stay. Returns the steps taken.

    An instance that now merely waits counts again, and takes its turn to be dropped.
    """
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    state = Instance.unpack(value) if value is not None else Instance()
    if state.place != Place.ASIDE or (waiting := load(context, job_key)) is None:
        return 1
    if not replayable.must_stay(context, waiting, instance_ms, state):
        kept = _kept(context, job_key)
        if state.state == InstanceState.OPEN:
            state.place, kept.count = Place.LATE, kept.count + 1
            save(context, waiting, instance_ms, state)
        else:
            _drop(context, waiting, kept, instance_ms, state)
        _save_kept(context, waiting, kept)
    return 1 + waiting.wait.total


def discarded(context: ApplyContext, job_key: bytes, instance_ms: int) -> None:
    """Lets go of the instances that were set aside for a dead letter, in its own job and in the jobs behind it."""
    if context.level < levels.LEVEL_3 or not context.graph.has_edges:
        return
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    if value is not None and Instance.unpack(value).place == Place.ASIDE:
        context.graph.add(Work(WorkKind.CLOSE, keys.unpack_id(job_key), instance_ms))
    _release_downstreams(context, job_key, instance_ms)


def _release_downstreams(context: ApplyContext, job_key: bytes, instance_ms: int) -> None:
    if context.writer.get(context.tables.edges, keys.edges_of(job_key)) == EDGES_RECURRING:
        context.graph.add(Work(WorkKind.RELEASE, keys.unpack_id(job_key), instance_ms))


def _skip_dropped(context: ApplyContext, waiting: DependentJob, instance_ms: int, opens_ms: int) -> None:
    """An instance that is not kept does not run: says so, to the jobs that wait for this one too."""
    is_paused = waiting.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED
    if record_skipped(context, waiting, instance_ms, execution_pb2.SKIP_REASON_PAUSED if is_paused else UPSTREAM):
        propagate(context, waiting, instance_ms, Ended.SKIPPED, opens_ms)


def _has_started(context: ApplyContext, waiting: DependentJob, instance_ms: int) -> bool:
    """Whether there is an execution of the job for that time."""
    prefix = keys.extra_out_of_order(waiting.job_key, instance_ms, b"")
    cursor = context.writer.cursor(context.tables.extras)
    return bool(cursor.set_range(prefix)) and cursor.key().startswith(prefix)


def close(context: ApplyContext, job_key: bytes, instance_ms: int) -> int:
    """Forgets an instance that is complete, or that was set aside and need not stay. Returns the steps taken."""
    waiting = load(context, job_key)
    if waiting is None or not instance_ms:
        return 1
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    if value is None:
        return 1
    state = Instance.unpack(value)
    steps = close_if_complete(context, waiting, instance_ms, state)
    return steps + release(context, job_key, instance_ms) if state.place == Place.ASIDE else steps


def close_if_complete(context: ApplyContext, waiting: DependentJob, instance_ms: int, state: Instance) -> int:
    """Forgets an instance of which nothing more is to be counted and nothing can be replayed."""
    wait = waiting.wait
    if not instance_ms or state.state != InstanceState.FIRED:
        return 1
    if state.ended + wait.once < wait.total or counts_of(context, waiting, keys.NO_INSTANCE).ended < wait.once:
        return 1
    if state.skipped and _lacks_an_upstream(context, waiting, instance_ms):
        return 1
    execution_row = context.executions.get(keys.pack_id(state.execution))
    if execution_row is not None and not _has_ended_permanently(context, execution_row):
        return 1
    if (
        execution_row is None
        and state.execution
        and result_readers.has_open_replay(context, waiting.job_key, instance_ms)
    ):
        return 1
    if state.place != Place.ASIDE:
        kept = _kept(context, waiting.job_key)
        kept.count -= 1
        _save_kept(context, waiting, kept)
    return _remove(context, waiting, instance_ms, state)


def _lacks_an_upstream(context: ApplyContext, waiting: DependentJob, instance_ms: int) -> bool:
    """Whether an upstream was left out. Its backfill must find the instance, or the job would run twice."""
    prefix = waiting.job_key + keys.pack_id(instance_ms)
    outcomes = [prefix + upstream for upstream in id_columns.split_ids(waiting.wait.upstreams)]
    return Outcome(Ended.EXCLUDED, 0).pack() in context.writer.get_each(context.tables.waits, outcomes)


def _has_ended_permanently(context: ApplyContext, execution_row: bytes) -> bool:
    """Judges by the execution itself, or by its last replay."""
    execution = rows.ExecutionRow.unpack(execution_row)
    while execution.replayed_as:
        found = context.executions.get(keys.pack_id(execution.replayed_as))
        if found is None:
            return True
        execution = rows.ExecutionRow.unpack(found)
    return execution.status in FINAL_STATES


def _remove(context: ApplyContext, waiting: DependentJob, instance_ms: int, state: Instance) -> int:
    """Removes an instance's rows; how many."""
    if state.place:
        unlist(context, waiting, instance_ms)
    prefix = waiting.job_key + keys.pack_id(instance_ms)
    gone: list[bytes] = []
    cursor = context.writer.cursor(context.tables.waits)
    if cursor.set_range(prefix):
        for key in cursor.iternext(values=False):
            if not key.startswith(prefix):
                break
            gone.append(key)
    context.writer.delete_many(context.tables.waits, gone)
    return len(gone)


def _kept(context: ApplyContext, job_key: bytes) -> Kept:
    value = context.writer.get(context.tables.waits, job_key + keys.LAST_ID)
    return Kept.unpack(value) if value is not None else Kept()


def _save_kept(context: ApplyContext, waiting: DependentJob, kept: Kept) -> None:
    context.writer.put(context.tables.waits, waiting.job_key + keys.LAST_ID, kept.pack())
