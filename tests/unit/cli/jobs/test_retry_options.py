"""Retry policies and attempts from the command line."""

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until


def test_a_retry_policy_is_given_and_shown(cli: CommandLine) -> None:
    job = cli.document(
        *("job", "create", "x", "--run-at", "in 1h", "--backoff", "linear", "--max-elapsed", "1h30m"),
        *("--no-retry-on", "app.Declined", "--no-retry-on", "KeyError"),
    )
    assert (job["retry"]["backoff"], job["retry"]["max_elapsed_ms"]) == ("LINEAR", 5_400_000)
    assert job["retry"]["non_retryable_errors"] == ["KeyError", "app.Declined"]
    shown = cli.text("job", "get", str(job["id"]))
    assert "KeyError, app.Declined" in shown
    assert "LINEAR" in shown


def test_a_long_initial_backoff_needs_no_explicit_max_backoff(cli: CommandLine) -> None:
    job = cli.document("job", "create", "x", "--run-at", "in 1h", "--initial-backoff", "2h")
    assert job["retry"]["max_backoff_ms"] == 7_200_000
    cli.text("job", "update", str(job["id"]), "--initial-backoff", "3h", "--unset", "max-backoff")
    assert cli.document("job", "get", str(job["id"]))["retry"]["max_backoff_ms"] == 10_800_000


def test_a_backoff_that_does_not_multiply_has_no_multiplier(cli: CommandLine) -> None:
    create = ("job", "create", "x", "--run-at", "in 1h", "--backoff-multiplier", "3")
    code, error = cli.failure(*create, "--backoff", "fixed")
    assert (code, error["field"]) == (2, "job.retry.multiplier")
    job = str(cli.document(*create)["id"])
    assert "backoff multiplier" in cli.text("job", "get", job)
    cli.text("job", "update", job, "--backoff", "linear")
    assert "backoff multiplier" not in cli.text("job", "get", job)


def test_an_execution_is_shown_with_its_attempts(cli: CommandLine) -> None:
    job = cli.document(
        *("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", '{"command": "exit 7"}'),
        *("--max-attempts", "2", "--initial-backoff", "50ms", "--backoff", "fixed"),
    )
    cli.wait_for_state(job["id"], "DEAD_LETTER")
    execution = cli.document("job", "get", str(job["id"]))["last_execution_id"]
    found = until(lambda: cli.document("execution", "get", str(execution)), "the execution")
    assert [(one["number"], one["outcome"], one["worker"]) for one in found["attempts"]] == [
        (1, "FAILED", "shell"),
        (2, "FAILED", "shell"),
    ]
    assert "exit status 7" in found["attempts"][0]["error"]
    table = cli.text("execution", "get", str(execution))
    assert "attempts" in table
    assert "exit status 7" in table
    code, error = cli.failure("execution", "get", "99999999")
    assert (code, error["reason"]) == (3, "EXECUTION_NOT_FOUND")
