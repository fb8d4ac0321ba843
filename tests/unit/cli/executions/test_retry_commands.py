"""`execution retry`, `job retry` and the warning of `job trigger`, against a real node."""

import json

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster


def test_a_retry_is_brought_forward_once_and_a_trigger_warns(cli: CommandLine) -> None:
    payload = json.dumps({"command": "false"})
    slow = ("--max-attempts", "4", "--initial-backoff", "1h")
    cli.text("job", "create", "shell.run", "--name", "charge", "--queue", SHELL_QUEUE, "--payload", payload, *slow)

    def wait_for_failure(attempt: int) -> None:
        expected = [("FAILED", attempt)]
        until(lambda: [(one["state"], one["attempt"]) for one in history()] == expected, f"failure {attempt}")

    def history() -> list[dict[str, object]]:
        return list(cli.document("job", "history", "charge")["executions"])

    wait_for_failure(1)
    execution = str(history()[0]["id"])
    assert f"raftsched execution retry {execution}" in cli.text("why", "charge")
    assert cli.text("execution", "retry", execution) == f"execution {execution} is retried now\n"
    wait_for_failure(2)
    for _ in range(2):
        assert cli.document("job", "retry", "charge", "--request-id", "once") == {"execution_ids": [int(execution)]}
        wait_for_failure(3)
    records = cli.document("audit", "--job", "charge")["records"]
    assert [one["action"] for one in records] == ["job.retry", "execution.retry", "job.create"]
    assert cli.failure("execution", "retry", execution, "--namespace", "other")[1]["field"] == "namespace"

    triggered = cli.run("job", "trigger", "charge", "--ignore-overlap")
    assert triggered.exit_code == 0
    assert f"warning: execution {execution} of this job still waits for its retry" in triggered.stderr
    cli.text("execution", "cancel", execution)
    assert cli.failure("execution", "retry", execution)[1]["reason"] == "NO_RETRY_WAITING"
