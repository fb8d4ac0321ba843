"""Replaces a job or workflow (the *predecessor*) with the *successor* that an `apply` has just created.

The predecessor's schedule ends at once. Its missed ticks, its unstarted instances
and, if it is paused, its overlap queue move to the successor where possible, and are otherwise recorded as skipped. Its
executions, its backfills and an unpaused overlap queue continue, and retirement.py cancels the predecessor after them.

A single job is treated as a workflow of one step, and a step's successor is the new step with the same step name. A
*root* is a job without upstreams.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import instance_rows, kept_instances
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.occurrences import catch_up, overlap, overlap_queue, skipped, start_deadline
from raftsched.state.rules.replacement import instance_transfer, overlap_links, retired, retirement
from raftsched.state.rules.stopping import schedule_end
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags
from raftsched.store.jobs.declarations import retiring_ids
from raftsched.store.jobs.predecessors import steps_of
from raftsched.v1 import apply_pb2, execution_pb2, job_pb2

_UPDATED = execution_pb2.SKIP_REASON_UPDATED


@dataclass(frozen=True, slots=True)
class EndedSchedule:
    """A recurring predecessor whose schedule a replacement has ended.

    `job_row` is its row from before the replacement.
    """

    packed_job: bytes
    job_row: bytes
    # The time up to which the job has processed its ticks, or 0 if successors have taken over its missed ticks.
    processed_ms: int
    # The keys of the successors that have taken over the job's missed ticks.
    takers: Sequence[bytes] = ()


def replace(context: ApplyContext, declared: command_pb2.Declaration, created: Sequence[int]) -> list[EndedSchedule]:
    """Retires the declared jobs in favour of the jobs with the ids `created`. Returns the schedules that this ended.

    The caller has already paused the new jobs that inherit a pause.
    """
    jobs = retirement.jobs_in_range(context, declared.id, declared.count)
    is_single = declared.kind == apply_pb2.RESOURCE_KIND_JOB
    successors = _jobs_by_step_name(context, declared, created[0])
    successor_of = {
        key: successors.get(name) for name, key in _jobs_by_step_name(context, declared, declared.id).items()
    }
    new_jobs = dict(job_table.get_many(context.writer, successors.values()))
    new_roots = dict.fromkeys(key for key, job_row in new_jobs.items() if retirement.is_recurring(job_row))
    ended: list[EndedSchedule] = []
    taken = set(successor_of.values())
    newest_job = retirement_flags.newest_job_at_suppression(context.writer, keys.pack_id(declared.id))
    keeps_pace = _may_keep_pace(context, jobs, successor_of)
    context.writer.delete(context.tables.declared, declared_keys.pruned(declared_keys.key_of(declared)))
    for packed_job, job_row in jobs.items():
        if retirement_flags.is_retired(context.writer, packed_job):
            continue
        successor = successor_of.get(packed_job)
        # The link to the successor serves to forward the job's outcomes to downstreams outside its workflow.
        retired.set_flag(context, packed_job, retirement_flags.REPLACED, successor or b"")
        if not retirement.is_recurring(job_row):
            retirement.stop_one_off(context, declared, packed_job, job_row)
            continue
        # A root's missed ticks go to its successor. New roots without a predecessor take those of the first old root,
        # so that all roots run the same ticks.
        if ended:
            takers = [successor] if successor and successor in new_roots else []
        else:
            takers = [key for key in new_roots if key == successor or key not in taken]
        if job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
            _transfer_queue(context, packed_job, job_row, takers, successor)
        ended.append(_end_recurring(context, packed_job, job_row, takers, keeps_pace=keeps_pace))
    if jobs:
        retirement.start_retirement(context, declared)
    earlier = [
        _jobs_by_step_name(context, declared, first)
        for first in retiring_ids(context.writer, declared_keys.key_of(declared))
    ]
    for name, packed_job in successors.items() if earlier else ():
        overlap_links.link(context, packed_job, [nodes[name] for nodes in earlier if name in nodes])
        # The links above match steps by step name. The new job's optional job name may have belonged to a step with
        # another step name, which must be linked too.
        if job_name := rows.job_name(new_jobs[packed_job]):
            overlap_links.link_by_name(context, declared.namespace, job_name, packed_job)
    for packed_job, job_row in jobs.items() if is_single else ():
        if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
            kept_instances.inherit_ticks(context, keys.pack_id(created[0]))
        else:
            instance_transfer.transfer_instances(context, packed_job, keys.pack_id(created[0]), newest_job)
    return ended


def align_ended_schedules(context: ApplyContext, ended: Sequence[EndedSchedule]) -> int:
    """Returns the time after which the new roots start, or 0 if no schedule has ended.

    All new roots must run the same ticks, so they start after the latest tick that any old root has processed. That
    tick may be in the future, if jitter fired it early. The old roots that have not run it never will, so it is
    recorded as skipped for them.
    """
    # If every old root has transferred its missed ticks, the new roots that received none start from now.
    processed_ms = max((one.processed_ms for one in ended), default=0) or (context.now_ms if ended else 0)
    for one in ended:
        if 0 < one.processed_ms < processed_ms and one.job_row[rows.JOB_STATE] != rows.JOB_COMPLETED:
            skipped.record_between(context, one.packed_job, one.job_row, _UPDATED, one.processed_ms, processed_ms)
    return processed_ms


def inherit_ticks_of_steps(context: ApplyContext, created: Sequence[int], processed_ms: int) -> None:
    """Keeps a new workflow's steps from repeating their predecessors' ticks, which a backfill of a new root may bring.

    The ticks that the new roots have taken over are not checked, so they run even if the old steps are deleted first.
    """
    if not processed_ms or context.level < levels.REMEMBERED_TICKS:
        return
    until_ms, steps = max(processed_ms, context.now_ms), []
    for packed_job, job_row in retirement.jobs_in_range(context, created[0], len(created)).items():
        if not retirement.is_recurring(job_row):
            steps.append(instance_rows.load(context, packed_job))
        elif job_row[rows.JOB_STATE] in rows.TICKING_STATES:
            queued_ms = [one.scheduled_for_ms for one in overlap_queue.of_job(context, packed_job)]
            until_ms = min(until_ms, min([rows.number_at(job_row, rows.JOB_SCHEDULED_FOR), *queued_ms]) - 1)
    for step in steps:
        if step and step.wait.recurring:
            kept_instances.check_ticks_until(context, step, until_ms)


def _row(context: ApplyContext, packed_job: bytes) -> bytes:
    return job_table.get_all(context.writer, [packed_job])[0]


def _jobs_by_step_name(context: ApplyContext, declared: command_pb2.Declaration, first: int) -> Mapping[bytes, bytes]:
    """Returns the packed job ids of the workflow `first` by step name. A single job's only step name is empty."""
    if declared.kind == apply_pb2.RESOURCE_KIND_JOB:
        return {b"": keys.pack_id(first)}
    return {name: keys.pack_id(job) for name, job in steps_of(context.writer, first).items()}


