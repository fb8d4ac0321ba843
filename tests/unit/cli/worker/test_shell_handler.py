"""The handler gives a command its variables, and judges its exit status and its standard error."""

import json
from pathlib import Path

import pytest

from raftsched.cli.worker.env_files import EnvFiles
from raftsched.cli.worker.shell_handler import run_shell
from raftsched.cli.worker.shell_payload import (
    HARMLESS_STATUS_VARIABLE,
    REPORT_STDERR_VARIABLE,
    InvalidPayload,
    read_payload,
)
from raftsched.client import Context, PlainFailure, SyncClient, Worker
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import until


def test_the_payloads_access_token_does_not_displace_the_fencing_token(cli: CommandLine) -> None:
    payload = {"command": "echo $RAFTSCHED_TOKEN $RAFTSCHED_ACCESS_TOKEN", "env": {"RAFTSCHED_TOKEN": "none"}}
    with SyncClient([cli.nodes]) as client:
        job = client.create("shell.run", queue=SHELL_QUEUE, payload=payload)
        (ended,) = until(lambda: [one for one in client.executions(job.id) if one.state == "SUCCEEDED"], "the success")
        assert client.get_result(ended.id).decode().split() == [str(client.get_execution(ended.id).token), "none"]


@pytest.mark.parametrize("status", [0, 1])
def test_a_password_that_is_a_word_stays_only_in_the_result(cli: CommandLine, status: int) -> None:
    payload = {"command": f"echo owner $DB_PASSWORD_PROD; exit {status}", "env": {"DB_PASSWORD_PROD": "postgres"}}
    with SyncClient([cli.nodes]) as client:
        job = client.create("shell.run", queue=SHELL_QUEUE, payload=payload)
        ends = "SUCCEEDED", "DEAD_LETTER"
        (ended,) = until(lambda: [one for one in client.executions(job.id) if one.state in ends], "the end")
        assert "owner ***" in cli.text("execution", "logs", str(ended.id))
        if status:
            assert ended.error.endswith("owner ***")
        else:
            assert client.get_result(ended.id) == b"owner postgres\n"


async def outcome(command: str, env: dict[str, str], files: EnvFiles) -> tuple[str, str] | None:
    """Returns the result and the warning of a run, or None if it fails."""
    outcomes: list[tuple[str, str] | None] = []
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("shell")
        async def shell(context: Context, payload: bytes) -> None:
            try:
                result = await run_shell(context, payload, files, None)
                outcomes.append((result.decode(), context.open_notes().warning))
            except PlainFailure:
                outcomes.append(None)

        async with serving(worker):
            (entry,) = cluster.add("shell", payload=json.dumps({"command": command, "env": env}).encode())
            await cluster.until(lambda: entry.state == "SUCCEEDED")
    return outcomes[0]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("echo refused: $PASSWORD >&2 | cat", ("refused: ***\n", "refused: ***")),
        ("echo >&2", ("\n", "")),
        ("env | grep -e _HARMLESS_ -e _REPORT_", ("", "")),
        ("exit 2", None),
    ],
)
async def test_the_payload_decides_what_is_reported(
    tmp_path: Path, command: str, expected: tuple[str, str] | None
) -> None:
    (file := tmp_path / "env").write_text("PASSWORD=hunter2")
    env = {REPORT_STDERR_VARIABLE: "1", HARMLESS_STATUS_VARIABLE: "1,24"}
    assert await outcome(command, env, EnvFiles([file])) == expected


async def test_a_run_warns_neither_of_a_bad_line_nor_of_standard_error_by_default(tmp_path: Path) -> None:
    (file := tmp_path / "env").write_text("PASSWORD=a\\b")
    assert await outcome("echo why >&2", {}, EnvFiles([file])) == ("why\n", "")


@pytest.mark.parametrize("statuses", ["0", "256", "1,", "1 2", "-1", "one"])
def test_a_harmless_status_is_a_failing_exit_status(statuses: str) -> None:
    with pytest.raises(InvalidPayload, match="from 1 to 255"):
        read_payload(json.dumps({"command": "true", "env": {HARMLESS_STATUS_VARIABLE: statuses}}).encode())
