"""Tests commands with a filter, `raftsched bulk` and `raftsched audit`, against a real node."""

import json

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


@pytest.mark.suite("long")
def test_one_command_runs_similar_failures_again(cli: CommandLine) -> None:
    place = ("--namespace", "bulk-similar")
    for words in ("timeout after 3 s", "timeout after 17 s", "disk is full"):
        payload = json.dumps({"command": f"echo {words} >&2; false"})
        cli.text("job", "create", "shell.run", *place, "--queue", SHELL_QUEUE, "--max-attempts=1", "--payload", payload)

    def dead() -> list[tuple[int, int]]:
        found = cli.document("dead-letter", "list", *place)["dead_letters"]
        return sorted((one["execution"]["job_id"], one["execution"]["id"]) for one in found)

    until(lambda: len(dead()) == 3, "all have failed")
    before = dead()
    reported = cli.text("dead-letter", "replay", "--like", str(before[0][1]), "--wait", given=b"y\n")
    assert "is done: replayed 2 dead letters" in reported
    until(lambda: len(dead()) == 3, "both have failed again")
    assert set(dead()) & set(before) == {before[2]}
    assert cli.document("dead-letter", "discard", "--all", *place, "--yes", "--wait")["changed"] == 3
    assert "no matching dead letter" in cli.text("dead-letter", "replay", "--error", "disk", *place)


def test_a_filter_is_counted_and_confirmed_and_its_caller_is_audited(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTSCHED_CALLER", "night shift")
    place = ("--namespace", "bulk-jobs")
    for name in ("mail-a", "mail-b", "other"):
        cli.text("job", "create", "h", "--every", "1d", "--name", name, "--queue", "bulk-jobs", *place)
    pause = ("job", "pause", "--search", "mail", "--note", "outage", *place)
    declined = cli.run(*pause, given=b"n\n")
    assert (declined.exit_code, "Pause 2 jobs?" in declined.stderr) == (1, True)
    assert "--yes" in cli.run(*pause).stderr
    assert cli.failure(*pause)[0] == 2
    assert "would pause 2 jobs" in cli.text(*pause, "--dry-run")

    action = cli.document(*pause, "--yes", "--wait", "--request-id", "bulk-jobs")
    assert cli.document(*pause, "--yes", "--request-id", "bulk-jobs") == action
    assert cli.document("job", "get", "--name", "mail-a", *place)["pause_note"] == "outage"
    for command in (("list",), ("get", str(action["id"])), ("cancel", str(action["id"]))):
        assert "paused 2 jobs" in cli.text("bulk", *command)
    assert cli.document("job", "delete", "--all", *place, "--yes", "--wait")["changed"] == 3
    assert "night shift (stated)" in cli.text("audit", *place, "--since", "1h")
    records = cli.document("audit", "mail-a", *place)["records"]
    assert [one["action"] for one in records] == ["bulk.delete_jobs", "bulk.pause_jobs", "job.create"]


@pytest.mark.parametrize(
    "words",
    [
        "job delete --yes",
        "job delete --namespace bulk-none --yes",
        "job delete --handler= --namespace bulk-none --yes",
        "job delete 999999 --dry-run",
        "job cancel 999999 --queue mail",
        "execution cancel",
        "dead-letter replay 999999 --all",
    ],
)
def test_an_unclear_command_is_refused(cli: CommandLine, words: str) -> None:
    assert cli.run(*words.split()).exit_code == 2
