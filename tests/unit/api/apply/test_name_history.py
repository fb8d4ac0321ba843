"""Every list and explanation by name also covers the name's replaced and pruned jobs."""

from dataclasses import replace
from datetime import date, timedelta

import pytest

from raftsched.client import (
    Calendar,
    Client,
    DependencyRule,
    JobNotFound,
    JobSpec,
    Node,
    OverlapPolicy,
    WorkflowNotFound,
    WorkflowSpec,
)
from raftsched.client.calls.waiting import _Watch
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    declared_rows,
    downstream,
    expire,
    lease,
    outcomes,
    run_all,
)
from tests.unit.api.support import Api

A = JobSpec("a", name="a", cron="* * * * *")


def singles(round_: int) -> list[JobSpec]:
    return [A, downstream("b", "a", rule=(DependencyRule.ALL_SUCCESS, DependencyRule.NONE_FAILED)[round_ % 2])]


def flow(round_: int) -> list[WorkflowSpec]:
    """Returns a workflow whose step b is in a different place in each round."""
    more = [Node(f"s{at}", JobSpec("s"), depends_on=["a"]) for at in range(round_)]
    return [WorkflowSpec("w", [Node("a", A), *more, Node("b", JobSpec("b", name="b"), depends_on=["a"])])]


async def deploy_thrice(api: Api, sdk: Client, is_workflow: bool, failing: str = "") -> None:
    """Gives one name to three jobs in a row, with two ticks each.

    The first job is pruned, and the second is replaced.
    """
    for round_ in range(3):
        await outcomes(sdk, flow(round_) if is_workflow else singles(round_))
        for _ in range(2):
            run_all(api, 60, failing=[failing])
        if round_ == 0:
            await outcomes(sdk, [] if is_workflow else [A])


@pytest.mark.parametrize("page_size", [0, 1, 2, 3])
@pytest.mark.parametrize("is_workflow", [False, True])
async def test_a_name_lists_the_runs_of_its_current_job_and_predecessors(
    api: Api, sdk: Client, is_workflow: bool, page_size: int
) -> None:
    await deploy_thrice(api, sdk, is_workflow)
    ticks = [START + minutes * MINUTE for minutes in range(6, 0, -1)]
    lists = [sdk.executions("b", page_size=page_size), sdk.occurrences("b", page_size=page_size)]
    for listed in [*lists, *[sdk.workflow_runs("w", page_size=page_size)] * is_workflow]:
        assert [one.scheduled_for async for one in listed] == ticks
    assert [one.scheduled_for async for one in sdk.occurrences("b", start=ticks[4], end=ticks[1])] == ticks[2:5]
    assert len([one async for one in sdk.occurrences((await sdk.get("b")).id)]) == 2


@pytest.mark.parametrize("page_size", [0, 1])
async def test_a_name_lists_the_skips_of_its_current_job_and_predecessors(
    api: Api, sdk: Client, page_size: int
) -> None:
    await deploy_thrice(api, sdk, False, failing="a")
    skips = [one async for one in sdk.skipped("b", page_size=page_size)]
    assert (skips[0].scheduled_for, sum(one.count for one in skips)) == (START + MINUTE, 6)


async def test_a_workflows_name_finds_the_run_of_an_earlier_time(api: Api, sdk: Client) -> None:
    await deploy_thrice(api, sdk, True)
    for minutes, steps in ((1, 2), (4, 3), (5, 4)):
        run = await sdk.workflow_run("w", START + minutes * MINUTE)
        assert (run.scheduled_for, len(run.nodes)) == (START + minutes * MINUTE, steps)
    with pytest.raises(WorkflowNotFound):
        await sdk.workflow_run("w", START)


@pytest.mark.parametrize("is_workflow", [False, True])
async def test_why_explains_the_job_that_had_the_name_at_that_time(api: Api, sdk: Client, is_workflow: bool) -> None:
    await deploy_thrice(api, sdk, is_workflow, failing="b")
    explanation = await sdk.explain("b", when=START + MINUTE)
    assert (explanation.reason, explanation.job_id) == ("FAILED", 2)
    assert "NOT_CREATED_YET" not in [one.reason for one in explanation.also]
    assert (await sdk.explain("b", when=START - timedelta(days=1))).reason == "NOT_CREATED_YET"


async def test_why_names_the_retry_of_a_replaced_job(api: Api, sdk: Client) -> None:
    await outcomes(sdk, singles(0))
    api.core.succeed(lease(api, 60))
    api.core.fail(lease(api), permanent=False)
    await outcomes(sdk, singles(1))
    assert ("BACKOFF", 2) in [(one.reason, one.job_id) for one in (await sdk.explain("b")).also]


