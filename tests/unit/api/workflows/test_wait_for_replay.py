"""A wait for an UPSTREAM_FAILED job continues exactly as long as replays in progress may still let the job run."""

import asyncio

import pytest

from raftsched.client import Client, DependencyRule, JobFailed, JobSpec, Node, WaitTimeout
from raftsched.state.rules.dependencies import work_queue
from tests.unit.api.apply.support import lease, run_all
from tests.unit.api.support import Api


def step(name: str, *upstreams: str, rule: DependencyRule = DependencyRule.UNSPECIFIED) -> Node:
    return Node(name, JobSpec(name) if upstreams else JobSpec(name, delay=0), depends_on=upstreams, rule=rule)


async def is_waited_for(sdk: Client, job: int) -> bool:
    with pytest.raises((JobFailed, WaitTimeout)) as raised:
        await sdk.wait_result(job, 0)
    return raised.type is WaitTimeout


@pytest.mark.parametrize("succeeds", [False, True])
async def test_a_wait_ends_as_the_replay_further_upstream_does(api: Api, sdk: Client, succeeds: bool) -> None:
    await sdk.create_workflow([step("a"), step("b", "a"), step("c", "a", "b")])
    run_all(api, 1, failing=["a"])
    assert not await is_waited_for(sdk, 3)
    await sdk.replay([1])
    assert await is_waited_for(sdk, 3)
    waiting = asyncio.ensure_future(sdk.wait_result(3))
    run_all(api, failing=[] if succeeds else ["a"])
    (outcome,) = await asyncio.gather(waiting, return_exceptions=True)
    assert isinstance(outcome, bytes if succeeds else JobFailed)


@pytest.mark.parametrize("rule", [DependencyRule.ALL_SUCCESS, DependencyRule.ANY_SUCCESS])
async def test_the_rule_decides_whether_one_replay_is_enough(api: Api, sdk: Client, rule: DependencyRule) -> None:
    await sdk.create_workflow([step("a"), step("b"), step("c", "a", "b", rule=rule)])
    run_all(api, 1, failing=["a", "b"])
    await sdk.replay([1])
    assert await is_waited_for(sdk, 3) == (rule is DependencyRule.ANY_SUCCESS)
    await sdk.replay([2])
    assert await is_waited_for(sdk, 3)


async def test_neither_a_slow_upstream_nor_a_cancelled_replay_delays_the_failure(api: Api, sdk: Client) -> None:
    await sdk.create_workflow([step("a"), step("slow"), step("c", "a", "slow")])
    api.core.now_ms += 1_000
    api.core.fire()
    api.core.fail(api.core.lease(api.core.open_session(), limit=1))
    api.core.machine.commit()
    assert not await is_waited_for(sdk, 3)
    (replay,) = await sdk.replay([1])
    assert await is_waited_for(sdk, 3)
    await sdk.cancel_execution(replay)
    assert not await is_waited_for(sdk, 3)


async def test_a_wait_continues_until_the_success_has_propagated_to_the_job(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await sdk.create_workflow([step("a"), step("b", "a"), step("c", "b"), step("d", "c")])
    run_all(api, 1, failing=["a"])
    await sdk.replay([1])
    monkeypatch.setattr(work_queue, "MAX_UNITS", 2)
    api.core.succeed(lease(api))
    api.core.machine.commit()
    assert (await sdk.get(4)).state == "UPSTREAM_FAILED"
    while (await sdk.get(4)).state == "UPSTREAM_FAILED":
        assert await is_waited_for(sdk, 4)
        await api.core.apply_nothing()
