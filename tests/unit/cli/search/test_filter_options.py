"""Tests the filter options for jobs and executions: relative times point to the past, and a wrong state gets a hint."""

import shlex
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.parsing.times import parse_past_ms
from tests.unit.cli.conftest import CommandLine


def berlin_ms(text: str) -> int:
    return int(datetime.fromisoformat(f"2030-01-{text}+01:00").timestamp()) * 1000


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("12h", "09T20:00"),
        ("12h ago", "09T20:00"),
        ("in 1h", "10T09:00"),
        ("22:00", "09T22:00"),
        ("2am", "10T02:00"),
        ("yesterday", "09T00:00"),
        ("yesterday 18:00", "09T18:00"),
        ("2030-01-05", "05T00:00"),
    ],
)
def test_relative_filter_times_point_to_the_past(text: str, meant: str) -> None:
    assert parse_past_ms(text, ZoneInfo("Europe/Berlin"), berlin_ms("10T08:00")) == berlin_ms(meant)


@pytest.mark.parametrize(("verb", "state"), [("list", "failed"), ("pause", "RUNNING")])
def test_an_execution_state_in_a_job_filter_suggests_last(verb: str, state: str) -> None:
    result = CliRunner().invoke(main, ["job", verb, "--state", state])
    assert result.exit_code == 2
    assert f"use --last {state.lower()}" in result.output


@pytest.mark.parametrize(
    "line",
    [
        "job delete --yes --label env=test --label env=prod",
        "job delete --yes --handler a --handler b",
        "job cancel --yes --state paused --state scheduled",
        "job pause --yes --all --namespace a --namespace b",
        "job delete --yes --all --namespace ''",
        "execution cancel --yes --handler a --queue ''",
        "dead-letter replay --all --namespace ''",
        "dead-letter discard --yes --like 1 --like 2",
        "crontab import - --sync --namespace ''",
    ],
)
def test_a_change_to_many_jobs_refuses_an_empty_or_contradictory_value(line: str) -> None:
    result = CliRunner().invoke(main, shlex.split(line))
    assert result.exit_code == 2
    assert f"Invalid value for {line.split()[-2]}" in result.output.replace("'", "")


def test_a_change_by_id_keeps_to_the_namespace_that_is_named(cli: CommandLine) -> None:
    job = str(cli.document("job", "create", "x", "--run-at", "in 1h", "--namespace", "scoped")["id"])
    execution = str(cli.document("job", "trigger", job)["execution_id"])
    for line in (["job", "delete", job], ["job", "trigger", job], ["execution", "cancel", execution]):
        code, error = cli.failure(*line, "--namespace", "other")
        assert (code, error["field"]) == (2, "namespace")
    cli.text("job", "delete", job, "--namespace", "scoped", "--namespace", "scoped")
