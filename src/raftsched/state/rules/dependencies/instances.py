"""Counts upstream outcomes in the instances of a dependent job, and acts on the job's dependency rule.

An instance is the job's occurrence for one tick of its upstreams. Each upstream counts once per instance, and a one-off
upstream counts in every instance. An instance starts as OPEN. It becomes FIRED (or first QUEUED, by the overlap policy)
when the rule is met, and UNMET when the rule can no longer be met. A successful replay of an upstream's dead letter
*revives* an UNMET instance.

For an *error step* (the rule ANY_FAILED), an unmet rule is the healthy outcome. A recurring error step then skips the
tick permanently, so its instances do not accumulate. A one-off is stored as UPSTREAM_FAILED, which gives it the same
pause, cancel and retention, but users see that state as NOT_NEEDED. An error step has no downstreams.

This is the reference path; `work_queue` calls it for one downstream at a time. Functions return the *units* of work
that they took, a measure of work by which `work_queue` bounds each log entry.
"""

from collections.abc import Sequence
from dataclasses import replace

from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies import kept_instances, suppression
from raftsched.state.rules.dependencies.excluded_upstreams import ExclusionSearch, is_cancelled, is_tick_propagating
from raftsched.state.rules.dependencies.instance_rows import (
    DependentJob,
    counts_of,
    is_finished,
    kept_times_ms,
    load,
    propagate,
    record_skipped,
    remove_skip_record,
    save,
)
from raftsched.state.rules.dependencies.lasting_failures import FailureSearch, outcome_of_cancelled
from raftsched.state.rules.occurrences import overlap
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Outcome, Place, Wait, Work, WorkKind
from raftsched.v1 import event_pb2, execution_pb2

# The approximate cost of starting an instance, in units. Counting one outcome costs one unit.
_UNITS_TO_START = 5
# An event that affects many instances of a job is applied to this many at a time.
INSTANCES_AT_ONCE = 200
# Jobs in any other state are not started by their upstreams.
_WAITS = (rows.JOB_BLOCKED, rows.JOB_UPSTREAM_FAILED)

# The units of work used, and the scheduled time of the last instance handled, or 0 if the downstream has no further
# instances to handle. The work queue stores that time in Work.seen_ms, and the next call continues after it.
Progress = tuple[int, int]


def notify(context: ApplyContext, downstream: bytes, work: Work, *, revived: bool = False) -> Progress:
    """Counts the outcome of the upstream `work.job` in the downstream's instance, and evaluates the rule.

    An outcome that is already counted is ignored. If this call creates the instance, `revived` says whether to flag it
    as having been revived; a replaced job's successor inherits the flag that way.
    """
    job = load(context, downstream)
    if job is None:
        return 1, 0
    if work.seen_ms:
        return _evaluate_next(context, job, work.seen_ms)
    if work.ended == Ended.MISSED and not job.is_error_step:
        if not work.execution:
            # The job learns of this tick as of any other that an upstream has skipped; see excluded_upstreams.py.
            return 1, 0
        work = replace(work, ended=Ended.SKIPPED)
    table, writer = context.tables.waits, context.writer
    instance = keys.pack_id(work.instance)
    known = writer.get(table, downstream + instance)
    opened_ms = work.opens_ms if work.instance else 0
    counts = Instance.unpack(known) if known is not None else Instance(opened_ms=opened_ms, revived=revived)
    if counts.place == Place.ASIDE:
        # The instance is old, and kept_instances.py has set it aside only because it may still run. This outcome may
        # rule that out, so a CLOSE item is queued, which checks whether the instance can be deleted.
        context.graph.add(Work(WorkKind.CLOSE, keys.unpack_id(downstream), work.instance))
    outcome_key = downstream + instance + keys.pack_id(work.job)
    value = writer.get(table, outcome_key)
    if value is not None:
        before = Outcome.unpack(value)
        if not _supersedes(work, before):
            return 1, 0
    elif work.ended == Ended.NONE:
        return 1, 0
    units = 1
    if work.ended == Ended.SKIPPED and not (work.instance or work.execution) and _needs_held_failures(job):
        search = FailureSearch(context, keys.pack_id(work.job))
        units += search.units
        if search.is_ruled_out(instance):
            work = replace(work, ended=Ended.FAILED)
    if known is None and work.instance:
        place = kept_instances.begin(context, job, work.instance, work.opens_ms) if work.opens_ms else None
        if place is None:
            return 1, 0
        counts.place = place
        units += 1
        for gone in id_columns.split_ids(job.wait.gone):
            if gone != keys.pack_id(work.job):
                units += _count_as_skipped(context, job, instance, counts, gone)
    if value is not None:
        counts.count(before.ended, -1)
    counts.count(work.ended, 1)
    if work.ended == Ended.NONE:
        writer.delete(table, outcome_key)
    else:
        writer.put(table, outcome_key, Outcome(work.ended, work.execution).pack())
    save(context, job, work.instance, counts)
    if not work.instance and job.wait.recurring:
        evaluated, seen_ms = _evaluate_next(context, job, 0)
        return units + evaluated, seen_ms
    units += _evaluate_instance(context, job, work.instance)
    if known is None and work.instance and counts.ended + job.wait.once < job.wait.total:
        units += _count_excluded(context, job, work.instance)
    return units, 0


