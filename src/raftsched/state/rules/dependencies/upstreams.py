"""Lists the upstreams of leased executions, for the message to the worker.

For each upstream the worker gets the step name, the outcome, and the id of the execution whose result the handler may
fetch. For a dead letter it also gets the error.
"""

from collections.abc import Sequence

from raftsched.state.context import ApplyContext
from raftsched.state.results import Upstream
from raftsched.store import keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.failures import failure_of
from raftsched.store.jobs.dependency_rows import WAIT_RECURRING, Ended, pack_outcome, unpack_outcome, upstreams_of
from raftsched.v1 import worker_pb2

# The most upstreams that are looked up for one lease. More would delay the commands behind it.
MAX_AT_ONCE = 5_000
# The estimated size of one upstream in a message to a worker, its step name included.
BYTES_EACH = 64
# The errors in one lease share this many bytes equally, so they are truncated only if there are hundreds.
_ERRORS_MAX_BYTES = 1 << 20

_WORKFLOW = bytes((keys.EXTRA_WORKFLOW,))
_UNFINISHED = pack_outcome(Ended.NONE, 0)
# The state that the worker receives for each outcome. _STATES_UNRUN applies to upstreams that have no execution: such
# an upstream can have failed only because its own dependency rule could not be met.
_STATES: dict[int, worker_pb2.UpstreamState] = {
    Ended.NONE: worker_pb2.UPSTREAM_STATE_UNFINISHED,
    Ended.SUCCEEDED: worker_pb2.UPSTREAM_STATE_SUCCEEDED,
    Ended.FAILED: worker_pb2.UPSTREAM_STATE_FAILED,
    Ended.MISSED: worker_pb2.UPSTREAM_STATE_SKIPPED,
    Ended.SKIPPED: worker_pb2.UPSTREAM_STATE_SKIPPED,
    Ended.EXCLUDED: worker_pb2.UPSTREAM_STATE_SKIPPED,
}
_STATES_UNRUN = _STATES | {int(Ended.FAILED): worker_pb2.UPSTREAM_STATE_UPSTREAM_FAILED}


def any_depends(context: ApplyContext, found: ExecutionBatch) -> bool:
    """Whether any of these executions belongs to a job with upstreams."""
    return context.graph.has_edges and any(
        traits.depends for traits in context.catalog.columns(found["profile"]).counts
    )


def count_each(context: ApplyContext, found: ExecutionBatch) -> list[int]:
    """Returns a close upper bound on the number of upstreams of each execution."""
    waits = context.writer.get_each(context.tables.waits, found.packed_jobs())
    return [len(wait) // keys.ID_BYTES if wait else 0 for wait in waits]


def of_executions(context: ApplyContext, taken: ExecutionBatch) -> list[tuple[int, Sequence[Upstream]]]:
    """Returns (execution id, upstreams) for each execution that has upstreams, in their declared order."""
    # Cursors are reused because LMDB finds a key near the cursor's last position without a search from the root.
    tables = context.tables
    wait_row, extra, name_of = (
        context.writer.cursor(table).get for table in (tables.waits, tables.extras, tables.workflows)
    )
    listed: list[tuple[int, Sequence[Upstream]]] = []
    ids, times_ms = taken.ids.tolist(), taken["scheduled_for_ms"].tolist()
    for at, packed_job in enumerate(taken.packed_jobs()):
        if (wait := wait_row(packed_job)) is None:
            continue
        common = packed_job + keys.NO_INSTANCE
        own = packed_job + keys.pack_id(times_ms[at]) if wait[WAIT_RECURRING] else common
        workflow = int.from_bytes(extra(packed_job + _WORKFLOW) or b"")
        found = []
        for upstream in upstreams_of(wait):
            outcome = wait_row(own + upstream) or wait_row(common + upstream) or _UNFINISHED
            ended, execution = unpack_outcome(outcome)
            job, state = int.from_bytes(upstream), (_STATES if execution else _STATES_UNRUN)[ended]
            # A step depends only on steps of its own workflow, so the upstream's name is found in that workflow.
            name = name_of(keys.workflow_node(workflow, job - workflow)) if workflow else None
            found.append(Upstream(name.decode() if name else "", job, execution, state))
            if ended == Ended.MISSED:
                found[-1].error = "missed its start deadline"
        listed.append((ids[at], found))
    _add_errors(context, [one for _, found in listed for one in found if one.state == worker_pb2.UPSTREAM_STATE_FAILED])
    return listed


def _add_errors(context: ApplyContext, failed: Sequence[Upstream]) -> None:
    """Sets the error of each upstream whose dead letter is still stored."""
    errors: dict[int, tuple[str, str]] = {}
    for execution in {upstream.execution for upstream in failed}:
        execution_row = context.executions.get(keys.pack_id(execution))
        if execution_row and (failure := failure_of(context.writer.view(), execution, execution_row)):
            error = execution_row[rows.EXECUTION_ERROR][: _ERRORS_MAX_BYTES // len(failed)]
            errors[execution] = error.decode(errors="ignore"), failure.error_class
    for upstream in failed:
        upstream.error, upstream.error_class = errors.get(upstream.execution, ("", ""))
