"""The instances that a dependent job has not started, when the job is replaced. From level 3 on."""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.graphs import instances
from raftsched.state.rules.graphs.instance_rows import kept_times_ms
from raftsched.state.rules.occurrences import overlap_queue, skipped
from raftsched.store import id_columns, keys
from raftsched.store.jobs import leaving
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.graph_rows import EDGES_RECURRING, Instance, InstanceState, Outcome, Wait, Work, WorkKind
from raftsched.v1 import execution_pb2

# The ends of upstreams that one successor is told of at once.
_TOLD_MAX = 2_000
_UNSTARTED = (InstanceState.OPEN, InstanceState.QUEUED)


def has_unstarted(context: ApplyContext, job_key: bytes) -> bool:
    """Whether an upstream's end has begun an instance that has yet to start."""
    if (wait := _wait(context, job_key)) is None:
        return False
    if wait.recurring:
        return bool(_unstarted(context, job_key))
    return any(with_prefix(context.writer, context.tables.waits, job_key + keys.NO_INSTANCE))


def pass_instances(context: ApplyContext, job_key: bytes, successor: bytes) -> None:
    """Gives the successor each unstarted instance, with the ends that were counted in it.

    A new recurring upstream may have ended for that time already, and would never be heard of. The instances are then
    recorded as skipped.
    """
    writer, tables = context.writer, context.tables
    old, new = _wait(context, job_key), _wait(context, successor)
    if old is None or not old.recurring:
        return
    counted = {leaving.successor_of(writer, key): key for key in id_columns.split_ids(old.upstreams)}
    counted |= {key: key for key in id_columns.split_ids(old.upstreams)}
    upstreams = id_columns.split_ids(new.upstreams) if new else []
    recurring = [key for key in upstreams if writer.get(tables.edges, keys.edges_of(key)) == EDGES_RECURRING]
    room = _TOLD_MAX // len(recurring) if recurring and all(key in counted for key in recurring) else 0
    job_row = writer.get_all(tables.jobs, [job_key])[0]
    for one in overlap_queue.of_job(context, job_key):
        overlap_queue.remove(context, job_key, one.place)
    for number, (time_ms, instance) in enumerate(_unstarted(context, job_key).items()):
        if number >= room:
            skipped.record_one(context, job_key, job_row, execution_pb2.SKIP_REASON_UPDATED, time_ms, is_tick=False)
            continue
        for upstream in recurring:
            if value := writer.get(tables.waits, job_key + keys.pack_id(time_ms) + counted[upstream]):
                outcome, job = Outcome.unpack(value), keys.unpack_id(upstream)
                work = Work(WorkKind.TELL, job, time_ms, outcome.execution, outcome.ended, instance.opened_ms)
                instances.tell(context, successor, work, revived=instance.revived)


def _wait(context: ApplyContext, job_key: bytes) -> Wait | None:
    value = context.writer.get(context.tables.waits, job_key)
    return Wait.unpack(value) if value is not None else None


def _unstarted(context: ApplyContext, job_key: bytes) -> dict[int, Instance]:
    """By scheduled time, oldest first."""
    times_ms = {job_key + keys.pack_id(time_ms): time_ms for time_ms in kept_times_ms(context, job_key)}
    found = context.writer.get_many(context.tables.waits, times_ms)
    return {times_ms[key]: one for key, value in found if (one := Instance.unpack(value)).state in _UNSTARTED}
