"""Recognizes a retried create request that is equivalent to the original request, but not identical.

For example, the first request said "in 10 minutes", and the retry sends the `run_at` from the first response. The state
machine compares requests by their hashes (*fingerprints*), so it reports a conflict for the request id. The services
then use these functions to compare the retry with the jobs that were created, and treat a match as success.

Of a removed success, only the handler and a checksum of the payload remain. Any one-off with both repeats it.
"""

from collections.abc import Sequence

from raftsched.api.jobs.difference import job_difference
from raftsched.api.jobs.messages import job_message
from raftsched.inputs import delays
from raftsched.inputs.validate import timestamp_ms
from raftsched.model import limits
from raftsched.state.queries.jobs import WholeJob, get_whole_job
from raftsched.state.results import KeyConflict
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import workflow_size
from raftsched.store.meta import meta_keys
from raftsched.store.records import tombstones
from raftsched.v1 import job_pb2, workflow_pb2

# A job that is due at once gets its time from the node that converts it, and its creation time from the leader.
_USUAL_SKEW_MS = 100
# A delay counts from that node's time too. Within this margin, delays that differ by whole seconds stay distinct.
_DELAY_SKEW_MS = 500


def describes_jobs(
    view: View,
    jobs: Sequence[job_pb2.Job],
    job_ids: Sequence[int],
    *,
    workflow: int = 0,
    has_same_payloads: bool = False,
) -> bool:
    """Whether the stored jobs `job_ids` match the requested jobs, which must be valid.

    `workflow` is their workflow, or 0. For `has_same_payloads`, see KeyConflict.
    """
    if len(jobs) != len(job_ids):
        return False
    # In rows that earlier releases wrote before nodes knew delays, the client has converted them to absolute times, by
    # its own clock and possibly several retries earlier. So the stored times may be off by up to a minute.
    slack_ms = limits.MINUTE_MS if any(map(delays.has_any, jobs)) and _predates_delays(view, job_ids[0]) else 0
    for job, job_id in zip(jobs, job_ids, strict=True):
        record = get_whole_job(view, job_id)
        if record is None:
            if not (has_same_payloads and _is_call_of(job, tombstones.find(view, tombstones.JOB, job_id))):
                return False
        elif record.workflow != workflow or not _describes(job, record, slack_ms):
            return False
    return True


def may_differ_from_removed(view: View, jobs: Sequence[job_pb2.Job], conflict: KeyConflict) -> bool:
    """Whether the first request has a removed success that this request is not known to repeat."""
    found = (tombstones.find(view, tombstones.JOB, job_id) for job_id in conflict.job_ids)
    return any(
        one and not (conflict.has_same_payloads and _is_call_of(job, one)) for job, one in zip(jobs, found, strict=True)
    )


def _is_call_of(job: job_pb2.Job, removed: tombstones.Tombstone | None) -> bool:
    is_plain_one_off = not job.key and job.WhichOneof("schedule") not in ("cron", "interval")
    return is_plain_one_off and removed is not None and removed.handler == job.handler


def describes_workflow(view: View, nodes: Sequence[workflow_pb2.WorkflowNode], job_ids: Sequence[int]) -> bool:
    """Like `describes_jobs`, but also compares the names and dependencies of the workflow's steps."""
    workflow = job_ids[0]
    if workflow_size(view, workflow) != len(nodes):
        return False
    id_of = {node.name: job_id for node, job_id in zip(nodes, job_ids, strict=True)}
    jobs = []
    for position, node in enumerate(nodes):
        if view.get(view.tables.workflows, keys.workflow_node(workflow, position)) != node.name.encode():
            return False
        job = job_pb2.Job()
        job.CopyFrom(node.job)
        if node.depends_on:
            job.dependencies.job_ids.extend(id_of[name] for name in node.depends_on)
            job.dependencies.rule = node.rule
        jobs.append(job)
    return describes_jobs(view, jobs, job_ids, workflow=workflow)


def _predates_delays(view: View, job_id: int) -> bool:
    last_id = int.from_bytes(view.get(view.tables.meta, meta_keys.META_LAST_JOB_BEFORE_DELAYS) or b"")
    return job_id <= last_id


def _describes(job: job_pb2.Job, record: WholeJob, slack_ms: int) -> bool:
    if job.key or record.key:
        # A job with a key does not show what one create asked for, so only an identical request counts as a retry.
        return False
    stored = job_message(record)
    asked_ms = delays.counted_from_ms(job, stored)
    is_past_start = record.row.last_execution or not job.start_delay.ToMilliseconds()
    if slack_ms and stored.HasField("interval") and is_past_start and not job.HasField("end_delay"):
        # An interval's start is not stored, so `asked_ms`, the time of the first request, was inferred from the job's
        # next tick. That tick advances as the job runs. Go back by whole intervals to the time nearest the job's
        # creation.
        every_ms = stored.interval.every.ToMilliseconds()
        asked_ms -= round((asked_ms - record.row.created_ms) / every_ms) * every_ms
    if abs(asked_ms - record.row.created_ms) > max(slack_ms, _DELAY_SKEW_MS):
        return False
    timed = delays.with_times(job, asked_ms)
    if job_difference(stored, timed):
        return False
    if timed.HasField("run_at"):
        run_at_ms = timestamp_ms(timed.run_at, "run_at")
        # A requested `run_at` in the past was stored as the job's creation time, so any earlier time matches too. The
        # hashes of two such requests differ if only one spells out the default retry policy.
        was_due = slack_ms > 0 or record.row.scheduled_for_ms <= record.row.created_ms + _USUAL_SKEW_MS
        return run_at_ms == record.row.scheduled_for_ms or (was_due and run_at_ms <= record.row.created_ms)
    if timed.interval.HasField("start"):
        return _may_be_first_tick(timestamp_ms(timed.interval.start, "start"), record)
    return True


def _may_be_first_tick(start_ms: int, record: WholeJob) -> bool:
    """Whether `start_ms` can be the interval job's first tick, which the first response returned as `next_run_time`.

    The start itself is not stored.
    """
    assert record.schedule is not None
    job_row = record.row
    if not job_row.last_execution:
        return start_ms == job_row.scheduled_for_ms
    is_tick = (job_row.scheduled_for_ms - start_ms) % record.schedule.every_ms == 0
    return is_tick and job_row.created_ms <= start_ms <= job_row.scheduled_for_ms
