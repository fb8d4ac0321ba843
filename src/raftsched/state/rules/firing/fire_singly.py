"""Fires due jobs one at a time, applying catch-up, overlap, start deadline and `max_runs`.

This is the reference path of firing. `commands/fire.py` uses it for jobs whose policies need a decision that
fire_plan.py cannot make. Both paths must give the same result.
"""

from collections.abc import Iterable

from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.ticks import Timetable
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import leave_ready
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.occurrences import (
    catch_up,
    completion,
    outages,
    overlap,
    overlap_queue,
    ran_ahead,
    skipped,
    start_deadline,
)
from raftsched.state.rules.occurrences.spawn import spawn
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2
from raftsched.v1.job_pb2 import OVERLAP_POLICY_ALLOW

# The cause that an execution's row stores for a scheduled occurrence.
OF_SCHEDULE = 0


def needs_decision(context: ApplyContext, profile: Profile, packed_job: bytes) -> bool:
    """Whether `max_runs` or an overlap policy with a limit could affect the job's next occurrence."""
    if _counts_runs(profile) or packed_job in context.tracked or packed_job in context.successors:
        return True
    if profile.tracks_unfinished and profile.overlap == OVERLAP_POLICY_ALLOW:
        return unfinished.count_reaches(context, packed_job, profile.overlap_limit)
    return profile.tracks_unfinished and (
        unfinished.count_reaches(context, packed_job, 1) or overlap_queue.length_reaches(context, packed_job, 1)
    )


def fire_job(context: ApplyContext, packed_job: bytes) -> None:
    """Like fire_jobs, for one job."""
    fire_jobs(context, (packed_job,), Budget(context.writer))


def fire_jobs(context: ApplyContext, packed_jobs: Iterable[bytes], budget: Budget) -> int:
    """Fires waiting jobs that the caller has removed from the due index, and returns the number handled.

    That number includes jobs whose occurrence was skipped or queued. Stops when the budget is spent, but always handles
    at least one job.
    """
    fired = 0
    # Jobs of one schedule share a Timetable, the object that looks up its ticks. It caches the search for the start of
    # a long catch-up.
    timetables: dict[bytes, Timetable] = {}
    for packed_job in packed_jobs:
        if fired and budget.is_spent:
            break
        fired += 1
        job_row = job_table.get_all(context.writer, [packed_job])[0]
        profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))
        label = job_row[rows.JOB_SCHEDULE]
        if label == rows.NO_SCHEDULE:
            _fire_one_off(context, profile, packed_job, job_row)
            continue
        if label not in timetables:
            timetables[label] = context.ticks.timetable(context.catalog.schedule(label))
        _fire_tick(context, profile, timetables[label], packed_job, job_row)
    return fired


def _fire_one_off(context: ApplyContext, profile: Profile, packed_job: bytes, job_row: bytes) -> None:
    scheduled_for_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    job_row = rows.changed_job(job_row, state=rows.JOB_FIRED)
    if not start_deadline.has_passed(context, profile, scheduled_for_ms, OF_SCHEDULE):
        # The overlap policy is ignored: a one-off has only this occurrence, so it runs even while a triggered execution
        # is unfinished. The batch path does the same.
        overlap.start(context, packed_job, job_row, scheduled_for_ms, OF_SCHEDULE, ignore_overlap=True)
        if profile.has_key:
            places.admit_one(context, packed_job)
        return
    # A one-off's state derives from its execution, so even a skipped one-off gets an execution, which is cancelled at
    # once.
    execution_key, job_row = spawn(context, packed_job, job_row, scheduled_for_ms, OF_SCHEDULE)
    execution_row = context.executions.get_all([execution_key])[0]
    leave_ready(context, execution_key, execution_row)
    start_deadline.skip(context, execution_key, execution_row)


def _fire_tick(
    context: ApplyContext, profile: Profile, timetable: Timetable, packed_job: bytes, job_row: bytes
) -> None:
    tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    jitter_ms = profile.jitter_of(keys.unpack_id(packed_job))
    if _has_reached_max_runs(context, profile, packed_job):
        completion.complete(context, packed_job, job_row)
        return
    until_ms = context.now_ms - jitter_ms
    plan = catch_up.plan(context, profile, timetable, packed_job, tick_ms, until_ms)
    if plan.passed:
        skipped.record_passed(
            context,
            timetable,
            packed_job,
            tick_ms,
            plan.passed_last_ms,
            plan.passed,
            number=plan.number,
            jitter_ms=jitter_ms,
        )
    if plan.is_cut_off:
        _wait_for_ticks(context, timetable, packed_job, job_row, plan, tick_ms)
        return
    last_ms = plan.latest_ms
    if plan.fire_ms is not None:
        fire_ms = start_deadline.skip_expired_ticks(context, profile, timetable, packed_job, plan.fire_ms, last_ms)
        if (handled := _start(context, profile, timetable, packed_job, job_row, fire_ms, plan.latest_ms)) is None:
            return
        job_row, last_ms = handled
        if _has_reached_max_runs(context, profile, packed_job):
            completion.complete(context, packed_job, rows.changed_job(job_row, scheduled_for_ms=fire_ms))
            return
    _schedule_next_tick(context, profile, timetable, packed_job, job_row, last_ms, jitter_ms)


