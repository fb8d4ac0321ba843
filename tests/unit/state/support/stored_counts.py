"""Checks the stored counts behind the metrics against a scan of the jobs and dead letters."""

from collections import Counter

from raftsched.state.machine import Machine
from raftsched.state.memory.profiles import read_profile
from raftsched.state.queries import stored_counts
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.records.stored_count_rows import DEAD_COUNT, PAUSED_COUNT, WATCH_LABEL, WATCH_VALUE


def check_stored_counts(machine: Machine) -> None:
    view = machine.view()
    tables = view.tables
    jobs = {keys.unpack_id(key): rows.JobRow.unpack(row) for key, row in job_table.scan(view)}
    assert stored_counts.by_namespace(view, PAUSED_COUNT) == Counter(
        read_profile(view, keys.pack_small_id(job.profile)).message.namespace
        for job in jobs.values()
        if job.state in rows.PAUSED_STATES
    )
    assert stored_counts.by_namespace(view, DEAD_COUNT) == Counter(
        view.get(tables.interned, keys.interned_text(keys.NAMESPACE, keys.unpack_dead_letter(key)[0])).decode()
        for key, _ in view.cursor(tables.dead_letters)
    )
    assert [job.id for job in stored_counts.watched_jobs(view, overdue_before_ms=0, limit=len(jobs) + 1)] == [
        number
        for number, job in jobs.items()
        if job.labels.get(WATCH_LABEL) == WATCH_VALUE and job.state != rows.JOB_CANCELLED
    ]
