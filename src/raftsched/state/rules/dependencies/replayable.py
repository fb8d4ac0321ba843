"""Decides whether an instance may still run, by itself or after a replay. From level 3 on.

Only the instance's direct upstreams are looked at. The end of each reason to stay comes as work:

* An execution's end is a TELL for the followers, and a CLOSE for its own instance.
* A discard is a RELEASE and a CLOSE. The drop of an upstream's instance is a RELEASE.
* An upstream's cancellation or deletion is a GONE.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import result_readers
from raftsched.state.rules.dependencies.excluded_upstreams import is_cancelled
from raftsched.state.rules.dependencies.instance_rows import DependentJob
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Ended, Instance, InstanceState, Outcome


def must_stay(context: ApplyContext, waiting: DependentJob, instance_ms: int, state: Instance) -> bool:
    """Whether the instance is under way, has a dead letter, or lacks an upstream that a replay may still bring."""
    if state.state == InstanceState.QUEUED:
        return True
    if state.state == InstanceState.FIRED:
        return _has_unfinished(context, waiting.job_key, instance_ms, state.execution)
    if state.state == InstanceState.OPEN and not state.revived:
        return False
    upstreams = id_columns.split_ids(waiting.wait.upstreams)
    return any(_may_succeed(context, waiting, instance_ms, upstream) for upstream in upstreams)


def _may_succeed(context: ApplyContext, waiting: DependentJob, instance_ms: int, upstream: bytes) -> bool:
    """A one-off upstream does not count: its single dead letter would keep an instance of every tick to come."""
    writer, tables, instance = context.writer, context.tables, keys.pack_id(instance_ms)
    value = writer.get(tables.waits, waiting.job_key + instance + upstream)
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
    """Looks at this execution, unless a predecessor of the job ran it, and at the job's replays for that time."""
    execution_row = context.executions.get(keys.pack_id(execution))
    if execution_row and execution_row[rows.EXECUTION_JOB] == job_key and not result_readers.is_finished(execution_row):
        return True
    return result_readers.has_open_replay(context, job_key, instance_ms)
