"""Follows handovers to the jobs that wait as their retries.

A *handover* is a failed execution whose worker has sent the retry as another job, as Celery does. It is FAILED until
that retry is due, and CANCELLED afterwards (state/rules/executions/failures.py). Nothing that an operator does to it
affects the retry. Its progress message names the retry's job (model/celery_tasks.py).
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftsched.model import celery_tasks
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import last_progress
from raftsched.state.queries.jobs import derived_state, get_profile, last_execution_row
from raftsched.state.queries.key_values import changed_keys
from raftsched.state.queries.search.matchers import DECODE_COST
from raftsched.state.queries.search.progress import Found
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.dedup_rows import Name
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.v1 import job_pb2

# Handovers that earlier releases wrote name no retry. The search for those stops after this much work, in roughly
# microseconds.
MAX_SEARCH_WORK = 60_000
_WAITING = (job_pb2.JOB_STATE_SCHEDULED, job_pb2.JOB_STATE_ACTIVE)


class Retries(NamedTuple):
    """`waiting` maps each unfinished retry's job to the handover before it.

    If `is_partial`, the retry of a handover may be missing. `work` is in roughly microseconds.
    """

    waiting: dict[int, Found]
    is_partial: bool
    work: int


def is_handover(execution_row: bytes) -> bool:
    return bool(execution_row[rows.EXECUTION_CAUSE] & rows.HANDED_OVER)


def retry_job_of(view: View, execution: int) -> int:
    """Returns the job that a handover names as its retry. It is 0 for a requeue, and if it names none."""
    progress = last_progress(view, execution)
    return celery_tasks.retry_job_in(progress.message) if progress else 0


def waiting_retries(view: View, handovers: Sequence[Found]) -> Retries:
    """Finds the retries of these handovers that have not ended, and are neither paused nor revoked."""
    named: dict[int, Found] = {}
    unnamed = []
    for handover in handovers:
        execution, execution_row = handover
        if job := retry_job_of(view, execution):
            named[job] = handover
        elif execution_row[rows.EXECUTION_STATUS] == ExecutionState.FAILED:
            unnamed.append(handover)
    searched = _search_by_task_id(view, unnamed)
    found = (searched.waiting | named).items()
    return searched._replace(waiting={job: handover for job, handover in found if _waits(view, job, handover[1])})


def created_ms_of_tasks(view: View, executions: Sequence[Found]) -> list[int]:
    """Returns when the jobs of these executions were created, for those of Celery's tasks. Any may be a retry."""
    job_rows = (job_table.get(view, execution_row[rows.EXECUTION_JOB]) for _, execution_row in executions)
    return [rows.number_at(row, rows.JOB_CREATED_MS) for row in job_rows if row is not None and _task_id(row)]


def _search_by_task_id(view: View, handovers: Sequence[Found]) -> Retries:
    """Finds the newest job with each handover's task id. The caller checks whether that job still waits."""
    # Each task's newest handover, by task id and namespace.
    wanted: dict[str, dict[str, Found]] = {}
    for handover in sorted(handovers):
        job_row = job_table.get(view, handover[1][rows.EXECUTION_JOB])
        if job_row is not None and (task_id := _task_id(job_row)):
            wanted.setdefault(task_id, {})[_namespace(view, job_row[rows.JOB_PROFILE])] = handover
    found: dict[int, Found] = {}
    missing, work = sum(map(len, wanted.values())), 0
    for packed_job, job_row in job_table.scan_beyond(view, keys.pack_id(keys.MAX_ID), backwards=True):
        if not missing or work >= MAX_SEARCH_WORK:
            break
        work += DECODE_COST
        by_namespace = wanted.get(_task_id(job_row))
        if by_namespace and (earlier := by_namespace.pop(_namespace(view, job_row[rows.JOB_PROFILE]), None)):
            found[keys.unpack_id(packed_job)] = earlier
            missing -= 1
    return Retries(found, missing > 0, work)


def _waits(view: View, job: int, handover_row: bytes) -> bool:
    job_row = job_table.get(view, keys.pack_id(job))
    if job_row is None or job <= rows.number_at(handover_row, rows.EXECUTION_JOB):
        return False
    last_row = last_execution_row(view, job_row)
    if derived_state(view, job_row, last_row) not in _WAITING or (last_row and not _is_first_run(view, last_row)):
        return False
    namespace = _namespace(view, job_row[rows.JOB_PROFILE])
    is_own = namespace == _namespace(view, handover_row[rows.EXECUTION_PROFILE])
    return is_own and not _is_revoked(view, namespace, job_row)


def _is_first_run(view: View, execution_row: bytes) -> bool:
    """False if the job has been retried in turn, or has ended before, as for a replay. A requeue continues the run."""
    previous = ExecutionReader(view).get(execution_row[rows.EXECUTION_PREVIOUS])
    return not is_handover(execution_row) and (previous is None or is_handover(previous))


def _is_revoked(view: View, namespace: str, job_row: bytes) -> bool:
    """A revoked job keeps waiting, until the worker that leases it applies the same rule (celery/revokes.py)."""
    if not (task_id := _task_id(job_row)):
        return False
    revokes = changed_keys(view, {Name(namespace, celery_tasks.revoke_key(task_id)): 0}).response.values
    sent_s = rows.number_at(job_row, rows.JOB_CREATED_MS) // 1000
    return any(
        one.value.isdigit() and sent_s <= float(one.value) + celery_tasks.DEFAULT_REVOKE_MEMORY_S for one in revokes
    )


def _task_id(job_row: bytes) -> str:
    return rows.JobRow.unpack(job_row).labels.get(celery_tasks.ID_LABEL, "")


def _namespace(view: View, profile: bytes) -> str:
    return get_profile(view, profile).namespace