def _may_keep_pace(
    context: ApplyContext, jobs: Mapping[bytes, bytes], successor_of: Mapping[bytes, bytes | None]
) -> bool:
    """Whether the successors can continue a paced catch-up, in which missed ticks fire one per `catch_up_interval`.

    Otherwise the predecessors fire their missed ticks now. All old roots must be in such a catch-up and at the same
    tick, and each must have a successor with the same ticks.
    """
    roots = {packed_job: job_row for packed_job, job_row in jobs.items() if retirement.is_recurring(job_row)}
    return len({job_row[rows.JOB_SCHEDULED_FOR] for job_row in roots.values()}) == 1 and all(
        context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED)) is not None
        and (successor := successor_of.get(packed_job)) is not None
        and _can_take_ticks(context, packed_job, job_row, _row(context, successor))
        for packed_job, job_row in roots.items()
    )


def _end_recurring(
    context: ApplyContext, packed_job: bytes, job_row: bytes, takers: Sequence[bytes], *, keeps_pace: bool
) -> EndedSchedule:
    """Completes a recurring predecessor. First fires its due ticks, unless `keeps_pace` (see `_may_keep_pace`) is set.

    Missed ticks that remain go to those `takers` (new roots) that have the same schedule. If there is none, the ticks
    are recorded as skipped.
    """
    before = job_row
    if not keeps_pace:
        job_row = schedule_end.fire_due_ticks(context, packed_job, job_row)
    takers = [key for key in takers if _can_take_ticks(context, packed_job, job_row, _row(context, key))]
    if not takers:
        return EndedSchedule(packed_job, before, schedule_end.end_schedule(context, packed_job, job_row, _UPDATED))
    for taker in takers:
        _transfer_missed_ticks(context, packed_job, job_row, taker)
    schedule_end.complete_now(context, packed_job, job_row)
    return EndedSchedule(packed_job, before, 0, takers)


