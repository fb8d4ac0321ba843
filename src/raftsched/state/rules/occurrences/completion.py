"""Completes a recurring job when its schedule has run out or it has reached `max_runs`.

A new job may then take its name.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.occurrences import catch_up
from raftsched.store import rows
from raftsched.store.jobs import job_table
from raftsched.v1 import event_pb2


def complete(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Completes the job, and returns its new row. The job must be neither in the due index nor awaiting ticks."""
    context.ticks.use(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]), -1)
    catch_up.caught_up(context, packed_job, job_row)
    job_row = rows.changed_job(job_row, state=rows.JOB_COMPLETED)
    job_table.put(context.writer, packed_job, job_row)
    context.feed.job(event_pb2.EVENT_TYPE_JOB_COMPLETED, packed_job, job_row)
    return job_row
