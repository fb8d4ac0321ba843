"""Transfers a dependent job's unstarted instances to its successor when the job is replaced.

An instance is the job's occurrence for one tick of its upstreams, with the upstream outcomes counted so far. For
example, `report` waits for `a` and `b`, and is replaced after `a` has finished 02:00. The new `report` inherits that
outcome, and runs 02:00 when `b` finishes.
"""

from collections.abc import Mapping, Sequence
from functools import cache

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import instances, kept_instances
from raftsched.state.rules.occurrences import overlap_queue, skipped
from raftsched.state.rules.replacement import upstream_successors
from raftsched.state.rules.replacement.upstream_successors import PendingTicks, unstarted
from raftsched.store import id_columns, keys
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Ended, Outcome, Wait, Work, WorkKind
from raftsched.v1 import execution_pb2

# The most upstream outcomes that one successor inherits from the old job's instances. If upstreams were replaced too,
# the successor also learns of up to this many executions, and this many skipped ticks, of the new upstream jobs.
_MAX_NOTIFICATIONS = 2_000
_SKIPPED = Outcome(Ended.SKIPPED, 0)


def has_unstarted(context: ApplyContext, packed_job: bytes) -> bool:
    """Whether the job has an instance that an upstream's outcome has created, and that has not started."""
    if (wait := _wait(context, packed_job)) is None:
        return False
    if wait.recurring:
        return bool(unstarted(context, packed_job))
    return any(with_prefix(context.writer, context.tables.waits, packed_job + keys.NO_INSTANCE))


def transfer_instances(context: ApplyContext, packed_job: bytes, successor: bytes, newest_job: bytes) -> None:
    """Notifies the successor of the upstream outcomes in the job's unstarted instances.

    The same apply may have replaced some upstreams earlier, and their successors may have finished ticks since. The old
    job has no edges to those, so the successor is notified of these outcomes too. The new upstreams are those with a
    key above `newest_job`, the highest packed job id from before the apply's first change. The apply recorded that key
    when it *suppressed* this job, that is, kept skipped or failed upstreams from starting it. `newest_job` is empty if
    the job was not suppressed.

    If the successor has an additional recurring upstream, the instances are recorded as skipped instead. That upstream
    may already have finished those ticks, so the successor would wait forever.

    The successor does not run the ticks that the job has started, whichever upstream reports them later.
    """
    writer, tables = context.writer, context.tables
    old, new = _wait(context, packed_job), _wait(context, successor)
    if old is None or not old.recurring:
        kept_instances.inherit_ticks(context, successor)
        return
    counted = {retirement_flags.successor_of(writer, key): key for key in id_columns.split_ids(old.upstreams)}
    counted |= {key: key for key in id_columns.split_ids(old.upstreams)}
    upstreams = id_columns.split_ids(new.upstreams) if new else []
    recurring = [key for key in upstreams if writer.get(tables.edges, keys.edges_of(key)) == EDGES_RECURRING]
    old_upstream_of = {key: counted[key] for key in recurring} if all(key in counted for key in recurring) else {}
    missed = [
        work
        for key, before in old_upstream_of.items()
        if newest_job and key > newest_job and key != before
        for work in upstream_successors.past_outcomes(context, key, _MAX_NOTIFICATIONS // len(old_upstream_of))
    ]
    for one in overlap_queue.of_job(context, packed_job):
        overlap_queue.remove(context, packed_job, one.place)
    _transfer_unstarted(context, packed_job, successor, old_upstream_of, missed)
    # The unstarted instances are known not to have run, so only the outcomes after them are checked.
    kept_instances.inherit_ticks(context, successor)
    for work in missed:
        instances.notify(context, successor, work)


def _transfer_unstarted(
    context: ApplyContext,
    packed_job: bytes,
    successor: bytes,
    old_upstream_of: Mapping[bytes, bytes],
    missed: Sequence[Work],
) -> None:
    """Notifies the successor of the outcomes in each unstarted instance.

    `old_upstream_of` maps each recurring upstream of the successor to the job's corresponding upstream. It is empty if
    one of them has no counterpart, and all instances are then recorded as skipped. So are the instances beyond
    _MAX_NOTIFICATIONS outcomes. `missed` has the outcomes of upstreams' successors, which the caller will deliver
    afterwards.
    """

    @cache
    def pending_of(upstream: bytes) -> PendingTicks:
        found = upstream_successors.pending_ticks(context, upstream)
        found.times_ms.update(work.instance for work in missed if keys.pack_id(work.job) == upstream)
        return found

    job_row = job_table.get_all(context.writer, [packed_job])[0]
    limit = _MAX_NOTIFICATIONS // len(old_upstream_of) if old_upstream_of else 0
    for number, (time_ms, instance) in enumerate(unstarted(context, packed_job).items()):
        if number >= limit:
            skipped.record_one(context, packed_job, job_row, execution_pb2.SKIP_REASON_UPDATED, time_ms, is_tick=False)
            continue
        for upstream, before in old_upstream_of.items():
            value = context.writer.get(context.tables.waits, packed_job + keys.pack_id(time_ms) + before)
            outcome = Outcome.unpack(value) if value else None
            if upstream != before and outcome in (None, _SKIPPED, Outcome(Ended.EXCLUDED, 0)):
                # The upstream was replaced, and has no execution for this tick. It counts as skipped, unless it or its
                # successor may still run the tick. In that case the instance waits.
                outcome = None if pending_of(upstream).has(time_ms) else outcome or _SKIPPED
            if outcome:
                job = keys.unpack_id(upstream)
                work = Work(WorkKind.NOTIFY, job, time_ms, outcome.execution, outcome.ended, instance.opened_ms)
                instances.notify(context, successor, work, revived=instance.revived)


def _wait(context: ApplyContext, packed_job: bytes) -> Wait | None:
    value = context.writer.get(context.tables.waits, packed_job)
    return Wait.unpack(value) if value is not None else None
