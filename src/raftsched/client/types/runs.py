"""Summaries of a job's recent runs, as found in `Job.last_run` and `Job.recent_runs`."""

from datetime import datetime

from raftsched.client.enums.runs import RunOutcome as RunOutcome
from raftsched.client.messages.fields import enum_value, optional_time, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import job_pb2


@frozen(kw_only=True)
class Run:
    """A summary of one execution, or of consecutive occurrences that were skipped."""

    scheduled_for: datetime
    outcome: RunOutcome
    # None if the outcome is SKIPPED.
    execution_id: int | None
    attempt: int
    start_time: datetime | None
    end_time: datetime | None
    # The most informative line of the latest error.
    error: str
    # If the outcome is SKIPPED, a reason such as "overlap".
    skip_reason: str
    # If the outcome is SKIPPED, the number of skipped occurrences. `scheduled_for` is the last of them.
    skip_count: int
    # The run is a dead letter or was cancelled, but the job has recovered from it. Set only in lists with recent runs.
    has_recovered: bool = False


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
        has_recovered=run.has_recovered,
    )
