"""Job keys in `job create`, `job get` and `job cancel`, against a real node."""

import json
import re
from datetime import timedelta

import pytest

from raftsched.client import JobFailed, RetryPolicy, SyncClient
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster


def test_creates_with_one_key_are_merged(cli: CommandLine) -> None:
    create = ("job", "create", "refresh", "--key", "merged", "--run-at", "in 1h")
    first = cli.document(*create, "--payload", "1")
    assert not first["merged"]
    second = (*create, "--payload", "2", "--max-delay", "1h", "--request-id", "second-edit")
    assert cli.text(*second).startswith(f"merged into job {first['id']}, next run")
    assert cli.text(*second).startswith(f"was merged before into job {first['id']}")
    assert cli.document(*create, "--payload", "3", "--if-waiting", "keep")["merged"]
    cli.text("job", "update", str(first["id"]), "--priority", "3")
    assert re.search(r"job key +merged\s+sends +3\s", cli.text("job", "get", str(first["id"])))
    with SyncClient([cli.nodes]) as client:
        job = client.get(first["id"])
    assert (job.payload, job.next_run_time) == (b"2", job.create_time + timedelta(hours=1))


def test_a_cancel_reaches_both_jobs_of_its_key_and_no_other(cli: CommandLine) -> None:
    create = ("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--payload", '{"command": "sleep 600"}')
    begun = cli.document(*create, "--key", "both")["id"]
    until(lambda: "running" in cli.text("job", "history", str(begun)).lower(), "the job's start")
    assert cli.document(*create, "--key", "both", "--if-running", "skip")["id"] == begun
    waiting = cli.document(*create, "--key", "both")["id"]
    other = cli.document(*create, "--key", "other", "--run-at", "in 1h")["id"]
    cancel = ("job", "cancel", "--handler", "shell.run", "--key")
    assert cli.text(*cancel, "both", "--namespace", "elsewhere") == "there is no job with this key to cancel\n"
    assert sorted(cli.document(*cancel, "both")["job_ids"]) == [begun, waiting]
    assert cli.text(*cancel, "other") == f"job {other} is cancelled\n"


def test_a_replay_of_all_dead_letters_skips_an_outdated_one(cli: CommandLine) -> None:
    with SyncClient([cli.nodes], "outdated") as client:
        for _ in range(2):
            retry = RetryPolicy(max_attempts=1)
            job = client.create("shell.run", queue=SHELL_QUEUE, key="k", payload={"command": "false"}, retry=retry)
            with pytest.raises(JobFailed):
                client.wait_result(job, DEADLINE_S)
        older, newer = sorted(one.execution.id for one in client.dead_letters())
    document = json.loads(cli.run("dead-letter", "replay", "--all", "--namespace", "outdated", "--json").stdout)
    assert [[one["execution_id"] for one in document[part]] for part in ("refused", "replayed")] == [[older], [newer]]


@pytest.mark.parametrize(
    "arguments",
    [
        "create h --key=",
        "create h --max-delay 1m",
        "update 1 --key k",
        "cancel --key k",
        "cancel --handler h --key= --yes",
        "cancel --handler h --key k --queue q",
        "cancel --handler h --key k --all",
        "cancel --handler h --key k --dry-run",
        "cancel --handler h --key k 1",
        "cancel --handler h --key k --key other",
    ],
)
def test_odd_combinations_are_refused(cli: CommandLine, arguments: str) -> None:
    result = cli.run("job", *arguments.split())
    assert result.exit_code == 2
    assert "--key" in result.stderr
