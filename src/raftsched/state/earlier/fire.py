"""Implements Fire as cluster level 3 runs it, with the parts that levels 1 and 2 share (firing.py).

Jobs fire oldest first. A command may instead list the jobs to fire in its field `ahead`, so that one tenant's backlog
does not delay the others (dispatch/fire_ahead.py). This module is the fast path, which fires many jobs at once and
collects their writes in a `Batch`. A job whose overlap or catch-up policy needs an individual decision goes to the
reference path, fire_singly.py. Both paths must agree on which tick runs after a delay, which ticks are recorded as
skipped, and which tick the job waits for next.

Below, a profile is the interned settings that many jobs share, and a timetable gives the ticks of one schedule. Cron
ticks are precomputed by the leader. A job that has used the last one is awaiting ticks until more arrive.
"""

from collections.abc import Callable, Sequence
from itertools import compress
from operator import add, itemgetter, sub
from typing import NamedTuple, TypeVar

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.fire import MAX_FIRED, checked_shards
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.earlier import due_order
from raftsched.state.earlier import retries as earlier_retries
from raftsched.state.earlier.fire_batch import Batch, DueJobs, select_batchable, track_new_executions
from raftsched.state.earlier.scheduler.migration import lanes_of
from raftsched.state.memory.catalog import Profile, Schedule
from raftsched.state.memory.ticks import Timetable
from raftsched.state.results import Fired
from raftsched.state.rules.executions.transitions import IS_TERMINAL, status
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.occurrences import catch_up, ran_ahead, skipped
from raftsched.state.rules.row_budget import Budget
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import due_rows
from raftsched.store.earlier.due_rows import Taken
from raftsched.store.earlier.migration import groups_of
from raftsched.v1 import execution_pb2

B = TypeVar("B", bound=Batch)

_WAITING = bytes((rows.JOB_WAITING,))
_AWAITING_TICKS = bytes((rows.JOB_AWAITING_TICKS,))
_PENDING = status(ExecutionState.PENDING)
# Local names spare the loops below an attribute look-up for each row.
_STATE = rows.JOB_STATE
_LAST = rows.JOB_LAST_EXECUTION
_PROFILE, _SCHEDULE = rows.JOB_PROFILE, rows.JOB_SCHEDULE
_TICK = rows.JOB_SCHEDULED_FOR
_AFTER_TICK = rows.JOB_AFTER_SCHEDULED_FOR
_PAYLOAD_AND_PROFILE = rows.JOB_PAYLOAD_AND_PROFILE
_UP_TO_SCHEDULE = slice(rows.JOB_SCHEDULE.stop)
_STATUS = rows.EXECUTION_STATUS

_DUE_MS = keys.DUE_MS
_schedule_of, _tick_of, _due_ms_of = itemgetter(_SCHEDULE), itemgetter(_TICK), itemgetter(_DUE_MS)
_head_of, _case_of = itemgetter(rows.JOB_EXECUTION_HEAD), itemgetter(_SCHEDULE, _TICK)


class _TickDecision(NamedTuple):
    """The decision for jobs of one schedule that wait for the same tick: which tick fires, and which comes next."""

    fire_ms: int
    # None if the next tick has not been computed yet.
    next_ms: int | None
    # The number of missed ticks before `fire_ms` that are skipped. They range from the tick that the jobs waited for to
    # `passed_last_ms`.
    passed: int
    passed_last_ms: int


def apply_fire_at_level_3(context: ApplyContext, command: command_pb2.Fire) -> Fired:
    """Fires up to `limit` due jobs and retries of the command's shards, or else those that it lists in `ahead`.

    Raises InvalidField.
    """
    return fire_with(context, command, due_order.take_merged, Batch, _fire_jobs)