@pytest.mark.parametrize("method", ["executions", "occurrences"])
async def test_a_list_continues_when_its_name_passes_to_a_successor(api: Api, sdk: Client, method: str) -> None:
    await sdk.create_spec(A)
    for _ in range(3):
        run_all(api, 60)
    listed = getattr(sdk, method)("a", page_size=1)
    await anext(listed)
    await sdk.cancel("a")
    await sdk.create_spec(A)
    assert len([one async for one in listed]) == 2


@pytest.mark.parametrize("method", ["executions", "occurrences", "skipped"])
async def test_a_list_of_an_unknown_name_raises_job_not_found(sdk: Client, method: str) -> None:
    with pytest.raises(JobNotFound):
        await anext(getattr(sdk, method)("nobody"))


async def test_the_audit_trail_of_a_steps_name_covers_its_earlier_steps(api: Api, sdk: Client) -> None:
    await deploy_thrice(api, sdk, True)
    assert "workflow.prune" in [one.action async for one in sdk.audit(job="b")]


async def test_a_wait_by_name_continues_with_the_successor(api: Api, sdk: Client) -> None:
    await outcomes(sdk, singles(0))
    watch = _Watch(sdk, "b")
    assert await watch.poll() is None
    await outcomes(sdk, singles(1))
    assert await watch.poll() is None
    run_all(api, 60)
    assert await watch.poll() == b""


async def test_a_name_excludes_a_step_that_had_another_name(api: Api, sdk: Client) -> None:
    other = WorkflowSpec("w", [Node("a", A), Node("b", JobSpec("b", name="other"), depends_on=["a"])])
    for specs in ([other], flow(1)):
        await outcomes(sdk, specs)
        run_all(api, 60)
    assert [one.job_name async for one in sdk.executions("b")] == ["b"]


@pytest.mark.parametrize("successor", [A, WorkflowSpec("v", [Node("a", A)]), WorkflowSpec("w", [Node("renamed", A)])])
@pytest.mark.parametrize(("action", "ran"), [("cancel", []), ("delete", []), ("retry", [("a", 60)])])
async def test_a_name_still_reaches_a_step_that_no_longer_has_it(
    api: Api, sdk: Client, successor: JobSpec | WorkflowSpec, action: str, ran: list[tuple[str, int]]
) -> None:
    await outcomes(sdk, [WorkflowSpec("w", [Node("a", A)])])
    api.core.fail(lease(api, 60), permanent=False)
    await outcomes(sdk, [successor])
    await getattr(sdk, action)("a")
    assert run_all(api, 0 if action == "retry" else 30) == ran
    assert (await sdk.get(1)).state == "CANCELLED"
    if action != "delete":
        assert [one.job_id async for one in sdk.executions("a")] == [1]
    await outcomes(sdk, [])
    expire(api)
    assert declared_rows(api) == 0


@pytest.mark.parametrize("successor", ["job", "other workflow", "renamed step"])
@pytest.mark.parametrize(("overlap", "later"), [(OverlapPolicy.SKIP, []), (OverlapPolicy.QUEUE, [("a", 120)])])
async def test_the_overlap_policy_counts_the_run_of_a_step_that_lost_the_name(
    api: Api, sdk: Client, successor: str, overlap: OverlapPolicy, later: list[tuple[str, int]]
) -> None:
    job = replace(A, overlap=overlap)
    await outcomes(sdk, [WorkflowSpec("w", [Node("a", job)])])
    leased = lease(api, 60)
    workflow = WorkflowSpec("w" if successor == "renamed step" else "v", [Node("renamed", job)])
    await outcomes(sdk, [job if successor == "job" else workflow])
    assert (await sdk.get("a")).earlier_ids == (1,)
    assert run_all(api, 60) == []
    api.core.succeed(leased)
    assert run_all(api) == later
    assert run_all(api, 60) == [("a", 180)]
    await outcomes(sdk, [])
    expire(api)
    assert declared_rows(api) == 0


async def test_a_pruned_calendar_leaves_the_history_of_its_job_readable(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [Calendar("closed", [date(2040, 1, 1)]), replace(A, calendars=["closed"])])
    run_all(api, 60)
    assert await outcomes(sdk, []) == {"a": "PRUNED", "closed": "PRUNED"}
    assert [one.scheduled_for async for one in sdk.occurrences("a")] == [START + MINUTE]
