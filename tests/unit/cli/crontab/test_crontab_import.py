"""Tests importing crontabs into a real cluster, importing them again after changes, and running their commands."""

import getpass
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cronsim import CronSim

from raftsched.cli.crontab.file import parse_crontab
from raftsched.cli.crontab.jobs import ImportOptions
from raftsched.cli.crontab.plans import plan_import
from raftsched.cli.crontab.rollout import Mode, Rollout
from raftsched.cli.main import main
from raftsched.client import SyncClient
from raftsched.model.zones import zone
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.cli.crontab.crontab_support import DIRECTORY, LINES, USER, imported, outcomes, written
from tests.waiting import until

CRONTAB = """\
# nightly
CRON_TZ=Europe/Berlin
A="b c"
30 2 * * * echo %in
@hourly echo one
@hourly echo one
@reboot echo boot
*/5 * * * echo too few fields
61 * * * * echo impossible
CRON_TZ=Mars/Olympus
0 0 * * * echo where
"""


@pytest.mark.cluster
def test_lines_are_registered_only_once_none_is_refused(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, CRONTAB)
    for sync in ([], ["--sync"]):
        document = imported(cli, file, "--tz", "UTC", *sync, code=1)
        assert outcomes(document) == dict.fromkeys((4, 5, 6), "valid") | dict.fromkeys((7, 8, 9, 11), "refused")
    lines = {line["line"]: line for line in document["lines"]}
    assert "@reboot" in lines[7]["reason"]
    assert "five fields" in lines[8]["reason"] or "day of week" in lines[8]["reason"]
    assert "61" in lines[9]["reason"]
    assert "CRON_TZ Mars/Olympus" in lines[11]["reason"]
    document = imported(cli, written(tmp_path, CRONTAB.partition("@reboot")[0]), "--tz", "UTC")
    assert outcomes(document) == dict.fromkeys((4, 5, 6), "registered")
    lines = {line["line"]: line for line in document["lines"]}
    job = cli.document("job", "get", str(lines[4]["job_id"]))
    assert (job["handler"], job["cron"], job["time_zone"]) == ("shell.run", "30 2 * * *", "Europe/Berlin")
    assert json.loads(job["payload"]) == {
        "command": "echo ",
        "stdin": "in\n",
        "env": {"A": "b c", "CRON_TZ": "Europe/Berlin", "RAFTSCHED_REPORT_STDERR": "1"},
        "user": USER,
    }
    assert (job["name"], job["overlap"], job["retry"]["max_attempts"]) == (lines[4]["name"], "SKIP", 1)
    assert (job["at_most_once"], job["start_deadline_ms"]) == (True, 3_600_000)
    assert lines[4]["next_run_times"][0] == job["next_run_time"]
    assert lines[5]["name"] != lines[6]["name"]


