"""Samples of a spawn's children."""

import pytest

from raftsched.client import Client, InvalidField
from tests.unit.api.children.support import PART, start
from tests.unit.api.support import Api


async def test_a_sample_finds_failed_and_unfinished_children_far_from_the_start(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.state.queries.children._SAMPLED", 4)
    async with Client([api.address]) as client:
        parent = await start(api, client)
        await parent.spawn(*[PART] * 40)
        api.core.fire()
        session = api.core.open_session(queues=("parts",))
        for end, count in ((api.core.succeed, 15), (api.core.fail, 1), (api.core.succeed, 22)):
            end(api.core.lease(session, ("parts",), count))
        api.core.machine.commit()
        sample = [one async for one in client.children(parent.execution, spawn=1, sample=True, page_size=4)]
        states = {0: "SUCCEEDED", 15: "DEAD_LETTER", 38: "ACTIVE", 39: "ACTIVE"}
        assert [(one.position, one.state) for one in sample] == [*states.items()]
        assert all(one.fire_time and bool(one.end_time) == (one.state != "ACTIVE") for one in sample)
        with pytest.raises(InvalidField, match="needs a spawn"):
            await anext(client.children(parent.execution, sample=True))
