"""Bounds the instances of a recurring dependent job: drops the oldest, and forgets those that are complete."""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.graphs.instance_rows import (
    ENDED_WELL,
    UPSTREAM,
    Waiting,
    counts_of,
    is_finished,
    kept_times_ms,
    load,
    pass_on,
    record_skipped,
)
from raftsched.state.rules.retention import readers
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.graph_rows import Ended, Instance, InstanceState, Kept, Outcome
from raftsched.v1 import execution_pb2

# Instances that are kept of one recurring job; those whose execution is under way come on top.
KEPT_INSTANCES_MAX = 1_000
# The instances that are looked at for some to drop.
_DROP_CANDIDATES = 64


def begin(context: ApplyContext, waiting: Waiting, instance_ms: int, opens_ms: int) -> bool:
    """Begins an instance; not one that may have been dropped already, whose execution might start twice.

    A tick that fired after the drop may begin one all the same, such as one that is caught up with, unless another
    upstream's tick had started it.
    """
    kept = _kept(context, waiting)
    if instance_ms <= kept.dropped_until_ms:
        if _has_started(context, waiting, instance_ms):
            return False
        if opens_ms <= kept.dropped_ms:
            _skip_dropped(context, waiting, instance_ms, opens_ms)
            return False
    kept.count += 1
    if kept.count > KEPT_INSTANCES_MAX:
        _drop_oldest(context, waiting, kept)
    _save_kept(context, waiting, kept)
    return True


def _drop_oldest(context: ApplyContext, waiting: Waiting, kept: Kept) -> None:
    """Drops the oldest instances that are not under way until few enough are left, or many have been looked at."""
    found = kept_times_ms(context, waiting.job_key, _DROP_CANDIDATES, kept.passed_ms)
    for time_ms in found:
        if kept.count <= KEPT_INSTANCES_MAX:
            return
        state = counts_of(context, waiting, keys.pack_id(time_ms))
        is_under_way = state.state == InstanceState.FIRED and not is_finished(context, state.execution)
        if is_under_way or state.state == InstanceState.QUEUED:
            kept.passed_ms = time_ms
            continue
        if state.state == InstanceState.OPEN:
            _skip_dropped(context, waiting, time_ms, state.opens_ms)
        _remove(context, waiting, time_ms)
        kept.count -= 1
        kept.dropped_until_ms, kept.dropped_ms = max(kept.dropped_until_ms, time_ms), context.now_ms
    if len(found) < _DROP_CANDIDATES:
        kept.passed_ms = 0


def _skip_dropped(context: ApplyContext, waiting: Waiting, instance_ms: int, opens_ms: int) -> None:
    """An instance that is not kept does not run: says so, to the jobs that wait for this one too."""
    is_paused = waiting.job_row[rows.JOB_STATE] == rows.JOB_HELD
    if record_skipped(context, waiting, instance_ms, execution_pb2.SKIP_REASON_PAUSED if is_paused else UPSTREAM):
        pass_on(context, waiting, instance_ms, Ended.SKIPPED, opens_ms)


def _has_started(context: ApplyContext, waiting: Waiting, instance_ms: int) -> bool:
    """Whether there is an execution of the job for that time."""
    prefix = keys.extra_beside(waiting.job_key, instance_ms, b"")
    cursor = context.writer.cursor(context.tables.extras)
    return bool(cursor.set_range(prefix)) and cursor.key().startswith(prefix)


def close(context: ApplyContext, job_key: bytes, instance_ms: int) -> int:
    """Forgets an instance of a recurring job that has run well, if all its upstreams were counted; the steps taken."""
    waiting = load(context, job_key)
    if waiting is None or not instance_ms:
        return 1
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    if value is None:
        return 1
    return close_if_complete(context, waiting, instance_ms, Instance.unpack(value))


def close_if_complete(context: ApplyContext, waiting: Waiting, instance_ms: int, state: Instance) -> int:
    """Forgets an instance of which nothing more is to be counted and nothing can be replayed."""
    wait = waiting.wait
    if not instance_ms or state.state != InstanceState.FIRED:
        return 1
    if state.ended + wait.once < wait.total or counts_of(context, waiting, keys.NO_INSTANCE).ended < wait.once:
        return 1
    if state.skipped and _lacks_an_upstream(context, waiting, instance_ms):
        return 1
    execution_row = context.executions.get(keys.pack_id(state.execution))
    if execution_row is not None and not _has_ended_well(context, execution_row):
        return 1
    if execution_row is None and state.execution and readers.has_open_replay(context, waiting.job_key, instance_ms):
        return 1
    kept = _kept(context, waiting)
    kept.count -= 1
    _save_kept(context, waiting, kept)
    return _remove(context, waiting, instance_ms)


def _lacks_an_upstream(context: ApplyContext, waiting: Waiting, instance_ms: int) -> bool:
    """Whether an upstream was left out. Its backfill must find the instance, or the job would run twice."""
    prefix = waiting.job_key + keys.pack_id(instance_ms)
    outcomes = [prefix + upstream for upstream in id_columns.split_ids(waiting.wait.upstreams)]
    return Outcome(Ended.LEFT_OUT, 0).pack() in context.writer.get_each(context.tables.waits, outcomes)


def _has_ended_well(context: ApplyContext, execution_row: bytes) -> bool:
    """Judges by the execution itself, or by its last replay."""
    execution = rows.ExecutionRow.unpack(execution_row)
    while execution.replayed_as:
        found = context.executions.get(keys.pack_id(execution.replayed_as))
        if found is None:
            return True
        execution = rows.ExecutionRow.unpack(found)
    return execution.status in ENDED_WELL


def _remove(context: ApplyContext, waiting: Waiting, instance_ms: int) -> int:
    """Removes an instance's rows; how many."""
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


def _kept(context: ApplyContext, waiting: Waiting) -> Kept:
    value = context.writer.get(context.tables.waits, waiting.job_key + keys.LAST_ID)
    return Kept.unpack(value) if value is not None else Kept()


def _save_kept(context: ApplyContext, waiting: Waiting, kept: Kept) -> None:
    context.writer.put(context.tables.waits, waiting.job_key + keys.LAST_ID, kept.pack())