def fire_with(
    context: ApplyContext,
    command: command_pb2.Fire,
    take: Callable[[ApplyContext, Sequence[int], int], tuple[Taken, bool]],
    batch_type: type[B],
    fire_jobs: Callable[[ApplyContext, Taken, B], None],
) -> Fired:
    """Implements Fire. The last three arguments determine the order of firing, which differs between cluster levels.

    `take` removes due rows from the due index, and `fire_jobs` adds their jobs to a new batch of `batch_type`.
    """
    shards = checked_shards(command)
    if command.ahead:
        taken, more = _take_ahead(context, command.ahead), False
    else:
        taken, more = take(context, shards, min(command.limit, MAX_FIRED))
    if not taken:
        return Fired(0, more)
    batch = batch_type(
        next_execution=context.state.executions + 1,
        new_state=keys.pack_id(context.now_ms) + bytes(rows.EXECUTION_STATUS - rows.EXECUTION_FIRED_MS.stop) + _PENDING,
    )
    if taken.jobs:
        fire_jobs(context, taken, batch)
    _write(context, batch)
    # The jobs that fired as one batch already have their execution ids, so that batch had to be written first. Handling
    # the retries and the jobs that fire singly may create further executions, which take the following ids.
    if taken.retries:
        earlier_retries.make_retries_ready(context, taken.retries)
    left = _fire_singly(context, batch.singly) if batch.singly else 0
    if (batch.due_jobs or batch.singly) and not more:
        due_ms = context.due.next_due_ms(shards)
        more = due_ms is not None and due_ms <= context.now_ms
    return Fired(len(taken) - left, more)


def _take_ahead(context: ApplyContext, column: bytes) -> Taken:
    """Removes the listed keys from the due index and returns them in order.

    Ignores keys that are missing or not due.
    """
    end = keys.pack_id(context.now_ms + 1)
    named = [key for key in id_columns.split(column, keys.DUE_BYTES) if key[_DUE_MS] < end]
    kinds = due_rows.remove_named(context.writer, named)
    return Taken.of((key, kinds[key]) for key in dict.fromkeys(named) if key in kinds)


def _fire_singly(context: ApplyContext, jobs: Sequence[tuple[bytes, bytes, bytes]]) -> int:
    """Fires jobs one by one, until the command has written as many rows as it may.

    Puts the remaining jobs back into the due index, and returns their number. Each item of `jobs` is a job's position
    in the due index (shard and due time), its packed job id and its row.
    """
    jobs = sorted(jobs, key=lambda job: job[0][_DUE_MS])
    fired = fire_singly.fire_jobs(context, [packed_job for _, packed_job, _ in jobs], Budget(context.writer))
    left = sorted(jobs[fired:])
    for schedule, same in grouped([job_row[rows.JOB_SCHEDULE] for _, _, job_row in left], left):
        kind = rows.DUE_TICK if schedule != rows.NO_SCHEDULE else rows.DUE_FIRST
        times_ms = [keys.due_ms_of(place) for place, _, _ in same]
        context.due.put_jobs([keys.unpack_id(packed_job) for _, packed_job, _ in same], times_ms, kind)
    return len(left)


def read_jobs(context: ApplyContext, taken: Taken) -> tuple[DueJobs, Sequence[Profile], bool]:
    """Reads the jobs that were taken from the due index.

    Returns the jobs, their profiles, and whether any of them has run before. The list of profiles has one item per job,
    or a single item if all jobs have the same profile and schedule.
    """
    job_rows = context.writer.get_consecutive(context.tables.jobs, taken.jobs, taken.counts)
    # A job's row begins with its state and the id of its newest execution, followed by fields up to its profile and
    # schedule. All rows share a prefix exactly if the smallest and the largest row do, so these two suffice for the
    # checks below.
    lowest, highest = min(job_rows), max(job_rows)
    if not lowest[_STATE] == highest[_STATE] == rows.JOB_WAITING:
        raise ImpossibleState("a job is in the due index although its state is not WAITING")
    samples = [lowest] if lowest[_UP_TO_SCHEDULE] == highest[_UP_TO_SCHEDULE] else job_rows
    profiles = context.catalog.profiles([job_row[_PROFILE] for job_row in samples])
    repeats = len(job_rows) // len(samples)
    found = DueJobs(taken.places, taken.jobs, job_rows, [profile.lane for profile in profiles] * repeats)
    return found, profiles, highest[_LAST] != keys.NO_EXECUTION


