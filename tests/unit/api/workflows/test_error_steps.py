"""A step with the rule ANY_FAILED runs after a failure, and leaves no trace of trouble in a healthy run."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import (
    AlertKind,
    Context,
    DependencyRule,
    InvalidField,
    JobFailed,
    JobSpec,
    JobState,
    Node,
    RetryPolicy,
    Worker,
    WorkflowSpec,
)
from raftsched.testing import LocalCluster

ANY_FAILED = DependencyRule.ANY_FAILED
one_off_and_recurring = pytest.mark.parametrize("schedule", [{}, {"every": timedelta(minutes=1)}])


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    app = Worker(["127.0.0.1:1"])

    @app.handler("step")
    def step(context: Context) -> None:
        if context.payload:
            raise ValueError(context.payload.decode())

    @app.handler("report")
    def report(context: Context) -> list[list[str]]:
        return [[one.node, one.error_class, one.error.splitlines()[0]] for one in context.upstreams if one.error]

    with LocalCluster(app, raise_errors=False) as cluster:
        yield cluster


def steps(error: bytes = b"", **schedule: Any) -> list[Node]:
    return [
        Node("extract", JobSpec("step", **schedule)),
        Node("load", JobSpec("step", payload=error, retry=RetryPolicy(max_attempts=1)), depends_on=["extract"]),
        Node("report", JobSpec("report", name="report"), depends_on=["extract", "load"], rule=ANY_FAILED),
    ]


@one_off_and_recurring
def test_an_error_step_gets_the_error(cluster: LocalCluster, schedule: dict[str, Any]) -> None:
    workflow = cluster.client.create_workflow(steps(b"bad row", **schedule))
    cluster.advance(90)
    assert cluster.client.wait_value("report") == [["load", "ValueError", "ValueError: bad row"]]
    assert cluster.client.workflow_run(workflow.id).state == "FAILED"


@one_off_and_recurring
def test_an_unneeded_error_step_looks_healthy(cluster: LocalCluster, schedule: dict[str, Any]) -> None:
    client = cluster.client
    client.put_alert_rule("skips", AlertKind.SKIPPED)
    client.put_alert_rule("silent", AlertKind.SILENT, threshold=30)
    client.put_alert_rule("unstarted", AlertKind.NEVER_STARTED, threshold=30)
    workflow = client.create_workflow(steps(**schedule))
    unserved = client.create("step", queue="unserved")
    cluster.advance(200)
    run = client.workflow_run(workflow.id)
    assert (run.state, [one.state for one in run.nodes]) == ("SUCCEEDED", ["SUCCEEDED", "SUCCEEDED", "NOT_NEEDED"])
    assert [one.job_id for one in client.alerts()] == [unserved.id] * 2
    assert client.explain("report", when=run.scheduled_for if schedule else None).reason == "NOT_NEEDED"
    assert not list(client.list(state=JobState.UPSTREAM_FAILED))


def test_waiting_for_an_unneeded_error_step_ends(cluster: LocalCluster) -> None:
    cluster.client.create_workflow(steps())
    cluster.run_until_idle()
    with pytest.raises(JobFailed, match="is NOT_NEEDED"):
        cluster.client.wait_result("report")


def test_cancelling_a_workflow_does_not_start_its_error_step(cluster: LocalCluster) -> None:
    cluster.client.cancel_workflow(cluster.client.create_workflow(steps()).id)
    assert cluster.run_until_idle() == []


def test_no_job_can_depend_on_an_error_step(cluster: LocalCluster) -> None:
    client, after = cluster.client, JobSpec("step", name="after", depends_on=["report"])
    with pytest.raises(InvalidField, match=r"nodes\[3\].depends_on\[0\].*any_failed"):
        client.create_workflow([*steps(), Node("after", JobSpec("step"), depends_on=["report"])])
    with pytest.raises(InvalidField, match="any_failed"):
        client.apply([WorkflowSpec("etl", steps()), after])
    assert cluster.jobs() == []
    client.create_workflow(steps())
    with pytest.raises(InvalidField, match="any_failed"):
        client.create_spec(after)
    with pytest.raises(InvalidField, match="any_failed"):
        client.apply([after], dry_run=True)
