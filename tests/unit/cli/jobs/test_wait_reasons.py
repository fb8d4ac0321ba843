"""The commands say why a job waits, and which handlers the workers have."""

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize(
    ("queue", "reason"),
    [
        ("nowhere", "no worker serves the queue nowhere"),
        (SHELL_QUEUE, "no worker of the queue shell has the handler typo"),
    ],
)
def test_a_job_says_why_it_waits_and_runs_once_it_is_corrected(cli: CommandLine, queue: str, reason: str) -> None:
    until(
        lambda: (
            ["shell.run"] in [worker["handlers"] for worker in cli.document("cluster", "status")["cluster"]["workers"]]
        ),
        "the worker's handlers are shown",
    )
    job = cli.document("job", "create", "typo", "--queue", queue, "--payload", '{"command": "true"}')["id"]
    execution = cli.wait_for_state(job, "ACTIVE")["last_execution_id"]
    for command in (("job", "get", job), ("job", "history", job), ("execution", "get", execution)):
        assert reason in cli.text(*map(str, command))
    cli.text("job", "update", str(job), "--handler", "shell.run", "--queue", SHELL_QUEUE)
    assert cli.wait_for_state(job, "SUCCEEDED")["wait_reason"] == ""