def _fire_jobs(context: ApplyContext, taken: Taken, batch: Batch) -> None:
    """Adds the due jobs to the batch. Jobs with the same firing policies are handled together, even across queues."""
    found, profiles, any_has_run = read_jobs(context, taken)
    for _, alike in found.by([profile.firing for profile in profiles]):
        profile = context.catalog.profile(alike.rows[0][_PROFILE])
        jobs = alike if profile.fires_in_batches else select_batchable(context, alike, batch)
        schedules = list(map(_schedule_of, jobs.rows if len(profiles) > 1 else jobs.rows[:1]))
        for is_one_off, same in jobs.by(list(map(rows.NO_SCHEDULE.__eq__, schedules))) if jobs else ():
            if not is_one_off:
                _fire_ticks(context, profile, same, batch)
            elif profile.skips_overlap and any_has_run:
                batch.add_one_offs(same.some(batch.never_run(same, range(len(same)))))
            else:
                batch.add_one_offs(same)
    batch.finish(context)


def _fire_ticks(context: ApplyContext, profile: Profile, jobs: DueJobs, batch: Batch) -> None:
    others = _fire_on_time(context, profile, jobs, batch)
    if not profile.fires_in_batches:
        batch.add_singly(others)
    elif others:
        for schedule, alike in others.by(list(map(_schedule_of, others.rows))):
            fire_recurring(context, profile, context.catalog.schedule(schedule), alike, batch)


def _fire_on_time(context: ApplyContext, profile: Profile, jobs: DueJobs, batch: Batch) -> DueJobs:
    """Fires the jobs that only need to advance by one tick, across all schedules. Returns the remaining jobs."""
    if profile.message.catch_up_interval_ms:
        return jobs
    cases = list(map(_case_of, jobs.rows))
    if cases.count(cases[0]) == len(cases):
        next_ms = [_next_tick_ms(context, profile, *cases[0])] * len(cases)
    else:
        following = {case: _next_tick_ms(context, profile, *case) for case in dict.fromkeys(cases)}
        next_ms = list(map(following.__getitem__, cases))
    busy = _busy_executions(context, jobs) if profile.skips_overlap else frozenset()
    if busy or context.successors:
        each = zip(next_ms, jobs.keys, jobs.rows, strict=True)
        next_ms = [
            0 if job_row[_LAST] in busy or packed_job in context.successors else at for at, packed_job, job_row in each
        ]
    others = jobs.some([] if all(next_ms) else [at for at, time_ms in enumerate(next_ms) if not time_ms])
    if others:
        jobs, next_ms = jobs.some(list(compress(range(len(jobs)), next_ms))), list(filter(None, next_ms))
    if jobs:
        batch.add(jobs, list(map(_head_of, jobs.rows)), _WAITING, id_columns.pack_ids(next_ms))
        _wait_until(profile, next_ms, jobs, batch)
    return others


def _next_tick_ms(context: ApplyContext, profile: Profile, schedule: bytes, tick: bytes) -> int:
    """Returns the tick after `tick`; 0 if that is unknown, or if `tick` may have to be skipped."""
    timetable, tick_ms = context.ticks.timetable(context.catalog.schedule(schedule)), keys.unpack_id(tick)
    if profile.fires_latest_only:
        next_ms = timetable.after(tick_ms) or 0
        is_latest = next_ms > context.now_ms + profile.early_ms and timetable.holds(tick_ms)
    else:
        decision = _on_time(context, profile, timetable, tick_ms)
        next_ms, is_latest = (decision and decision.next_ms) or 0, True
    return next_ms if is_latest and not ran_ahead.any_has_run(context, tick_ms) else 0