def _transfer_queue(
    context: ApplyContext, packed_job: bytes, job_row: bytes, takers: Sequence[bytes], successor: bytes | None
) -> None:
    """Moves a paused predecessor's overlap queue to the paused `takers` (new roots) with the overlap policy QUEUE.

    The predecessor is never resumed, so occurrences that no taker accepts are recorded as skipped.
    """
    waiting, passed = overlap_queue.of_job(context, packed_job), set()
    for taker, taker_row in job_table.get_many(context.writer, takers if waiting else ()):
        settings = context.catalog.profile(taker_row[rows.JOB_PROFILE])
        if settings.overlap != job_pb2.OVERLAP_POLICY_QUEUE or taker_row[rows.JOB_STATE] != rows.JOB_PAUSED:
            continue
        # A trigger with its own payload goes only to the same step's successor, and keeps its profile, which has the
        # payload's content type. All other occurrences use the new job's settings.
        for one in (one for one in waiting if not one.has_payload or taker == successor):
            profile = one.profile if one.has_payload else None
            if profile is not None:
                context.catalog.keep_profile(profile)
            payload = overlap_queue.take_payload(context, packed_job, one)
            place = overlap_queue.add(context, taker, one.scheduled_for_ms, one.cause, profile, payload)
            start_deadline.watch_queued(context, settings, taker, place, one.scheduled_for_ms, one.cause)
            passed.add(one.place)
    for place in sorted(passed):
        overlap_queue.remove(context, packed_job, place)
    overlap.skip_queued(context, packed_job, job_row, _UPDATED)


def _can_take_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes, taker_row: bytes) -> bool:
    """Whether the old job has missed ticks, and the new job's schedule has exactly the same ticks."""
    tick_ms, next_ms = (keys.unpack_id(row[rows.JOB_SCHEDULED_FOR]) for row in (job_row, taker_row))
    if job_row[rows.JOB_SCHEDULE] != taker_row[rows.JOB_SCHEDULE] or tick_ms > context.now_ms:
        return False
    if any(row[rows.JOB_STATE] not in (rows.JOB_WAITING, rows.JOB_PAUSED) for row in (job_row, taker_row)):
        return False
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    if (
        context.writer.get(context.tables.awaiting_ticks, keys.awaiting_ticks(schedule.id, keys.unpack_id(packed_job)))
        is not None
    ):
        return False
    return not schedule.every_ms or (next_ms - tick_ms) % schedule.every_ms == 0


def _transfer_missed_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes, taker: bytes) -> None:
    """Moves the new job back to the old job's first missed tick.

    The new job's catch-up policy then decides what runs.
    """
    writer, tables, taker_row = context.writer, context.tables, _row(context, taker)
    waits = taker_row[rows.JOB_STATE] == rows.JOB_WAITING
    if waits:
        due_entry.remove(context, taker, taker_row)
    writer.delete(tables.awaiting_ticks, job_row[rows.JOB_SCHEDULE] + taker)
    taker_row = rows.changed_job(taker_row, scheduled_for_ms=keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]))
    job_table.put(writer, taker, taker_row)
    catch_up.caught_up(context, taker, taker_row)
    if waits:
        # A job whose tick waits its turn is postponed too. Its successor finds out by itself whether it must wait.
        is_pace = context.level < levels.MISSED_TICKS_IN_TURN or all(
            context.catalog.profile(row[rows.JOB_PROFILE]).catch_up_interval_ms for row in (job_row, taker_row)
        )
        if is_pace and (paced := writer.get(tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))) is not None:
            writer.put(tables.extras, keys.extra(taker, keys.EXTRA_PACED), paced)
        due_entry.put(context, taker, taker_row)
    catch_up.keep_ticks(context, taker, taker_row)
    is_paused_alike = job_row[rows.JOB_STATE] == taker_row[rows.JOB_STATE]
    for kind in (keys.EXTRA_TICK_NUMBER, keys.EXTRA_PAUSE) if is_paused_alike else (keys.EXTRA_TICK_NUMBER,):
        if (value := writer.get(tables.extras, keys.extra(packed_job, kind))) is not None:
            writer.put(tables.extras, keys.extra(taker, kind), value)
