"""`execution get` shows output as text, against a real node."""

import json

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine

pytestmark = pytest.mark.cluster


def test_a_shell_job_keeps_its_output_on_success_and_it_steers_no_terminal(cli: CommandLine) -> None:
    payload = json.dumps({"command": r"printf 'one\n\033[2Jtwo\n'"})
    job = cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", payload)["id"]
    cli.wait_for_state(job, "SUCCEEDED")
    execution = str(cli.document("job", "history", str(job))["executions"][0]["id"])
    assert cli.text("execution", "get", execution).endswith("output of attempt 1\n  one\n  \\x1b[2Jtwo\n")
    assert cli.document("execution", "get", execution)["attempts"][0]["output"] == "one\n\x1b[2Jtwo\n"