def _next_times_ms(
    context: ApplyContext, job: DependentJob, after_ms: int, until_ms: int = keys.MAX_MS
) -> tuple[list[int], int]:
    """Returns the times of the next instances, and the time after which to resume (0 if these are the last)."""
    found = kept_times_ms(context, job.packed_job, INSTANCES_AT_ONCE, after_ms, until_ms)
    return found, found[-1] if len(found) == INSTANCES_AT_ONCE else 0


def _evaluate_next(context: ApplyContext, job: DependentJob, after_ms: int) -> Progress:
    """Evaluates the next batch of instances after a one-off upstream has finished; its outcome counts in each one."""
    found, seen_ms = _next_times_ms(context, job, after_ms)
    for time_ms in found:
        _evaluate_instance(context, job, time_ms)
    return len(found), seen_ms


def _supersedes(work: Work, before: Outcome) -> bool:
    """Whether the new outcome replaces the upstream's counted outcome.

    The newest execution wins, except that cancelling the upstream or its replay does not turn a failure into a skip.
    """
    if before.ended in (Ended.FAILED, Ended.MISSED) and work.ended == Ended.SKIPPED:
        return False
    return not before.execution or work.execution > before.execution


def upstream_excluded(context: ApplyContext, downstream: bytes, work: Work) -> Progress:
    """Counts excluded upstreams as skipped in the downstream's instances from `work.instance` to `work.opens_ms`.

    For this kind of work item, both fields are ticks. An upstream is *excluded* from a tick that it will not run,
    because it skipped the tick or its own upstreams are excluded; see excluded_upstreams.py.
    """
    job = load(context, downstream)
    if job is None:
        return 1, 0
    first_ms, last_ms = work.instance, work.opens_ms
    context.graph.add_excluded(downstream, first_ms, last_ms)
    found, seen_ms = _next_times_ms(context, job, work.seen_ms or first_ms - 1, last_ms)
    return 1 + sum(max(1, _count_excluded(context, job, time_ms)) for time_ms in found), seen_ms


def opened(context: ApplyContext, packed_job: bytes, instance_ms: int) -> int:
    """Counts, in a newly created instance, the upstreams that were excluded from its tick earlier.

    Returns the units of work used.
    """
    job = load(context, packed_job)
    return _count_excluded(context, job, instance_ms) if job is not None else 1


def _count_excluded(context: ApplyContext, job: DependentJob, instance_ms: int) -> int:
    writer, table, instance = context.writer, context.tables.waits, keys.pack_id(instance_ms)
    search = ExclusionSearch(context, instance_ms)
    outcomes = [job.packed_job + instance + upstream for upstream in search.among(job.wait)]
    if new := [key for key in outcomes if writer.get(table, key) is None]:
        writer.put_same(table, sorted(new), Outcome(Ended.EXCLUDED, 0).pack())
        counts = counts_of(context, job, instance)
        counts.count(Ended.EXCLUDED, len(new))
        save(context, job, instance_ms, counts)
        _evaluate_instance(context, job, instance_ms)
    return search.jobs_read


