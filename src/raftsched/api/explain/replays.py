"""Determines whether a dead letter can be replayed, so that `raftsched why` suggests only commands that will work.

A dead letter cannot be replayed once it has been discarded or replayed, once its job is deleted, or cancelled other
than by a deployment, or once its tree of parents and children is cancelled. Nor can it be replayed while a newer job
with its job key waits. A dead letter that later work has superseded should not be.
"""

from raftsched.api.explain.context import ExplainContext
from raftsched.api.explain.journals import flow_advice
from raftsched.model.failure_groups import minor_group
from raftsched.model.retry import OUTCOME_UNKNOWN_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, get_execution, last_progress
from raftsched.state.queries.jobs import waiting_job_of_key
from raftsched.state.queries.search.executions import dead_letters
from raftsched.state.queries.search.progress import take
from raftsched.store import keys, rows
from raftsched.store.executions import replay_choices, superseded, trees
from raftsched.store.executions.replays import latest_replay
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table, key_rows
from raftsched.store.jobs.retired_replays import takes_replays
from raftsched.v1.execution_pb2 import ExecutionFilter

# The budget of the search for similar dead letters, in cost units of roughly one microsecond.
_MAX_COST = 50_000


def dead_letter_advice(ctx: ExplainContext, record: ExecutionRecord, error_class: str) -> tuple[str, str]:
    """Returns the remedy for a dead letter, and the command to suggest."""
    row = record.row
    if row.replayed_as == rows.DISCARDED:
        return "the dead letter was discarded, so only a new run can make up for it", ""
    if row.replayed_as:
        return f"it was replayed as execution {row.replayed_as}", ctx.details_command(row.job, row.replayed_as)
    if ctx.job_state(row.job) is None:
        return "its job was deleted, so it cannot be replayed", ctx.details_command(row.job)
    if _is_cancelled_or_gone(ctx, row.job):
        remedy = "its job was cancelled, so it cannot be replayed; make up for it with a new run"
        return f"{remedy}, then discard it", f"dead-letter discard {record.id}"
    if _is_in_cancelled_tree(ctx, row.job, record.id):
        remedy = "its tree of jobs was cancelled, so it cannot be replayed; discard it"
        return remedy, f"dead-letter discard {record.id}"
    if (waiting := _waiting_with_same_key(ctx, row.job, row.profile)) > row.job:
        remedy = f"job {waiting} has the same key and waits to run, so it cannot be replayed now; discard it"
        return remedy, f"dead-letter discard {record.id}"
    if record.superseded_reason:
        return f"{record.superseded_reason}; discard it", f"dead-letter discard {record.id}"
    if error_class == OUTCOME_UNKNOWN_CLASS:
        remedy = f"find out on the worker {record.worker} whether the work was done; then discard it, or else replay it"
        return remedy, ctx.details_command(row.job, record.id)
    if advice := flow_advice(ctx, record, error_class):
        return advice
    remedy, command = _replay_advice(ctx, record)
    continues = "; the replay continues the journal, and does not repeat what is done or handled"
    return remedy + (continues if record.journal else ""), command


def _replay_advice(ctx: ExplainContext, record: ExecutionRecord) -> tuple[str, str]:
    row = record.row
    if last_progress(ctx.view, record.id) is not None:
        return "fix the cause, then continue from its last progress", f"dead-letter replay {record.id} --keep-progress"
    namespace = ctx.profile(row.profile).message.namespace
    # The group of silent exits has unrelated commands.
    is_ungrouped = record.failure is None or record.failure_group_id == minor_group(namespace).id
    if is_ungrouped or record.profile.has_key:
        return "fix the cause, then run it again", f"dead-letter replay {record.id}"
    command = f"dead-letter replay --like {record.id}"
    refusing = _jobs_of_unreplayable(ctx, namespace, record.failure_group_id)
    if row.job in refusing:
        return "fix the cause, then run it again", f"dead-letter replay {record.id}"
    if refusing:
        return "fix the cause, then run the job's similar failures again", f"{command} --job {row.job}"
    return "fix the cause, then run this and all similar failures again", command


def may_succeed(ctx: ExplainContext, execution: int) -> bool:
    """Whether a failed execution can still succeed through a replay. Follows the chain of replays to the latest one."""
    record = get_execution(ctx.view, latest_replay(ExecutionReader(ctx.view), execution)[0])
    if record is None or record.row.replayed_as == rows.DISCARDED or record.row.status == ExecutionState.CANCELLED:
        return False
    # A cancelled job's late replay does not reach its downstreams.
    is_over = ctx.job_state(record.row.job) in (None, rows.JOB_CANCELLED)
    return not (is_over or _is_in_cancelled_tree(ctx, record.row.job, record.id))


def _is_in_cancelled_tree(ctx: ExplainContext, job: int, execution: int) -> bool:
    return trees.refuses_replay(ctx.view, ExecutionReader(ctx.view), job, execution)


def _waiting_with_same_key(ctx: ExplainContext, job: int, profile: int) -> int:
    settings, key = ctx.profile(profile).message, key_rows.of_job(ctx.view, keys.pack_id(job)).text
    return waiting_job_of_key(ctx.view, settings.namespace, settings.handler, key)


def _is_cancelled_or_gone(ctx: ExplainContext, job: int) -> bool:
    job_row = job_table.get(ctx.view, packed_job := keys.pack_id(job))
    return job_row is None or not takes_replays(ctx.view, ctx.machine.level, packed_job, job_row)


def _jobs_of_unreplayable(ctx: ExplainContext, namespace: str, group: str) -> set[int]:
    """Returns the jobs of the dead letters with a similar error (the failure group `group`) that may refuse a replay.

    Any job with a key may do so, because the replay of another dead letter can take the key's waiting place.
    """
    similar = dead_letters(ctx.view, ExecutionFilter(namespace=namespace, failure_group=group), (0, 0))
    found = take(similar, limit=_MAX_COST, max_cost=_MAX_COST).items
    jobs = {execution: rows.number_at(row, rows.EXECUTION_JOB) for execution, row in found}
    in_cancelled_trees = {job for execution, job in jobs.items() if _is_in_cancelled_tree(ctx, job, execution)}
    keyed = {
        jobs[one] for one, row in found if ctx.profile(rows.number_at(row, rows.EXECUTION_PROFILE)).message.has_key
    }
    return (
        keyed
        | in_cancelled_trees
        | {job for job in set(jobs.values()) if _is_cancelled_or_gone(ctx, job)}
        | {jobs[one] for one, row in found if superseded.reason(ctx.view, ExecutionReader(ctx.view), one, row)}
        | {jobs[one] for one, row in found if replay_choices.refusal(ctx.view, one, row)}
    )
