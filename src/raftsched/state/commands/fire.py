"""Applies Fire, which turns due occurrences into PENDING executions and moves recurring jobs to their next tick.

Jobs fire oldest first, and their executions get ids in that order. A command may instead list the jobs to fire in its
field `ahead`, so that one tenant's backlog does not delay the others (dispatch/fire_ahead.py). A create fires its
own due jobs, through `fire_created`.

rules/firing/fire_plan.py decides what happens to each job, and this module writes the outcome as arrays. Jobs whose
policies need an individual decision go to the reference path, fire_singly.py, afterwards.
"""

# Most one-offs are due at once, so their create fires them. They enter the due index
# only if older jobs are due, if their queues have enough ready executions, or beyond the first 2,000 of a batch. So
# they overtake no job, and fire no more than the fire loop would. Workflows and `apply` always use the index.

from itertools import compress
from operator import not_

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.memory.profile_columns import Traits
from raftsched.state.results import Fired
from raftsched.state.rules.creation.checks import Profiles
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.due_index import due
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.readiness import make_ready
from raftsched.state.rules.executions.retries import make_retries_ready
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.firing.fire_plan import FirePlan
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.row_budget import Budget
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs.job_heads import JobHeads

# The most occurrences that one command fires. More would delay the commands behind it in the log.
MAX_FIRED = 10_000
# The same for a create, whose caller is waiting. It leaves its other jobs to the fire loops.
MAX_FIRED_BY_CREATE = 2_000
# If older jobs are due, only the first create of an entry fires. It fires this many more than it adds, since steady
# creates might otherwise never catch up.
_OLDER_FIRED_BY_CREATE = 100


def apply_fire(context: ApplyContext, command: command_pb2.Fire) -> Fired:
    """Fires up to `limit` due jobs and retries of the command's shards, or else those that it lists in `ahead`.

    Raises InvalidField.
    """
    shards = _checked_shards(command)
    if command.ahead:
        taken, more = due.take_named(context, command.ahead), False
    else:
        shards = due.shards_to_fire(context, shards)
        taken, more = due.take_arrays(context, shards, min(command.limit, MAX_FIRED))
    count = len(taken.jobs) + len(taken.retries)
    if len(taken.retries):
        # The retries go first: a job that fires singly may cancel one, and would look for it in the due index.
        make_retries_ready(context, taken.retries)
    if len(taken.jobs):
        with context.prefetcher.batch("job_heads", taken.jobs):
            heads = JobHeads(context.writer, taken.jobs)
        context.prefetcher.for_later("payloads", taken.jobs[heads.records["payload_bytes"] > 0])
        if (put_back := _fire_jobs(context, heads, taken.due_ms)) is not None:
            count -= put_back
            # Due jobs may have been put back: those beyond the budget, and those with further missed ticks to run.
            due_ms = context.due.next_due_ms(shards)
            more |= due_ms is not None and due_ms <= context.now_ms
    return Fired(count, more, only_retries=not len(taken.jobs))


def fire_created(context: ApplyContext, jobs: JobColumns, profiles: Profiles, fire_below: int) -> None:
    """Fires the due one-offs among the jobs that a command has just written. Call it before `context.flush`.

    The outcome is that of a Fire of all shards right after the command, so no job overtakes an older one. As in
    dispatch/fire_loop.py, nothing fires unless fewer than `fire_below` executions are ready: either in all queues
    together, or in one of the jobs' queues that has a worker.
    """
    if context.queues.total_ready >= fire_below:
        served, ready = context.worker_groups.queues, context.ready.by_queue
        if not any(queue in served and ready.get(queue, 0) < fire_below for queue in {one.queue for one in profiles}):
            return
    if min(compress(jobs.due_ms, map(not_, jobs.schedules)), default=keys.MAX_MS) > context.now_ms:
        return
    most = min(fire_below, MAX_FIRED_BY_CREATE)
    if (taken := context.due.take_new(context.now_ms, most)) is None:
        if context.fired_older_index != context.index:
            context.fired_older_index = context.index
            limit = min(len(jobs.due_ms) + _OLDER_FIRED_BY_CREATE, most)
            apply_fire(context, command_pb2.Fire(shards=range(keys.SHARDS), limit=limit))
        return
    ids, due_ms = taken
    if ids.size:
        _fire_jobs(context, JobHeads(context.writer, ids), due_ms)


def _checked_shards(command: command_pb2.Fire) -> list[int]:
    """Validates the command, and returns its distinct shards in order. Raises InvalidField."""
    shards = sorted(set(command.shards))
    if shards and shards[-1] >= keys.SHARDS:
        raise InvalidField(f"is not below {keys.SHARDS}", field="shards")
    if len(command.ahead) % keys.DUE_BYTES or len(command.ahead) > MAX_FIRED * keys.DUE_BYTES:
        raise InvalidField(
            f"must be at most {MAX_FIRED} keys of due jobs or retries, of {keys.DUE_BYTES} bytes each", field="ahead"
        )
    return shards


