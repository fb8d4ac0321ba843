"""An apply is planned as a whole: either the cluster matches the resource list afterwards, or the call is refused."""

from dataclasses import replace
from typing import Any

import pytest

from raftsched.client import (
    Client,
    DependencyCycle,
    DependencyRule,
    InvalidField,
    JobSpec,
    JobStateForbids,
    NameTaken,
    Node,
    OverlapPolicy,
    WorkflowNotFound,
    WorkflowSpec,
)
from raftsched.client.calls import ensure_calls
from raftsched.state.commands import update
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    differences,
    downstream,
    etl,
    expire,
    lease,
    outcomes,
    run_all,
)
from tests.unit.api.support import Api

A, A2 = (JobSpec(name, name=name, cron="* * * * *") for name in ("a", "a2"))
MIGRATE = JobSpec("migrate", name="migrate")


@pytest.mark.parametrize("slice_size", [1, 500])
async def test_a_new_chain_is_created_in_any_order(
    api: Api, sdk: Client, slice_size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ensure_calls, "SLICE", slice_size)
    flow = WorkflowSpec("w", [Node("root", A)])
    specs = [downstream("c", "b"), downstream("b", "a"), flow]
    for dry_run in (True, False):
        assert await outcomes(sdk, specs, dry_run=dry_run) == {"c": "CREATED", "b": "CREATED", "w": "CREATED"}
    assert set((await outcomes(sdk, specs)).values()) == {"UNCHANGED"}
    assert run_all(api, 60) == [("a", 60), ("b", 60), ("c", 60)]


async def test_replacing_a_job_also_replaces_its_downstreams(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A, A2, downstream("b", "a"), downstream("c", "b")])
    specs = [A, A2, downstream("b", "a", "a2"), downstream("c", "b")]
    planned = await sdk.apply(specs, dry_run=True)
    assert differences(planned[3]) == {"dependencies.job_ids": ("3", "the new b")}
    assert [one.outcome for one in await sdk.apply(specs)] == [one.outcome for one in planned]
    assert run_all(api, 60)[2:] == [("b", 60), ("c", 60)]


async def test_a_revived_upstream_gets_its_downstream_back(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A, downstream("b", "a")])
    await sdk.cancel("a")
    assert await outcomes(sdk, [A, downstream("b", "a")]) == {"a": "REVIVED", "b": "REPLACED"}
    assert run_all(api, 60) == [("a", 60), ("b", 60)]


@pytest.mark.parametrize("has_run", [False, True])
async def test_a_one_off_becomes_recurring_with_its_downstream(api: Api, sdk: Client, has_run: bool) -> None:
    await outcomes(sdk, [JobSpec("a", name="a"), downstream("b", "a")])
    if has_run:
        run_all(api)
    else:
        with pytest.raises(JobStateForbids, match="other jobs depend"):
            await sdk.ensure_job(A)
    assert await outcomes(sdk, [A, downstream("b", "a")]) == {"a": "REPLACED", "b": "REPLACED"}
    assert run_all(api, 60) == [("a", 60), ("b", 60)]


@pytest.mark.parametrize("upstream", ["a", 1])
async def test_the_upstream_of_a_listed_job_is_not_pruned(api: Api, sdk: Client, upstream: int | str) -> None:
    await outcomes(sdk, [A, downstream("b", "a")])
    submitted = api.core.submitted
    with pytest.raises(InvalidField, match="would be pruned"):
        await outcomes(sdk, [downstream("b", upstream)])
    with pytest.raises(DependencyCycle, match="is a cycle"):
        await outcomes(sdk, [downstream("a", "b"), downstream("b", "a")])
    assert api.core.submitted == submitted


@pytest.mark.parametrize("upstream", [MIGRATE, WorkflowSpec("w", [Node("only", MIGRATE)])])
async def test_a_list_is_accepted_again_after_retention(api: Api, sdk: Client, upstream: Any) -> None:
    specs = [upstream, A, downstream("once", "migrate"), downstream("always", "migrate", "a")]
    await outcomes(sdk, specs)
    run_all(api)
    expire(api)
    assert sorted((await outcomes(sdk, specs)).values()) == ["ALREADY_RAN"] * 2 + ["UNCHANGED"] * 2
    assert (await sdk.ensure_job(specs[2])).outcome == "ALREADY_RAN"
    assert [handler for handler, _ in run_all(api)] == ["a", "always"]


