"""A bulk replay leaves out a dead letter that later work has superseded, and says what to do with it."""

from typing import Any

import pytest

from raftsched.client import JobSpec, RetryPolicy
from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli, run, why

cluster = flows.cluster


def replayed(cluster: LocalCluster, *executions: int) -> list[bool]:
    return [bool(cluster.client.get_execution(one).replayed_as) for one in executions]


@pytest.mark.parametrize(
    ("settings", "reason"),
    [({"job_name": "order-8"}, "job 2 has taken its job's name"), ({"key": "order-8"}, "job 2 is a newer job")],
)
@pytest.mark.parametrize("selection", [("--all",), ("--handler", "strict", "--yes")])
def test_only_the_newer_job_of_a_name_or_key_is_replayed(
    cluster: LocalCluster, settings: dict[str, Any], reason: str, selection: tuple[str, ...]
) -> None:
    for _ in range(2):
        flows.strict.using(**settings).send(["step charge", "raise"])
        cluster.run_until_idle()
    assert why("FAILED").endswith("dead-letter discard 1")
    result = cli.run("dead-letter", "replay", *selection)
    assert (result.exit_code, reason in result.output) == (1, True)
    assert replayed(cluster, 1, 2) == [False, True]


def test_a_dead_letter_whose_name_is_taken_can_be_replayed_by_its_id(cluster: LocalCluster) -> None:
    run(cluster, "raise")
    run(cluster, "sleep")
    cli.text("dead-letter", "replay", "1")
    assert replayed(cluster, 1) == [True]


def test_a_name_in_another_namespace_supersedes_nothing(cluster: LocalCluster) -> None:
    run(cluster, "raise")
    cluster.client.create("other", name="flow", namespace="staging")
    assert not cluster.client.get_execution(1).superseded_reason


def test_the_successor_from_a_deployment_supersedes_nothing(cluster: LocalCluster) -> None:
    spec = JobSpec("part", name="once", payload={"action": "fail"}, retry=RetryPolicy(max_attempts=1))
    first = cluster.client.ensure_job(spec)
    cluster.run_until_idle()
    second = cluster.client.ensure_job(JobSpec("part", name="once", payload={"action": "ok"}, every=60))
    (dead,) = cluster.client.dead_letters()
    assert first.id != second.id
    assert not dead.execution.superseded_reason
