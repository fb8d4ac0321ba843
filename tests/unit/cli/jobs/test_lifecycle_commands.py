"""The commands that change a job, against a real node."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_a_job_is_paused_resumed_changed_triggered_and_deleted(cli: CommandLine) -> None:
    job = cli.document("job", "create", "nobody.runs", "--every", "1h", "--name", "life", "--queue", "unserved")
    number = str(job["id"])
    assert "is paused" in cli.text("job", "pause", "--name", "life", "--note", "no mail today")
    paused = cli.document("job", "get", number)
    assert (paused["state"], paused["pause_note"], paused["next_run_time"]) == ("PAUSED", "no mail today", None)
    assert cli.document("job", "resume", number)["state"] == "SCHEDULED"

    changed = cli.document("job", "update", number, "--priority", "7", "--max-attempts", "3", "--etag", job["etag"])
    assert (changed["priority"], changed["retry"]["max_attempts"], changed["queue"]) == (7, 3, "unserved")
    code, error = cli.failure("job", "update", number, "--priority", "1", "--etag", job["etag"])
    assert (code, error["reason"]) == (4, "ETAG_MISMATCH")
    moved = cli.document("job", "update", number, "--cron", "0 3 * * *", "--tz", "Europe/Berlin")
    assert (moved["cron"], moved["time_zone"], moved["every_ms"]) == ("0 3 * * *", "Europe/Berlin", None)

    triggered = cli.document("job", "trigger", number, "--payload", "own", "--request-id", "now")
    assert cli.document("job", "trigger", number, "--payload", "own", "--request-id", "now") == triggered
    code, error = cli.failure("job", "trigger", number, "--refuse-overlap")
    assert (code, error["reason"]) == (4, "OVERLAP_REFUSED")
    execution = str(triggered["execution_id"])
    assert cli.document("execution", "get", execution)["cause"] == "TRIGGER"
    assert "is cancelled" in cli.text("execution", "cancel", execution)

    assert "is deleted" in cli.text("job", "delete", "--name", "life")
    code, error = cli.failure("job", "get", number)
    assert (code, error["reason"]) == (3, "JOB_NOT_FOUND")


_BERLIN = "--tz Europe/Berlin --start 2090-03-20T09:00"
_AT_NINE = "2090-03-20T08:00"


@pytest.mark.parametrize(
    ("created", "updated", "cron", "days"),
    [
        (f"--every 1d {_BERLIN}", "", "@every 1d", None),
        (f"--every 36h {_BERLIN}", "", None, 1.5),
        ("--every 1d --tz UTC --start 2090-03-20T08:00", "", None, 1),
        ("--every 1h", f"--every 2d {_BERLIN}", "@every 2d", None),
        ("--every 1d", _BERLIN, "@every 1d", None),
        ("--every 12h", _BERLIN, None, 0.5),
        (f"--every 1d {_BERLIN}", "--every 2d", "@every 2d", None),
        (f"--every 1d {_BERLIN}", "--every 12h", None, 0.5),
        ("--cron @daily --tz Europe/Berlin", "--every 2d --start 2090-03-20T09:00", "@every 2d", None),
    ],
)
def test_an_interval_of_whole_days_keeps_its_time_zone(
    cli: CommandLine, created: str, updated: str, cron: str | None, days: float | None
) -> None:
    job = cli.document("job", "create", "nobody.runs", "--queue", "unserved", *created.split())
    if updated:
        job = cli.document("job", "update", str(job["id"]), *updated.split())
    assert (job["cron"], job["every_ms"]) == (cron, days and days * 86_400_000)
    assert job["time_zone"] == ("Europe/Berlin" if cron else "")
    assert job["next_run_time"].startswith(_AT_NINE)


def test_apply_gives_a_stored_interval_its_time_zone_once(cli: CommandLine, tmp_path: Path) -> None:
    path, job = tmp_path / "jobs.json", {"handler": "nobody.runs", "queue": "unserved", "every": "1d"}
    local = {"start": "2020-01-01T09:00", "time_zone": "Europe/Berlin"}
    saved = []
    for start in ({"start": "2020-01-01T08:00Z"}, local, local):
        path.write_text(json.dumps({"application": "at-nine", "jobs": {"at-nine": job | start}}))
        cli.text("apply", str(path))
        saved.append(cli.document("job", "get", "at-nine"))
    assert [one["time_zone"] for one in saved] == ["", "Europe/Berlin", "Europe/Berlin"]
    assert saved[1]["etag"] == saved[2]["etag"]


def test_an_interval_that_starts_now_names_no_local_time(cli: CommandLine) -> None:
    schedule = ("--every", "1d", "--tz", "Europe/Berlin", "--start", "now")
    job = cli.document("job", "create", "nobody.runs", "--queue", "unserved", *schedule)
    assert job["time_zone"] == ""
    assert datetime.fromisoformat(job["next_run_time"]) > datetime.now(UTC) + timedelta(hours=22)


def test_settings_go_back_to_their_defaults(cli: CommandLine) -> None:
    plain = cli.document("job", "create", "nobody.runs", "--every", "1h", "--queue", "unserved")
    options = {
        "start-deadline": "5m",
        "run-timeout": "1m",
        "jitter": "10s",
        "catch-up-window": "1h",
        "keep-for": "2d",
        "keep-last": "500",
        "max-attempts": "7",
        "max-elapsed": "1h",
        "max-runs": "5",
        "label": "a=b",
        "priority": "4",
        "name": "unset-me",
        "overlap": "queue",
        "overlap-limit": "7",
        "concurrency-key": "k",
        "concurrency-limit": "2",
    }
    arguments = [part for name, value in options.items() for part in (f"--{name}", value)]
    number = str(cli.document("job", "create", "nobody.runs", "--every", "1h", "--queue", "unserved", *arguments)["id"])
    some = cli.document(
        "job", "update", number, "--unset", "max-attempts", "--unset", "keep-for", "--max-elapsed", "2h"
    )
    assert (some["retry"]["max_attempts"], some["retry"]["max_elapsed_ms"]) == (3, 7_200_000)
    assert some["retention"] == {"max_age_ms": None, "max_executions": 500}
    assert some["start_deadline_ms"] == 300_000
    drops = [part for name in options for part in ("--unset", name)]
    bare = cli.document("job", "update", number, *drops)
    own = ("id", "create_time", "next_run_time", "etag", "start")
    assert {**bare, **dict.fromkeys(own)} == {**plain, **dict.fromkeys(own)}


def test_a_one_off_is_rescheduled(cli: CommandLine) -> None:
    job = cli.document("job", "create", "nobody.runs", "--run-at", "in 1h")
    moved = cli.document("job", "reschedule", str(job["id"]), "--run-at", "2099-01-01T09:00", "--tz", "UTC")
    assert datetime.fromisoformat(moved["run_at"]) == datetime(2099, 1, 1, 9, tzinfo=UTC)
    assert cli.run("job", "update", str(job["id"])).exit_code == 2


def test_a_job_is_backfilled(cli: CommandLine) -> None:
    job = str(cli.document("job", "create", "nobody.runs", "--cron", "0 * * * *", "--overlap", "allow")["id"])
    start = (datetime.now(UTC) - timedelta(hours=3)).isoformat()
    assert "3 scheduled times" in cli.text("backfill", "preview", job, "--start", start)
    made = cli.document("backfill", "create", job, "--start", start, "--interval", "100ms", "--priority", "2")
    number = str(made["id"])
    until(lambda: cli.document("backfill", "get", number)["state"] == "DONE", "the backfill is done")
    shown = cli.document("backfill", "get", number)
    assert (shown["total"], shown["fired"], shown["passed_over"]) == (3, 3, 0)
    assert [one["id"] for one in cli.document("backfill", "list", job)["backfills"]] == [made["id"]]
    assert "DONE" in cli.text("backfill", "cancel", number)
    code, error = cli.failure("backfill", "get", "99")
    assert (code, error["reason"]) == (3, "BACKFILL_NOT_FOUND")


def test_cancelling_a_running_execution_kills_its_child_processes(cli: CommandLine, tmp_path: Path) -> None:
    file = tmp_path / "pid"
    payload = json.dumps({"command": f"echo $$ > {file}.new; mv {file}.new {file}; sleep 600"})
    job = cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", payload)
    number = until(lambda: cli.document("job", "get", str(job["id"]))["last_execution_id"], "it has fired")
    shown = ("execution", "get", str(number))
    until(lambda: cli.document(*shown)["state"] == "RUNNING" and file.exists(), "it runs")
    asked = cli.document("execution", "cancel", str(number))
    assert (asked["state"], asked["cancel_requested"]) in (("RUNNING", True), ("CANCELLED", True))
    until(lambda: cli.document(*shown)["state"] == "CANCELLED", "it is cancelled")
    pid = int(file.read_text())
    until(lambda: not Path(f"/proc/{pid}").exists(), "its process is gone")
    code, error = cli.failure("job", "cancel", str(job["id"]))
    assert (code, error["reason"]) == (4, "JOB_FINISHED")


def test_an_update_keeps_the_rest_of_the_schedule_and_prints_the_changes(cli: CommandLine) -> None:
    flags = ("--cron", "0 9 * * *", "--tz", "Europe/Berlin", "--exclude", "* * * * 0", "--queue", "unserved")
    number = str(cli.document("job", "create", "nobody.runs", *flags)["id"])

    def changes(*options: str) -> list[str]:
        return cli.text("job", "update", number, *options).splitlines()[1:]

    assert changes("--cron", "0 10 * * *") == ["  schedule: 0 9 * * * (Europe/Berlin) -> 0 10 * * * (Europe/Berlin)"]
    assert changes("--tz", "Asia/Tokyo") == ["  schedule: 0 10 * * * (Europe/Berlin) -> 0 10 * * * (Asia/Tokyo)"]
    assert changes("--unset", "exclude") == ["  excluded: * * * * 0 -> none"]
    assert changes("--max-attempts", "9") == ["  max attempts: 10 -> 9"]
    assert "is unchanged" in cli.text("job", "update", number, "--max-attempts", "9")
    changes("--cron", "@every 1h")
    assert [line.split(":")[0] for line in changes("--end", "2090-01-01T00:00", "--tz", "Asia/Tokyo")] == ["  end"]
    assert cli.failure("job", "update", number, "--tz", "Asia/Tokyo")[0] == 2


def test_an_update_reports_a_large_payload_only_if_it_has_changed(cli: CommandLine) -> None:
    job = cli.document("job", "create", "x", "--run-at", "in 1h", "--payload", "a" * 300_000)
    update = ("job", "update", str(job["id"]))
    assert cli.text(*update, "--priority", "7").splitlines()[1:] == ["  priority: 0 -> 7"]
    assert cli.text(*update, "--payload", "b" * 300_000).splitlines()[1].endswith("a -> " + "b" * 300_000)
