"""Looks up the job that a command refers to by id."""

from raftsched.model.errors import JobNotFound
from raftsched.state.context import ApplyContext
from raftsched.store import keys


def find(context: ApplyContext, job: int) -> tuple[bytes, bytes]:
    """Returns the job's key and row. Raises JobNotFound."""
    job_key = keys.pack_id(job)
    job_row = context.writer.get(context.tables.jobs, job_key)
    if job_row is None:
        raise JobNotFound(f"There is no job {job}.", job=str(job))
    return job_key, job_row
