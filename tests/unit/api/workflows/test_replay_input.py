"""A replay reads the results of its upstreams, also after retention has removed its dead letter."""

import pytest

from raftsched.client import Client, ExecutionNotFound
from tests.unit.api.ensure.ensure_support import expire, lease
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