@pytest.mark.cluster
def test_importing_again_registers_nothing(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n0 2 * * * b\n")
    first = imported(cli, file)
    (tmp_path / "tab").write_text("# a comment moves the lines\n\n0 2 * * * b\n0 1 * * * a\n")
    second = imported(cli, file)
    assert outcomes(second) == {3: "unchanged", 4: "unchanged"}
    assert {line["job_id"] for line in first["lines"]} == {line["job_id"] for line in second["lines"]}


@pytest.mark.cluster
def test_a_changed_file_leaves_the_old_jobs_until_sync_cancels_them(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n0 2 * * * b\n")
    kept, changed = imported(cli, file)["lines"]
    written(tmp_path, "0 1 * * * a\n0 3 * * * c\n")
    reported = imported(cli, file)
    assert outcomes(reported) == {1: "unchanged", 2: "registered", 0: "left"}
    synced = imported(cli, file, "--sync")
    assert outcomes(synced) == {1: "unchanged", 2: "unchanged", 0: "cancelled"}
    assert cli.document("job", "get", str(changed["job_id"]))["state"] == "CANCELLED"
    assert cli.document("job", "get", str(kept["job_id"]))["state"] == "SCHEDULED"
    assert outcomes(imported(cli, file, "--sync")) == {1: "unchanged", 2: "unchanged"}


@pytest.mark.cluster
def test_a_line_that_comes_back_is_registered_again(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    (first,) = imported(cli, file)["lines"]
    cli.text("job", "cancel", str(first["job_id"]))
    (second,) = imported(cli, file)["lines"]
    assert second["outcome"] == "registered"
    assert second["job_id"] != first["job_id"]
    assert second["name"] == first["name"]


@pytest.mark.cluster
def test_a_line_is_registered_again_after_its_job_was_deleted(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    (first,) = imported(cli, file)["lines"]
    written(tmp_path, "# nothing\n")
    imported(cli, file, "--sync")
    written(tmp_path, "0 1 * * * a\n")
    (second,) = imported(cli, file)["lines"]
    cli.text("job", "delete", str(second["job_id"]))
    (third,) = imported(cli, file)["lines"]
    assert third["outcome"] == "registered"
    assert third["job_id"] not in (first["job_id"], second["job_id"])
    assert cli.document("job", "get", str(third["job_id"]))["state"] == "SCHEDULED"
    cli.text("job", "delete", str(third["job_id"]))
    written(tmp_path, "0 1 * * * a\n0 2 * * * b\n")
    assert outcomes(imported(cli, file)) == {1: "registered", 2: "registered"}


@pytest.mark.cluster
def test_imports_at_the_same_time_register_a_line_once(cli: CommandLine) -> None:
    crontab = parse_crontab(b"0 1 * * * a\n0 2 * * * a\n0 3 * * * c\n", system=False)
    with SyncClient([cli.nodes]) as client, ThreadPoolExecutor(6) as pool:

        def run(source: str) -> int:
            rollout = Rollout(client, ImportOptions(source, "same-time", "UTC"), Mode(), lambda _text: None)
            return sum(one.changed for one in rollout.run(crontab, lambda _plan: None).results.values())

        assert sum(pool.map(run, ["one", "two"] * 3)) <= 6
        jobs = sorted((job.labels["crontab.source"], job.cron) for job in client.list(queue="same-time"))
    assert jobs == [(source, f"0 {hour} * * *") for source in ("one", "two") for hour in (1, 2, 3)]


@pytest.mark.cluster
def test_a_paused_job_is_not_registered_again(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    (paused,) = imported(cli, file)["lines"]
    cli.text("job", "pause", str(paused["job_id"]))
    written(tmp_path, "0 1 * * * a\n0 2 * * * b\n")
    assert outcomes(imported(cli, file)) == {1: "unchanged", 2: "registered"}
    changed, _ = imported(cli, file, "--run-timeout", "1h", "--sync")["lines"]
    assert (changed["outcome"], changed["job_id"]) == ("replaced", paused["job_id"])
    assert cli.document("job", "get", str(paused["job_id"]))["state"] == "PAUSED"
    written(tmp_path, "0 2 * * * b\n")
    assert outcomes(imported(cli, file, "--run-timeout", "1h", "--sync")) == {1: "unchanged", 0: "cancelled"}
    assert cli.document("job", "get", str(paused["job_id"]))["state"] == "CANCELLED"


@pytest.mark.cluster
def test_a_running_command_finishes_after_its_line_is_edited_and_removed(cli: CommandLine, tmp_path: Path) -> None:
    command = f"touch {tmp_path}/runs; until test -e {tmp_path}/end; do sleep 0.05; done"
    arguments = (written(tmp_path, f"0 1 1 6 * {command}\n"), "--queue", SHELL_QUEUE, "--user-format")
    (running,) = imported(cli, *arguments)["lines"]
    execution = str(cli.document("job", "trigger", running["name"])["execution_id"])
    until((tmp_path / "runs").exists, "the command runs")
    written(tmp_path, f"0 4 1 6 * {command}\n")
    (edited,) = imported(cli, *arguments, "--sync")["lines"]
    assert (edited["outcome"], edited["job_id"]) == ("replaced", running["job_id"])
    written(tmp_path, "# nothing\n")
    assert outcomes(imported(cli, *arguments, code=1)) == {0: "left"}
    assert outcomes(imported(cli, *arguments, "--sync")) == {0: "cancelled"}
    assert outcomes(imported(cli, *arguments, "--sync")) == {}
    (tmp_path / "end").touch()
    cli.wait_for_state(running["job_id"], "CANCELLED")
    assert cli.document("execution", "get", execution)["state"] == "SUCCEEDED"


@pytest.mark.cluster
def test_sync_cancels_all_jobs_only_for_a_non_empty_file(cli: CommandLine) -> None:
    arguments = ("crontab", "import", "-", "--source", "eve@host", "--user", "eve", "--tz=UTC")
    (job,) = cli.document(*arguments, given=b"0 1 * * * a\n")["lines"]
    for blank in (b"\n", b"MAILTO=ops\n"):
        code, error = cli.failure(*arguments, "--sync", given=blank)
        assert (code, error["advice"]) == (2, "to cancel them all, import a file that holds only a comment")
    assert cli.document("job", "get", str(job["job_id"]))["state"] == "SCHEDULED"
    (gone,) = cli.document(*arguments, "--sync", given=b"# none\n")["lines"]
    assert (gone["outcome"], gone["job_id"]) == ("cancelled", job["job_id"])


@pytest.mark.cluster
def test_refused_lines_are_named_though_the_namespace_is_new(cli: CommandLine, tmp_path: Path) -> None:
    document = imported(cli, written(tmp_path, "@reboot a\n"), "--namespace", "never-used", code=1)
    assert outcomes(document) == {1: "refused"}


@pytest.mark.cluster
def test_other_options_differ_until_sync_replaces_the_job(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    (first,) = imported(cli, file)["lines"]
    other = ("--run-timeout", "1h", "--start-deadline", "0s", "--no-at-most-once")
    (differing,) = imported(cli, file, *other, code=1)["lines"]
    assert (differing["outcome"], differing["job_id"]) == ("differs", first["job_id"])
    assert "run-timeout, start-deadline, at-most-once" in differing["reason"]
    (replaced,) = imported(cli, file, *other, "--sync")["lines"]
    assert (replaced["outcome"], replaced["job_id"]) == ("replaced", first["job_id"])
    job = cli.document("job", "get", str(replaced["job_id"]))
    assert (job["run_timeout_ms"], job["start_deadline_ms"], job["at_most_once"]) == (3_600_000, None, False)
    assert outcomes(imported(cli, file, *other)) == {1: "unchanged"}
    assert outcomes(imported(cli, file, "--sync")) == {1: "unchanged"}
    resets = ("--reset=run-timeout", "--reset=start-deadline", "--reset=at-most-once")
    assert outcomes(imported(cli, file, *resets, code=1)) == {1: "differs"}
    assert outcomes(imported(cli, file, *resets, "--sync")) == {1: "replaced"}
    job = cli.document("job", "get", str(replaced["job_id"]))
    assert (job["run_timeout_ms"], job["start_deadline_ms"], job["at_most_once"]) == (None, 3_600_000, True)


@pytest.mark.cluster
def test_a_job_survives_an_update_that_the_cluster_refuses(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    (job,) = imported(cli, file)["lines"]
    code, error = cli.failure("crontab", "import", file, "--jitter", "2h", "--sync")
    assert (code, error["reason"]) == (2, "INVALID_FIELD")
    assert cli.document("job", "get", str(job["job_id"]))["state"] == "SCHEDULED"


@pytest.mark.cluster
def test_standard_input_needs_a_source(cli: CommandLine) -> None:
    code, error = cli.failure("crontab", "import", "-", given=b"0 1 * * * a\n")
    assert (code, error["message"]) == (2, "standard input has no name: give --source")
    document = cli.document(
        "crontab", "import", "-", "--source", "ada@host", "--user", "ada", "--tz=UTC", given=b"0 1 * * * a\n"
    )
    (line,) = document["lines"]
    assert document["source"] == "ada@host"
    assert line["user"] == "ada"


def test_a_possible_user_column_requires_an_option(tmp_path: Path) -> None:
    file = written(tmp_path, f"0 1 * * * {getpass.getuser()} a\n")
    result = CliRunner().invoke(main, ["crontab", "import", "--dry-run", file])
    assert result.exit_code == 2
    assert "is that a user column" in result.stderr
    for flag in ("--system", "--user-format"):
        assert CliRunner().invoke(main, ["crontab", "import", "--dry-run", flag, file]).exit_code == 0


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("/no/such/file",), "No such file"),
        (("--system", "--user", "x", "FILE"), "--user is for files without a user column"),
        (("--tz", "Mars/Olympus", "FILE"), "is not a time zone"),
        (("--jitter", "1h", "--start-deadline", "1h", "FILE"), "must be longer than --jitter"),
        (("--no-at-most-once", "--at-most-once-grace", "1h", "FILE"), "has no effect"),
        (("--move-from", "db1", "FILE"), "needs --sync"),
        (("--require-host", "FILE"), "give --plan"),
        (("--reset", "jitter", "--jitter", "1m", "FILE"), "contradicts --jitter"),
        (("--plan", "FILE"), "give only one"),
        (("--write", "FILE", "FILE"), "must end in .yaml"),
        (("--write", "/no/such/jobs.yaml", "FILE"), "directory is missing"),
    ],
)
def test_wrong_usage_exits_with_2(tmp_path: Path, arguments: tuple[str, ...], reason: str) -> None:
    file = written(tmp_path, "0 1 * * * a\n")
    given = [file if argument == "FILE" else argument for argument in arguments]
    result = CliRunner().invoke(main, ["crontab", "import", "--dry-run", *given])
    assert result.exit_code == 2
    assert reason in result.output


def test_text_output_has_a_table_notes_and_refused_lines(tmp_path: Path) -> None:
    file = written(tmp_path, "MAILTO=root\n0 1 * * * a\n@reboot b\n")
    result = CliRunner().invoke(main, ["crontab", "import", "--dry-run", "--tz", "UTC", file])
    assert result.exit_code == 1
    assert "valid" in result.stdout
    assert "changes nothing" in result.stderr
    assert "line 1: note: MAILTO" in result.stdout
    assert result.stderr.startswith("line 3 refused: @reboot")


@pytest.mark.cluster
@pytest.mark.parametrize("name", sorted(LINES))
def test_the_samples_list_with_the_right_next_times(cli: CommandLine, tmp_path: Path, name: str) -> None:
    file = written(tmp_path, (DIRECTORY / name).read_text().replace("@reboot", "#"))
    arguments = ("--system", "--tz", "America/New_York", "--queue", "idle", file)
    before = datetime.now(zone("America/New_York"))
    document = imported(cli, *arguments, code=0 if LINES[name] else 1, user=None)
    jobs = cli.document("job", "list", "--label", f"crontab.source={file}")["jobs"] if LINES[name] else []
    taken = [line for line in document["lines"] if line["outcome"] != "refused"]
    assert [job["name"] for job in jobs] == [line["name"] for line in taken]
    after = datetime.now(zone("America/New_York"))
    for job, (_, expression, user, command) in zip(jobs, LINES[name], strict=True):
        payload = json.loads(job["payload"])
        assert (payload["user"], job["cron"]) == (user, expression)
        assert payload["command"].startswith(command)
        wanted = {next(CronSim(expression, moment)).timestamp() for moment in (before, after)}
        assert datetime.fromisoformat(job["next_run_time"]).timestamp() in wanted


# Maps each file to the calls that its commands must make, in line order. Programs are recorded by name.
CALLS = {
    # night-shift is installed in the sandbox, so the second line does nothing.
    "bakery": ["oven --check {root}/etc/bakery/ovens", "knead -s -w", "flour order 25"],
    "ferry": ["timetable north", "timetable next boat"],
    "museum": ["humidity -q", "date +%d", "humidity --calibrate"],
}
PROGRAMS = (
    "/sbin/knead",
    "/usr/bin/date",
    "/usr/bin/humidity",
    "/usr/bin/oven",
    "/usr/lib/bakery/flour",
    "/usr/sbin/night-shift",
    "/usr/sbin/timetable",
)
SYSTEM_DIRECTORIES = re.compile(r"(?<![\w/])/(?=(?:usr|etc|sbin|bin|run|var)/)")


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    """A small root directory whose programs only log how they were called. Its `date` reports the 5th of the month."""
    root = tmp_path / "root"
    for program in PROGRAMS:
        path = root / program.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(
            f'#!/bin/sh\necho "${{0##*/}}${{1:+ }}$*" >> {root}/calls\n[ "${{0##*/}}" != date ] || echo 05\n'
        )
        path.chmod(0o755)
    (root / "etc/default").mkdir(parents=True)
    (root / "etc/default/ferry").write_text("PIER=north\n")
    return root


@pytest.mark.suite("long")
@pytest.mark.cluster
@pytest.mark.parametrize("name", sorted(name for name, lines in LINES.items() if lines))
def test_the_commands_of_the_samples_run(cli: CommandLine, sandbox: Path, name: str) -> None:
    old_page = sandbox / "var/cache/museum/old.html"
    old_page.parent.mkdir(parents=True)
    old_page.touch()
    os.utime(old_page, (0, 0))
    crontab = parse_crontab((DIRECTORY / name).read_bytes(), system=True)
    for job in plan_import(crontab, ImportOptions(name, SHELL_QUEUE, "UTC")).planned:
        payload = inside(sandbox, job.spec.payload)
        created = cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", json.dumps(payload))
        cli.wait_for_state(created["id"], "SUCCEEDED")
    calls = (sandbox / "calls").read_text().splitlines()
    assert calls == [call.format(root=sandbox) for call in CALLS[name]]
    assert old_page.exists() == (name != "museum")


def inside(root: Path, payload: dict[str, Any]) -> dict[str, Any]:
    """Rewrites a job to use the sandbox instead of the system directories, and to run as the worker's user."""
    environment = {key: SYSTEM_DIRECTORIES.sub(f"{root}/", value) for key, value in payload["env"].items()}
    environment["SHELL"] = payload["env"].get("SHELL", "/bin/sh")
    # The sandbox comes first in PATH, so its programs shadow the real ones.
    own = environment.get("PATH", f"{root}/usr/bin").replace(":/sbin:/bin", "")
    environment["PATH"] = f"{own}:{root}/usr/bin:/usr/bin:/bin"
    command = SYSTEM_DIRECTORIES.sub(f"{root}/", payload["command"])
    return payload | {"command": command, "env": environment, "user": None}


@pytest.mark.cluster
def test_sync_cancels_nothing_when_a_setting_spoils_the_file(cli: CommandLine, tmp_path: Path) -> None:
    (job,) = imported(cli, written(tmp_path, 'A="b"\n0 1 * * * a\n'))["lines"]
    document = imported(cli, written(tmp_path, 'A="b\n0 1 * * * a\n'), "--sync", code=1)
    assert outcomes(document) == {1: "refused", 2: "valid"}
    assert cli.document("job", "get", str(job["job_id"]))["state"] == "SCHEDULED"


@pytest.mark.cluster
def test_a_line_keeps_its_job_when_its_backslashes_are_read_differently(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "0 1 * * * echo 'a\\\\b'\n")
    (job,) = imported(cli, file, "--dialect", "cronie")["lines"]
    assert outcomes(imported(cli, file, "--reset=dialect", code=1)) == {1: "differs"}
    assert outcomes(imported(cli, file, "--sync", "--reset=dialect")) == {1: "replaced"}
    assert json.loads(cli.document("job", "get", str(job["job_id"]))["payload"])["command"] == "echo 'a\\b'"


@pytest.mark.cluster
def test_the_output_of_a_command_is_its_result(cli: CommandLine) -> None:
    payload = '{"command": "echo copied 0 files"}'.encode("utf-8-sig")
    created = cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload-file", "-", given=payload)
    job = cli.wait_for_state(created["id"], "SUCCEEDED")
    assert cli.text("execution", "result", str(job["last_execution_id"])) == "copied 0 files\n"


def test_a_line_with_quartz_weekdays_is_refused_by_its_number(cli: CommandLine, tmp_path: Path) -> None:
    file = written(tmp_path, "@daily rotate-quartz\n\n0 8 ? * 2-6 b\n")
    for options in (["--dry-run"], ["--sync"], []):
        document = imported(cli, file, *options, code=1)
        assert outcomes(document) == {1: "valid", 3: "refused"}
        assert "MON-FRI" in str(document["lines"][1])
