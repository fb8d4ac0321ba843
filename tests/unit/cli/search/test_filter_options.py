"""The options that choose jobs and executions: times lie in the past, and a wrong state gets advice."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.reading.moments import parse_past_ms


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
def test_times_are_read_looking_back(text: str, meant: str) -> None:
    assert parse_past_ms(text, ZoneInfo("Europe/Berlin"), berlin_ms("10T08:00")) == berlin_ms(meant)


@pytest.mark.parametrize(("verb", "state"), [("list", "failed"), ("pause", "RUNNING")])
def test_a_state_of_runs_points_to_last(verb: str, state: str) -> None:
    result = CliRunner().invoke(main, ["job", verb, "--state", state])
    assert result.exit_code == 2
    assert f"use --last {state.lower()}" in result.output
