"""The upstreams of leased executions: how each ended, and the execution whose result a handler may ask for."""

from collections.abc import Sequence

from raftsched.state.context import ApplyContext
from raftsched.state.results import Upstream
from raftsched.store import keys, rows
from raftsched.store.execution_columns import Segment, jobs, tally
from raftsched.store.graph_rows import Ended, Outcome, Wait
from raftsched.v1 import worker_pb2

# Looked up for one lease: more would hold up everything else that waits for its turn.
MAX_AT_ONCE = 5_000
# What one of them takes in a message to a worker, its name included.
BYTES_EACH = 64


def any_depends(context: ApplyContext, found: Sequence[Segment]) -> bool:
    """Whether any of these executions may follow others."""
    return context.graph.has_edges and any(context.catalog.profile(profile).depends for profile in tally(found))


def count_each(context: ApplyContext, found: Sequence[Segment]) -> list[int]:
    """How many upstreams each of these executions has, or a little more."""
    job_keys = keys.split_ids(jobs(found))
    waits = dict(context.writer.get_many(context.tables.waits, dict.fromkeys(job_keys)))
    return [len(waits.get(job_key, b"")) // keys.ID_BYTES for job_key in job_keys]


def of_executions(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> list[tuple[int, Sequence[Upstream]]]:
    """(id, upstreams) of those executions that follow others, the upstreams in the order of the job's request."""
    waits = dict(
        context.writer.get_many(
            context.tables.waits, {execution_row[rows.EXECUTION_JOB]: None for execution_row in execution_rows}
        )
    )
    listed: list[tuple[int, Sequence[Upstream]]] = []
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        value = waits.get(execution_row[rows.EXECUTION_JOB])
        if value is not None:
            listed.append((keys.unpack_id(execution_key), _upstreams(context, execution_row, Wait.unpack(value))))
    return listed


def _upstreams(context: ApplyContext, execution_row: bytes, wait: Wait) -> list[Upstream]:
    job_key = execution_row[rows.EXECUTION_JOB]
    upstreams = keys.split_ids(wait.upstreams)
    counted = [job_key + keys.NO_INSTANCE + upstream for upstream in upstreams]
    if wait.recurring:
        counted += [job_key + execution_row[rows.EXECUTION_SCHEDULED_FOR] + upstream for upstream in upstreams]
    outcomes = {
        key[-keys.ID_BYTES :]: Outcome.unpack(value)
        for key, value in context.writer.get_many(context.tables.waits, counted)
    }
    names = _node_names(context, job_key, upstreams)
    found = {upstream: outcomes.get(upstream, Outcome(Ended.NONE, 0)) for upstream in upstreams}
    return [
        Upstream(names.get(upstream, ""), keys.unpack_id(upstream), outcome.execution, _state(outcome))
        for upstream, outcome in found.items()
    ]


def _state(outcome: Outcome) -> worker_pb2.UpstreamState:
    match outcome.ended:
        case Ended.SUCCEEDED:
            return worker_pb2.UPSTREAM_STATE_SUCCEEDED
        case Ended.FAILED:
            return worker_pb2.UPSTREAM_STATE_FAILED if outcome.execution else worker_pb2.UPSTREAM_STATE_UPSTREAM_FAILED
        case Ended.SKIPPED:
            return worker_pb2.UPSTREAM_STATE_SKIPPED
    return worker_pb2.UPSTREAM_STATE_UNFINISHED


def _node_names(context: ApplyContext, job_key: bytes, upstreams: Sequence[bytes]) -> dict[bytes, str]:
    workflow = context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_WORKFLOW))
    if workflow is None:
        return {}
    first = keys.unpack_id(workflow)
    # A job of a workflow depends on jobs of that workflow only.
    places = {keys.workflow_node(first, keys.unpack_id(upstream) - first): upstream for upstream in upstreams}
    found = context.writer.get_many(context.tables.workflows, places)
    return {places[place]: name.decode() for place, name in found}
