"""One instance of a dependent job: counts each upstream once, and judges the counts by the job's rule."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from raftsched.model import levels
from raftsched.model.dag import Rule, Verdict
from raftsched.model.dag import judge as judge_rule
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.graphs import holds
from raftsched.state.rules.graphs.left_out import LeftOut, is_on_its_way
from raftsched.state.rules.occurrences import overlap, skipped
from raftsched.state.rules.retention import readers
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.graph_rows import Ended, Instance, InstanceState, Kept, Outcome, Wait, Work, WorkKind
from raftsched.v1 import event_pb2, execution_pb2

# Instances that are kept of one recurring job; those whose execution is under way come on top.
KEPT_INSTANCES_MAX = 1_000
# How many are looked at for some to drop.
_DROP_CANDIDATES = 64
# An instance that starts writes about so much more than one that is told something.
_STEPS_TO_START = 5
_REASON = execution_pb2.SKIP_REASON_UPSTREAM
# Jobs in any other state are not started by their upstreams.
_WAITS = (rows.JOB_BLOCKED, rows.JOB_UPSTREAM_FAILED)
_ENDED_WELL = (ExecutionState.SUCCEEDED, ExecutionState.CANCELLED)


@dataclass(slots=True)
class _Waiting:
    """A job that waits: its key, its row as it is now, its header."""

    job_key: bytes
    job_row: bytes
    wait: Wait


def tell(context: ApplyContext, downstream: bytes, work: Work, *, revived: bool = False) -> int:
    """Counts how the upstream `work.job` ended, unless that has been counted, and acts on the verdict; the steps taken.

    The newest execution of an upstream is the one that counts. An instance that begins here may begin as `revived`.
    """
    waiting = _load(context, downstream)
    if waiting is None:
        return 1
    table, writer = context.tables.waits, context.writer
    instance = keys.pack_id(work.instance)
    outcome_key = downstream + instance + keys.pack_id(work.job)
    value = writer.get(table, outcome_key)
    if value is not None:
        before = Outcome.unpack(value)
        if not (work.execution > before.execution or work.execution == before.execution == 0):
            return 1
    elif work.ended == Ended.NONE:
        return 1
    steps = 1
    known = writer.get(table, downstream + instance)
    if known is None and work.instance:
        if not work.opens_ms or not _open(context, waiting, work.instance, work.opens_ms):
            return 1
        steps += 1
    opened_ms = work.opens_ms if work.instance else 0
    counts = Instance.unpack(known) if known is not None else Instance(opened_ms=opened_ms, revived=revived)
    if known is None and work.instance:
        for gone in id_columns.split_ids(waiting.wait.gone):
            if gone != keys.pack_id(work.job):
                steps += _count_as_skipped(context, waiting, instance, counts, gone)
    if value is not None:
        counts.count(before.ended, -1)
    counts.count(work.ended, 1)
    if work.ended == Ended.NONE:
        writer.delete(table, outcome_key)
    else:
        writer.put(table, outcome_key, Outcome(work.ended, work.execution).pack())
    writer.put(table, downstream + instance, counts.pack())
    steps += _judge(context, waiting, work.instance)
    if known is None and work.instance and counts.ended + waiting.wait.once < waiting.wait.total:
        steps += _count_left_out(context, waiting, work.instance)
    return steps


def upstream_left_out(context: ApplyContext, downstream: bytes, first_ms: int, last_ms: int) -> int:
    """Counts the upstreams that are left out of the job's instances between these times. Returns the steps taken."""
    waiting = _load(context, downstream)
    if waiting is None:
        return 1
    context.graph.add_left_out(downstream, first_ms, last_ms)
    found = kept_times_ms(context, waiting.job_key, after_ms=first_ms - 1, until_ms=last_ms)
    return 1 + sum(_count_left_out(context, waiting, time_ms) for time_ms in found)


def opened(context: ApplyContext, job_key: bytes, instance_ms: int) -> int:
    """Counts the upstreams that were left out before an instance began. Returns the steps taken."""
    waiting = _load(context, job_key)
    return _count_left_out(context, waiting, instance_ms) if waiting is not None else 1