@pytest.mark.parametrize(("is_cancelled", "runs"), [(False, 1), (True, 0)])
async def test_a_new_downstream_gets_the_outcome_of_a_removed_upstream(
    api: Api, sdk: Client, is_cancelled: bool, runs: int
) -> None:
    await sdk.ensure_job(MIGRATE)
    api.core.fire()
    if is_cancelled:
        await sdk.cancel_execution(1)
    run_all(api)
    expire(api)
    assert (await sdk.ensure_job(downstream("reindex", "migrate"))).outcome == "CREATED"
    assert len(run_all(api)) == runs
    assert not (await sdk.ensure_job(downstream("reindex", "migrate"))).changed


@pytest.mark.parametrize("series", [{"cron": "* * * * *"}, {"every": MINUTE}])
async def test_an_ended_schedule_does_not_block_an_apply(api: Api, sdk: Client, series: dict[str, Any]) -> None:
    async with Client([api.address], "running") as running:
        await outcomes(running, [JobSpec("a", name="a", **series), etl(**series)])
        ended = {**series, "end": START - 5 * MINUTE}
        specs = [JobSpec("a", name="a", **ended), downstream("b", "a"), etl(**ended)]
        for client in (sdk, running):
            await outcomes(client, specs)
            assert set((await outcomes(client, specs)).values()) == {"UNCHANGED"}
            assert (await client.get("a")).state == "COMPLETED"
    assert run_all(api, 600) == []
    await outcomes(sdk, [JobSpec("a", name="a", **series), downstream("b", "a")])
    assert run_all(api, 60) == [("a", 660), ("b", 660)]


async def test_a_name_passes_between_a_job_and_a_step(api: Api, sdk: Client) -> None:
    other = Node("other", replace(A2, name=None))
    for specs in ([A], [WorkflowSpec("w", [Node("root", A)])], [A], [WorkflowSpec("w", [Node("root", A), other])]):
        await outcomes(sdk, specs)
        assert [handler for handler, _ in run_all(api, 60)].count("a") == 1
    assert await outcomes(sdk, [A, WorkflowSpec("w", [other])]) == {"a": "CREATED", "w": "REPLACED"}


async def test_a_workflow_of_another_namespace_is_not_adopted(api: Api, sdk: Client) -> None:
    flow = await sdk.create_workflow(etl().nodes)
    async with Client([api.address], "staging") as staging:
        with pytest.raises(WorkflowNotFound, match="namespace staging"):
            await staging.ensure_workflow(replace(etl(), adopt_id=flow.id))
    assert (await sdk.get_workflow(flow.id)).state == "SCHEDULED"


async def test_an_adopted_workflow_comes_back_after_its_prune(api: Api, sdk: Client) -> None:
    adopted = replace(etl(), adopt_id=(await sdk.create_workflow(etl().nodes)).id)
    await outcomes(sdk, [adopted])
    await outcomes(sdk, [])
    assert await outcomes(sdk, [adopted]) == {"etl": "CREATED"}
    assert run_all(api, 60) == [("extract", 60), ("load", 60), ("mail", 60)]


@pytest.mark.parametrize("is_named", [False, True])
async def test_the_roots_of_a_workflow_share_a_hashed_time(api: Api, sdk: Client, is_named: bool) -> None:
    roots = [Node(name, JobSpec(name, cron="H * * * *")) for name in "ab"]
    flow = WorkflowSpec("w", [*roots, Node("join", JobSpec("join"), depends_on=["a", "b"])])
    if is_named:
        turned = WorkflowSpec("w", flow.nodes[::-1])
        assert [(await sdk.ensure_workflow(one)).outcome for one in (flow, turned)] == ["CREATED", "UNCHANGED"]
    else:
        assert [(await sdk.create_workflow(flow.nodes, request_id="r")).id for _ in range(2)] == [1, 1]
    assert sorted(handler for handler, _ in run_all(api, 3_600)) == ["a", "b", "join"]


