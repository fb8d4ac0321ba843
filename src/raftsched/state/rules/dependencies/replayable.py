"""Decides whether an instance may still run."""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import result_readers
from raftsched.state.rules.dependencies.excluded_upstreams import is_cancelled
from raftsched.state.rules.dependencies.instance_rows import DependentJob
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Ended, Instance, InstanceState, Outcome


def _may_still_run(context: ApplyContext, job: DependentJob, instance_ms: int, state: Instance) -> bool:
    """Whether an old instance must be kept because it may still run. From level 3 on.

    It may run if it is queued or running, has a dead letter, or lacks an upstream success that a replay may still
    bring. Only direct upstreams are checked. When such a reason ends, the work queue causes a new check:

    * A finished execution adds a NOTIFY for its downstreams, and a CLOSE for the instance that started it.
    * A discarded dead letter adds a RELEASE and a CLOSE. A dropped upstream instance adds a RELEASE.
    * A cancelled or deleted upstream adds a GONE.
    """
    if state.state == InstanceState.QUEUED:
        return True
    if state.state == InstanceState.FIRED:
        return _has_unfinished(context, job.job_key, instance_ms, state.execution)
    if state.state == InstanceState.OPEN and not state.revived:
        return False
    upstreams = id_columns.split_ids(job.wait.upstreams)
    return any(_may_succeed(context, job, instance_ms, upstream) for upstream in upstreams)


def _may_succeed(context: ApplyContext, job: DependentJob, instance_ms: int, upstream: bytes) -> bool:
    """Whether a recurring upstream that has not succeeded for this tick may still do so.

    One-off upstreams are ignored, because a single dead letter would otherwise keep the instances of all future ticks.
    """
    writer, tables, instance = context.writer, context.tables, keys.pack_id(instance_ms)
    value = writer.get(tables.waits, job.job_key + instance + upstream)
    outcome = Outcome.unpack(value) if value is not None else Outcome(Ended.NONE, 0)
    if outcome.ended == Ended.SUCCEEDED or is_cancelled(context, upstream):
        return False
    if writer.get(tables.edges, keys.edges_of(upstream)) != EDGES_RECURRING:
        return False
    own = writer.get(tables.waits, upstream + instance)
    return (
        (own is not None and Instance.unpack(own).state != InstanceState.FIRED)
        or _has_unfinished(context, upstream, instance_ms, outcome.execution)
        or context.graph.is_end_pending(upstream, instance)
    )


def _has_unfinished(context: ApplyContext, job_key: bytes, instance_ms: int, execution: int) -> bool:
    """Whether the job has an execution for this tick that is unfinished or can be replayed.

    Checks `execution`, unless it belongs to a predecessor of the job, and the job's replays for the tick.
    """
    execution_row = context.executions.get(keys.pack_id(execution))
    if execution_row and execution_row[rows.EXECUTION_JOB] == job_key and not result_readers.is_finished(execution_row):
        return True
    return result_readers.has_open_replay(context, job_key, instance_ms)