def _fire_jobs(context: ApplyContext, heads: JobHeads, due_ms: Ints) -> int | None:
    """Fires jobs that have left the due index.

    Returns how many were put back without firing, or None if none of the jobs can be due again already.
    """
    if True in (heads.records["state"] != rows.JOB_WAITING).tobytes():
        raise ImpossibleState("a job is in the due index although its state is not WAITING")
    profiles = context.catalog.columns(heads["profile"])
    checks_runs = any(map(_may_be_stale, profiles.counts))
    if checks_runs and start_deadline.skip_stale_runs(context, heads, due_ms, profiles.each(_may_be_stale) != 0):
        # The end of a run may change its job.
        heads = JobHeads(context.writer, heads.ids)
    plan = FirePlan(context, heads, profiles, due_ms)
    _start_executions(context, heads, plan)
    _advance_jobs(context, heads, plan)
    heads.write()
    if True in plan.fires_singly.tobytes():
        return _fire_singly(context, heads, plan)
    return 0 if True in plan.runs_in_turn.tobytes() else None


def _may_be_stale(traits: Traits) -> bool:
    return traits.start_deadline_ms > 0 and traits.skips_overlap


def _start_executions(context: ApplyContext, heads: JobHeads, plan: FirePlan) -> None:
    if not (starting := (~(plan.fires_singly | plan.is_skipped)).nonzero()[0]).size:
        return
    records = heads.records
    batch = ExecutionBatch.new(
        context.state.executions + 1,
        job=heads.ids[starting],
        previous=records["last_execution"][starting],
        scheduled_for_ms=plan.fire_ms[starting],
        payload_bytes=heads["payload_bytes"][starting],
        profile=records["profile"][starting],
        fired_ms=context.now_ms,
    )
    context.state.executions += starting.size
    context.executions.append(batch)
    if admitted := places.admit(context, batch):
        make_ready(context, admitted)
    records["last_execution"][starting] = batch.ids
    if True in plan.needs_tracking.tobytes():
        _track(context, batch.where(plan.needs_tracking[starting]))


def _track(context: ApplyContext, batch: ExecutionBatch) -> None:
    """Lists new executions as unfinished, and sets their start deadlines, as far as their settings require it."""
    profiles, times_ms = context.catalog.by_id(batch["profile"].tolist()), batch["scheduled_for_ms"].tolist()
    each = zip(profiles, batch.packed_jobs(), batch.execution_keys(), times_ms, strict=True)
    for profile, packed_job, execution_key, scheduled_for_ms in each:
        if profile.tracks_unfinished:
            unfinished.add(context, packed_job, execution_key)
        start_deadline.watch(context, profile, execution_key, scheduled_for_ms, fire_singly.OF_SCHEDULE)


def _advance_jobs(context: ApplyContext, heads: JobHeads, plan: FirePlan) -> None:
    """Marks the one-offs as fired. Recurring jobs wait for their next tick, or for the leader to compute it."""
    states, times_ms = heads.records["state"], heads.records["scheduled_for_ms"]
    states[~(plan.recurs | plan.fires_singly)] = rows.JOB_FIRED
    if True not in plan.recurs.tobytes():
        return
    ticking, has_next = plan.recurs & ~plan.fires_singly, plan.next_ms != 0
    if len(waiting := (ticking & has_next).nonzero()[0]):
        times_ms[waiting] = plan.next_ms[waiting]
        due_ms = np.maximum(plan.next_ms + plan.jitter_ms, plan.paced_ms)
        context.due.put_jobs(heads.ids[waiting], due_ms[waiting], rows.DUE_TICK)
    if len(awaiting := (ticking & ~has_next).nonzero()[0]):
        states[awaiting], times_ms[awaiting] = rows.JOB_AWAITING_TICKS, plan.fire_ms[awaiting]
        awaiting_keys = map(keys.awaiting_ticks, heads["schedule"][awaiting].tolist(), heads.ids[awaiting].tolist())
        context.writer.put_same(context.tables.awaiting_ticks, sorted(awaiting_keys), b"")


def _fire_singly(context: ApplyContext, heads: JobHeads, plan: FirePlan) -> int:
    """Fires jobs one by one, until the command has written as many rows as it may.

    Puts the remaining jobs back into the due index, and returns their number.
    """
    singly = plan.fires_singly.nonzero()[0]
    fired = fire_singly.fire_jobs(context, arrays.as_keys(heads.ids[singly]), Budget(context.writer))
    left = singly[fired:]
    for kind, some in ((rows.DUE_TICK, left[plan.recurs[left]]), (rows.DUE_FIRST, left[~plan.recurs[left]])):
        if len(some):
            context.due.put_jobs(heads.ids[some], plan.due_ms[some], kind)
    return len(left)
