"""Explains an execution that sleeps or waits for children or a signal, and a child that was cancelled with its tree."""

from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, command_with_name, make_explanation
from raftsched.model import sleeps
from raftsched.model.failure_groups import LINE_MAX_LENGTH, main_line
from raftsched.state.queries.children import awaited_spawns, some_unfinished
from raftsched.state.queries.executions import ExecutionRecord
from raftsched.state.queries.wait_reasons import describe_wait
from raftsched.store.executions import families, journals
from raftsched.v1.child_pb2 import JOURNAL_ENTRY_TYPE_STEP
from raftsched.v1.explain_pb2 import Explanation


def cancelled_with_tree(ctx: ExplainContext, job: int, subject: str) -> Explanation | None:
    """Explains a cancelled child whose spawn or parent was cancelled. The audit trail has no record of such a child."""
    if (siblings := families.range_of(ctx.view, job)) is None:
        return None
    family = families.get(ctx.view, siblings.family)
    if (spawn := families.get_spawn(ctx.view, family.id, siblings.spawn)).cancelled:
        cause = "has cancelled the children of that spawn"
    elif family.cancelled and not spawn.is_cleanup:
        cause = "was cancelled or discarded"
    else:
        return None
    summary = f"{subject} was cancelled; its parent, {ctx.job(family.job)}, {cause}"
    return make_explanation("CANCELLED", summary, "see the parent", ctx.details_command(family.job, family.execution))


def explain_wait(ctx: ExplainContext, record: ExecutionRecord, wait: families.Wait, subject: str) -> Explanation:
    until_ms = wait.deadline_ms if wait.deadline_ms != families.NEVER_MS else None
    if sleeps.is_sleep(wait.signals) and until_ms:
        return _explain_sleep(ctx, record, sleeps.paused_step(wait.signals), until_ms, subject)
    timeout = f"; the wait times out on {ctx.ahead(until_ms)}" if until_ms else ""
    summary = f"{subject} {describe_wait(ctx.view, record.id, wait)}{timeout}"
    if wait.signal:
        command = command_with_name(f"execution signal {record.id}", wait.signal)
        remedy = "send one of the signals; the first to come ends the wait" if wait.other_signals else "send the signal"
        return make_explanation("WAITS_FOR_SIGNAL", summary, remedy, command, until_ms=until_ms)
    blocking = some_unfinished(ctx.view, awaited_spawns(ctx.view, record.id, wait), MAX_BLOCKING)
    return make_explanation(
        "WAITS_FOR_CHILDREN",
        summary,
        "see what an unfinished child is doing",
        f"why {blocking[0]}" if blocking else f"execution tree {record.id}",
        until_ms=until_ms,
        blocking_job_ids=blocking,
    )


def _explain_sleep(ctx: ExplainContext, record: ExecutionRecord, step: str, until_ms: int, subject: str) -> Explanation:
    summary, command = f"{subject} sleeps until {ctx.ahead(until_ms)}", f"execution journal {record.id}"
    journal = journals.of_execution(ctx.view, record.id)
    failed = journal and journals.find(ctx.view, journal.id, journals.identity_of(JOURNAL_ENTRY_TYPE_STEP, step))
    if not failed:
        return make_explanation(
            "SNOOZED", summary, "it continues by itself; see what it has done", command, until_ms=until_ms
        )
    error = failed.entry.error
    text = f"{error.error_class}: {error.message}".removesuffix(": ")
    summary += f', and then tries the step "{step}" again, which has failed: {main_line(text)[:LINE_MAX_LENGTH]}'
    remedy = "fix the cause before the step's retry policy runs out of tries"
    remedy, command = f"{remedy}, and then retry it now to end the pause", f"execution retry {record.id}"
    return make_explanation("BACKOFF", summary, remedy, command, until_ms=until_ms, error=text)
