"""Commands with several jobs, against a real node."""

import pytest

from raftsched.client import DependencyRule, JobSpec, Node, SyncClient
from tests.unit.cli.conftest import CommandLine

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("command", ["cancel", "delete"])
def test_ending_several_jobs_starts_none_of_them(cli: CommandLine, command: str) -> None:
    step, rule = JobSpec("h", queue="several"), DependencyRule.ALL_DONE
    with SyncClient([cli.nodes]) as client:
        nodes = [
            Node("last", step, depends_on=["root"], rule=rule),
            Node("root", JobSpec("h", queue="several", delay=3_600)),
        ]
        last = client.create_workflow(nodes).id
        outside = client.create("h", queue="several", depends_on=[last], rule=rule).id
        before, jobs = client.status(linearizable=True).applied_index, [last + 1, last, outside]
        told = cli.text("job", command, *map(str, jobs))
        assert [int(line.split()[1]) for line in told.splitlines()] == jobs
        end = client.status(linearizable=True).applied_index
        for batch in client.watch(after_index=before, queue="several"):
            assert not [event for event in batch if event.type.startswith("EXECUTION")]
            if batch.index >= end:
                break


@pytest.mark.parametrize("unlisted", [0, 2])
@pytest.mark.parametrize("command", ["cancel", "delete"])
def test_ending_a_name_does_not_start_the_listed_follower_of_its_replaced_job(
    cli: CommandLine, command: str, unlisted: int
) -> None:
    name = f"replaced-{command}-{unlisted}"
    with SyncClient([cli.nodes]) as client:
        upstream = client.ensure_job(JobSpec("h", name=name, queue=name, delay=0)).id
        cli.wait_for_state(upstream, "ACTIVE")
        for _ in range(unlisted):
            upstream = client.create("h", queue=name, depends_on=[upstream]).id
        follower = client.create("h", queue=name, depends_on=[upstream], rule=DependencyRule.ALL_DONE).id
        assert client.ensure_job(JobSpec("h", name=name, queue=name, cron="@yearly")).outcome == "REPLACED"
        before = client.status(linearizable=True).applied_index
        cli.text("job", command, name, str(follower))
        end = client.status(linearizable=True).applied_index
        for batch in client.watch(after_index=before, queue=name):
            assert not [event for event in batch if event.type.startswith("EXECUTION") and event.job_id == follower]
            if batch.index >= end:
                break