def _count_left_out(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> int:
    if context.level < levels.LEVEL_3:
        return 0
    writer, table, instance = context.writer, context.tables.waits, keys.pack_id(instance_ms)
    search = LeftOut(context, instance_ms)
    outcomes = [waiting.job_key + instance + upstream for upstream in search.among(waiting.wait)]
    if new := [key for key in outcomes if writer.get(table, key) is None]:
        writer.put_same(table, sorted(new), Outcome(Ended.LEFT_OUT, 0).pack())
        counts = _counts(context, waiting, instance)
        counts.count(Ended.LEFT_OUT, len(new))
        _save(context, waiting, instance_ms, counts)
        _judge(context, waiting, instance_ms)
    return search.looked_at


def upstream_gone(context: ApplyContext, downstream: bytes, upstream: bytes) -> int:
    """Counts a recurring upstream that will not run again as skipped in each instance that it has not ended in.

    Returns the steps taken. Without any other that recurs no instance begins any more, so the job will not run either.
    """
    waiting = _load(context, downstream)
    if waiting is None:
        return 1
    wait = waiting.wait
    if upstream not in id_columns.split_ids(wait.gone):
        wait = waiting.wait = replace(wait, gone=wait.gone + upstream)
        context.writer.put(context.tables.waits, downstream, wait.pack())
    found = kept_times_ms(context, waiting.job_key)
    for time_ms in found:
        instance = keys.pack_id(time_ms)
        counts = _counts(context, waiting, instance)
        if _count_as_skipped(context, waiting, instance, counts, upstream):
            _save(context, waiting, time_ms, counts)
            _judge(context, waiting, time_ms)
    _end_if_none_recurs(context, waiting)
    if context.level >= levels.LEVEL_3:
        # The job is now left out of the ticks that only this upstream could have brought.
        context.graph.add_left_out(downstream, 1, keys.MAX_MS)
    return 1 + len(found)


def _end_if_none_recurs(context: ApplyContext, waiting: _Waiting) -> None:
    wait = waiting.wait
    is_last = wait.recurring and len(wait.gone) // keys.ID_BYTES == wait.total - wait.once
    if is_last and waiting.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED:
        _set_job_state(context, waiting, rows.JOB_UPSTREAM_FAILED)
        if context.writer.get(context.tables.edges, keys.edges_of(waiting.job_key)) is not None:
            context.graph.add(Work(WorkKind.GONE, keys.unpack_id(waiting.job_key)))


def _count_as_skipped(
    context: ApplyContext, waiting: _Waiting, instance: bytes, counts: Instance, upstream: bytes
) -> int:
    """How many upstreams were added to the counts of the instance: none where this one has ended, or may yet."""
    writer, table = context.writer, context.tables.waits
    outcome = waiting.job_key + instance + upstream
    if writer.get(table, outcome) is not None or _is_to_end(context, upstream, instance):
        return 0
    writer.put(table, outcome, Outcome(Ended.SKIPPED, 0).pack())
    counts.count(Ended.SKIPPED, 1)
    return 1


def _is_to_end(context: ApplyContext, upstream: bytes, instance: bytes) -> bool:
    """Whether an instance of an upstream that waits for others itself is open, or its execution is under way."""
    value = context.writer.get(context.tables.waits, upstream + instance)
    if value is None or _load(context, upstream) is None:
        return context.level >= levels.LEVEL_3 and is_on_its_way(context, upstream, instance)
    own = Instance.unpack(value)
    return own.state in (InstanceState.OPEN, InstanceState.QUEUED) or (
        own.state == InstanceState.FIRED and not _is_finished(context, own.execution)
    )


def judge(context: ApplyContext, job_key: bytes, after_ms: int, limit: int) -> tuple[int, int | None]:
    """Sees which instances can start, about as many as take `limit` steps; the steps taken, and where to go on, None at
    the end. `after_ms`: where the call before ended."""
    waiting = _load(context, job_key)
    if waiting is None:
        return 1, None
    if not waiting.wait.recurring:
        return _judge(context, waiting, 0), None
    found = kept_times_ms(context, waiting.job_key, max(1, limit // _STEPS_TO_START), after_ms)
    for time_ms in found:
        _judge(context, waiting, time_ms)
    if found:
        return _STEPS_TO_START * len(found), found[-1]
    # The last recurring upstream may have gone during the pause.
    _end_if_none_recurs(context, waiting)
    return 1, None


def left_queue(context: ApplyContext, job_key: bytes, instance_ms: int, execution: int) -> int:
    """Notes that an instance's occurrence has left the overlap queue as `execution` (0: skipped); the steps taken."""
    waiting = _load(context, job_key)
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    if waiting is None or value is None:
        return 1
    state = Instance.unpack(value)
    _note_start(context, waiting, instance_ms, state, execution)
    return 1


def close(context: ApplyContext, job_key: bytes, instance_ms: int) -> int:
    """Forgets an instance of a recurring job that has run well, if all its upstreams were counted; the steps taken."""
    waiting = _load(context, job_key)
    if waiting is None or not instance_ms:
        return 1
    value = context.writer.get(context.tables.waits, job_key + keys.pack_id(instance_ms))
    if value is None:
        return 1
    return _close_if_complete(context, waiting, instance_ms, Instance.unpack(value))


def _load(context: ApplyContext, job_key: bytes) -> _Waiting | None:
    """None when the job is gone or cancelled."""
    value = context.writer.get(context.tables.waits, job_key)
    job_row = context.writer.get(context.tables.jobs, job_key)
    if value is None or job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    return _Waiting(job_key, job_row, Wait.unpack(value))


def _counts(context: ApplyContext, waiting: _Waiting, instance: bytes) -> Instance:
    value = context.writer.get(context.tables.waits, waiting.job_key + instance)
    return Instance.unpack(value) if value is not None else Instance()


def _judge(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> int:
    """Acts on the counts of one instance. Outcomes that count in all instances are added to each."""
    if not waiting.wait.recurring:
        counts = _counts(context, waiting, keys.NO_INSTANCE)
        _decide(context, waiting, 0, counts, counts)
        return 1
    common = _counts(context, waiting, keys.NO_INSTANCE)
    if instance_ms:
        counts = _counts(context, waiting, keys.pack_id(instance_ms))
        _decide(context, waiting, instance_ms, counts, common, counts)
        return 1
    found = kept_times_ms(context, waiting.job_key)
    for time_ms in found:
        counts = _counts(context, waiting, keys.pack_id(time_ms))
        _decide(context, waiting, time_ms, counts, common, counts)
    return len(found)


def kept_times_ms(
    context: ApplyContext, job_key: bytes, limit: int | None = None, after_ms: int = 0, until_ms: int = keys.MAX_MS
) -> list[int]:
    """The scheduled times of the instances that are kept, oldest first, later than `after_ms` and up to `until_ms`."""
    found: list[int] = []
    cursor = context.writer.cursor(context.tables.waits)
    following = job_key + keys.pack_id(after_ms + 1)
    while (limit is None or len(found) < limit) and cursor.set_range(following):
        key = cursor.key()
        if not key.startswith(job_key) or keys.unpack_id(key[keys.WAIT_INSTANCE]) > until_ms:
            break
        found.append(keys.unpack_id(key[keys.WAIT_INSTANCE]))
        following = job_key + keys.pack_id(found[-1] + 1)
    return found


def _decide(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance, *counts: Instance) -> None:
    """`state` is the instance's row; `counts` together are its upstreams that have ended."""
    if state.state == InstanceState.FIRED:
        _close_if_complete(context, waiting, instance_ms, state)
        return
    # A paused job starts nothing and gives nothing up, but it takes back a failure.
    is_held = waiting.job_row[rows.JOB_STATE] == rows.JOB_HELD and context.level >= levels.LEVEL_3
    if state.state == InstanceState.QUEUED or not (is_held or waiting.job_row[rows.JOB_STATE] in _WAITS):
        return
    verdict = judge_rule(
        Rule(waiting.wait.rule),
        waiting.wait.total,
        succeeded=sum(part.succeeded for part in counts),
        failed=sum(part.failed for part in counts),
        skipped=sum(part.skipped for part in counts),
    )
    if verdict is Verdict.NEVER:
        is_resumed = not waiting.wait.recurring and waiting.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED
        is_news = state.state != InstanceState.UNMET or is_resumed
        if is_news and not is_held and not _is_to_be_ended(context, waiting, counts):
            state.state = InstanceState.UNMET
            _save(context, waiting, instance_ms, state)
            _mark_unmet(context, waiting, instance_ms, state)
        return
    if state.state == InstanceState.UNMET:
        state.state, state.revived = InstanceState.OPEN, True
        _save(context, waiting, instance_ms, state)
        _revive(context, waiting, instance_ms)
    if verdict is Verdict.MET and not is_held and not _is_to_be_ended(context, waiting, counts):
        _start(context, waiting, instance_ms, state)


def _is_to_be_ended(context: ApplyContext, waiting: _Waiting, counts: Sequence[Instance]) -> bool:
    return any(part.skipped or part.failed for part in counts) and holds.is_held(context, waiting.job_key)


def _start(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance) -> None:
    """Once for an instance, since it is FIRED, or QUEUED, from then on."""
    job_row, scheduled_for_ms = waiting.job_row, instance_ms
    if not waiting.wait.recurring:
        scheduled_for_ms = context.now_ms
        job_row = rows.changed_job(job_row, state=rows.JOB_FIRED, scheduled_for_ms=scheduled_for_ms)
    cause = execution_pb2.EXECUTION_CAUSE_DEPENDENCY
    started = overlap.start(context, waiting.job_key, job_row, scheduled_for_ms, cause)
    waiting.job_row = started.job_row
    if started.queued:
        state.state = InstanceState.QUEUED
        _save(context, waiting, instance_ms, state)
        return
    execution = keys.unpack_id(started.execution_key) if started.execution_key is not None else 0
    _note_start(context, waiting, instance_ms, state, execution)


def _note_start(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance, execution: int) -> None:
    """`execution`: 0 if the overlap policy had it skipped."""
    state.state, state.execution = InstanceState.FIRED, execution
    _save(context, waiting, instance_ms, state)
    if not execution:
        _pass_on(context, waiting, instance_ms, Ended.SKIPPED, state.opens_ms)
        _close_if_complete(context, waiting, instance_ms, state)


def _mark_unmet(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance) -> None:
    """The rule cannot be met: says so, to the jobs that wait for this one too."""
    if waiting.wait.recurring:
        _record_skipped(context, waiting, instance_ms)
    else:
        _set_job_state(context, waiting, rows.JOB_UPSTREAM_FAILED)
    _pass_on(context, waiting, instance_ms, Ended.FAILED, state.opens_ms)


def _revive(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> None:
    """An upstream has succeeded after all: undoes _mark_unmet."""
    if waiting.wait.recurring:
        key = waiting.job_key + keys.pack_id(instance_ms)
        value = context.writer.get(context.tables.skipped, key)
        if value is not None and rows.SkippedRow.unpack(value).reason == _REASON:
            context.writer.delete(context.tables.skipped, key)
    elif waiting.job_row[rows.JOB_STATE] != rows.JOB_HELD:
        _set_job_state(context, waiting, rows.JOB_BLOCKED)
    _pass_on(context, waiting, instance_ms, Ended.NONE, 0)


def _pass_on(context: ApplyContext, waiting: _Waiting, instance_ms: int, ended: Ended, opens_ms: int) -> None:
    if context.writer.get(context.tables.edges, keys.edges_of(waiting.job_key)) is not None:
        job = keys.unpack_id(waiting.job_key)
        context.graph.add(Work(WorkKind.TELL, job, instance_ms, ended=ended, opens_ms=opens_ms))


def _save(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance) -> None:
    context.writer.put(context.tables.waits, waiting.job_key + keys.pack_id(instance_ms), state.pack())


def _set_job_state(context: ApplyContext, waiting: _Waiting, state: int) -> None:
    if state == rows.JOB_UPSTREAM_FAILED != waiting.job_row[rows.JOB_STATE]:
        context.feed.job(event_pb2.EVENT_TYPE_JOB_UPSTREAM_FAILED, waiting.job_key, waiting.job_row)
    elif state == rows.JOB_BLOCKED != waiting.job_row[rows.JOB_STATE] and context.level >= levels.LEVEL_3:
        context.feed.job(event_pb2.EVENT_TYPE_JOB_BLOCKED, waiting.job_key, waiting.job_row)
    waiting.job_row = rows.changed_job(waiting.job_row, state=state)
    context.writer.put(context.tables.jobs, waiting.job_key, waiting.job_row)


def _record_skipped(context: ApplyContext, waiting: _Waiting, instance_ms: int, reason: int = _REASON) -> bool:
    """Whether that was not on record yet."""
    key = waiting.job_key + keys.pack_id(instance_ms)
    if context.writer.get(context.tables.skipped, key) is not None:
        return False
    context.writer.put(context.tables.skipped, key, rows.SkippedRow(reason, 1, instance_ms).pack())
    skipped.announce(context, waiting.job_key, reason)
    return True


# --- which instances are kept ---


def _open(context: ApplyContext, waiting: _Waiting, instance_ms: int, opens_ms: int) -> bool:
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


def _drop_oldest(context: ApplyContext, waiting: _Waiting, kept: Kept) -> None:
    """Drops the oldest instances that are not under way until few enough are left, or many have been looked at."""
    found = kept_times_ms(context, waiting.job_key, _DROP_CANDIDATES, kept.passed_ms)
    for time_ms in found:
        if kept.count <= KEPT_INSTANCES_MAX:
            return
        state = _counts(context, waiting, keys.pack_id(time_ms))
        is_under_way = state.state == InstanceState.FIRED and not _is_finished(context, state.execution)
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


def _skip_dropped(context: ApplyContext, waiting: _Waiting, instance_ms: int, opens_ms: int) -> None:
    """An instance that is not kept does not run: says so, to the jobs that wait for this one too."""
    is_paused = waiting.job_row[rows.JOB_STATE] == rows.JOB_HELD
    if _record_skipped(context, waiting, instance_ms, execution_pb2.SKIP_REASON_PAUSED if is_paused else _REASON):
        _pass_on(context, waiting, instance_ms, Ended.SKIPPED, opens_ms)


def _has_started(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> bool:
    """Whether there is an execution of the job for that time."""
    prefix = keys.extra_beside(waiting.job_key, instance_ms, b"")
    cursor = context.writer.cursor(context.tables.extras)
    return bool(cursor.set_range(prefix)) and cursor.key().startswith(prefix)


def _is_finished(context: ApplyContext, execution: int) -> bool:
    execution_row = context.executions.get(keys.pack_id(execution))
    return execution_row is None or execution_row[rows.EXECUTION_STATUS] in (*_ENDED_WELL, ExecutionState.DEAD_LETTER)


def _close_if_complete(context: ApplyContext, waiting: _Waiting, instance_ms: int, state: Instance) -> int:
    """Forgets an instance of which nothing more is to be counted and nothing can be replayed."""
    wait = waiting.wait
    if not instance_ms or state.state != InstanceState.FIRED:
        return 1
    if state.ended + wait.once < wait.total or _counts(context, waiting, keys.NO_INSTANCE).ended < wait.once:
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


def _lacks_an_upstream(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> bool:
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
    return execution.status in _ENDED_WELL


def _remove(context: ApplyContext, waiting: _Waiting, instance_ms: int) -> int:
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


def _kept(context: ApplyContext, waiting: _Waiting) -> Kept:
    value = context.writer.get(context.tables.waits, waiting.job_key + keys.LAST_ID)
    return Kept.unpack(value) if value is not None else Kept()


def _save_kept(context: ApplyContext, waiting: _Waiting, kept: Kept) -> None:
    context.writer.put(context.tables.waits, waiting.job_key + keys.LAST_ID, kept.pack())
