"""Explains what has become of the cleanups of a cancelled flow; see state/rules/children/cleanups.py."""

from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, make_explanation
from raftsched.state.queries.children import some_unfinished
from raftsched.store.executions import families
from raftsched.store.jobs import key_holders
from raftsched.v1.explain_pb2 import Explanation


def explain_cleanups(ctx: ExplainContext, execution: int, cancelled: str) -> Explanation | None:
    """Continues the sentence `cancelled`. Returns None unless the execution was cancelled with a cleanup."""
    family = families.of_execution(ctx.view, execution)
    if family is None or not (sealed := families.cleanup_spawn(ctx.view, family)) or not sealed.total:
        return None
    tree = f"execution tree {execution}"
    if not sealed.created:
        is_stopping = any(key_holders.handlers_of(ctx.view, execution))
        awaited = "its handler has stopped" if is_stopping else "its children have stopped and cleaned up"
        remedy = "wait for the step in progress to end" if is_stopping else "see what its children are doing"
        return make_explanation("CANCELLED", f"{cancelled}; its cleanup starts when {awaited}", remedy, tree)
    if sealed.unfinished:
        jobs = some_unfinished(ctx.view, [sealed], MAX_BLOCKING)
        summary, command = f"{cancelled}; its cleanup is unfinished", f"why {jobs[0]}" if jobs else tree
        return make_explanation("CANCELLED", summary, "see what the cleanup is doing", command, blocking_job_ids=jobs)
    if sealed.failed:
        remedy = "fix the cause, and replay the cleanup's dead letter"
        return make_explanation("CANCELLED", f"{cancelled}; its cleanup has failed", remedy, tree)
    return make_explanation("CANCELLED", f"{cancelled}; its cleanup has succeeded", "see what has run", tree)
