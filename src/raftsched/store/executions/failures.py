"""Reads an execution's error, and derives its failure group, by which similar errors are listed together."""

from raftsched.model.failure_groups import FailureGroup, group_of
from raftsched.store import rows
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.v1 import execution_pb2

_FAILED = (execution_pb2.ATTEMPT_OUTCOME_FAILED, execution_pb2.ATTEMPT_OUTCOME_TIMED_OUT)


def error_of(execution_row: bytes) -> str:
    return execution_row[rows.EXECUTION_ERROR].decode(errors="replace")


def failure_of(view: View, execution: int, execution_row: bytes) -> FailureGroup | None:
    """Returns the class and group of the execution's last error; None if it has never failed."""
    error = error_of(execution_row)
    if not error and not any(execution_row[rows.EXECUTION_FAILURES]):
        return None
    for attempt in shared_attempts.newest_first(view, execution):
        # The error's class is stored only with the attempt. The execution's error may be the attempt's error prefixed
        # with the cluster's reason for giving up, or that reason alone, so the attempt's error is searched for within
        # it.
        if attempt.outcome in _FAILED and (start := error.find(attempt.error)) >= 0:
            return group_of(attempt.error_class, error[start:])
    return group_of("", error)
