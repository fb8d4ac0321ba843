"""All dead letters of a namespace are replayed at once, against a real node."""

import json

import pytest

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

pytestmark = pytest.mark.cluster

FAILS = ("--max-attempts", "1", "--payload", json.dumps({"command": "false"}))


def test_dead_letters_of_a_cancelled_job_do_not_block_the_others(cli: CommandLine) -> None:
    place = ("--queue", SHELL_QUEUE, "--namespace", "some-cancelled")
    over = cli.document("job", "create", "shell.run", "--every", "1h", "--overlap", "allow", *place, *FAILS)
    stuck = [cli.document("job", "trigger", str(over["id"]))["execution_id"] for _ in range(2)]
    cli.document("job", "create", "shell.run", *place, *FAILS)

    def dead() -> list[int]:
        found = cli.document("dead-letter", "list", "--namespace", "some-cancelled")["dead_letters"]
        return [one["execution"]["id"] for one in found]

    until(lambda: len(dead()) == 3, "all have failed")
    (other,) = set(dead()) - set(stuck)
    cli.document("job", "cancel", str(over["id"]))

    result = cli.run("--json", "dead-letter", "replay", "--all", "--namespace", "some-cancelled")
    assert result.exit_code == 1, result.output
    reported = json.loads(result.stdout)
    assert [one["execution_id"] for one in reported["replayed"]] == [other]
    assert sorted(one["execution_id"] for one in reported["refused"]) == sorted(stuck)
    assert {one["reason"] for one in reported["refused"]} == {"the job of this execution is cancelled or deleted"}
