"""Taken job keys, the filter for failed executions, and replays with a journal work over REST as over gRPC."""

from raftsched.client import Client
from raftsched.internal.v1 import command_pb2
from tests.unit.api.children.support import PART, start
from tests.unit.api.http.support import AT_ONCE, Http
from tests.unit.api.support import Api


async def test_another_tenants_job_key_is_a_conflict(http: Http) -> None:
    job = AT_ONCE | {"key": "post-7"}
    await http.ok("POST /api/jobs", job | {"tenant": "acme"})
    assert (await http.send("POST /api/jobs", job | {"tenant": "globex"})).refusal == (409, "JOB_KEY_TAKEN")
    assert [one["tenant"] for one in (await http.ok("GET /api/jobs"))["items"]] == ["acme"]


async def test_failed_also_matches_dead_letters(api: Api, http: Http) -> None:
    session = api.core.open_session()
    for is_permanent in (True, False, None):
        await http.ok("POST /api/jobs", AT_ONCE)
        api.core.fire()
        if is_permanent is not None:
            api.core.fail(api.core.lease(session), permanent=is_permanent)
    api.core.machine.commit()
    for state, jobs in (("FAILED", ["1", "2"]), ("DEAD_LETTER", ["1"])):
        page = await http.ok(f"GET /api/executions?statuses={state}")
        assert sorted(one["job_id"] for one in page["items"]) == jobs


async def test_a_flow_with_a_new_payload_is_replayed_only_with_keep_journal(api: Api, sdk: Client, http: Http) -> None:
    flow = await start(api, sdk, payload="old")
    await flow.spawn(PART)
    failure = command_pb2.FailedExecution(execution=flow.execution, token=flow.token, permanent=True, error="broken")
    api.core.apply(command_pb2.Command(fail={"failures": [failure]}))
    await sdk.update(flow.job, payload="new")
    replay = {"execution_ids": [str(flow.execution)]}
    refused = await http.send("POST /api/dead-letter:replay", replay)
    assert refused.refusal == (409, "ILLEGAL_TRANSITION")
    assert "keep_journal" in refused.json["detail"]
    await http.ok("POST /api/dead-letter:replay", replay | {"keep_journal": True})
    replayed = (await sdk.get(flow.job, linearizable=True)).last_execution_id
    assert replayed != flow.execution
    journal = await http.ok(f"GET /api/executions/{replayed}/journal")
    assert [entry["type"] for entry in journal["items"]] == ["SPAWN"]