def fire_recurring(context: ApplyContext, profile: Profile, schedule: Schedule, jobs: DueJobs, batch: Batch) -> None:
    """Fires jobs that share a schedule and firing policies, whether they are on time or late."""
    if context.successors and not context.successors.isdisjoint(jobs.keys):
        batch.add_singly(jobs.some([at for at, packed_job in enumerate(jobs.keys) if packed_job in context.successors]))
        jobs = jobs.some([at for at, packed_job in enumerate(jobs.keys) if packed_job not in context.successors])
        if not jobs:
            return
    timetable = context.ticks.timetable(schedule)
    busy = _busy_executions(context, jobs) if profile.skips_overlap else frozenset()
    for label, same_tick in jobs.by([job_row[_TICK] for job_row in jobs.rows]):
        tick_ms = keys.unpack_id(label)
        for decision, same_decision in _decisions(context, profile, timetable, tick_ms, same_tick):
            if decision is None or ran_ahead.any_has_run(context, decision.fire_ms):
                batch.add_singly(same_decision)
                continue
            if decision.passed:
                last_ms, count = decision.passed_last_ms, decision.passed
                for packed_job in same_decision.keys:
                    jitter_ms = profile.jitter_of(keys.unpack_id(packed_job))
                    skipped.record_passed(context, timetable, packed_job, tick_ms, last_ms, count, jitter_ms=jitter_ms)
            is_busy = [job_row[_LAST] in busy for job_row in same_decision.rows] if busy else []
            if any(is_busy):
                _skip(
                    context,
                    timetable,
                    decision,
                    same_decision.some([at for at, is_overlapping in enumerate(is_busy) if is_overlapping]),
                    batch,
                )
                free = same_decision.some([at for at, is_overlapping in enumerate(is_busy) if not is_overlapping])
            else:
                free = same_decision
            if free:
                _advance(decision, free, batch)
            _wait(profile, schedule, decision, same_decision, batch)


def _decisions(
    context: ApplyContext, profile: Profile, timetable: Timetable, tick_ms: int, jobs: DueJobs
) -> list[tuple[_TickDecision | None, DueJobs]]:
    """Groups the jobs that wait for `tick_ms` by what happens to them. A decision of None means that they fire singly.

    There is more than one group only after a delay, when different jitter makes different ticks due for the jobs.
    """
    if not profile.fires_latest_only:
        if profile.message.catch_up_interval_ms and any(keys.due_ms_of(place) != tick_ms for place in jobs.places):
            # The job setting `catch_up_interval` spaces out the runs of missed ticks by postponing the job's due time.
            # That time is stored in an extra row, which only the reference path maintains.
            return [(None, jobs)]
        return [(_on_time(context, profile, timetable, tick_ms), jobs)]
    undelayed = _catch_up(timetable, tick_ms, context.now_ms + profile.early_ms)
    if not profile.jitter_ms or (undelayed is not None and not undelayed.passed):
        return [(undelayed, jobs)]
    decisions: dict[_TickDecision | None, list[int]] = {}
    for number, place in enumerate(jobs.places):
        jitter_ms = keys.due_ms_of(place) - tick_ms
        decisions.setdefault(_catch_up(timetable, tick_ms, context.now_ms - jitter_ms), []).append(number)
    return [(decision, jobs.some(numbers)) for decision, numbers in decisions.items()]


def _on_time(context: ApplyContext, profile: Profile, timetable: Timetable, tick_ms: int) -> _TickDecision | None:
    """Returns the decision that fires this tick on time.

    Returns None if the tick is missed or the next one is due too, and for jobs with jitter, whose due times differ.
    """
    if profile.jitter_ms or catch_up.is_missed(tick_ms, context.now_ms):
        return None
    next_ms = timetable.after(tick_ms)
    return None if next_ms is not None and next_ms <= context.now_ms else _TickDecision(tick_ms, next_ms, 0, 0)


def _catch_up(timetable: Timetable, tick_ms: int, until_ms: int) -> _TickDecision | None:
    """Returns the decision that fires the latest tick up to `until_ms`, and skips the earlier ones.

    Returns None if the precomputed ticks do not show which tick is the latest, or how many are skipped.
    """
    fire_ms, before_ms, missed = timetable.latest(tick_ms, until_ms)
    next_ms = timetable.after(fire_ms)
    if (next_ms is None and timetable.is_cut_off(fire_ms, until_ms)) or not timetable.holds(tick_ms):
        return None
    return _TickDecision(fire_ms, next_ms, missed, before_ms if missed else 0)


def _busy_executions(context: ApplyContext, jobs: DueJobs) -> frozenset[bytes]:
    """Returns the key of the newest execution of each job that still has an unfinished execution.

    For most jobs only the newest execution can be unfinished. A job in `context.tracked` may have older unfinished
    ones, for example after a replay, and always counts as busy.
    """
    newest = [job_row[_LAST] for job_row in jobs.rows if job_row[_LAST] != keys.NO_EXECUTION]
    if not newest and not context.tracked:
        return frozenset()
    found = context.executions.get_many(newest)
    busy = {execution_key for execution_key, execution_row in found if execution_row[_STATUS] not in IS_TERMINAL}
    if context.tracked:
        pairs = zip(jobs.keys, jobs.rows, strict=True)
        busy.update([job_row[_LAST] for packed_job, job_row in pairs if packed_job in context.tracked])
    return frozenset(busy)


