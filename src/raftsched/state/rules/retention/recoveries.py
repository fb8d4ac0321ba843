"""Keeps eviction from removing a success that shows a job to have recovered.

Failures and records of skipped runs outlast the successes around them. Alerts, `why` and workflow runs would take such
a record for the last word, if they no longer found the success that followed it.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.memory import job_history
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_back
from raftsched.v1 import execution_pb2

# The executions that one cursor's slice reads to find latest successes, over all jobs.
_MAX_ROWS = 10_000


class Recoveries:
    """Spares a replay, a backfill of a skipped tick, and the latest other success of each job."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        self._rows_left = _MAX_ROWS
        # By job; 0 if the job has no such success within reach.
        self._latest_successes: dict[int, int] = {}

    @property
    def is_spent(self) -> bool:
        """Whether the slice should end before it examines another execution."""
        return self._rows_left <= 0

    def need(self, execution_key: bytes, execution_row: bytes, job_row: bytes) -> bool:
        """Whether this success must stay. It must not be its job's newest execution."""
        cause, packed_job = rows.cause_of(execution_row), execution_row[rows.EXECUTION_JOB]
        if cause == execution_pb2.EXECUTION_CAUSE_REPLAY:
            return True
        if cause == execution_pb2.EXECUTION_CAUSE_BACKFILL and self._was_skipped(execution_row):
            return True
        if (job := keys.unpack_id(packed_job)) not in self._latest_successes:
            self._latest_successes[job] = self._find_latest_success(packed_job, job_row)
        return self._latest_successes[job] == keys.unpack_id(execution_key)

    def note_newest_succeeded(self, job: int, newest: int) -> None:
        """Takes the place of `need` if the caller has seen that the job's newest execution is a fresh success."""
        if job not in self._latest_successes:
            self._latest_successes[job] = newest
            self._rows_left -= 1

    def _was_skipped(self, execution_row: bytes) -> bool:
        packed_job, tick = execution_row[rows.EXECUTION_JOB], execution_row[rows.EXECUTION_SCHEDULED_FOR]
        cursor = self._context.writer.cursor(self._context.tables.skipped)
        if not seek_back(cursor, packed_job + tick) or not cursor.key().startswith(packed_job):
            return False
        return rows.SkippedRow.unpack(cursor.value()).last_scheduled_for_ms >= keys.unpack_id(tick)

    def _find_latest_success(self, packed_job: bytes, job_row: bytes) -> int:
        newest = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
        history = job_history.newest_first(self._context.writer, packed_job, newest, job_history.MAX_EXAMINED)
        for number, execution in history:
            self._rows_left -= 1
            if job_history.is_fresh_success(execution):
                return number
        return 0
