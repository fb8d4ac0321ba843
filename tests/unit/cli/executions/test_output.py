"""`execution get` shows output and progress as text."""

import json

import pytest

from raftsched.cli.executions.commands import progress_text
from raftsched.cli.printing.output import cell
from raftsched.client import Progress
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine


@pytest.mark.parametrize(
    ("reported", "text"),
    [
        (Progress(value=30, total=120, message="importing", attempt=2), "30 of 120 (25 %), importing (attempt 2)"),
        (Progress(value=0, attempt=1), "0 (attempt 1)"),
        (Progress(value={"cursor": "é"}, attempt=1), '{"cursor": "é"} (attempt 1)'),
        (Progress(value=None, message="\x1b[2J", attempt=1), "\\x1b[2J (attempt 1)"),
    ],
)
def test_progress_is_one_escaped_line(reported: Progress, text: str) -> None:
    assert cell(progress_text(reported)).plain == text


@pytest.mark.cluster
def test_a_successful_shell_jobs_output_is_kept_and_escaped(cli: CommandLine) -> None:
    payload = json.dumps({"command": r"printf 'one\n\033[2Jtwo\n'"})
    job = cli.document("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", payload)["id"]
    cli.wait_for_state(job, "SUCCEEDED")
    execution = str(cli.document("job", "history", str(job))["executions"][0]["id"])
    assert cli.text("execution", "get", execution).endswith("output of attempt 1\n  one\n  \\x1b[2Jtwo\n")
    assert cli.document("execution", "get", execution)["attempts"][0]["output"] == "one\n\x1b[2Jtwo\n"
