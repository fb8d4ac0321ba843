"""Removes executions from their jobs' histories, in an order that keeps those searchable. From level 4 on.

A job's executions form a linked list from newest to oldest. A search for unfinished executions follows that list up to
the first missing one, so an execution may go only if all older ones are terminal. It is enough to look at the
*predecessor*, the job's next older execution. The predecessor must be gone, or be flagged as STEPPED_OVER: it has
passed this test itself, but is still needed, for example as a dead letter.
"""

from collections.abc import Iterable
from functools import cache

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.executions.gaps import Gaps
from raftsched.state.rules.retention.ages import is_closed
from raftsched.state.rules.retention.removal import remove_closed_jobs, remove_executions
from raftsched.store import arrays, keys, rows
from raftsched.store.executions.table import EMPTY_RESULTS
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.records import tombstones
from raftsched.store.records.expiry_rows import WAITER_KEY, Awaited, Check

_SUCCEEDED = int(ExecutionState.SUCCEEDED)


class OrderedRemoval:
    """Collects executions of the jobs of `execution_rows`, in ascending order of id, and removes them as one batch."""

    def __init__(self, context: ApplyContext, execution_rows: Iterable[bytes]) -> None:
        self._context = context
        packed_jobs = dict.fromkeys([row[rows.EXECUTION_JOB] for row in execution_rows])
        self.job_ids = [*map(keys.unpack_id, packed_jobs)]
        # The jobs' rows. If one is missing, the job was deleted, and delete.py removes its history.
        self.jobs = dict(job_table.get_many(context.writer, packed_jobs))
        # The jobs that had OLDER waiters, and those that had STEPPED_OVER flags, at the start. Only for these jobs does
        # removing an execution have to clean up such rows. The caller wakes the waiters.
        self.jobs_with_waiters = expiry.awaited_jobs(context, Awaited.OLDER, self.job_ids)
        self._jobs_with_flags = expiry.awaited_jobs(context, Awaited.STEPPED_OVER, self.job_ids)
        self._gaps = Gaps(context)
        self._gone: dict[bytes, bytes] = {}

    def is_gone(self, execution_key: bytes) -> bool:
        return execution_key in self._gone or self._context.executions.get(execution_key) is None

    def is_stepped_over(self, job: int, execution_key: bytes) -> bool:
        return self._context.writer.get(self._context.tables.expiry, _flag(job, execution_key)) is not None

    def is_blocked(self, job: int, execution_row: bytes) -> bool:
        """Whether the execution must stay because of its predecessor."""
        previous = execution_row[rows.EXECUTION_PREVIOUS]
        return previous != keys.NO_EXECUTION and not self.is_gone(previous) and not self.is_stepped_over(job, previous)

    def survivor_before(self, execution_row: bytes) -> bytes:
        """See `Gaps.survivor_before`."""
        is_first = execution_row[rows.EXECUTION_PREVIOUS] == keys.NO_EXECUTION
        return keys.NO_EXECUTION if is_first else self._gaps.survivor_before(execution_row)

    def step_over(self, job: int, execution_key: bytes) -> None:
        """Flags a terminal execution that is not blocked, but stays."""
        self._context.writer.put(self._context.tables.expiry, _flag(job, execution_key), b"")

    def remove(self, job: int, execution_key: bytes, execution_row: bytes) -> None:
        self._gone[execution_key] = execution_row
        self._gaps.remove(execution_key, execution_row)
        if job in self._jobs_with_flags:
            self._context.writer.delete(self._context.tables.expiry, _flag(job, execution_key))

    def finish(self) -> int:
        """Deletes the collected executions, and the jobs that go with them. Returns the number of executions."""
        context, gone = self._context, self._gone
        if not gone:
            return 0
        self._gaps.write()
        if context.level >= levels.TOMBSTONES:
            self._leave_tombstones()
        remove_executions(context, list(gone), list(gone.values()), sweeps=False)
        closed, to_check = {}, set()
        for execution_key, execution_row in gone.items():
            job_row = self.jobs[packed_job := execution_row[rows.EXECUTION_JOB]]
            if takes_job(execution_key, job_row):
                if job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME and schedule_records.get(context.writer, packed_job):
                    # A named schedule with a single date stays until it is removed, or saving it would run it again.
                    job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=rows.JOB_COMPLETED))
                else:
                    closed[packed_job] = job_row
            elif job_row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED:
                to_check.add(keys.unpack_id(packed_job))
        remove_closed_jobs(context, closed, gone, sweeps=False)
        expiry.check_now(context, Check.JOBS, sorted(to_check))
        return len(gone)

    def _leave_tombstones(self) -> None:
        context = self._context

        @cache
        def texts(profile: bytes, had_result: bool) -> tuple[bytes, bytes]:
            message = context.catalog.profile(profile).message
            of_job = tombstones.Tombstone(message.namespace, message.handler, had_result)
            return of_job._replace(handler="").pack(), of_job.pack()

        successes = [key for key, row in self._gone.items() if row[rows.EXECUTION_STATUS] == _SUCCEEDED]
        if not successes:
            return
        ids = arrays.unpack(b"".join(successes))
        results, executions, jobs = context.executions.results_or_references(ids), {}, {}
        for execution, execution_key in zip(ids.tolist(), successes, strict=True):
            job_row = self.jobs[packed_job := self._gone[execution_key][rows.EXECUTION_JOB]]
            executions[execution], text = texts(job_row[rows.JOB_PROFILE], results[execution] not in EMPTY_RESULTS)
            if job_row[rows.JOB_STATE] == rows.JOB_FIRED and job_row[rows.JOB_LAST_EXECUTION] == execution_key:
                jobs[keys.unpack_id(packed_job)] = text
        tombstones.put(context.writer, tombstones.EXECUTION, executions, context.now_ms)
        tombstones.put(context.writer, tombstones.JOB, jobs, context.now_ms)


def takes_job(execution_key: bytes, job_row: bytes) -> bool:
    """Whether the job is removed together with this execution."""
    return job_row[rows.JOB_LAST_EXECUTION] == execution_key and is_closed(job_row)


def _flag(job: int, execution_key: bytes) -> bytes:
    execution = keys.unpack_id(execution_key)
    return WAITER_KEY.pack(Awaited.STEPPED_OVER, job, execution, execution)
