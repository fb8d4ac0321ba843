"""Finds the jobs whose runs the overlap policy REPLACE keeps cancelling, so that none finishes."""

from collections.abc import Iterable, Iterator

from raftsched.state.queries.jobs import get_profile
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.store.jobs.standing_rows import Standing
from raftsched.v1.job_pb2 import OVERLAP_POLICY_REPLACE

# A job is failing after _FEWEST replaced runs in a row. If none of them had started, it takes _FEWEST_UNSTARTED.
_FEWEST = 2
_FEWEST_UNSTARTED = 10


def busy_jobs(view: View) -> Iterator[int]:
    """Yields the jobs in the table `unfinished`. A job whose runs keep being replaced is always among them."""
    cursor, job = view.cursor(view.tables.unfinished), 0
    while cursor.set_range(keys.pack_id(job + 1)):
        yield (job := keys.unpack_id(cursor.key()[: keys.ID_BYTES]))


def replacing_jobs(view: View, jobs: Iterable[int]) -> Iterator[tuple[int, bytes]]:
    """Yields those of the jobs that recur with the policy REPLACE, each with its row."""
    for job in jobs:
        job_row = job_table.get(view, packed_job := keys.pack_id(job))
        replaces = job_row and get_profile(view, job_row[rows.JOB_PROFILE]).overlap == OVERLAP_POLICY_REPLACE
        if job_row and replaces and is_recurring(view, packed_job, job_row):
            yield job, job_row


def keeps_being_replaced(standing: Standing) -> bool:
    return standing.replaced >= (_FEWEST if standing.has_replaced_started else _FEWEST_UNSTARTED)
