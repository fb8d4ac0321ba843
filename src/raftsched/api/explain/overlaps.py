"""Explains an execution that waits so that its job does not run beside itself (state/rules/occurrences/deferral.py)."""

from itertools import islice

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.api.explain.obstacles import lasting_obstacles
from raftsched.model.transitions import TERMINAL
from raftsched.state.queries.executions import ExecutionRecord
from raftsched.state.queries.jobs import last_execution_row
from raftsched.store import keys, rows
from raftsched.store.executions import deferred_rows, orphan_rows
from raftsched.store.jobs import dormancy, job_table, key_holders, predecessors
from raftsched.v1.explain_pb2 import Explanation

# The most deferred executions that are counted ahead of one.
_MAX_COUNTED = 10_000


def explain_overlap(ctx: ExplainContext, record: ExecutionRecord, subject: str) -> list[Explanation]:
    """Explains an execution that the overlap policy defers, or a retry that waits for its earlier attempt to stop."""
    packed_job, settings = keys.pack_id(record.row.job), record.profile
    if keys.pack_id(record.id) in dormancy.deferred_runs(ctx.view, packed_job):
        summary = f"{subject} waits for its job to resume, because no worker had its task"
        return [make_explanation("JOB_PAUSED", summary, "ask about the job", f"why {record.row.job}")]
    if record.row.token:
        found = _stopping(ctx, record.id, f"{subject} waits for the timed-out handler of its last attempt to stop")
    else:
        found = _deferred(ctx, packed_job, f"{subject} waits{_position(ctx, packed_job, record.id)}")
    return [found, *lasting_obstacles(ctx, settings.queue, settings.handler, "it would then wait", settings.namespace)]


def _position(ctx: ExplainContext, packed_job: bytes, execution: int) -> str:
    own = keys.pack_id(execution)
    ahead = sum(one < own for one in islice(deferred_rows.deferred(ctx.view, packed_job), _MAX_COUNTED))
    return f", behind {'at least ' if ahead == _MAX_COUNTED else ''}{ahead:,} more," if ahead else ""


def _deferred(ctx: ExplainContext, packed_job: bytes, waits: str) -> Explanation:
    jobs, because = predecessors.with_linked(ctx.view, packed_job), "because of the job's overlap policy"
    if execution := next((one for job in jobs for one in _admitted(ctx, job)), 0):
        summary = f"{waits} for the end of execution {execution}, {because}"
        command = f"why --execution {execution}"
        return make_explanation("OVERLAP", summary, "wait, or cancel it", command, blocking_execution_ids=[execution])
    if stopping := next((one for job in jobs for one in key_holders.handlers_of_job(ctx.view, job)), b""):
        execution = keys.unpack_id(stopping)
        summary = f"{waits} for the timed-out or cancelled handler of execution {execution} to stop, {because}"
        return _stopping(ctx, execution, summary)
    if execution := next((one for job in jobs for one in orphan_rows.runs(ctx.view, job)), 0):
        summary = f"{waits} for the unfinished descendants of execution {execution}, {because}"
        remedy, command = "wait for them, or cancel them", f"execution tree {execution}"
        return make_explanation("OVERLAP", summary, remedy, command, blocking_execution_ids=[execution])
    return make_explanation("OVERLAP", f"{waits} for earlier runs, {because}")


def _admitted(ctx: ExplainContext, packed_job: bytes) -> list[int]:
    """Returns the job's oldest admitted execution, if any. A job that is not tracked has at most its newest."""
    if oldest := next(deferred_rows.admitted(ctx.view, packed_job), b""):
        return [keys.unpack_id(oldest)]
    job_row = job_table.get(ctx.view, packed_job)
    if job_row is None or any(deferred_rows.deferred(ctx.view, packed_job)):
        return []
    newest = last_execution_row(ctx.view, job_row)
    is_unfinished = newest is not None and newest[rows.EXECUTION_STATUS] not in TERMINAL
    return [rows.number_at(job_row, rows.JOB_LAST_EXECUTION)] if is_unfinished else []


def _stopping(ctx: ExplainContext, execution: int, summary: str) -> Explanation:
    until_ms = max((one.until_ms for one in key_holders.handlers_of(ctx.view, execution)), default=0)
    bound = f", at most until {ctx.ahead(until_ms)}" if until_ms > ctx.now_ms else ""
    return make_explanation("OVERLAP", summary, f"wait{bound}, or stop that worker", blocking_execution_ids=[execution])
