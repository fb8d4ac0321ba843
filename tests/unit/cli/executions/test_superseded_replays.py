"""A bulk replay leaves out a dead letter that later work has superseded, and says what to do with it."""

from datetime import UTC, datetime
from typing import Any

import pytest

from raftsched.client import JobSpec, NameTaken, RetryPolicy
from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli, run, why

cluster = flows.cluster


def fail_twice(cluster: LocalCluster, **settings: Any) -> None:
    for step in ("step charge", "step refund"):
        flows.strict.using(**settings).send([step, "raise"])
        cluster.run_until_idle()


def replayed(cluster: LocalCluster) -> list[bool]:
    return [bool(cluster.client.get_execution(one).replayed_as) for one in (1, 2)]


def test_a_refusal_names_the_newer_job_of_the_key(cluster: LocalCluster) -> None:
    fail_twice(cluster, key="order-8")
    result = cli.run("dead-letter", "replay", "--handler", "strict", "--yes")
    assert result.exit_code == 1
    assert "job 2 is a newer job with the same job key, so a replay could overwrite newer work; discard it" in " ".join(
        result.output.split()
    )
    assert replayed(cluster) == [False, True]


@pytest.mark.parametrize("selection", [("--all",), ("--handler", "strict", "--yes")])
def test_jobs_that_had_one_name_in_turn_are_all_replayed(cluster: LocalCluster, selection: tuple[str, ...]) -> None:
    fail_twice(cluster, job_name="order-8")
    cli.text("dead-letter", "replay", *selection)
    assert replayed(cluster) == [True, True]
    assert cluster.client.get("order-8").id == 2


def is_superseded(cluster: LocalCluster, execution: int = 1) -> bool:
    return bool(cluster.client.get_execution(execution).superseded_reason)


@pytest.mark.parametrize("selection", [("--all",), ("--handler", "strict", "--yes")])
def test_a_call_that_was_sent_twice_under_one_name_is_replayed_once(
    cluster: LocalCluster, selection: tuple[str, ...]
) -> None:
    for _ in range(2):
        run(cluster, "step charge, raise")
    assert why("FAILED").endswith("dead-letter discard 1")
    result = cli.run("dead-letter", "replay", *selection)
    assert result.exit_code == 1
    assert "job 2 was sent with the same name, task and arguments" in " ".join(result.output.split())
    assert replayed(cluster) == [False, True]


@pytest.mark.parametrize("padding", [0, 2 << 20])
@pytest.mark.parametrize(
    ("difference", "supersedes"),
    [
        ({}, True),
        ({"queue": "other"}, True),
        ({"delay": 3_600}, True),
        ({"handler": "other"}, False),
        ({"payload": {"action": "fail", "more": 1}}, False),
        ({"namespace": "staging"}, False),
        ({"every": 60}, False),
    ],
)
def test_only_the_same_call_supersedes(
    cluster: LocalCluster, padding: int, difference: dict[str, Any], *, supersedes: bool
) -> None:
    call = {"handler": "strict", "name": "once", "payload": {"actions": ["raise", "x" * padding]}}
    cluster.client.create(**call)
    cluster.run_until_idle()
    assert [one.execution.id for one in cluster.client.dead_letters()] == [1]
    cluster.client.create(**call | difference)
    assert is_superseded(cluster) == supersedes


@pytest.mark.parametrize("command", [("job", "cancel"), ("job", "delete"), ("dead-letter", "discard")])
def test_a_repeat_that_was_given_up_supersedes_nothing(cluster: LocalCluster, command: tuple[str, ...]) -> None:
    run(cluster, "raise")
    flows.strict.using(job_name="flow", delay=60 * (command[0] == "job")).send(["raise"])
    cluster.run_until_idle()
    assert is_superseded(cluster)
    cli.text(*command, "2")
    assert not is_superseded(cluster)


def test_the_children_of_a_flow_that_was_sent_again_are_superseded(cluster: LocalCluster) -> None:
    run(cluster, "spawn fail, join")
    assert [is_superseded(cluster, one) for one in (1, 2)] == [False, False]
    run(cluster, "spawn fail, join")
    assert [is_superseded(cluster, one) for one in (1, 2, 3, 4)] == [True, True, False, False]


@pytest.mark.parametrize(("actions", "executions"), [(["raise"], 1), (["spawn fail", "join"], 2)])
def test_a_trigger_with_its_own_arguments_is_another_call(
    cluster: LocalCluster, actions: list[str], executions: int
) -> None:
    run(cluster, "step first")
    cluster.client.trigger(1, payload={"actions": actions})
    cluster.run_until_idle()
    run(cluster, "step first")
    assert [bool(one.execution.superseded_reason) for one in cluster.client.dead_letters()] == [False] * executions


def test_a_later_round_is_the_call_that_was_sent(cluster: LocalCluster) -> None:
    for _ in range(2):
        run(cluster, "loop, raise")
    assert [bool(one.execution.superseded_reason) for one in cluster.client.dead_letters()].count(True) == 1


def test_the_successor_from_a_deployment_supersedes_nothing(cluster: LocalCluster) -> None:
    call: dict[str, Any] = {"name": "once", "payload": {"action": "fail"}, "retry": RetryPolicy(max_attempts=1)}
    first = cluster.client.ensure_job(JobSpec("part", **call))
    cluster.run_until_idle()
    second = cluster.client.ensure_job(JobSpec("part", run_at=datetime(2090, 1, 1, tzinfo=UTC), **call))
    assert (first.id != second.id, is_superseded(cluster)) == (True, False)
    cli.text("dead-letter", "replay", "1")
    assert cluster.client.get("once").id == second.id


def fail_before_a_wait(cluster: LocalCluster) -> None:
    """Leaves a dead letter named "flow", which waits for a signal if it runs again with its corrected arguments."""
    run(cluster, "raise")
    cluster.client.update(1, payload={"actions": ["await paid"]})


@pytest.mark.parametrize("command", [("dead-letter", "replay", "1"), ("job", "trigger", "1")])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_job_that_runs_again_takes_its_name_back(
    cluster: LocalCluster, command: tuple[str, ...], *, is_deleted: bool
) -> None:
    fail_before_a_wait(cluster)
    run(cluster, "step other")
    if is_deleted:
        cluster.client.delete(2)
    cli.text(*command)
    cluster.run_until_idle()
    with pytest.raises(NameTaken):
        run(cluster, "step other")
    flows.strict.signal("flow", "paid", 1)
    cluster.run_until_idle()
    assert cluster.client.get(1).state.name == "SUCCEEDED"


def test_a_newer_job_that_is_unfinished_keeps_the_name(cluster: LocalCluster) -> None:
    fail_before_a_wait(cluster)
    run(cluster, "await paid")
    cli.text("dead-letter", "replay", "1")
    assert cluster.client.get("flow").id == 2
