"""Commands with several jobs, against a real node."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from raftsched.client import DependencyRule, JobNotFound, JobSpec, Node, OverlapPolicy, SyncClient, WorkflowSpec
from tests.unit.cli.conftest import CommandLine

pytestmark = pytest.mark.cluster


@contextmanager
def nothing_starts(client: SyncClient, queue: str) -> Iterator[None]:
    before = client.status(linearizable=True).applied_index
    had = {one.id for one in client.find_executions(queue=queue, linearizable=True)}
    yield
    end = client.status(linearizable=True).applied_index
    for batch in client.watch(after_index=before, queue=queue):
        assert not [event for event in batch if event.type.startswith("EXECUTION") and event.execution_id not in had]
        if batch.index >= end:
            break


@pytest.mark.parametrize("command", ["cancel", "delete"])
def test_cancelling_or_deleting_several_jobs_starts_none_of_them(cli: CommandLine, command: str) -> None:
    step, rule = JobSpec("h", queue="several"), DependencyRule.ALL_DONE
    with SyncClient([cli.nodes]) as client:
        nodes = [
            Node("last", step, depends_on=["root"], rule=rule),
            Node("root", JobSpec("h", queue="several", delay=3_600)),
        ]
        last = client.create_workflow(nodes).id
        outside = client.create("h", queue="several", depends_on=[last], rule=rule).id
        jobs = [last + 1, last, outside]
        with nothing_starts(client, "several"):
            reported = cli.text("job", command, *map(str, jobs))
        assert [int(line.split()[1]) for line in reported.splitlines()] == jobs


@pytest.mark.parametrize("unlisted", [0, 2])
@pytest.mark.parametrize("command", ["cancel", "delete"])
def test_cancelling_a_name_does_not_start_a_listed_downstream_of_its_predecessor(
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
        with nothing_starts(client, name):
            cli.text("job", command, name, str(follower))


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("command", ["cancel", "delete"])
def test_cancelling_names_starts_nothing_after_their_dependency_was_reversed(
    cli: CommandLine, command: str, order: int
) -> None:
    queue, rule, allow = f"turned-{command}{order}", DependencyRule.ALL_DONE, OverlapPolicy.ALLOW
    names = first, second = f"{queue}-first", f"{queue}-second"
    with SyncClient([cli.nodes]) as client:
        old = client.ensure_job(JobSpec("h", name=first, queue=queue, cron="@yearly")).id
        follower = client.create("h", name=second, queue=queue, depends_on=[old], rule=rule, overlap=allow).id
        # Each job has an execution whose cancel would start the next job.
        client.cancel_execution(client.trigger(old).execution_id)
        client.trigger(old)
        new = client.ensure_job(JobSpec("h", name=first, queue=queue, depends_on=[follower], rule=rule, overlap=allow))
        assert new.outcome == "REPLACED"
        with nothing_starts(client, queue):
            cli.text("job", command, *names[::order])
        for job in (old, follower, new.id):
            with suppress(JobNotFound):
                assert client.get(job, linearizable=True).state == "CANCELLED"


@pytest.mark.parametrize("is_reversed", [False, True])
@pytest.mark.parametrize("order", [1, -1])
def test_cancelling_named_steps_starts_no_step_of_the_replaced_workflow(
    cli: CommandLine, order: int, is_reversed: bool
) -> None:
    queue, rule = f"steps-{is_reversed:d}{order}", DependencyRule.ALL_DONE
    names = first, second = f"{queue}-first", f"{queue}-second"

    def step(name: str, *upstreams: str) -> Node:
        if upstreams:
            return Node(name, JobSpec("h", name=name, queue=queue), depends_on=upstreams, rule=rule)
        return Node(name, JobSpec("h", name=name, queue=queue, cron="@yearly", overlap=OverlapPolicy.ALLOW))

    with SyncClient([cli.nodes]) as client:
        old = client.ensure_workflow(WorkflowSpec(queue, [step(first), step(second, first)])).id
        client.trigger_workflow(old)
        nodes = [step(second), step(first, second) if is_reversed else step(first)]
        assert client.ensure_workflow(WorkflowSpec(queue, nodes)).outcome == "REPLACED"
        client.trigger_workflow(queue)
        assert [client.get(name, linearizable=True).earlier_ids for name in names] == [(old,), (old + 1,)]
        with nothing_starts(client, queue):
            cli.text("job", "cancel", *names[::order])
        assert {client.get(job, linearizable=True).state for job in (*names, old, old + 1)} == {"CANCELLED"}
