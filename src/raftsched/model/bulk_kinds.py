"""The items that each kind of bulk action takes: executions or jobs."""

from raftsched.v1 import bulk_pb2

# All other kinds take jobs.
ON_EXECUTIONS = (
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS,
)
ENDS_JOBS = (bulk_pb2.BULK_KIND_CANCEL_JOBS, bulk_pb2.BULK_KIND_DELETE_JOBS)


def scan_length(action: bulk_pb2.BulkAction) -> int:
    """The number of ids that the action passes: those up to `newest_id`, and then those of its due jobs."""
    due = action.due_jobs
    return action.newest_id + (due.last_job_id - due.first_job_id + 1 if action.HasField("due_jobs") else 0)


def due_job_rank(action: bulk_pb2.BulkAction, job: int) -> int:
    """The place of a due job, newest first, from `newest_id` + 1 to the action's length. It is its own inverse."""
    return action.newest_id + 1 + action.due_jobs.last_job_id - job
