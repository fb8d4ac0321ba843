"""Explains the wait of a backfill, by the rules of state/rules/firing/backfill_steps.py."""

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

# The executions of a job among which unfinished ones are looked for.
_RECENT = 200


def explain_backfill(
    ctx: ExplainContext, job: JobRecord, start_ms: int = 0, end_ms: int = keys.MAX_MS
) -> list[Explanation]:
    """The first run in this time that a backfill still owes."""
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
        summary += f", and stands still while its successor, {ctx.job(paused)}, is paused"
        return [make_explanation("JOB_PAUSED", summary, "resume the successor", f"job resume {paused}")]
    if paused_ms := ctx.extra(job.id, keys.EXTRA_COMPLETED_PAUSE):
        summary += f", and stands still since the pause of {ctx.at(paused_ms)}"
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
        summary += f", and waits for a run of {ctx.jobs(jobs)}, since an overlap policy counts all holders of a name"
        remedy, command = "wait, or cancel the unfinished run", f"why --execution {runs[0]}"
        return [
            make_explanation("OVERLAP", summary, remedy, command, blocking_execution_ids=runs, blocking_job_ids=jobs)
        ]
    remedy = "a backfill runs its times in order, as the overlap policy allows, and waits during a pause"
    return [make_explanation("CATCHING_UP", summary, remedy, f"backfill get {backfill.id}")]


def _overlapping_runs(ctx: ExplainContext, subject: JobRecord) -> dict[int, int]:
    """The unfinished executions that leave no room under the holder's overlap policy, each with its job."""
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


def _jobs(ctx: ExplainContext, job_keys: list[bytes]) -> list[JobRecord]:
    return [job for job_key in job_keys if (job := get_job(ctx.view, keys.unpack_id(job_key)))]
