"""Keeps eviction from removing the steps of a one-off workflow before its caller could read the outcome.

A run's state is derived from its steps, so a workflow that has lost one would end as NO_RECORD although it succeeded.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies.workflows import workflow_of
from raftsched.state.rules.retention.ages import end_ms, is_closed
from raftsched.store import keys, rows
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs import job_table

# Once this many steps are read, further workflows count as open. Evict revisits their steps later.
_MAX_STEPS = 5_000


class OpenWorkflows:
    """A workflow is *open* while it has all its steps, and one of them had not ended by `old_until_ms`.

    An unresolved dead letter has not ended, because its replay reopens the run.
    """

    def __init__(self, context: ApplyContext, old_until_ms: int) -> None:
        self._context, self._old_until_ms = context, old_until_ms
        self._applies = context.writer.has_rows(context.tables.workflows)
        self._steps_left = _MAX_STEPS
        self._known = {0: False}

    def need(self, packed_job: bytes) -> bool:
        workflow = workflow_of(self._context, packed_job) if self._applies else 0
        if workflow not in self._known:
            self._known[workflow] = self._is_open(workflow)
        return self._known[workflow]

    def _is_open(self, workflow: int) -> bool:
        (value,) = self._context.writer.get_all(self._context.tables.workflows, [keys.pack_id(workflow)])
        size, left = rows.WORKFLOW.unpack(value)
        # The later steps usually end last.
        steps = reversed(range(workflow, workflow + size))
        return left == size and (self._steps_left <= 0 or not all(map(self._has_ended, steps)))

    def _has_ended(self, job: int) -> bool:
        self._steps_left -= 1
        job_row = job_table.get(self._context.writer, keys.pack_id(job))
        if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED:
            return True
        if not is_closed(job_row):
            return False
        execution_key = job_row[rows.JOB_LAST_EXECUTION]
        execution_row = self._context.executions.get(execution_key)
        return execution_row is None or (
            is_finished(execution_row) and end_ms(self._context, execution_key, execution_row) <= self._old_until_ms
        )
