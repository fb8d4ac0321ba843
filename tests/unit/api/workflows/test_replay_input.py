"""A replay reads the results of its upstreams, and its success counts for its downstream jobs."""

import pytest

from raftsched.client import Client, ExecutionNotFound
from tests.unit.api.apply.support import expire, lease, run_all
from tests.unit.api.support import Api


@pytest.mark.parametrize("fails_again", [False, True])
async def test_a_resume_keeps_the_upstreams_of_a_replay(api: Api, sdk: Client, fails_again: bool) -> None:
    await sdk.create("a", cron="* * * * *")
    await sdk.create("b", depends_on=[1])
    api.core.succeed(lease(api, 60))
    api.core.fail(lease(api))
    await sdk.pause(1)
    await sdk.replay([2])
    if fails_again:
        api.core.fail(lease(api))
    expire(api)
    with pytest.raises(ExecutionNotFound):
        await sdk.get_execution(2)
    await sdk.pause(2)
    await sdk.resume(2)
    if fails_again:
        await sdk.replay([3])
    ((_, (upstream,)),) = lease(api).upstreams
    assert upstream.execution == 1
    assert (await sdk.get_execution(1)).state == "SUCCEEDED"


async def test_a_tick_that_succeeds_together_with_a_replay_is_not_counted_as_skipped(api: Api, sdk: Client) -> None:
    await sdk.create("tick", cron="* * * * *")
    await sdk.create("once")
    await sdk.create("join", depends_on=[1, 2])
    api.core.fail(lease(api))
    api.core.now_ms += 60_000
    api.core.fire()
    await sdk.replay([1])
    api.core.succeed(lease(api))
    assert run_all(api) == [("join", 60)]
    assert {outcome for _, outcome, _ in api.core.machine.job_metrics.occurrences.read(api.core.now_ms)} == {
        "dead_letter",
        "succeeded",
    }


async def test_a_tick_that_a_replay_revives_without_success_counts_as_one_skip(api: Api, sdk: Client) -> None:
    for handler in ("first", "second"):
        await sdk.create(handler, cron="* * * * *")
    await sdk.create("join", depends_on=[1, 2])
    api.core.now_ms += 60_000
    api.core.fire()
    session = api.core.open_session()
    first, second = (api.core.lease(session, limit=1) for _ in range(2))
    api.core.fail(first)
    await sdk.replay([*first.executions])
    api.core.succeed(api.core.lease(session))
    api.core.fail(second)
    counted = api.core.machine.job_metrics.occurrences.read(api.core.now_ms)
    assert sum(counted["default", "skipped", "upstream"].buckets) == 1
