"""Reads an execution's last error, with its class and the worker on which it occurred."""

from collections.abc import Iterable
from typing import NamedTuple

from raftsched.model.transitions import IN_FLIGHT
from raftsched.store import rows
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.attempt_rows import AttemptRow
from raftsched.v1 import execution_pb2

_FAILED = (execution_pb2.ATTEMPT_OUTCOME_FAILED, execution_pb2.ATTEMPT_OUTCOME_TIMED_OUT)


class Failure(NamedTuple):
    """The class and the worker are empty if they are unknown."""

    error_class: str
    error: str
    worker: str


def error_of(execution_row: bytes) -> str:
    return execution_row[rows.EXECUTION_ERROR].decode(errors="replace")


def has_failing_step(execution_row: bytes) -> bool:
    """Whether the execution is leased, and one of its steps is being retried."""
    is_flagged = execution_row[rows.EXECUTION_CAUSE] & rows.FAILING_STEP
    return bool(is_flagged) and execution_row[rows.EXECUTION_STATUS] in IN_FLIGHT


def failure_of(view: View, execution: int, execution_row: bytes) -> Failure | None:
    """Returns the execution's last failure; None if it has never failed."""
    return failure_among(shared_attempts.newest_first(view, execution), execution_row)


def failure_among(attempts: Iterable[AttemptRow], execution_row: bytes) -> Failure | None:
    """Like `failure_of`, given the execution's attempts, newest first."""
    error, last_worker = error_of(execution_row), ""
    if not error and not any(execution_row[rows.EXECUTION_FAILURES]):
        return None
    for attempt in attempts:
        # The error's class is stored only with the attempt. The execution's error may be the attempt's error prefixed
        # with the cluster's reason for giving up, or that reason alone, so the attempt's error is searched for within
        # it.
        if attempt.outcome in _FAILED and (start := error.find(attempt.error)) >= 0:
            return Failure(attempt.error_class, error[start:], attempt.worker)
        last_worker = last_worker or attempt.worker
    if has_failing_step(execution_row):
        # The step pauses in place, so no attempt has its error. children/tries.py has put the class in front of it.
        return Failure(error.partition(": ")[0], error, "")
    return Failure("", error, last_worker)