def _start(
    context: ApplyContext,
    profile: Profile,
    timetable: Timetable,
    packed_job: bytes,
    job_row: bytes,
    fire_ms: int,
    latest_ms: int,
) -> tuple[bytes, int] | None:
    """Starts the occurrence for the tick `fire_ms`, or records it as skipped.

    Returns the job's row and the last tick that was handled, which may be as late as `latest_ms`, the latest due tick.
    Returns None if the tick waits its turn.
    """
    if ran_ahead.has_run(context, packed_job, fire_ms):
        return job_row, fire_ms
    if start_deadline.has_passed(context, profile, fire_ms, OF_SCHEDULE):
        start_deadline.skip_unfired(context, packed_job, job_row, fire_ms, OF_SCHEDULE)
        return job_row, fire_ms
    if overlap.wait_for_turn(context, packed_job, job_row, fire_ms):
        return None
    started = overlap.start(context, packed_job, job_row, fire_ms, OF_SCHEDULE)
    if started.skipped and latest_ms > fire_ms and not profile.message.catch_up_interval_ms:
        # The remaining due ticks would fire in this same instant and overlap too, so they are skipped as one range.
        # With `catch_up_interval`, each tick fires at a different time and is decided separately.
        first_ms = timetable.after(fire_ms)
        if first_ms is not None:
            outages.record_omitted(
                context, timetable, packed_job, fire_ms, profile.jitter_of(keys.unpack_id(packed_job))
            )
            _, _, more = timetable.latest(first_ms, latest_ms)
            reason = execution_pb2.SKIP_REASON_OVERLAP
            skipped.record(context, timetable, packed_job, reason, first_ms, latest_ms, more + 1)
            return started.job_row, latest_ms
    if not started.skipped and _counts_runs(profile):
        key = keys.extra(packed_job, keys.EXTRA_RUNS)
        context.writer.put(context.tables.extras, key, keys.pack_id(_runs(context, packed_job) + 1))
    return started.job_row, fire_ms


def _wait_for_ticks(
    context: ApplyContext, timetable: Timetable, packed_job: bytes, job_row: bytes, plan: catch_up.Plan, tick_ms: int
) -> None:
    """Makes the job wait until the leader has extended its tick table.

    The job's scheduled time is set just before its first unhandled tick, so that it continues with that tick.
    """
    fire_ms = plan.fire_ms
    if fire_ms is None:
        after_ms = plan.latest_ms - 1 if timetable.holds(plan.latest_ms) else plan.latest_ms
    elif fire_ms == tick_ms and plan.number is not None:
        after_ms = tick_ms
    else:
        after_ms = fire_ms - 1
    _set_awaiting_ticks(context, packed_job, job_row, after_ms)


def _schedule_next_tick(
    context: ApplyContext,
    profile: Profile,
    timetable: Timetable,
    packed_job: bytes,
    job_row: bytes,
    last_ms: int,
    jitter_ms: int,
) -> None:
    """Returns the job to the due index for its first tick after `last_ms`, the tick that was just handled."""
    next_ms = timetable.after(last_ms)
    if next_ms is None:
        _set_awaiting_ticks(context, packed_job, job_row, last_ms)
        return
    outages.record_omitted(context, timetable, packed_job, last_ms, jitter_ms)
    now_ms, due_ms = context.now_ms, next_ms + jitter_ms
    if paced_ms := catch_up.paced_ms(context, profile, last_ms + jitter_ms, due_ms):
        context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED), keys.pack_id(paced_ms))
    job_row = rows.changed_job(job_row, state=rows.JOB_WAITING, scheduled_for_ms=next_ms)
    job_table.put(context.writer, packed_job, job_row)
    due_entry.put(context, packed_job, job_row)
    if catch_up.is_missed(due_ms, now_ms):
        catch_up.keep_ticks(context, packed_job, job_row)
    else:
        catch_up.caught_up(context, packed_job, job_row)


def _set_awaiting_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes, last_ms: int) -> None:
    """Makes the job wait until the leader has extended its schedule's tick table beyond `last_ms`."""
    job_row = rows.changed_job(job_row, state=rows.JOB_AWAITING_TICKS, scheduled_for_ms=last_ms)
    job_table.put(context.writer, packed_job, job_row)
    context.writer.put(context.tables.awaiting_ticks, job_row[rows.JOB_SCHEDULE] + packed_job, b"")


def _counts_runs(profile: Profile) -> bool:
    return bool(profile.message.max_runs) or profile.message.counts_runs


def _runs(context: ApplyContext, packed_job: bytes) -> int:
    value = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RUNS))
    return keys.unpack_id(value) if value is not None else 0


def _has_reached_max_runs(context: ApplyContext, profile: Profile, packed_job: bytes) -> bool:
    max_runs = profile.message.max_runs
    return bool(max_runs) and _runs(context, packed_job) >= max_runs
