"""Classifies the kinds of bulk action, and numbers the items that an action scans.

A bulk action applies one operation to every job or execution that matches a filter. It scans the ids from 1 to its
`newest_id`, the newest job or execution that it may change. An action that cancels executions then also scans its *due
jobs*: a range of ids of jobs that were due but had not fired, and so had no execution to cancel.
"""

from raftsched.v1 import bulk_pb2

# The kinds that operate on executions. All other kinds operate on jobs.
ON_EXECUTIONS = (
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS,
)
ENDS_JOBS = (bulk_pb2.BULK_KIND_CANCEL_JOBS, bulk_pb2.BULK_KIND_DELETE_JOBS)
# In a requested action's filter, this takes the place of a namespace.
ALL_NAMESPACES = "*"


def scan_length(action: bulk_pb2.BulkAction) -> int:
    """Returns the number of positions that the action scans: the ids up to `newest_id`, then those of its due jobs."""
    due = action.due_jobs
    return action.newest_id + (due.last_job_id - due.first_job_id + 1 if action.HasField("due_jobs") else 0)


def due_job_rank(action: bulk_pb2.BulkAction, job: int) -> int:
    """Returns the scan position of a due job. The newest due job comes first, at `newest_id` + 1.

    The function is its own inverse: given a position, it returns the job's id.
    """
    return action.newest_id + 1 + action.due_jobs.last_job_id - job
