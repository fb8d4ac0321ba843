"""Recognizes a *dormant* job: a task's schedule that the cluster has paused, because no running worker has it.

The pause's note is the mark, and so also explains the pause wherever that is shown. A pause by hand replaces the note.
state/queries/task_schedules.py decides when a job becomes dormant, and when it wakes.
"""

from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import Reader
from raftsched.store.jobs import job_table

# Stored, so it must not change.
NOTE = "no running worker has this schedule; it resumes when one returns"


def is_dormant(reader: Reader, job: int) -> bool:
    pause = reader.get(reader.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_PAUSE))
    if pause is None or pause[rows.PAUSE.size :] != NOTE.encode():
        return False
    job_row = job_table.get(reader, keys.pack_id(job))
    return job_row is not None and job_row[rows.JOB_STATE] == rows.JOB_PAUSED


def deferred_runs(reader: Reader, packed_job: bytes) -> list[bytes]:
    """Returns the keys of the executions that were deferred; see state/rules/occurrences/dormant_runs.py."""
    return id_columns.split_ids(
        reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_DORMANT_RUNS)) or b""
    )
