"""--wait turns the outcome of work into an exit code, and --watch shows changes."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.jobs import waiting
from raftsched.cli.printing import watching
from raftsched.client import SyncClient
from tests.cluster.processes import free_ports
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import EXPIRING_MS, until

HERE = ("--namespace", "waits")
both_ends = pytest.mark.parametrize("code", [0, 1])


def shell_job(command: str) -> tuple[str, ...]:
    payload = json.dumps({"command": command})
    return "job", "create", "shell.run", "--queue", SHELL_QUEUE, "--max-attempts", "1", "--payload", payload, *HERE


def waited(cli: CommandLine, code: int, *words: str, given: bytes | None = None) -> Any:
    result = cli.run(*words, *HERE, "--wait", "--json", given=given)
    assert (result.exit_code, result.stderr) == (code, ""), result.output
    response = json.loads(result.stdout)
    assert response["waited"]["succeeded"] is (code == 0)
    if command := response["waited"]["command"]:
        assert "exit" in cli.text(*command.split()[1:])
    return response


def test_a_create_and_a_replay_wait_for_their_run(cli: CommandLine, tmp_path: Path) -> None:
    dead = waited(cli, 1, *shell_job(f"test -e {tmp_path}/fixed"))["waited"]["command"].split()[-1]
    (again,) = waited(cli, 1, "dead-letter", "replay", dead)["replayed"]
    (tmp_path / "fixed").touch()
    assert cli.text("dead-letter", "replay", str(again["replayed_as"]), "--wait").endswith("is SUCCEEDED\n")


@pytest.mark.suite("long")
def test_a_create_waits_while_an_upstream_is_replayed(
    cli: CommandLine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = f"test -e {tmp_path}/fixed && until test -e {tmp_path}/go; do sleep 0.1; done"
    first = waited(cli, 1, *shell_job(held))
    second = cli.document(*shell_job("true"), "--depends-on", str(first["id"]))["id"]
    cli.wait_for_state(second, "UPSTREAM_FAILED")
    third = (*shell_job("true"), "--depends-on", str(second))
    assert "is UPSTREAM_FAILED and has not run" in cli.run(*third, "--wait").stdout
    (tmp_path / "fixed").touch()
    cli.text("dead-letter", "replay", first["waited"]["command"].split()[-1])

    def release(_waited_s: float) -> float:
        (tmp_path / "go").touch()
        return 0.05

    monkeypatch.setattr(waiting, "pause_after_s", release)
    assert waited(cli, 0, *third)["state"] == "UPSTREAM_FAILED"


@both_ends
def test_a_backfill_and_a_trigger_wait_for_their_runs(cli: CommandLine, code: int) -> None:
    cli.text(*shell_job(f"exit {code}"), "--name", f"job-{code}", "--cron", "0 0 29 2 *")
    years = ("--start", "2019-01-01T00:00Z", "--end", "2025-01-01T00:00Z")
    summary = waited(cli, code, "backfill", "create", f"job-{code}", *years)["waited"]["summary"]
    assert summary == f"executions: 2 {'DEAD_LETTER' if code else 'SUCCEEDED'}"
    waited(cli, code, "job", "trigger", f"job-{code}")


def test_a_trigger_waits_through_the_overlap_queue(
    cli: CommandLine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = shell_job(f"until test -e {tmp_path}/go; do sleep 0.1; done")
    cli.text(*held, "--name", "held", "--cron", "0 0 29 2 *", "--overlap", "queue")
    cli.text("job", "trigger", "held", *HERE)

    def release(_waited_s: float) -> float:
        (tmp_path / "go").touch()
        return 0.05

    monkeypatch.setattr(waiting, "pause_after_s", release)
    assert waited(cli, 0, "job", "trigger", "held")["execution_id"] is None


def test_a_cancel_waits_until_the_handler_has_stopped(cli: CommandLine) -> None:
    cli.text(*shell_job("sleep 600"), "--name", "endless", "--cron", "0 0 29 2 *")
    execution = str(cli.document("job", "trigger", "endless", *HERE)["execution_id"])
    until(lambda: cli.document("execution", "get", execution)["state"] == "RUNNING", "the handler runs")
    assert cli.text("execution", "cancel", execution, "--wait") == f"execution {execution} is cancelled\n"


@pytest.mark.suite("long")
@both_ends
def test_a_workflow_waits_for_its_last_node(cli: CommandLine, code: int) -> None:
    def file(**schedule: str) -> bytes:
        job = {"handler": "shell.run", "queue": SHELL_QUEUE, "retry": {"max_attempts": 1}}
        first = {"name": "a", "job": {**job, **schedule, "payload": {"command": "true"}}}
        last = {"name": "b", "depends_on": ["a"], "job": {**job, "payload": {"command": f"exit {code}"}}}
        return json.dumps({"nodes": [first, last]}).encode()

    waited(cli, code, "workflow", "create", "-", given=file())
    cli.text("workflow", "create", "-", "--name", f"flow-{code}", *HERE, given=file(cron="0 0 29 2 *"))
    waited(cli, code, "workflow", "trigger", f"flow-{code}")


def between_rounds(monkeypatch: pytest.MonkeyPatch, *steps: Callable[[], object]) -> None:
    """Replaces each pause of --watch by one of the given steps, and then simulates Ctrl-C."""
    left = [*steps]

    def pause(_seconds: float) -> None:
        if not left:
            raise KeyboardInterrupt
        left.pop(0)()

    monkeypatch.setattr(watching, "sleep", pause)


def test_a_watch_prints_each_change_once(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    with SyncClient([cli.nodes], "waits") as client:
        job = client.create("watched", cron="0 0 29 2 *").id
        between_rounds(monkeypatch, lambda: None, lambda: client.pause(job))
        lines = cli.text("job", "get", str(job), "--watch", "--json").splitlines()
    assert [json.loads(line)["state"] for line in lines] == ["SCHEDULED", "PAUSED"]


@pytest.mark.parametrize("is_terminal", ["0", "1"])
def test_a_watch_survives_an_outage_but_not_an_unknown_job(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, is_terminal: str
) -> None:
    monkeypatch.setenv("TTY_COMPATIBLE", is_terminal)
    monkeypatch.setenv("TERM", "xterm")
    between_rounds(monkeypatch, lambda: None)
    outage = CommandLine(f"127.0.0.1:{free_ports(1)[0]}").run(
        "queue", "list", "--watch", "--timeout", f"{EXPIRING_MS}ms"
    )
    assert outage.exit_code == 0
    assert outage.output.count("error:") >= 2
    assert ("Ctrl-C ends" in outage.stdout) is (is_terminal == "1")
    typo = cli.run("why", "nighly", "--watch")
    assert typo.exit_code == 3
    assert "nighly" in typo.stderr
