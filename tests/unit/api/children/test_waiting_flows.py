"""GetLoad counts exactly the flows that ListExecutions lists as waiting."""

import pytest

from raftsched.client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.state.queries import waiting_flows
from raftsched.v1 import execution_pb2, execution_pb2_grpc, forecast_pb2, forecast_pb2_grpc
from tests.unit.api.children.support import PART, start
from tests.unit.api.support import Api


async def counted(api: Api) -> tuple[int, bool]:
    load = await forecast_pb2_grpc.ForecastServiceStub(api.channel).GetLoad(forecast_pb2.GetLoadRequest())
    return load.waiting_flows, load.more_waiting_flows


async def listed(api: Api, job: int = 0) -> list[int]:
    request = execution_pb2.ListExecutionsRequest(job_id=job, filter={}, waiting_flows=True)
    response = await execution_pb2_grpc.ExecutionServiceStub(api.channel).ListExecutions(request)
    return [one.id for one in response.executions]


async def test_only_suspended_flows_are_waiting(api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, running, snoozed, retrying = [await start(api, sdk) for _ in range(5)]
    assert (await counted(api), await listed(api)) == ((0, False), [])
    for parent in (first, second, running, snoozed):
        await parent.spawn(PART)
    await first.suspend()
    await second.suspend()
    # This wait is stored, but its handler still runs.
    await running.call("CheckWait")
    failures = [
        command_pb2.FailedExecution(
            execution=one.execution, token=one.token, snooze=one is snoozed, retry_after_ms=60_000
        )
        for one in (snoozed, retrying)
    ]
    api.core.apply(command_pb2.Command(fail={"failures": failures}))
    api.core.machine.commit()
    assert [(await sdk.get_execution(one.execution)).state for one in (snoozed, retrying)] == ["SNOOZED", "FAILED"]
    assert (await counted(api), await listed(api)) == ((2, False), [second.execution, first.execution])
    assert (await listed(api, first.job), await listed(api, snoozed.job)) == ([first.execution], [])

    await sdk.cancel(second.job)
    assert (await counted(api), await listed(api)) == ((1, False), [first.execution])
    monkeypatch.setattr(waiting_flows, "MOST_WAITS", 1)
    assert await counted(api) == (1, True)