def _advance(decision: _TickDecision, jobs: DueJobs, batch: Batch) -> None:
    """Adds an execution of each job to the batch, and moves the job's row to its next tick."""
    tick = keys.pack_id(decision.fire_ms)
    heads = [job_row[_LAST] + tick + job_row[_PAYLOAD_AND_PROFILE] for job_row in jobs.rows]
    state, following = _next_state(decision)
    batch.add(jobs, heads, state, following * len(jobs))


def _skip(context: ApplyContext, timetable: Timetable, decision: _TickDecision, jobs: DueJobs, batch: Batch) -> None:
    """Records the occurrence as skipped because the previous run is unfinished, and moves the jobs to the next tick."""
    reason = execution_pb2.SKIP_REASON_OVERLAP
    for packed_job in jobs.keys:
        skipped.record(context, timetable, packed_job, reason, decision.fire_ms, decision.fire_ms, 1)
    state, following = _next_state(decision)
    batch.packed_jobs += jobs.keys
    batch.job_values += [state + job_row[_LAST] + following + job_row[_AFTER_TICK] for job_row in jobs.rows]


def _next_state(decision: _TickDecision) -> tuple[bytes, bytes]:
    """Returns the encoded `state` and `scheduled_for_ms` of a job's row after this decision."""
    if decision.next_ms is None:
        return _AWAITING_TICKS, keys.pack_id(decision.fire_ms)
    return _WAITING, keys.pack_id(decision.next_ms)


def _wait(profile: Profile, schedule: Schedule, decision: _TickDecision, jobs: DueJobs, batch: Batch) -> None:
    """Adds the jobs to the due index at their next tick, or to the jobs awaiting ticks if that tick is unknown."""
    if decision.next_ms is None:
        schedule_key = keys.pack_small_id(schedule.id)
        batch.awaiting_ticks_keys += [schedule_key + packed_job for packed_job in jobs.keys]
    else:
        _wait_until(profile, [decision.next_ms] * len(jobs), jobs, batch)


def _wait_until(profile: Profile, ticks_ms: Sequence[int], jobs: DueJobs, batch: Batch) -> None:
    """Adds each job to the batch's due-index rows, at its next tick plus its jitter."""
    numbers = id_columns.unpack_ids(b"".join(jobs.keys))
    batch.due_jobs += numbers
    if profile.early_ms:
        batch.due_ms += map(profile.due_ms, numbers, ticks_ms)
    elif profile.jitter_ms:
        before_ms = id_columns.unpack_ids(b"".join(map(_tick_of, jobs.rows)))
        due_ms = id_columns.unpack_ids(b"".join(map(_due_ms_of, jobs.places)))
        batch.due_ms += map(add, ticks_ms, map(sub, due_ms, before_ms))
    else:
        batch.due_ms += ticks_ms


def _write(context: ApplyContext, batch: Batch) -> None:
    writer, tables = context.writer, context.tables
    if batch.executions:
        groups_of(context.executions).put_groups(batch.executions, are_new=True)
        context.state.executions = batch.next_execution - 1
        lanes_of(context.ready).add_new(batch.executions[0].ids[0], batch.lanes)
    if batch.packed_jobs:
        context.job_writer.put_heads(writer, batch.packed_jobs, batch.job_values)
        track_new_executions(context, batch)
    due_jobs, due_ms = batch.due_jobs, batch.due_ms
    if context.level >= levels.SORTED_DUE_ROWS and due_jobs != sorted(due_jobs):
        # Sorting by id lets jobs with consecutive ids share a row of the due index again.
        due_jobs, times_ms = sorted(due_jobs), dict(zip(due_jobs, due_ms, strict=True))
        due_ms = [times_ms[job] for job in due_jobs]
    context.due.put_jobs(due_jobs, due_ms, rows.DUE_TICK)
    if batch.awaiting_ticks_keys:
        writer.put_same(tables.awaiting_ticks, batch.awaiting_ticks_keys, b"")
