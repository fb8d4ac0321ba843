"""Finds the jobs whose runs the overlap policy REPLACE keeps cancelling, so that none finishes.

An execution's row does not say why it was cancelled. But a replaced run that was RUNNING ends in the millisecond in
which the next one fires, and a person's cancel of such a run sets a flag or ends it at another time. A run that was
only waiting keeps no trace of either.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from raftsched.model.transitions import TERMINAL
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.search.progress import Found
from raftsched.state.queries.unsuccessful_runs import is_cancelled, is_repeat
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring
from raftsched.v1.job_pb2 import OVERLAP_POLICY_REPLACE

# A job is failing after _FEWEST replaced runs in a row. If none of them had started, it takes _FEWEST_UNSTARTED.
_FEWEST = 2
_FEWEST_UNSTARTED = 10
# The most executions of one job that are read.
MAX_LINKS = 30


def busy_jobs(view: View) -> Iterator[int]:
    """Yields the jobs in the table `unfinished`. A job whose runs keep being replaced is always among them."""
    cursor, job = view.cursor(view.tables.unfinished), 0
    while cursor.set_range(keys.pack_id(job + 1)):
        yield (job := keys.unpack_id(cursor.key()[: keys.ID_BYTES]))


def replacing_jobs(view: View, jobs: Iterable[int]) -> Iterator[tuple[int, int]]:
    """Yields those of the jobs that recur with the policy REPLACE, each with its newest execution."""
    for job in jobs:
        job_row = job_table.get(view, packed_job := keys.pack_id(job))
        if job_row and _replaces(view, job_row[rows.JOB_PROFILE]) and is_recurring(view, packed_job, job_row):
            yield job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION)


def replaced_runs(view: View, job: int, newest: int) -> list[Found]:
    """Returns the job's latest replaced runs, newest first, if they make it a failing job. Otherwise returns none."""
    links = islice(chain(view, job, newest), MAX_LINKS)
    replaced: list[Found] = []
    next_fired = b""
    for execution, execution_row, _ in links:
        if execution_row is None:
            break
        if not is_cancelled(execution_row):
            if execution_row[rows.EXECUTION_STATUS] in TERMINAL and not is_repeat(execution_row):
                break
        elif next_fired and _may_be_replaced(view, execution_row, next_fired):
            replaced.append((execution, execution_row))
        next_fired = execution_row[rows.EXECUTION_FIRED_MS]
    has_started = any(any(execution_row[rows.EXECUTION_ATTEMPT]) for _, execution_row in replaced)
    return replaced if len(replaced) >= (_FEWEST if has_started else _FEWEST_UNSTARTED) else []


def _may_be_replaced(view: View, execution_row: bytes, next_fired: bytes) -> bool:
    """Takes a cancelled execution, and the packed time at which the job's next execution fired."""
    if execution_row[rows.EXECUTION_CAUSE] & (rows.CANCEL_REQUESTED | rows.HANDED_OVER):
        return False
    ended = execution_row[rows.EXECUTION_ENDED_MS]
    # A run that waited for a retry or in a sleep has the end of its last attempt, and a tail.
    has_waited = not any(ended) or len(execution_row) > rows.EXECUTION_BYTES
    return (has_waited or ended == next_fired) and _replaces(view, execution_row[rows.EXECUTION_PROFILE])


def _replaces(view: View, profile: bytes) -> bool:
    return get_profile(view, profile).overlap == OVERLAP_POLICY_REPLACE
