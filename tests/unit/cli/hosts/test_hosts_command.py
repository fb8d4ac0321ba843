"""`raftsched hosts` against a real node, whose only worker serves the host "shell"."""

import json
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.hosts import command as hosts_command
from raftsched.cli.hosts.statuses import RECENT_RUNS
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

FILE = """
application: fleet
jobs:
  backup:
    handler: shell.run
    hosts: [{hosts}]
    every: 30d
    start: in 9d
    retry: {{{retry}}}
    payload: {{command: "{command}"}}
"""


class Fleet:
    def __init__(self, cli: CommandLine, namespace: str) -> None:
        self._cli, self._place = cli, ("--namespace", namespace)

    def apply(self, *hosts: str, command: str = "true", retry: str = "max_attempts: 1") -> dict[str, str]:
        file = FILE.format(hosts=", ".join(hosts), command=command, retry=retry).encode()
        results = self._cli.document("apply", "-", "--prune", *self._place, given=file)["results"]
        return {one["name"]: one["outcome"] for one in results}

    def job(self, *arguments: str) -> None:
        self._cli.text("job", *arguments, *self._place)

    def trigger(self, command: str) -> None:
        self.job("trigger", "shell/backup", "--payload", json.dumps({"command": command}))

    def wait_for_detail(self, text: str) -> Any:
        return until(lambda: text in (line := self.lines("backup")[0])["detail"] and line, f"the detail {text}")

    def lines(self, *arguments: str) -> list[Any]:
        result = self._cli.run("--json", "hosts", *arguments, *self._place)
        document = json.loads(result.stdout)
        assert result.exit_code == bool(document["problems"])
        return list(document["jobs"])

    def wait_for(self, status: str) -> Any:
        return until(lambda: (line := self.lines("backup")[0])["status"] == status and line, f"the status {status}")


def test_adding_or_removing_a_host_changes_only_its_job(cli: CommandLine) -> None:
    fleet = Fleet(cli, "hosts-changed")
    fleet.apply(SHELL_QUEUE, "gone")
    assert fleet.apply(SHELL_QUEUE, "web1") == {
        "shell/backup": "UNCHANGED",
        "web1/backup": "CREATED",
        "gone/backup": "PRUNED",
    }
    assert [(one["host"], one["status"]) for one in fleet.lines("backup")] == [
        ("web1", "NO_WORKER"),
        ("shell", "NO_RUN"),
    ]
    assert [one["job_name"] for one in fleet.lines("--host", "web1")] == ["web1/backup"]
    assert "1 no worker, 1 no run" in cli.run("hosts", "--namespace", "hosts-changed").stdout
    assert cli.failure("hosts", "bakup", "--namespace", "hosts-changed")[0] == 3
    other = FILE.format(hosts="db1,\n      web1", command="true", retry="").replace("fleet", "other").encode()
    _, error = cli.failure("apply", "-", "--namespace", "hosts-changed", given=other)
    assert error["message"].startswith("-:7: jobs.backup.hosts[1]: ")


def test_the_status_follows_the_latest_tick(cli: CommandLine) -> None:
    fleet = Fleet(cli, "hosts-ticks")
    fleet.apply(SHELL_QUEUE, command="seq 100; echo No space left; exit 2")
    fleet.job("trigger", "shell/backup")
    assert fleet.wait_for("FAILED")["detail"].endswith("No space left")
    fleet.apply(SHELL_QUEUE)
    fleet.job("trigger", "shell/backup")
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]
    fleet.job("pause", "shell/backup", "--note", "moving")
    assert fleet.wait_for("PAUSED")["detail"] == "the job is paused: moving; the last run succeeded"
    fleet.job("resume", "shell/backup")
    fleet.job("trigger", "shell/backup", "--payload", '{"command": "exec sleep 600"}')
    running = fleet.wait_for("RUNNING")
    fleet.job("trigger", "shell/backup")
    assert "the previous run had not finished" in fleet.wait_for("SKIPPED")["detail"]
    cli.text("execution", "cancel", str(running["execution_id"]))