def upstream_gone(context: ApplyContext, downstream: bytes, work: Work) -> Progress:
    """Handles a recurring upstream that will never run again: counts it as skipped wherever it has no outcome yet.

    If it was the last recurring upstream, no new instance can arise, and the downstream becomes UPSTREAM_FAILED.
    """
    job = load(context, downstream)
    if job is None:
        return 1, 0
    wait, upstream = job.wait, keys.pack_id(work.job)
    if is_new := upstream not in id_columns.split_ids(wait.gone):
        wait = job.wait = replace(wait, gone=wait.gone + upstream)
        context.writer.put(context.tables.waits, downstream, wait.pack())
    units, until_ms = _count_held_failures(context, job, work) if is_new or work.seen_ms else (0, 0)
    found, seen_ms = _next_times_ms(context, job, work.seen_ms, until_ms or keys.MAX_MS)
    units, seen_ms = units + 1 + len(found), seen_ms or until_ms
    for time_ms in found:
        instance = keys.pack_id(time_ms)
        counts = counts_of(context, job, instance)
        if _count_as_skipped(context, job, instance, counts, upstream):
            save(context, job, time_ms, counts)
            _evaluate_instance(context, job, time_ms)
        if counts.place == Place.ASIDE:
            units += kept_instances.release(context, downstream, time_ms)
    if seen_ms:
        return units, seen_ms
    _fail_if_no_upstream_recurs(context, job, origin=work.execution or work.job)
    # The downstream will never run the ticks that all of its other upstreams have skipped, so its own downstreams
    # must check all their instances for that exclusion.
    context.graph.add_excluded(downstream, 1, keys.MAX_MS)
    return units, 0


def _needs_held_failures(job: DependentJob) -> bool:
    """Whether the job would start, or pass on a mere skip, if it did not count a failure that a pause holds back."""
    may_skip = job.wait.rule == Rule.ALL_SUCCESS and job.wait.recurring
    return may_skip or job.wait.rule == Rule.NONE_FAILED


