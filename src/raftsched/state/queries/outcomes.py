"""Reads whether a job or an execution has ended, for the API call WaitForResults."""

from typing import cast

from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import get_profile, job_record
from raftsched.state.queries.pending_replays import awaits_replay
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import REMOVED_RESULT, ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.records import tombstones
from raftsched.v1 import execution_pb2

_ENDS = (None, ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


class OutcomeReader:
    """Reads from one view. A job or an execution that does not exist counts as ended."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._executions = ExecutionReader(view)
        # Whether one of the jobs read so far waits for an upstream's replay. If that fails, the job has no event.
        self.saw_replay = False

    def newest_execution(self, job: int) -> int | None:
        """Returns the job's newest execution, 0 if the first is yet to come, and None if it will never have one."""
        if (job_row := job_table.get(self._view, keys.pack_id(job))) is None:
            return None
        if execution := keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION]):
            return execution
        state = job_row[rows.JOB_STATE]
        if state == rows.JOB_UPSTREAM_FAILED and awaits_replay(self._view, job_record(self._view, job, job_row)):
            self.saw_replay = True
            return 0
        return None if state in (rows.JOB_CANCELLED, rows.JOB_COMPLETED, rows.JOB_UPSTREAM_FAILED) else 0

    def has_ended(self, execution: int) -> bool:
        return self._executions.status(execution) in _ENDS

    def outcome(self, job: int, execution: int) -> execution_pb2.AwaitedResult:
        """Describes an execution or, if that is 0, a job that will never have one."""
        status = self._executions.status(execution) if execution else None
        stored = self._executions.result(keys.pack_id(execution)) if status == ExecutionState.SUCCEEDED else b""
        subject = (tombstones.EXECUTION, execution) if execution else (tombstones.JOB, job)
        if status is None and (tombstone := tombstones.find(self._view, *subject)):
            status, stored = ExecutionState.SUCCEEDED, REMOVED_RESULT if tombstone.had_result else b""
        if stored == REMOVED_RESULT:
            # With `succeeded`, an SDK would take the empty result for the handler's.
            return execution_pb2.AwaitedResult(
                job_id=job, execution_id=execution, ended=True, result_removed=True, handler=self._handler(job)
            )
        return execution_pb2.AwaitedResult(
            job_id=job,
            execution_id=execution,
            ended=status in _ENDS,
            succeeded=status == ExecutionState.SUCCEEDED,
            result=stored[1:],
            encoding=cast("execution_pb2.ResultEncoding", int.from_bytes(stored[:1])),
            handler=self._handler(job),
        )

    def _handler(self, job: int) -> str:
        job_row = job_table.get(self._view, keys.pack_id(job)) if job else None
        return get_profile(self._view, job_row[rows.JOB_PROFILE]).handler if job_row else ""