def test_a_failure_is_a_problem_until_a_run_succeeds(cli: CommandLine, tmp_path: Path) -> None:
    fleet, release = Fleet(cli, "hosts-failing"), tmp_path / "release"
    fleet.apply(SHELL_QUEUE, command="echo No space left; exit 11")
    fleet.job("trigger", "shell/backup")
    failed = fleet.wait_for("FAILED")["execution_id"]
    fleet.trigger(f"until test -e {release}; do sleep 0.05; done")
    line = fleet.wait_for_detail("a run is in progress")
    assert (line["status"], line["is_problem"], line["execution_id"]) == ("FAILED", True, failed)
    assert "No space left" in line["detail"]
    # These skips push the failure out of the job's recent runs.
    for _ in range(RECENT_RUNS + 1):
        fleet.job("trigger", "shell/backup")
    assert fleet.wait_for_detail("skipped")["status"] == "FAILED"
    release.touch()
    until(lambda: "the last run succeeded" in fleet.lines()[0]["detail"], "the run has succeeded")
    fleet.trigger("true")
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]


def test_a_running_retry_and_a_cancel_are_problems_until_a_run_succeeds(cli: CommandLine, tmp_path: Path) -> None:
    fleet, tried = Fleet(cli, "hosts-retried"), tmp_path / "tried"
    fleet.apply(SHELL_QUEUE, retry="max_attempts: 2, initial_backoff: 10ms")
    fleet.trigger(f"test -e {tried} && exec sleep 600; touch {tried}; echo No space left; exit 11")
    line = until(lambda: tried.exists() and fleet.wait_for_detail("No space left; a run is in progress"), "the retry")
    assert (line["status"], line["is_problem"]) == ("RETRYING", True)
    cli.text("execution", "cancel", str(line["execution_id"]))
    fleet.wait_for("CANCELLED")
    fleet.trigger(f"while test -e {tried}; do sleep 0.05; done")
    assert fleet.wait_for_detail("a run is in progress")["status"] == "CANCELLED"
    tried.unlink()
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]


def test_a_replay_makes_up_only_for_its_own_and_earlier_ticks(cli: CommandLine, tmp_path: Path) -> None:
    fleet, mended = Fleet(cli, "hosts-replayed"), tmp_path / "mended"
    fleet.apply(SHELL_QUEUE, command=f"cat {mended}")
    failed: list[int] = []
    for _ in range(2):
        fleet.job("trigger", "shell/backup")
        failed.append(until(lambda: (run := fleet.wait_for("FAILED")["execution_id"]) not in failed and run, "a run"))
    mended.touch()
    cli.text("dead-letter", "replay", str(failed[0]))
    job = str(fleet.lines()[0]["job_id"])
    until(lambda: cli.document("job", "get", job)["last_run"]["outcome"] == "SUCCEEDED", "the replay has succeeded")
    assert [(one["status"], one["execution_id"]) for one in fleet.lines()] == [("FAILED", failed[1])]
    cli.text("dead-letter", "replay", str(failed[1]))
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]


def test_standard_error_is_a_problem_until_a_clean_run(cli: CommandLine) -> None:
    fleet = Fleet(cli, "hosts-stderr")
    fleet.apply(SHELL_QUEUE)
    payload = {"command": "(echo a notice; echo no database) >&2 | cat", "env": {"RAFTSCHED_REPORT_STDERR": "1"}}
    fleet.job("trigger", "shell/backup", "--payload", json.dumps(payload))
    line = fleet.wait_for("WROTE_ERRORS")
    assert (line["is_problem"], "no database" in line["detail"]) == (True, True)
    assert "1 wrote errors" in cli.run("hosts", "--namespace", "hosts-stderr").stdout
    assert "\n  no database\n" in cli.text("alert", "list", "--namespace", "hosts-stderr")
    fleet.job("trigger", "shell/backup")
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]


