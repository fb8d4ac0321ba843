"""Explains what a job's running backfill is waiting for, for `raftsched why`.

A backfill runs a recurring job for past ticks. The checks here mirror the rules by which the state machine advances a
backfill (state/rules/firing/backfill_slices.py).
"""

from itertools import islice

from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, make_explanation
from raftsched.model.transitions import TERMINAL
from raftsched.state.queries.backfills import next_pending_ms, running_backfill
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.search.executions import chain
from raftsched.store import keys, rows
from raftsched.store.jobs import predecessors, retirement_flags
from raftsched.v1 import job_pb2
from raftsched.v1.explain_pb2 import Explanation

# How many of a job's newest executions are searched for unfinished ones.
_RECENT = 200


def explain_backfill(
    ctx: ExplainContext, job: JobRecord, start_ms: int = 0, end_ms: int = keys.MAX_MS
) -> list[Explanation]:
    """Explains the first run in the time range that the job's backfill has yet to start.

    Returns [] if there is none.
    """
    backfill = running_backfill(ctx.view, job.id) if job.row.state != rows.JOB_CANCELLED else None
    if backfill is None or (tick_ms := next_pending_ms(ctx.view, backfill.id, start_ms)) is None or tick_ms >= end_ms:
        return []
    summary = f"backfill {backfill.id} of {ctx.job(job.id)} has yet to start the run of {ctx.at(tick_ms)}"
    present = [
        key
        for key in predecessors.successors_of(ctx.view, keys.pack_id(job.id))
        if not retirement_flags.is_retired(ctx.view, key)
    ]
    successors = _jobs(ctx, present)
    if paused := next((successor.id for successor in successors if successor.row.state in rows.PAUSED_STATES), 0):
        summary += f", and waits while its successor, {ctx.job(paused)}, is paused"
        return [make_explanation("JOB_PAUSED", summary, "resume the successor", f"job resume {paused}")]
    if paused_ms := ctx.extra(job.id, keys.EXTRA_COMPLETED_PAUSE):
        summary += f", and has been paused since {ctx.at(paused_ms)}"
        return [
            make_explanation(
                "JOB_PAUSED", summary, "resume the job, and any paused workflow or successor", f"job resume {job.id}"
            )
        ]
    others = {
        run: of for subject in (job, *successors) for run, of in _overlapping_runs(ctx, subject).items() if of != job.id
    }
    if others and job.row.state != rows.JOB_PAUSED:
        runs, jobs = sorted(others)[:MAX_BLOCKING], sorted({*others.values()})[:MAX_BLOCKING]
        summary += f", and waits for a run of {ctx.jobs(jobs)}, since the overlap policy counts all jobs with this name"
        remedy, command = "wait, or cancel the unfinished run", f"why --execution {runs[0]}"
        return [
            make_explanation("OVERLAP", summary, remedy, command, blocking_execution_ids=runs, blocking_job_ids=jobs)
        ]
    remedy = "a backfill runs its ticks in order, as the overlap policy allows, and waits during a pause"
    return [make_explanation("CATCHING_UP", summary, remedy, f"backfill get {backfill.id}")]


def _overlapping_runs(ctx: ExplainContext, subject: JobRecord) -> dict[int, int]:
    """Returns the unfinished executions that keep the job from starting a run, as {execution id: job id}.

    The overlap policy also counts the runs of the job's predecessors: the jobs that it replaced under the same name.
    Returns {} if the policy allows another run.
    """
    capacity = subject.profile.overlap_limit if subject.profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW else 1
    counted = (
        [subject, *_jobs(ctx, predecessors.predecessors_of(ctx.view, keys.pack_id(subject.id)))] if capacity else []
    )
    found = {
        number: job.id
        for job in counted
        for number, row, _ in islice(chain(ctx.view, job.id, job.row.last_execution), _RECENT)
        if row is not None and row[rows.EXECUTION_STATUS] not in TERMINAL
    }
    return found if len(found) >= capacity else {}


def _jobs(ctx: ExplainContext, packed_jobs: list[bytes]) -> list[JobRecord]:
    return [job for packed_job in packed_jobs if (job := get_job(ctx.view, keys.unpack_id(packed_job)))]
