"""Finds the past and pending ticks of an upstream's successor, for instance_transfer.py.

An apply replaces a job by creating a new one, its *successor*. It replaces upstreams before their downstreams, in
separate log entries. In between, the old downstream has edges only to the old upstream, so it misses whatever the new
upstream does.
"""

from dataclasses import dataclass, field
from itertools import islice

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import new_edges, workflows
from raftsched.state.rules.dependencies.kept_instances import live_times_ms
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.occurrences import overlap_queue
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Work, WorkKind, upstreams_of

# The most transitive upstreams, and jobs that they have replaced, that are searched for pending ticks.
_MAX_ANCESTORS = 1_000


def unstarted(context: ApplyContext, packed_job: bytes) -> dict[int, Instance]:
    """Returns the unstarted instances of a recurring dependent job by scheduled time, oldest first."""
    times_ms = {packed_job + keys.pack_id(time_ms): time_ms for time_ms in live_times_ms(context, packed_job)}
    found = context.writer.get_many(context.tables.waits, times_ms)
    return {times_ms[key]: one for key, value in found if (one := Instance.unpack(value)).is_unstarted}


def past_outcomes(context: ApplyContext, packed_job: bytes, limit: int) -> list[Work]:
    """Returns the outcomes that a new recurring job has had so far, oldest tick first.

    Each is a Work item of the kind NOTIFY, which `instances.notify` can count in a downstream. Covers up to `limit`
    executions and up to `limit` skips.
    """
    writer, tables, job = context.writer, context.tables, keys.unpack_id(packed_job)
    ends: list[Work] = []
    execution_key = job_table.get_all(writer, [packed_job])[0][rows.JOB_LAST_EXECUTION]
    for _ in range(limit):
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        if ended := new_edges.OUTCOMES.get(execution_row[rows.EXECUTION_STATUS]):
            time_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
            ends.append(Work(WorkKind.NOTIFY, job, time_ms, keys.unpack_id(execution_key), ended, context.now_ms))
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    # Skips are included only for a dependent job. A job with its own schedule does not report a skipped tick as an
    # outcome; see dependencies/excluded_upstreams.py.
    skips = with_prefix(writer, tables.skipped, packed_job) if writer.get(tables.waits, packed_job) else ()
    for key, _ in islice(skips, limit):
        ends.append(Work(WorkKind.NOTIFY, job, keys.unpack_id(key[keys.ID_BYTES :]), 0, Ended.SKIPPED, context.now_ms))
    for work in ends:
        if value := writer.get(tables.waits, packed_job + keys.pack_id(work.instance)):
            instance = Instance.unpack(value)
            work.opens_ms = instance.opens_ms
            if instance.state == InstanceState.UNMET:
                work.ended = Ended.FAILED
    return sorted(ends, key=lambda work: (work.instance, work.execution))


@dataclass(slots=True)
class PendingTicks:
    """A set of scheduled times: those in `times_ms`, and all from `from_ms` on."""

    times_ms: set[int] = field(default_factory=set)
    from_ms: int = keys.MAX_MS

    def has(self, time_ms: int) -> bool:
        return time_ms in self.times_ms or time_ms >= self.from_ms


def pending_ticks(context: ApplyContext, packed_job: bytes) -> PendingTicks:
    """Returns the ticks for which the job may still report an outcome.

    These are the ticks that are running, queued or yet to fire in the job, its transitive upstreams, or the jobs that
    any of these has replaced.
    """
    writer, tables, found = context.writer, context.tables, PendingTicks()
    waiting, seen = [packed_job], {packed_job}
    while waiting and len(seen) <= _MAX_ANCESTORS:
        key = waiting.pop()
        earlier = writer.get(tables.extras, keys.extra(key, keys.EXTRA_PREDECESSOR))
        new = [one for one in (earlier, *_add_ticks(context, key, found)) if one and one not in seen]
        waiting += new
        seen.update(new)
    found.times_ms.update(*map(context.graph.pending_end_ticks, seen))
    return found


def _add_ticks(context: ApplyContext, packed_job: bytes, found: PendingTicks) -> list[bytes]:
    """Adds the job's pending ticks to `found`. Returns the upstreams that may bring it further ticks."""
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return []
    executions, _ = unfinished.in_flight(context, packed_job, job_row)
    found.times_ms.update(
        rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) for _, execution_row in executions
    )
    found.times_ms.update(one.scheduled_for_ms for one in overlap_queue.of_job(context, packed_job))
    # The steps of a replaced workflow still finish its runs. Any other retired job starts nothing new.
    if retirement_flags.is_retired(context.writer, packed_job) and not workflows.workflow_of(context, packed_job):
        return []
    if (wait := context.writer.get(context.tables.waits, packed_job)) is not None:
        found.times_ms.update(unstarted(context, packed_job))
        return list(upstreams_of(wait))
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and job_row[rows.JOB_STATE] in rows.TICKING_STATES:
        found.from_ms = min(found.from_ms, rows.number_at(job_row, rows.JOB_SCHEDULED_FOR))
    return []
