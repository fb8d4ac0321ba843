"""System crontabs in the forms that packages use: each is read whole, and its jobs run when cron would run them."""

import json
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

import pytest
from click.testing import CliRunner
from cronsim import CronSim

from raftsched.cli.crontab.file import parse_crontab
from raftsched.cli.main import main
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import ticks_after
from raftsched.model.zones import zone
from tests.unit.cli.crontab.crontab_support import DIRECTORY, LINES, REFUSED

ENVIRONMENT = {"bakery": {"SHELL", "PATH"}, "ferry": {"MAILTO", "SETTINGS", "NICENESS"}}


def test_every_sample_file_has_expected_lines() -> None:
    assert sorted(path.name for path in DIRECTORY.iterdir()) == sorted(LINES)


@pytest.mark.parametrize("name", sorted(LINES))
def test_each_line_is_taken_with_its_user_environment_and_command(name: str) -> None:
    crontab = parse_crontab((DIRECTORY / name).read_bytes(), system=True)
    assert [(one.line, one.expression, one.user) for one in crontab.entries] == [line[:3] for line in LINES[name]]
    for entry, line in zip(crontab.entries, LINES[name], strict=True):
        assert entry.command.startswith(line[3])
        assert set(entry.environment) == ENVIRONMENT.get(name, set())
        assert entry.stdin == ""
    assert [one.line for one in crontab.refused] == [line for line, _ in REFUSED.get(name, [])]


@pytest.mark.parametrize("time_zone", ["UTC", "Europe/Berlin", "America/New_York"])
@pytest.mark.parametrize("name", sorted(name for name, lines in LINES.items() if lines))
def test_each_line_ticks_when_debians_cron_would(name: str, time_zone: str) -> None:
    # The start times lie just before each daylight saving change, and once in between.
    for start in ("2026-03-07T20:00", "2026-03-28T20:00", "2026-06-30T23:58", "2026-10-24T20:00", "2026-10-31T20:00"):
        after = datetime.fromisoformat(start).replace(tzinfo=zone(time_zone))
        for line in LINES[name]:
            wanted = [tick.timestamp() * 1000 for tick in islice(CronSim(line[1], after), 20)]
            assert ticks_after(CronSchedule((line[1],), time_zone), round(after.timestamp() * 1000), count=20) == wanted


def dry_run(name: str) -> tuple[dict[str, Any], int]:
    arguments = ["crontab", "import", "--dry-run", "--json", "--system", "--tz", "Europe/Berlin", str(DIRECTORY / name)]
    result = CliRunner().invoke(main, arguments)
    return json.loads(result.stdout), result.exit_code


@pytest.mark.parametrize("name", sorted(LINES))
def test_a_dry_run_lists_names_and_next_times_and_names_refused_lines(name: str) -> None:
    now = datetime.now(UTC)
    document, exit_code = dry_run(name)
    taken = [
        line for line in document["lines"] if line["outcome"] == ("valid" if name in REFUSED else "would register")
    ]
    refused = [line for line in document["lines"] if line["outcome"] == "refused"]
    assert [(line["line"], line["user"]) for line in taken] == [(line[0], line[2]) for line in LINES[name]]
    assert len({line["name"] for line in taken}) == len(taken)
    for line, (_, expression, _, _) in zip(taken, LINES[name], strict=True):
        runs = [datetime.fromisoformat(text) for text in line["next_run_times"]]
        # A tick may have passed between the test's and the command's reading of the clock.
        starts = (now, datetime.now(UTC))
        assert runs in [
            [tick.astimezone(UTC) for tick in islice(CronSim(expression, at.astimezone(zone("Europe/Berlin"))), 3)]
            for at in starts
        ]
        assert runs[0] - now < timedelta(days=32)
    assert [line["line"] for line in refused] == [line for line, _ in REFUSED.get(name, [])]
    for line, (_, reason) in zip(refused, REFUSED.get(name, []), strict=True):
        assert reason in line["reason"]
    assert exit_code == (1 if refused or not taken else 0)
