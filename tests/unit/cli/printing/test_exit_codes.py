"""Tests the messages and advice that commands print for the cluster's errors."""

import click
import pytest

from raftsched.cli.jobs.lifecycle_commands import reschedule, trigger
from raftsched.cli.printing.exit_codes import CONFLICT, NOT_FOUND, failure_of
from raftsched.client import errors


@pytest.mark.parametrize("key", ["job", "job_id"])
def test_the_job_that_is_not_there_is_named(key: str) -> None:
    failure = failure_of(errors.JobNotFound("job_id: There is no such job.", metadata={key: "77"}))
    assert (failure.message, failure.exit_code) == ("job_id: There is no job 77.", NOT_FOUND)


def test_a_more_specific_job_not_found_message_is_kept() -> None:
    said = "The job of this request was created, and has been removed since."
    assert failure_of(errors.JobNotFound(said, metadata={"job_id": "77"})).message == said
    assert failure_of(errors.JobNotFound()).message == "There is no such job."


def test_job_running_advises_pausing_a_recurring_job_first() -> None:
    failure = failure_of(errors.JobRunning())
    assert failure.exit_code == CONFLICT
    assert "raftsched job pause JOB" in failure.advice


@pytest.mark.parametrize("kind", [errors.OutcomeUnknown, errors.DeadlineExceeded])
def test_the_advice_to_repeat_a_command_includes_the_request_id(
    kind: type[errors.RaftschedError],
) -> None:
    error = kind()
    error.request_id = "k1"
    with click.Context(trigger):
        assert failure_of(error).advice.startswith("repeat it with --request-id k1: it will not be done twice")
    with click.Context(reschedule):
        assert failure_of(error).advice.startswith("repeat the command: it will not be done twice")


def test_the_refusal_to_delete_a_busy_job_says_how_to_stop_it() -> None:
    advice = failure_of(errors.JobStateForbids("busy", metadata={"job": "7", "execution": "9"})).advice
    assert "job pause 7" in advice
    assert "execution cancel 9" in advice
