"""Applies the overlap policy, which says what an occurrence does while its job has unfinished executions.

Under SKIP the occurrence is skipped, and under QUEUE it waits in the overlap queue. Under ALLOW it starts, up to an
optional limit. Under REPLACE it cancels those executions and starts. The executions of a job's predecessors (retiring
jobs that it has replaced) count too; see predecessor_runs.py. So does an ended run with orphans; see
children/orphans.py.

A replay is never skipped or queued, and counts as unfinished for later occurrences. REPLACE does not
cancel it, and any new execution may have to wait before it is ready; see deferral.py.

A missed tick may wait its turn instead of being skipped or cancelling a run; see turns.py.
"""

from dataclasses import dataclass
from itertools import islice

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.executions import payload_types, standings, unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.jobs import completed_pause
from raftsched.state.rules.occurrences import deferral, overlap_queue, predecessor_runs, skipped, start_deadline, turns
from raftsched.state.rules.occurrences.spawn import spawn
from raftsched.store import keys, rows
from raftsched.store.executions import families, family_walks, orphan_rows, signal_rows
from raftsched.store.jobs import job_table, movable_payloads, payloads
from raftsched.store.jobs.dependency_rows import Work, WorkKind, is_recurring
from raftsched.v1 import execution_pb2, job_pb2, worker_pb2

# The most unfinished executions that one occurrence cancels under REPLACE. A job can have more only through triggers
# that ignored the policy. The next occurrence then cancels the rest.
REPLACE_AT_ONCE = 1_000
# The causes of executions that the job's schedule has fired. Such executions have ascending scheduled times in the
# job's history. Those of other causes do not, so they get an index entry by scheduled time.
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)
_REPLAY = execution_pb2.EXECUTION_CAUSE_REPLAY
_SKIP = job_pb2.OVERLAP_POLICY_SKIP
_ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
_QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
_REPLACE = job_pb2.OVERLAP_POLICY_REPLACE


@dataclass(frozen=True, slots=True)
class Start:
    """The result of `start`: the new execution's key if the occurrence started, and the job's current row."""

    execution_key: bytes | None
    # The occurrence waits in the job's overlap queue.
    queued: bool
    # The occurrence was recorded as skipped.
    skipped: bool
    job_row: bytes


def start(
    context: ApplyContext,
    packed_job: bytes,
    job_row: bytes,
    scheduled_for_ms: int,
    cause: int,
    *,
    profile: bytes | None = None,
    payload: bytes | None = None,
    ignore_overlap: bool = False,
) -> Start:
    """Starts, queues or skips an occurrence according to the job's overlap policy. `job_row` must be current.

    `cause` is a value of raftsched.v1.ExecutionCause, or 0 for a scheduled tick. `profile` (a profile key) and
    `payload` override the job's settings and payload for this occurrence, but the overlap policy is always taken from
    the job. With `ignore_overlap`, the occurrence starts whatever the policy says.
    """
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if profile is not None:
        context.catalog.keep_profile(profile)
    if not ignore_overlap:
        if is_refused(context, packed_job, job_row):
            reason = execution_pb2.SKIP_REASON_OVERLAP
            skipped.record_one(context, packed_job, job_row, reason, scheduled_for_ms, is_tick=not cause)
            return Start(None, queued=False, skipped=True, job_row=job_row)
        if settings.overlap == _QUEUE and _must_wait(context, packed_job, job_row):
            place = overlap_queue.add(context, packed_job, scheduled_for_ms, cause, profile, payload)
            start_deadline.watch_queued(context, settings, packed_job, place, scheduled_for_ms, cause)
            return Start(None, queued=True, skipped=False, job_row=job_row)
        if settings.overlap == _REPLACE and _replace(context, packed_job):
            # Cancelling the executions may have changed the job's row.
            job_row = job_table.get_all(context.writer, [packed_job])[0]
    execution_key, job_row = _spawn(context, settings, packed_job, job_row, scheduled_for_ms, cause, profile, payload)
    if not ignore_overlap:
        _admit(context, settings, packed_job, job_row, execution_key)
    return Start(execution_key, queued=False, skipped=False, job_row=job_row)


def _admit(context: ApplyContext, settings: Profile, packed_job: bytes, job_row: bytes, execution_key: bytes) -> None:
    """Applies deferral.py to an execution that the policy has let through. That usually proves that a place is free."""
    if settings.overlap == _REPLACE or context.deferring or context.successors:
        deferral.admit(context, packed_job, job_row, execution_key)


