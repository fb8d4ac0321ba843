"""Looks up the job that a command refers to by id."""

from raftsched.model.errors import JobNotFound
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs import job_table


def find(context: ApplyContext, job: int) -> tuple[bytes, bytes]:
    """Returns the job's key and row. Raises JobNotFound."""
    job_key = keys.pack_id(job)
    job_row = job_table.get(context.writer, job_key)
    if job_row is None:
        raise JobNotFound(f"There is no job {job}.", job=str(job))
    return job_key, job_row
