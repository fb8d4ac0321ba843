"""Explains what a job key does to a job: the wait for the job ahead or for a newer time, and the merged sends."""

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.api.explain.obstacles import lasting_obstacles, obstacles
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.jobs import JobRecord, last_execution_row
from raftsched.state.queries.wait_reasons import describe_job_ahead
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.jobs import job_table, key_holders, key_rows
from raftsched.v1.explain_pb2 import Explanation

# The audit trail does not index a send by the job that it cancels.
CANCELLED_REMEDY = "if the audit trail shows no cancel, a newer send with its key has replaced it"


def explain_job_ahead(ctx: ExplainContext, job: int, subject: str) -> list[Explanation]:
    """Returns [] unless another job of the key must end first."""
    if not (ahead := key_holders.job_ahead(ctx.view, job)):
        return []
    summary, remedy, command = describe_job_ahead(ahead), "see what that job is doing", f"why {ahead}"
    root = key_rows.of_job(ctx.view, keys.pack_id(job)).digest + keys.pack_id(ahead)
    job_row = job_table.get(ctx.view, keys.pack_id(ahead))
    newest = job_row and last_execution_row(ctx.view, job_row)
    if ahead != job and newest and newest[rows.EXECUTION_STATUS] not in TERMINAL:
        if newest[rows.EXECUTION_STATUS] == ExecutionState.FAILED:
            remedy = 'that job waits for a retry; to skip its retries, cancel it, or send with if_running="replace"'
    elif family := next(key_holders.holders_below(ctx.view, root, key_holders.FAMILY), 0):
        summary = f"waits for the unfinished descendants of job {ahead}, which has the same key"
        remedy = 'see what they are doing, or cancel them by a send with if_running="replace"'
        command = f"execution tree {families.get(ctx.view, family).execution}"
    elif execution := next(key_holders.holders_below(ctx.view, root, key_holders.HANDLER), 0):
        stopping = next(key_holders.handlers_of(ctx.view, execution))
        summary = f"waits for the timed-out or cancelled handler of execution {execution}, which holds its key, to stop"
        remedy, command = f"wait, at most until {ctx.ahead(stopping.until_ms)}, or stop that worker", ""
    return [make_explanation("WAITS_FOR_KEY", f"{subject} {summary}", remedy, command, blocking_job_ids=[ahead])]


def explain_deferred(ctx: ExplainContext, row: rows.ExecutionRow, subject: str) -> list[Explanation]:
    """Explains an execution that is SNOOZED although it was never leased."""
    profile = ctx.profile(row.profile)
    if not (found := explain_job_ahead(ctx, row.job, subject)):
        if row.changed_ms <= ctx.now_ms:
            waits = f"{subject} is due, and waits"
            return [*obstacles(ctx, profile, waits), make_explanation("FIRE_BACKLOG", f"{waits} to be fired")]
        summary = f"{subject} got the time of a newer send, and is not due until {ctx.ahead(row.changed_ms)}"
        remedy = "send its key without a delay to run it now"
        found = [make_explanation("NOT_DUE", summary, remedy, until_ms=row.changed_ms)]
    settings = profile.message
    found += lasting_obstacles(ctx, settings.queue, settings.handler, "it would then wait", settings.namespace)
    return found


def explain_sends(ctx: ExplainContext, job: JobRecord | None) -> list[Explanation]:
    """Returns [] unless sends were merged into the job."""
    if job is None or job.sends <= 1:
        return []
    summary = f'{ctx.job(job.id)} stands for {job.sends:,} sends with the key "{job.key}"'
    return [make_explanation("MERGED", summary, job_id=job.id, queue=job.profile.queue)]
