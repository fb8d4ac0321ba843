"""Retention keeps an UPSTREAM_FAILED job for as long as it is declared."""

from datetime import timedelta

import pytest

from raftsched.client import Client, DependencyRule, JobSpec, Node, WorkflowSpec
from tests.unit.api.apply.support import downstream, expire, outcomes, run_all
from tests.unit.api.support import Api


@pytest.mark.parametrize("end", ["prune", "rename"])
async def test_a_deployment_does_not_run_a_job_whose_failed_upstream_is_gone(api: Api, sdk: Client, end: str) -> None:
    workflow = WorkflowSpec("order", [Node("charge", JobSpec("charge", name="charge", delay=timedelta(0)))])
    resources = [workflow, downstream("ship", "charge", rule=DependencyRule.NONE_FAILED)]
    await outcomes(sdk, resources)
    run_all(api, failing={"charge"})
    await sdk.discard([letter.execution.id async for letter in sdk.dead_letters()])
    expire(api)
    assert await outcomes(sdk, resources) == {"order": "ALREADY_RAN", "ship": "UNCHANGED"}
    assert run_all(api) == []
    (job,) = [one async for one in sdk.list()]
    await (outcomes(sdk, [workflow]) if end == "prune" else sdk.update(job.id, name="other"))
    expire(api)
    assert [one async for one in sdk.list()] == []


async def test_a_failed_step_goes_once_the_run_of_its_workflow_is_remembered(api: Api, sdk: Client) -> None:
    roots = [Node(name, JobSpec(name, name=name, delay=timedelta(days=1))) for name in "ab"]
    await outcomes(sdk, [WorkflowSpec("order", [*roots, Node("c", JobSpec("c"), depends_on=["a"])])])
    await sdk.cancel((await sdk.get_by_name("a")).id)
    expire(api)
    assert run_all(api, 86_400) == [("b", 86_400)]
    expire(api)
    assert [one async for one in sdk.list()] == []