async def test_a_named_step_moves_to_a_workflow_earlier_in_the_list(api: Api, sdk: Client) -> None:
    def flows(**steps: str) -> list[WorkflowSpec]:
        return [
            WorkflowSpec(name, [Node(step, replace(A, handler=step, name=step)) for step in steps[name]])
            for name in steps
        ]

    await outcomes(sdk, flows(u="a", v="bc", w="de"))
    for dry_run in (True, False):
        assert set((await outcomes(sdk, flows(u="ab", v="cd", w="e"), dry_run=dry_run)).values()) == {"REPLACED"}
    assert sorted(handler for handler, _ in run_all(api, 60)) == [*"abcde"]
    with pytest.raises(NameTaken):
        await outcomes(sdk, flows(u="ac", v="bd", w="e"))


@pytest.mark.parametrize("is_step", [False, True])
async def test_changing_a_payload_that_a_backlog_needs_prevents_all_changes(
    api: Api, sdk: Client, is_step: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def specs(payload: str) -> list[Any]:
        busy = replace(A, payload=payload, overlap=OverlapPolicy.ALLOW)
        return [replace(A2, payload=payload), WorkflowSpec("w", [Node("a", busy)]) if is_step else busy]

    monkeypatch.setattr(update, "KEEP_PAYLOADS", 1)
    await outcomes(sdk, specs("old"))
    for _ in range(2):
        await sdk.trigger("a")
    for dry_run in (True, False):
        with pytest.raises(JobStateForbids, match="need the old payload"):
            await outcomes(sdk, specs("new"), dry_run=dry_run)
    assert (await sdk.get("a2")).payload == b"old"
    run_all(api)
    assert set((await outcomes(sdk, specs("new"))).values()) == {"UPDATED"}


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("change", ["none", "prune", "replace"])
async def test_an_apply_names_the_downstreams_that_lose_an_upstream(sdk: Client, change: str, dry_run: bool) -> None:
    root = JobSpec("a", name="a", cron="* * * * *")
    before = [root, downstream("b", "a"), downstream("listed", "b")]
    await outcomes(sdk, before)
    outside, cancelled = [await sdk.create("outside", depends_on=["b"]) for _ in range(2)]
    await sdk.cancel(cancelled.id)
    replaced = [root, downstream("b", "a", rule=DependencyRule.ALL_DONE), before[2]]
    after = {"none": before, "prune": [root], "replace": replaced}[change]
    results = await sdk.apply(after, application="shop", prune=True, dry_run=dry_run)
    reported = {one.name: found for one in results if (found := differences(one).get("followers"))}
    assert reported == ({} if change == "none" else {"b": (str(outside.id), "lose this upstream")})


@pytest.mark.parametrize("has_begun", [False, True])
async def test_a_pruned_one_off_keeps_its_downstream_once_it_has_started(
    api: Api, sdk: Client, has_begun: bool
) -> None:
    await outcomes(sdk, [JobSpec("a", name="a", delay=0)])
    await sdk.create("outside", depends_on=["a"])
    api.core.now_ms += 1_000
    api.core.fire()
    if has_begun:
        lease(api)
    api.core.machine.commit()
    (result,) = await sdk.apply([], application="shop", prune=True)
    is_lost = (await sdk.get(2)).state == "UPSTREAM_FAILED"
    assert ("followers" in differences(result)) == is_lost != has_begun


async def test_a_recurring_job_that_becomes_dependent_lists_only_real_differences(sdk: Client) -> None:
    root = JobSpec("a", name="a", cron="* * * * *")
    await outcomes(sdk, [root, JobSpec("b", name="b", every=60)])
    found = differences(await sdk.ensure_job(downstream("b", "a")))
    assert ("run_at" in found, found["overlap"]) == (False, ("skip", "allow"))
