"""Looks up the job that a command refers to by id."""

from raftsched.model.errors import JobNotFound
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs import job_table


def find(context: ApplyContext, job: int) -> tuple[bytes, bytes]:
    """Returns the job's packed id and row. Raises JobNotFound."""
    packed_job = keys.pack_id(job)
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        raise JobNotFound(f"There is no job {job}.", job=str(job))
    return packed_job, job_row
