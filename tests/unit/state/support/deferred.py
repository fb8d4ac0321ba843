"""Checks the invariants of state/rules/occurrences/deferral.py."""

from collections.abc import Callable, Mapping

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.machine import Machine
from raftsched.store import keys, rows
from raftsched.store.executions import deferred_rows, orphan_rows
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.jobs import job_table, key_holders, predecessors
from raftsched.store.meta.meta_keys import META_DEFERRING


def check_deferred(
    machine: Machine, table: Callable[[str], list[tuple[bytes, bytes]]], executions: Mapping[int, rows.ExecutionRow]
) -> set[int]:
    """Asserts that nothing waits without a cause, and returns the executions that overlap policies defer."""
    context, view = machine._context, machine.view()
    listed = [key for key, _ in table("unfinished") if key[keys.ID_BYTES :] >= deferred_rows.OCCURRENCE]
    deferred = {keys.unpack_id(key[-keys.ID_BYTES :]) for key in listed}
    waiting = {key[: keys.ID_BYTES] for key in listed}
    attempts = {one.attempt for one in key_holders.handlers(view)}
    links = {key for key, _ in table("key_holders") if key.startswith((key_holders.BY_JOB, key_holders.JOBS))}
    stopping = [(job, attempt) for attempt in attempts for job in key_holders.jobs_of(view, attempt)]
    assert links == {key for one in stopping for key in key_holders.job_rows(*one)}
    flagged = {key.removeprefix(META_DEFERRING) for key, _ in table("meta") if key.startswith(META_DEFERRING)}
    assert context.deferring == flagged == waiting | {job for job, _ in stopping}
    assert not context.to_admit
    for number, row in executions.items():
        if row.status == ExecutionState.FAILED and row.changed_ms == NEVER_MS:
            assert keys.pack_id(number) + keys.pack_id(row.token) in attempts

    def is_full(packed_job: bytes, job_row: bytes) -> bool:
        jobs = {packed_job, *predecessors.predecessors_of(view, packed_job)}
        taken = {one for one, row in executions.items() if row.status not in TERMINAL and keys.pack_id(row.job) in jobs}
        taken |= {keys.unpack_id(attempt[: keys.ID_BYTES]) for job, attempt in stopping if job in jobs}
        taken |= {run for job in jobs for run in orphan_rows.runs(view, job)}
        return len(taken - deferred) >= max(1, context.catalog.profile(job_row[rows.JOB_PROFILE]).places(job_row))

    for packed_job, _ in job_table.get_many(view, sorted(waiting)):
        assert packed_job in context.tracked
        jobs = [packed_job, *predecessors.successors_of(view, packed_job)]
        assert any(is_full(*job) for job in job_table.get_many(view, jobs))
    return deferred