def test_a_missed_start_deadline_is_named(cli: CommandLine) -> None:
    fleet = Fleet(cli, "hosts-deadline")
    fleet.job(
        "create", "h", "--name", "down/a", "--queue", "down", "--label", "declared-as=backup", "--start-deadline=1s"
    )
    assert (
        fleet.wait_for("SKIPPED")["detail"]
        == "the latest tick was skipped: no worker took it before its start deadline"
    )


def test_host_jobs_leaves_out_other_recurring_jobs_and_a_long_search_recommends_it(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    fleet = Fleet(cli, "hosts-many")
    fleet.apply(SHELL_QUEUE, "web1")
    for user in range(6):
        fleet.job("create", "digest", "--name", f"digest-{user}", "--cron", "0 0 1 1 *")
    advice, command = "hosts --host-jobs", ("hosts", "--namespace", "hosts-many")
    assert [one["job_name"] for one in fleet.lines("--host-jobs")] == ["web1/backup", "shell/backup"]
    assert fleet.lines("--host-jobs", "backup", "--host", "web1") == fleet.lines("--host", "web1")
    assert advice not in cli.run(*command).stderr
    monkeypatch.setattr(hosts_command, "PAGE_SIZE_MAX", 1)
    assert len(fleet.lines()) == 8
    for options in ((), ("--json",)):
        result = cli.run(*options, *command)
        assert (result.exit_code, result.stderr.count(advice)) == (1, 1)
    assert advice not in cli.run(*command, "--host-jobs").stderr


def test_a_job_that_is_moved_without_its_name_gets_a_warning(cli: CommandLine) -> None:
    fleet, update = Fleet(cli, "hosts-moved"), ("job", "update", "--namespace", "hosts-moved")
    fleet.apply("web1", "web2")
    assert "whose name begins with web3/" in cli.run(*update, "web1/backup", "--queue", "web3").stderr
    assert cli.run(*update, "web2/backup", "--queue", "web4", "--name", "web4/backup").stderr == ""
    assert [one["job_name"] for one in fleet.lines("--host-jobs")] == ["web4/backup"]


def test_a_failure_after_an_overlapping_success_is_a_problem(cli: CommandLine, tmp_path: Path) -> None:
    fleet, release = Fleet(cli, "hosts-overlapping"), tmp_path / "release"
    fleet.apply(SHELL_QUEUE)
    fleet.job("update", "shell/backup", "--overlap", "allow")
    fleet.trigger(f"until test -e {release}; do sleep 0.05; done; echo No space left; exit 11")
    slow = fleet.wait_for("RUNNING")["execution_id"]
    fleet.trigger("true")
    fleet.wait_for("SUCCEEDED")
    release.touch()
    assert fleet.wait_for("FAILED")["execution_id"] == slow
    fleet.trigger("true")
    assert not fleet.wait_for("SUCCEEDED")["is_problem"]


def test_a_failed_replay_counts_only_until_a_later_tick_has_succeeded(cli: CommandLine) -> None:
    fleet = Fleet(cli, "hosts-failed-replay")
    fleet.apply(SHELL_QUEUE)
    fleet.trigger("exit 11")
    first = fleet.wait_for("FAILED")

    def replay_in_vain(execution: int) -> int:
        def failed() -> Any:
            run = cli.document("job", "get", str(first["job_id"]))["last_run"]
            return run["outcome"] == "DEAD_LETTER" and run["execution_id"] != execution and run["execution_id"]

        cli.text("dead-letter", "replay", str(execution))
        return int(until(failed, "the replay has failed"))

    replay = replay_in_vain(first["execution_id"])
    assert fleet.wait_for("FAILED")["execution_id"] == replay
    fleet.trigger("true")
    fleet.wait_for("SUCCEEDED")
    replay_in_vain(replay)
    assert [one["status"] for one in fleet.lines()] == ["SUCCEEDED"]
