"""With a generated id, a late copy of a call that has changed nothing changes nothing either. An id of the caller's
own stops only what has taken effect.
"""

import hashlib
from datetime import date
from functools import partial
from typing import Any

import pytest
from google.protobuf.message import Message

from raftsched.client import Calendar, IdempotencyConflict, JobSpec, LimitScope
from raftsched.client.async_client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import MINUTE_MS
from raftsched.v1 import apply_pb2, apply_pb2_grpc, job_pb2, limit_pb2, limit_pb2_grpc
from tests.unit.api.support import Api, refused

GENERATED = f"auto.{'1' * 32}.{'0' * 32}"
NIGHTLY = job_pb2.Job(name="nightly", handler="h", cron={"expression": "0 3 * * *"})
NAME = {"name": "nightly"}


async def reason_of(call: Any, request: Message) -> str:
    async with refused() as error:
        await call(request)
    return error.reason


async def create_nightly(api: Api) -> job_pb2.Job:
    created: job_pb2.Job = (await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=NIGHTLY))).job
    return created


@pytest.mark.parametrize("method", ["CancelJob", "DeleteJob", "PauseJob"])
async def test_a_call_that_found_no_job_does_not_hit_a_later_one(api: Api, method: str) -> None:
    call, request = getattr(api.jobs, method), getattr(job_pb2, f"{method}Request")(name=NAME, request_id=GENERATED)
    assert await reason_of(call, request) == "JOB_NOT_FOUND"
    job = await create_nightly(api)
    assert await reason_of(call, request) == "JOB_NOT_FOUND"
    assert (await api.jobs.GetJob(job_pb2.GetJobRequest(id=job.id))).job == job


@pytest.mark.parametrize("method", ["CancelJob", "DeleteJob", "PauseJob"])
async def test_a_call_that_came_too_early_may_be_repeated_with_its_own_id(api: Api, method: str) -> None:
    call, request = getattr(api.jobs, method), getattr(job_pb2, f"{method}Request")(name=NAME, request_id="mine")
    assert await reason_of(call, request) == "JOB_NOT_FOUND"
    await create_nightly(api)
    await call(request)
    listed = await api.jobs.ListJobs(job_pb2.ListJobsRequest())
    assert job_pb2.JOB_STATE_SCHEDULED not in [job.state for job in listed.jobs]


async def test_a_rollback_under_the_id_of_an_apply_that_changed_nothing_takes_effect(sdk: Client) -> None:
    async def deploy(cron: str, request_id: str) -> str:
        (result,) = await sdk.apply([JobSpec("h", name="nightly", cron=cron)], application="app", request_id=request_id)
        return result.outcome

    deployments = [("0 2 * * *", "a"), ("0 2 * * *", "b"), ("* 2 * * *", "c"), ("0 2 * * *", "b")]
    assert [await deploy(*one) for one in deployments] == ["CREATED", "UNCHANGED", "UPDATED", "UPDATED"]
    with pytest.raises(IdempotencyConflict):
        await deploy("* 2 * * *", "c")
    assert (await sdk.get("nightly")).cron == "0 2 * * *"


async def test_an_answer_that_release_0_7_0_has_recorded_for_an_own_id_still_holds(api: Api) -> None:
    pause = job_pb2.PauseJobRequest(name=NAME, request_id="mine")
    call = hashlib.sha256(b"/raftsched.v1.JobService/PauseJob" + pause.SerializeToString()).digest()[:16]
    api.core.apply(command_pb2.Command(record_answer={"call": call, "refusal": {"reason": "JOB_NOT_FOUND"}}))
    await create_nightly(api)
    assert await reason_of(api.jobs.PauseJob, pause) == "JOB_NOT_FOUND"


async def test_a_late_delete_spares_the_limit_that_was_set_since(api: Api, sdk: Client) -> None:
    stub = limit_pb2_grpc.LimitServiceStub(api.channel)
    delete = limit_pb2.DeleteLimitRequest(scope="LIMIT_SCOPE_QUEUE", name="q", request_id=GENERATED)
    await stub.DeleteLimit(delete)
    await sdk.put_limit(LimitScope.QUEUE, "q", concurrency=1)
    await stub.DeleteLimit(delete)
    assert [limit.name async for limit in sdk.limits()] == ["q"]


async def test_a_late_apply_restores_no_resource_that_it_had_left_unchanged(api: Api) -> None:
    stub = apply_pb2_grpc.ApplyServiceStub(api.channel)

    def request(request_id: str, **concurrencies: int) -> apply_pb2.ApplyRequest:
        limits = [{"scope": "LIMIT_SCOPE_QUEUE", "name": name, "concurrency": n} for name, n in concurrencies.items()]
        return apply_pb2.ApplyRequest(limits=limits, application="app", prune=True, request_id=request_id)

    await stub.Apply(request("first", a=1))
    for request_id, wanted in ((GENERATED, {"a": 1, "b": 1}), ("later", {"a": 2, "b": 2, "c": 2})):
        await stub.Apply(request(request_id, **wanted))
    await stub.Apply(request(GENERATED, a=1, b=1))
    check = await stub.Apply(request("check", a=2, b=2, c=2))
    assert [result.outcome for result in check.results] == [apply_pb2.ENSURE_OUTCOME_UNCHANGED] * 3


async def test_a_caller_may_repeat_its_own_id_after_removing_the_obstacle(api: Api) -> None:
    own, generated = (job_pb2.TriggerJobRequest(name=NAME, request_id=one) for one in ("mine", GENERATED))
    for request in (own, generated):
        assert await reason_of(api.jobs.TriggerJob, request) == "JOB_NOT_FOUND"
    await create_nightly(api)
    assert (await api.jobs.TriggerJob(own)).execution_id
    assert await reason_of(api.jobs.TriggerJob, generated) == "JOB_NOT_FOUND"


async def test_a_refusal_is_forgotten_after_ten_minutes(api: Api) -> None:
    pause = job_pb2.PauseJobRequest(name=NAME, request_id=GENERATED)
    await reason_of(api.jobs.PauseJob, pause)
    await create_nightly(api)
    api.core.now_ms += 11 * MINUTE_MS
    api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=100)))
    assert (await api.jobs.PauseJob(pause)).job.state == job_pb2.JOB_STATE_PAUSED


@pytest.mark.parametrize("method", ["CreateJob", "BatchCreateJobs"])
async def test_a_late_create_does_not_bring_back_a_deleted_job(api: Api, method: str) -> None:
    def request(request_id: str) -> Message:
        jobs = {"job": NIGHTLY} if method == "CreateJob" else {"jobs": [NIGHTLY]}
        return getattr(job_pb2, f"{method}Request")(**jobs, request_id=request_id)

    call, job = getattr(api.jobs, method), await create_nightly(api)
    assert [await reason_of(call, request(one)) for one in (GENERATED, "mine")] == ["NAME_TAKEN"] * 2
    await api.jobs.CancelJob(job_pb2.CancelJobRequest(id=job.id))
    assert await reason_of(call, request(GENERATED)) == "NAME_TAKEN"
    await call(request("mine"))


async def test_a_prune_that_met_a_calendar_in_use_may_be_repeated(sdk: Client) -> None:
    await sdk.apply([Calendar("holidays", [date(2030, 1, 1)])], application="app")
    job = await sdk.create("h", cron="0 3 * * *", calendars=["holidays"])
    prune = partial(sdk.apply, [], application="app", prune=True, request_id="mine")
    assert [one.outcome for one in await prune()] == ["IN_USE"]
    await sdk.delete(job.id)
    assert [one.outcome for one in await prune()] == ["PRUNED"]
