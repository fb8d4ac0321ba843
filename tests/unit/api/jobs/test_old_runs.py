"""After a change of its job's payload, an earlier execution neither gets nor shows the new one."""

from dataclasses import replace

import pytest

from raftsched.api.jobs import old_runs
from raftsched.client import Client, JobSpec, JobStateForbids, OverlapPolicy
from raftsched.state.rules.executions import unfinished
from tests.unit.api.apply.support import MINUTE, lease, outcomes, run_all
from tests.unit.api.support import Api

JOB = JobSpec("a", name="a", payload=b"old", every=MINUTE, overlap=OverlapPolicy.ALLOW)


@pytest.fixture(autouse=True)
def short_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 5)
    monkeypatch.setattr(old_runs, "RECENT_EXECUTIONS", 3)


async def change_payload(sdk: Client, way: str) -> None:
    await (sdk.update(1, payload=b"new") if way == "update" else outcomes(sdk, [replace(JOB, payload=b"new")]))


@pytest.mark.parametrize("way", ["update", "apply"])
async def test_a_change_is_refused_while_an_old_execution_needs_the_payload(api: Api, sdk: Client, way: str) -> None:
    await outcomes(sdk, [JOB])
    await sdk.create("other")
    other = lease(api)
    first = lease(api, 60)
    for _ in range(unfinished.MAX_EXECUTIONS):
        api.core.succeed(lease(api, 60))
    api.core.machine.commit()
    with pytest.raises(JobStateForbids, match=f"execution {first.executions[0]} still needs the old payload"):
        await change_payload(sdk, way)
    assert (await sdk.get(1)).payload == b"old"
    api.core.succeed(first)
    api.core.machine.commit()
    await change_payload(sdk, way)
    assert lease(api, 60).payloads == [b"new"]
    assert (await sdk.get_execution(other.executions[0])).state == "LEASED"


async def test_lists_show_and_match_only_the_payload_that_an_execution_had(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [JOB])
    run_all(api, 60)
    running = lease(api, 60)
    await change_payload(sdk, "update")
    api.core.succeed(running)
    run_all(api, 60)
    shown = {one.id: one.payload_preview async for one in sdk.find_executions(payload_previews=True)}
    assert shown == {1: "", 2: "old", 3: "new"}
    assert [one.id async for one in sdk.find_executions(payload_contains="new")] == [3]
