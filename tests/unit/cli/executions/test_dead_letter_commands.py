"""Dead letters are replayed from the command line, against a real node."""

import asyncio
import json

import pytest

from raftsched.client import Client, Context, JobFailed, PermanentError, Worker
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, until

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


@pytest.mark.parametrize("way", ["advice", "all", "filter"])
async def test_each_way_to_replay_can_keep_the_progress(cli: CommandLine, way: str) -> None:
    name = f"resumed-by-{way}"
    worker = Worker([cli.nodes], queues=[name], namespace=name)

    @worker.handler(name)
    async def resume(context: Context, _payload: bytes) -> object:
        if context.last_progress is not None:
            return context.last_progress.value
        context.progress(7)
        raise PermanentError("no route")

    async with serving(worker), Client([cli.nodes], namespace=name) as client:
        job = await client.create(name, queue=name)
        with pytest.raises(JobFailed) as failed:
            await client.wait_value(job, timeout=DEADLINE_S)
        command = {
            "advice": f"dead-letter replay {failed.value.metadata['execution_id']} --keep-progress",
            "all": f"dead-letter replay --all --namespace {name} --keep-progress",
            "filter": f"dead-letter replay --handler {name} --namespace {name} --keep-progress --yes --wait",
        }
        assert command["advice"] in (await asyncio.to_thread(cli.run, "why", str(job.id))).output
        await asyncio.to_thread(cli.text, *command[way].split())
        assert await client.wait_value(job, timeout=DEADLINE_S) == 7