def is_refused(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the policy would skip an occurrence now, for too many unfinished executions or a full queue."""
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    inherited = len(predecessor_runs.inherited_executions(context, packed_job))
    for owner in _jobs_with_orphans(context, packed_job):
        runs = islice(orphan_rows.runs(context.writer, owner), settings.overlap_limit or 1)
        inherited += sum(not _is_unfinished(context, keys.pack_id(run)) for run in runs)
    if settings.overlap == _SKIP:
        return (
            inherited > 0 or packed_job in context.tracked or _is_unfinished(context, job_row[rows.JOB_LAST_EXECUTION])
        )
    if settings.overlap == _ALLOW and settings.overlap_limit:
        capacity = settings.overlap_limit - inherited
        return capacity <= 0 or unfinished.count_reaches(context, packed_job, capacity)
    if settings.overlap == _QUEUE:
        return overlap_queue.length_reaches(context, packed_job, settings.overlap_limit)
    return False


def track(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Tracks a job whose policy limits overlap. Only its newest execution can be missing from its list."""
    unfinished.track(context, packed_job)
    newest = job_row[rows.JOB_LAST_EXECUTION]
    # A deferred execution that was also listed as admitted would wait for itself.
    is_deferred = context.level >= levels.CLEANUPS and deferral.is_deferred(context, newest)
    if _is_unfinished(context, newest) and not is_deferred:
        unfinished.add(context, packed_job, newest)


def would_interfere(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the policy would skip or queue an occurrence now, or cancel an execution for it."""
    policy = context.catalog.profile(job_row[rows.JOB_PROFILE]).overlap
    return is_refused(context, packed_job, job_row) or (policy in (_QUEUE, _REPLACE) and _is_busy(context, packed_job))


def wait_for_turn(context: ApplyContext, packed_job: bytes, job_row: bytes, tick_ms: int) -> bool:
    """Makes a job that is being fired wait at this tick if turns.py says so, and returns whether it waits."""
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if not turns.applies(context, settings, packed_job, tick_ms):
        return False
    if not (
        _is_busy(context, packed_job) if settings.overlap == _REPLACE else is_refused(context, packed_job, job_row)
    ):
        return False
    is_untracked = settings.skips_overlap and packed_job not in context.tracked
    if is_untracked and _is_unfinished(context, job_row[rows.JOB_LAST_EXECUTION]):
        # Only the executions of a tracked job reach `continue_if_idle`.
        track(context, packed_job, job_row)
    turns.wait(context, settings, packed_job, job_row, tick_ms)
    return True


def start_next_queued(context: ApplyContext, packed_job: bytes) -> None:
    """Starts the first occurrence of the job's overlap queue, unless the job is paused or has an unfinished execution.

    Queued occurrences that have missed their start deadline are recorded as skipped, and the next is tried. A missed
    tick that waits its turn is woken in any case.
    """
    turns.wake(context, packed_job)
    if _is_busy(context, packed_job):
        return
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] in (rows.JOB_PAUSED, rows.JOB_BLOCKED_PAUSED, rows.JOB_CANCELLED):
        return
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    while (first := overlap_queue.of_job(context, packed_job, 1)) and not completed_pause.is_paused(
        context, packed_job
    ):
        (occurrence,) = first
        is_late = start_deadline.has_passed(context, settings, occurrence.scheduled_for_ms, occurrence.cause)
        payload = None if is_late else overlap_queue.take_payload(context, packed_job, occurrence)
        overlap_queue.remove(context, packed_job, occurrence.place)
        if is_late:
            start_deadline.skip_unfired(context, packed_job, job_row, occurrence.scheduled_for_ms, occurrence.cause)
            continue
        execution_key, job_row = _spawn(
            context,
            settings,
            packed_job,
            job_row,
            occurrence.scheduled_for_ms,
            occurrence.cause,
            occurrence.profile,
            payload,
        )
        _admit(context, settings, packed_job, job_row, execution_key)
        _notify_instance(context, packed_job, occurrence, keys.unpack_id(execution_key))
        return


def resume_completed(context: ApplyContext, packed_job: bytes) -> bool:
    """Resumes a paused COMPLETED job and its overlap queue. Returns whether the job was paused."""
    if was_paused := completed_pause.resume(context, packed_job):
        start_next_queued(context, packed_job)
    return was_paused


def skip_queued(context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int) -> None:
    """Empties the job's overlap queue, and records each occurrence as skipped for this reason."""
    for occurrence in overlap_queue.of_job(context, packed_job):
        overlap_queue.remove(context, packed_job, occurrence.place)
        is_tick = not occurrence.cause
        skipped.record_one(context, packed_job, job_row, reason, occurrence.scheduled_for_ms, is_tick=is_tick)
        _notify_instance(context, packed_job, occurrence, 0)


def _notify_instance(
    context: ApplyContext, packed_job: bytes, occurrence: overlap_queue.QueuedOccurrence, execution: int
) -> None:
    """Reports to a dependent job's instance that its occurrence has left the queue.

    `execution` is 0 if it was skipped.
    """
    if occurrence.cause == execution_pb2.EXECUTION_CAUSE_DEPENDENCY:
        job = keys.unpack_id(packed_job)
        context.graph.add(Work(WorkKind.LEFT_QUEUE, job, occurrence.scheduled_for_ms, execution))


def policy_changed(context: ApplyContext, packed_job: bytes, before: bytes, job_row: bytes) -> None:
    """Rebuilds the list of the job's unfinished executions (executions/unfinished.py) for its new overlap policy.

    Call when the job gets another profile. `before` and `job_row` are its old and new rows. Unless the new policy is
    QUEUE, the queued occurrences are recorded as skipped.
    """
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    deferral.recheck(context, packed_job)
    if deferral.has_deferred(context, packed_job):
        # The list is complete, and may be too long to rebuild. The job stays tracked while any execution is deferred.
        if settings.overlap != _QUEUE:
            skip_queued(context, packed_job, job_row, execution_pb2.SKIP_REASON_UPDATED)
        return
    matters = unfinished.is_limited(settings)
    found, has_more = unfinished.in_flight(context, packed_job, before) if matters else ([], False)
    if has_more:
        unfinished.require_history_search(context, packed_job)
    unfinished.forget(context, packed_job)
    if settings.overlap != _QUEUE:
        skip_queued(context, packed_job, job_row, execution_pb2.SKIP_REASON_UPDATED)
    if not matters:
        return
    if settings.tracks_unfinished:
        known = all(
            context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).tracks_unfinished
            for _, execution_row in found
        )
    else:
        known = all(execution_key == job_row[rows.JOB_LAST_EXECUTION] for execution_key, _ in found)
        found = [] if known else found
    for execution_key, _ in found:
        unfinished.add(context, packed_job, execution_key)
    if not known:
        unfinished.track(context, packed_job)
    if any(orphan_rows.below(context.writer, packed_job)):
        track(context, packed_job, job_row)


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    """Removes the executions from their jobs' lists of unfinished executions.

    If a job has none left, starts its next queued occurrence.
    """
    if not unfinished.any_tracked(context):
        return
    profile, tracked = context.catalog.profile, context.tracked
    tracking = {key for key in ended.profiles if profile(key).tracks_unfinished}
    if not tracking and not tracked:
        return
    jobs: dict[bytes, None] = {}
    for execution_key, execution_row in ended.items:
        packed_job = execution_row[rows.EXECUTION_JOB]
        if execution_row[rows.EXECUTION_PROFILE] in tracking or packed_job in tracked:
            unfinished.remove(context, packed_job, execution_key)
            jobs[packed_job] = None
    for packed_job in jobs:
        continue_if_idle(context, packed_job)


def continue_if_idle(context: ApplyContext, packed_job: bytes) -> None:
    """Ends the tracking of a job that has no work left, and starts its next queued occurrence."""
    deferral.recheck(context, packed_job)
    if unfinished.of_job(context, packed_job, 1) or unfinished.has_orphans(context, packed_job):
        turns.wake(context, packed_job)
    else:
        unfinished.untrack(context, packed_job)
        start_next_queued(context, packed_job)


def _must_wait(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a new occurrence must be queued behind unfinished executions or queued occurrences.

    Pausing a job also stops its predecessors' overlap queues, and these run first after the resume. An occurrence of a
    paused job therefore waits behind them too, even if nothing is running.
    """
    earlier = (
        predecessor_runs.linked_predecessors(context, packed_job) if job_row[rows.JOB_STATE] == rows.JOB_PAUSED else []
    )
    return _is_busy(context, packed_job) or any(
        overlap_queue.length_reaches(context, key, 1) for key in (packed_job, *dict(earlier))
    )


def _is_busy(context: ApplyContext, packed_job: bytes) -> bool:
    return bool(
        unfinished.of_job(context, packed_job, 1)
        or predecessor_runs.inherited_executions(context, packed_job)
        or _jobs_with_orphans(context, packed_job)
    )


def _jobs_with_orphans(context: ApplyContext, packed_job: bytes) -> list[bytes]:
    """Returns those of the job and its predecessors that have orphans."""
    if not context.tracked:
        return []
    jobs = packed_job, *dict(predecessor_runs.linked_predecessors(context, packed_job))
    return [one for one in jobs if unfinished.has_orphans(context, one)]


def _is_unfinished(context: ApplyContext, execution_key: bytes) -> bool:
    if execution_key == keys.NO_EXECUTION:
        return False
    execution_row = context.executions.get(execution_key)
    return execution_row is not None and execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL


def _replace(context: ApplyContext, packed_job: bytes) -> bool:
    """Cancels the executions and orphans of the job and its predecessors; returns whether it found an execution.

    It spares replays, with the orphans that they have taken over. Their dead letters are resolved
    already, so a cancelled replay could not be repeated.
    """
    # The predecessors' queues are emptied first, or cancelling an execution would start their next occurrence.
    for earlier in predecessor_runs.linked_predecessors(context, packed_job):
        skip_queued(context, *earlier, execution_pb2.SKIP_REASON_OVERLAP)
    execution_keys = unfinished.of_job(context, packed_job, REPLACE_AT_ONCE)
    execution_keys += [execution_key for execution_key, _ in predecessor_runs.inherited_executions(context, packed_job)]
    found = dict(context.executions.get_many(sorted(execution_keys)))
    execution_keys = [key for key in execution_keys if rows.cause_of(found[key]) != _REPLAY]
    for execution_key in execution_keys:
        execution_row = context.executions.get_all([execution_key])[0]
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REPLACED)
        standings.on_replaced(context, execution_row)
    for owner in _jobs_with_orphans(context, packed_job):
        for family in list(islice(orphan_rows.below(context.writer, owner), REPLACE_AT_ONCE)):
            if not _has_unfinished_root(context, family):
                family_walks.cancel(context.writer, context.index, families.get(context.writer, family))
    return bool(execution_keys)


def _has_unfinished_root(context: ApplyContext, family: int) -> bool:
    root = orphan_rows.root_of(context.writer, family)
    return bool(root and _is_unfinished(context, keys.pack_id(orphan_rows.latest_execution(context.writer, root.run))))


def _spawn(
    context: ApplyContext,
    settings: Profile,
    packed_job: bytes,
    job_row: bytes,
    scheduled_for_ms: int,
    cause: int,
    profile: bytes | None,
    payload: overlap_queue.Payload | None,
) -> tuple[bytes, bytes]:
    before = job_row[rows.JOB_LAST_EXECUTION]
    was_unfinished = settings.overlap == _SKIP and _is_unfinished(context, before)
    if profile is not None:
        profile = payload_types.at_start(context, job_row, cause, profile)
    execution_key, job_row = spawn(context, packed_job, job_row, scheduled_for_ms, cause, profile=profile)
    if payload is not None:
        set_own_payload(context, execution_key, payload)
    if settings.tracks_unfinished or packed_job in context.tracked:
        unfinished.add(context, packed_job, execution_key)
        if profile is not None and not context.catalog.profile(profile).tracks_unfinished:
            unfinished.track(context, packed_job)
    elif was_unfinished:
        # The overlap policy SKIP normally checks only the job's newest execution. This occurrence started in spite of
        # the policy, so two executions are now unfinished. Both are added to the job's stored list of unfinished
        # executions, so that later checks see the older one too.
        unfinished.track(context, packed_job)
        unfinished.add(context, packed_job, before)
        unfinished.add(context, packed_job, execution_key)
    has_own_signals = cause == execution_pb2.EXECUTION_CAUSE_TRIGGER
    if has_own_signals and not is_recurring(context.writer, packed_job, job_row):
        signal_rows.set_triggered(context.writer, keys.unpack_id(execution_key))
    if cause not in _OF_SCHEDULE:
        context.writer.put(
            context.tables.extras, keys.extra_out_of_order(packed_job, scheduled_for_ms, execution_key), b""
        )
    start_deadline.watch(context, settings, execution_key, scheduled_for_ms, cause)
    return execution_key, job_row


def set_own_payload(
    context: ApplyContext, execution_key: bytes, payload: overlap_queue.Payload, *, is_old: bool = False
) -> None:
    """Stores a payload for this execution alone, which it uses instead of the job's.

    `is_old` means that the payload is a copy of the job's payload from before an update.
    """
    flags = rows.OWN_PAYLOAD | (rows.OLD_PAYLOAD if is_old else 0)
    execution_row = context.executions.get_all([execution_key])[0]
    size_bytes = len(payload) if isinstance(payload, bytes) else payload.size_bytes
    value = rows.changed_execution(execution_row, add_flags=flags, payload_bytes=size_bytes)
    context.executions.put(execution_key, value, same_state=True)
    if isinstance(payload, bytes):
        payloads.put(context.writer, context.tables.execution_payloads, execution_key, payload)
    else:
        movable_payloads.give(context.writer, movable_payloads.execution_owner(execution_key), payload)
