"""The overlap policy of a name holds between its holders, whichever of them has the queue or the backfill."""

import pytest

from raftsched.client import Client, JobSpec, Node, OverlapPolicy, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from tests.unit.api.ensure.ensure_support import MINUTE, START, lease, outcomes, received, run_all
from tests.unit.api.support import Api

MINDFUL = [OverlapPolicy.SKIP, OverlapPolicy.QUEUE, OverlapPolicy.REPLACE]


def flow(last: str, policy: OverlapPolicy) -> list[WorkflowSpec]:
    """Another last step makes another workflow. That step has a queue without workers."""
    root = JobSpec("a", name="a", cron="* * * * *", overlap=policy)
    return [WorkflowSpec("w", [Node("a", root), Node(last, JobSpec(last, queue="idle"), depends_on=["a"])])]


def step_backfills(api: Api) -> Leased:
    """Leases the runs that backfills start within two seconds."""
    api.core.now_ms += 2_000
    for _ in range(2):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    return lease(api)


@pytest.mark.parametrize("holders", ["b", "bc"])
async def test_replace_skips_the_queued_ticks_of_earlier_holders(api: Api, sdk: Client, holders: str) -> None:
    for last in holders:
        await outcomes(sdk, flow(last, OverlapPolicy.QUEUE))
        for _ in range(2):
            api.core.now_ms += 60_000
            api.core.fire()
    await outcomes(sdk, flow("z", OverlapPolicy.REPLACE))
    assert run_all(api, 60) == [("a", 60 + 120 * len(holders))]
    skipped = [one async for one in sdk.occurrences("a") if one.skipped == "OVERLAP"]
    assert sum(one.count for one in skipped) == 2 * len(holders) - 1


@pytest.mark.parametrize("policy", MINDFUL)
async def test_a_backfill_waits_for_the_run_of_an_earlier_holder(api: Api, sdk: Client, policy: OverlapPolicy) -> None:
    await outcomes(sdk, flow("b", policy))
    running = lease(api, 60)
    await outcomes(sdk, flow("c", policy))
    backfill = await sdk.create_backfill("a", START - MINUTE, START)
    assert not step_backfills(api).executions
    assert (await sdk.get_backfill(backfill.id)).state == "RUNNING"
    api.core.succeed(running)
    assert len(step_backfills(api).executions) == 1


@pytest.mark.parametrize("policy", [*MINDFUL, OverlapPolicy.ALLOW])
async def test_the_backfill_of_an_earlier_holder_obeys_the_policy_of_its_successor(
    api: Api, sdk: Client, policy: OverlapPolicy
) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.SKIP))
    await sdk.create_backfill("a", START - MINUTE, START)
    await outcomes(sdk, flow("c", policy))
    await sdk.trigger("a")
    running = lease(api)
    beside = len(step_backfills(api).executions)
    api.core.succeed(running)
    assert (beside, len(step_backfills(api).executions)) == ((1, 0) if policy == OverlapPolicy.ALLOW else (0, 1))


async def test_a_queued_trigger_keeps_its_content_type_in_the_successors_queue(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.QUEUE))
    running = lease(api, 60)
    await sdk.trigger("a", payload="<a/>", content_type="text/xml")
    await sdk.pause("a")
    await outcomes(sdk, flow("c", OverlapPolicy.QUEUE))
    api.core.succeed(running)
    await sdk.resume("a")
    assert received(api) == (b"<a/>", "text/xml")


async def test_a_new_root_gets_no_payload_that_a_trigger_gave_to_another(api: Api, sdk: Client) -> None:
    (old,) = flow("b", OverlapPolicy.QUEUE)
    await outcomes(sdk, [old])
    running = lease(api, 60)
    await sdk.trigger("a", payload="for a")
    await sdk.pause_workflow("w")
    added = Node("z", JobSpec("z", cron="* * * * *", overlap=OverlapPolicy.QUEUE))
    await outcomes(sdk, [WorkflowSpec("w", [*old.nodes, added])])
    api.core.succeed(running)
    await sdk.resume_workflow("w")
    assert [handler for handler, _ in run_all(api)] == ["a"]


async def test_a_trigger_in_a_pause_waits_behind_the_queue_of_an_earlier_holder(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.QUEUE))
    running, _ = lease(api, 60), lease(api, 60)
    await outcomes(sdk, flow("c", OverlapPolicy.QUEUE))
    await sdk.pause("a")
    api.core.succeed(running)
    api.core.now_ms += 5_000
    await sdk.trigger("a")
    await sdk.resume("a")
    running = lease(api)
    assert running.jobs == (1,)
    api.core.succeed(running)
    assert run_all(api) == [("a", 125)]
