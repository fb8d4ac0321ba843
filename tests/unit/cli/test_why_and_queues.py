"""`raftsched why`, `queue` and the forecasts of `schedule`, against a real node and worker."""

import shlex

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster

SHELL_JOB = ("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--max-attempts", "1")


def follow(cli: CommandLine, response: str, *more: str) -> None:
    """Runs the command that the output of `why` suggests."""
    cli.text(*shlex.split(response.splitlines()[2])[1:], *more)


def test_the_commands_that_why_suggests_lead_from_a_pause_to_a_replay(cli: CommandLine) -> None:
    until(lambda: "shell.run" in cli.text("queue", "workers", SHELL_QUEUE), "the worker")
    assert "paused" in cli.text("queue", "pause", SHELL_QUEUE, "--note", "disk\u202e swap")
    try:
        job = cli.document(*SHELL_JOB, "--name", "why-me", "--payload", '{"command": "echo why-me >&2; exit 47"}')["id"]
        execution = str(cli.wait_for_state(job, "ACTIVE")["last_execution_id"])
        assert cli.document("queue", "get", SHELL_QUEUE)["oldest_ready_age_ms"] is not None
        assert "paused" in cli.text("queue", "list", "--busy", "--prefix", SHELL_QUEUE)
        assert cli.document("why", "--queue", SHELL_QUEUE)["reason"] == "QUEUE_PAUSED"
        response = cli.text("why", "why-me")
        assert "disk\\u202e swap" in response
        follow(cli, response)
        cli.wait_for_state(job, "DEAD_LETTER")
    finally:
        cli.text("queue", "resume", SHELL_QUEUE)
    response = cli.text("why", str(job))
    assert "exit status 47, output: why-me." in response
    follow(cli, response, "--yes")
    until(lambda: "replayed as" in cli.text("why", "--execution", execution), "the replay")
    cli.wait_for_state(job, "DEAD_LETTER")
    cli.text("job", "delete", str(job))


def test_a_job_is_explained_and_compared_in_its_own_zone(cli: CommandLine) -> None:
    schedule = ("--cron", "30 2 * * *", "--tz", "Europe/Berlin", "--exclude", "* * * * sat")
    job = str(cli.document("job", "create", "ahead", "--queue", "ahead", "--name", "ahead", *schedule)["id"])
    assert cli.document("why", "ahead", "--on", "2099-01-03")["reason"] == "EXCLUDED"
    assert cli.document("why", "ahead", "--at", "2099-01-04 02:30")["until"] == "2099-01-04T01:30:00.000Z"
    compared = cli.text("schedule", "compare", "--job", "ahead", "0 4 * * *", "--after", "2099-01-03", "-n", "2")
    assert compared.splitlines()[-2:] == ["Sun 2099-01-04 02:30:00 CET  removed", "Sun 2099-01-04 04:00:00 CET  added"]
    assert '"30 2 * * *": the tick of 02:30 is moved to 03:00.' in cli.text(
        "schedule", "clock-changes", "--days", "400"
    )
    cli.text("job", "update", job, "--every", "30m")
    assert "#" in cli.text("schedule", "load")
    cli.text("job", "delete", job)


def test_two_expressions_are_compared_without_a_cluster(cli: CommandLine) -> None:
    response = cli.document("schedule", "compare", "@hourly", "@every 90m", "--after", "2030-01-01", "-n", "4")
    assert [(tick["in_old"], tick["in_new"]) for tick in response["ticks"]] == [(1, 0), (0, 1), (1, 0), (1, 1)]


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("why", 2),
        ("why 1 --queue mail", 2),
        ("why --queue mail --on sunday", 2),
        ("why 99999999999999999999", 2),
        ("why no-such-job", 3),
        ("queue pause no-such-queue", 3),
        ("schedule compare @daily", 2),
        ("schedule compare @daily @never", 2),
    ],
)
def test_mistakes_have_their_exit_codes(cli: CommandLine, line: str, code: int) -> None:
    assert cli.run(*line.split()).exit_code == code
