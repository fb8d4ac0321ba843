"""The entries of a job's short history."""

from datetime import datetime
from enum import StrEnum

from raftsched.client.messages.fields import enum_value, optional_time, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import job_pb2


class RunOutcome(StrEnum):
    """The values of ExecutionState, and SKIPPED."""

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    LEASED = "LEASED"
    RUNNING = "RUNNING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    SNOOZED = "SNOOZED"
    SKIPPED = "SKIPPED"


@frozen(kw_only=True)
class Run:
    """An execution in brief, or occurrences that were skipped."""

    scheduled_for: datetime
    outcome: RunOutcome
    # None when SKIPPED.
    execution_id: int | None
    attempt: int
    start_time: datetime | None
    end_time: datetime | None
    # The main line of the newest error.
    error: str
    # When SKIPPED: a reason such as "overlap", and the number of occurrences up to `scheduled_for`.
    skip_reason: str
    skip_count: int


def run_value(run: job_pb2.Run) -> Run:
    return Run(
        scheduled_for=time_value(run.scheduled_for),
        outcome=enum_value(RunOutcome, job_pb2.RunOutcome.Name, run.outcome, "RUN_OUTCOME_"),
        execution_id=run.execution_id or None,
        attempt=run.attempt,
        start_time=optional_time(run, "start_time"),
        end_time=optional_time(run, "end_time"),
        error=run.error,
        skip_reason=run.skip_reason,
        skip_count=run.skip_count,
    )