def _count_held_failures(context: ApplyContext, job: DependentJob, work: Work) -> Progress:
    """Counts an upstream that is gone as failed for its next ticks that are ruled out; see lasting_failures.py.

    This creates missing instances, because the upstream's rows may be deleted before another upstream creates them. A
    job that is now gone too needs none: its own GONE item follows, and the origin's rows stay until then.
    """
    upstream = keys.pack_id(work.job)
    if not _needs_held_failures(job):
        return 0, 0
    is_gone = _are_all_gone(job.wait) and job.job_row[rows.JOB_STATE] != rows.JOB_BLOCKED_PAUSED
    search = FailureSearch(context, upstream, origin=keys.pack_id(work.execution))
    ticks_ms = search.ticks_ms(work.seen_ms, limit := max(1, INSTANCES_AT_ONCE // search.units))
    for time_ms in ticks_ms:
        instance = keys.pack_id(time_ms)
        is_counted = context.writer.get(context.tables.waits, job.packed_job + instance + upstream) is not None
        if not is_counted and search.is_ruled_out(instance):
            opens_ms = 0 if is_gone else search.opens_ms(instance)
            notify(context, job.packed_job, Work(WorkKind.NOTIFY, work.job, time_ms, 0, Ended.FAILED, opens_ms))
    return search.units * (1 + len(ticks_ms)), ticks_ms[-1] if len(ticks_ms) == limit else 0


def _are_all_gone(wait: Wait) -> bool:
    return wait.recurring and len(wait.gone) // keys.ID_BYTES == wait.total - wait.once


def _fail_if_no_upstream_recurs(context: ApplyContext, job: DependentJob, origin: int = 0) -> None:
    """`origin` is the job whose end has led here, if any; see WorkKind.GONE."""
    if _are_all_gone(job.wait) and job.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED:
        _set_job_state(context, job, rows.JOB_UPSTREAM_FAILED)
        if context.writer.get(context.tables.edges, keys.edges_of(job.packed_job)) is not None:
            context.graph.add(Work(WorkKind.GONE, keys.unpack_id(job.packed_job), execution=origin))


def _count_as_skipped(
    context: ApplyContext, job: DependentJob, instance: bytes, counts: Instance, upstream: bytes
) -> int:
    """Counts the upstream as skipped in the instance, unless it has an outcome or may still get one.

    It counts as failed if its own upstreams had ruled out this tick before it was cancelled. Returns 1 if counted.
    """
    writer, table = context.writer, context.tables.waits
    outcome = job.packed_job + instance + upstream
    if writer.get(table, outcome) is not None or _may_still_report(context, upstream, instance):
        return 0
    ended = outcome_of_cancelled(context, upstream, instance) if is_cancelled(context, upstream) else Ended.SKIPPED
    writer.put(table, outcome, Outcome(ended, 0).pack())
    counts.count(ended, 1)
    return 1


def _may_still_report(context: ApplyContext, upstream: bytes, instance: bytes) -> bool:
    """Whether the upstream may still report an outcome for this tick.

    That is so if the upstream's instance is unstarted or running, its outcome is still in the work queue, or one of its
    transitive upstreams has an instance for the tick.
    """
    value = context.writer.get(context.tables.waits, upstream + instance)
    if value is None or load(context, upstream) is None:
        return is_tick_propagating(context, upstream, instance)
    own = Instance.unpack(value)
    if own.is_unstarted:
        return True
    if own.state == InstanceState.FIRED and not is_finished(context, own.execution):
        return True
    return context.graph.is_end_pending(upstream, instance)


def evaluate(context: ApplyContext, packed_job: bytes, after_ms: int, limit: int) -> tuple[int, int | None]:
    """Evaluates the rule for the job's instances after `after_ms`, for about `limit` units.

    Returns the units of work used, and the `after_ms` for the next call, which is None when all instances are done.
    """
    job = load(context, packed_job)
    if job is None:
        return 1, None
    if not job.wait.recurring:
        return _evaluate_instance(context, job, 0), None
    found = kept_times_ms(context, job.packed_job, max(1, limit // _UNITS_TO_START), after_ms)
    for time_ms in found:
        _evaluate_instance(context, job, time_ms)
    if found:
        return _UNITS_TO_START * len(found), found[-1]
    # A job that is paused when its last recurring upstream is cancelled does not become UPSTREAM_FAILED. Resuming the
    # job leads to this function, so the check is repeated here.
    _fail_if_no_upstream_recurs(context, job)
    return 1, None


def left_queue(context: ApplyContext, packed_job: bytes, instance_ms: int, execution: int) -> int:
    """Records that the instance's occurrence has left the overlap queue. Returns the units of work used.

    `execution` is the id of the resulting execution, or 0 if the occurrence was skipped.
    """
    job = load(context, packed_job)
    value = context.writer.get(context.tables.waits, packed_job + keys.pack_id(instance_ms))
    if job is None or value is None:
        return 1
    state = Instance.unpack(value)
    _note_start(context, job, instance_ms, state, execution)
    return 1


def _evaluate_instance(context: ApplyContext, job: DependentJob, instance_ms: int) -> int:
    """Evaluates the rule for one instance, adding the outcomes of one-off upstreams to its counts."""
    common = counts_of(context, job, keys.NO_INSTANCE)
    if job.wait.recurring:
        counts = counts_of(context, job, keys.pack_id(instance_ms))
        _decide(context, job, instance_ms, counts, common, counts)
    else:
        _decide(context, job, 0, common, common)
    return 1


def _decide(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance, *counts: Instance) -> None:
    """Starts the instance, makes it UNMET or revives it, according to the rule.

    `state` is the instance's row. The sum of `counts` gives the upstream outcomes.
    """
    if state.state == InstanceState.FIRED:
        kept_instances.close_if_complete(context, job, instance_ms, state)
        return
    # A paused job neither starts an instance nor records an unmet rule, but its UNMET instances can be revived.
    is_paused = job.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED
    if state.state == InstanceState.QUEUED or not (is_paused or job.job_row[rows.JOB_STATE] in _WAITS):
        return
    verdict = evaluate_rule(
        Rule(job.wait.rule),
        job.wait.total,
        succeeded=sum(part.succeeded for part in counts),
        failed=sum(part.failed for part in counts),
        skipped=sum(part.skipped for part in counts),
    )
    if verdict is Verdict.NEVER:
        is_resumed = not job.wait.recurring and job.job_row[rows.JOB_STATE] == rows.JOB_BLOCKED
        is_change = state.state != InstanceState.UNMET or is_resumed
        if is_change and not is_paused and not _is_suppressed(context, job, counts):
            _record_unmet(context, job, instance_ms, state)
        return
    if state.state == InstanceState.UNMET:
        state.state, state.revived = InstanceState.OPEN, True
        save(context, job, instance_ms, state)
        _revive(context, job, instance_ms)
    if verdict is Verdict.MET and not is_paused and not _is_suppressed(context, job, counts):
        _start(context, job, instance_ms, state)


def _is_suppressed(context: ApplyContext, job: DependentJob, counts: Sequence[Instance]) -> bool:
    """Whether to ignore the rule's result, because the job is suppressed and an upstream failed or was skipped.

    A suppressed job is about to be ended together with its upstreams, whose cancellation must not start it; see
    suppression.py.
    """
    return any(part.skipped or part.failed for part in counts) and suppression.is_suppressed(context, job.packed_job)


def _start(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> None:
    """Starts the instance's occurrence. This happens only once, because the instance is FIRED or QUEUED afterwards."""
    job_row, scheduled_for_ms = job.job_row, instance_ms
    if not job.wait.recurring:
        scheduled_for_ms = context.now_ms
        job_row = rows.changed_job(job_row, state=rows.JOB_FIRED, scheduled_for_ms=scheduled_for_ms)
    cause = execution_pb2.EXECUTION_CAUSE_DEPENDENCY
    started = overlap.start(context, job.packed_job, job_row, scheduled_for_ms, cause)
    job.job_row = started.job_row
    if started.queued:
        state.state = InstanceState.QUEUED
        save(context, job, instance_ms, state)
        return
    execution = keys.unpack_id(started.execution_key) if started.execution_key is not None else 0
    _note_start(context, job, instance_ms, state, execution)


def _note_start(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance, execution: int) -> None:
    """Records the instance as FIRED.

    `execution` is 0 if the occurrence was skipped. The job's downstreams are then notified of the skip.
    """
    state.state, state.execution = InstanceState.FIRED, execution
    save(context, job, instance_ms, state)
    if execution:
        return
    propagate(context, job, instance_ms, Ended.SKIPPED, state.opens_ms)
    # The instance is deleted by a CLOSE item, which is queued behind the notification of the skip. Until then, the
    # instance shows excluded_upstreams.py that an outcome for this tick is still on its way to the downstreams.
    context.graph.add(Work(WorkKind.CLOSE, keys.unpack_id(job.packed_job), instance_ms))


def _record_unmet(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> None:
    """Records that the instance's rule cannot be met, and propagates that to the downstreams as a failure."""
    if job.is_error_step and job.wait.recurring:
        record_skipped(context, job, instance_ms)
        _note_start(context, job, instance_ms, state, 0)
        return
    state.state = InstanceState.UNMET
    save(context, job, instance_ms, state)
    if job.wait.recurring:
        record_skipped(context, job, instance_ms)
    else:
        _set_job_state(context, job, rows.JOB_UPSTREAM_FAILED)
    propagate(context, job, instance_ms, Ended.FAILED, state.opens_ms)


def _revive(context: ApplyContext, job: DependentJob, instance_ms: int) -> None:
    """Undoes `_record_unmet`, because an upstream has succeeded after all."""
    if job.wait.recurring:
        remove_skip_record(context, job, instance_ms)
    elif job.job_row[rows.JOB_STATE] != rows.JOB_BLOCKED_PAUSED:
        _set_job_state(context, job, rows.JOB_BLOCKED)
    propagate(context, job, instance_ms, Ended.NONE, 0)


def _set_job_state(context: ApplyContext, job: DependentJob, state: int) -> None:
    if state == rows.JOB_UPSTREAM_FAILED != job.job_row[rows.JOB_STATE]:
        event = event_pb2.EVENT_TYPE_JOB_NOT_NEEDED if job.is_error_step else event_pb2.EVENT_TYPE_JOB_UPSTREAM_FAILED
        context.feed.job(event, job.packed_job, job.job_row)
        expiry.on_upstream_failed(context, job.packed_job, job.job_row)
    elif state == rows.JOB_BLOCKED != job.job_row[rows.JOB_STATE]:
        context.feed.job(event_pb2.EVENT_TYPE_JOB_BLOCKED, job.packed_job, job.job_row)
    job.job_row = rows.changed_job(job.job_row, state=state)
    job_table.put(context.writer, job.packed_job, job.job_row)
