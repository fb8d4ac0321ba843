"""`why` and `failures` name the step whose tries fail, wherever its execution is."""

from raftsched.client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from tests.unit.api.children.support import start
from tests.unit.api.support import Api


async def test_why_names_a_failing_step_in_its_run_and_in_its_pause(api: Api, sdk: Client) -> None:
    flow = await start(api, sdk)
    step = {"execution_id": flow.execution}
    key = {"namespace": "default", "key": f"{flow.job}@{await scheduled_ms(sdk, flow.execution)}/step/charge"}
    claim = command_pb2.ClaimKey(
        **key, token=flow.token, execution=flow.execution, keep_ms=DAY_MS, keep_while_unfinished=True, step=step
    )
    failure = step | {"is_retried": True, "error": {"error_class": "OSError", "message": "refused"}}
    api.core.apply(command_pb2.Command(claim_key=claim))
    api.core.apply(command_pb2.Command(complete_key=command_pb2.CompleteKey(**key, token=flow.token, step=failure)))
    api.core.machine.commit()
    running = await sdk.explain(flow.job)
    assert running.reason == "RUNNING"
    assert 'its step "charge" has failed try 1: OSError: refused' in running.summary
    (ranked,), (searched,) = [(await sdk.failures(limit=limit, linearizable=True)).groups for limit in (10, None)]
    assert (ranked.id, ranked.error_class, ranked.message, ranked.count) == (searched.id, "OSError", "refused", 1)

    await flow.suspend(signal="raftsched.sleep/charge", timeout={"seconds": 60})
    paused = await sdk.explain(flow.job)
    assert paused.reason == "BACKOFF"
    assert 'tries the step "charge" again' in paused.summary
    (group,) = (await sdk.failures(state="FAILED", linearizable=True)).groups
    assert (group.id, group.count) == (ranked.id, 1)


async def scheduled_ms(sdk: Client, execution: int) -> int:
    return round((await sdk.get_execution(execution)).scheduled_for.timestamp() * 1_000)
