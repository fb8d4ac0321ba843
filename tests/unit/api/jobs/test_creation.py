"""A retried create gets the original response, even if the request would be invalid now."""

import threading
from collections.abc import Callable

import grpc
import pytest

from raftsched.v1 import job_pb2, workflow_pb2
from tests.unit.api.support import Api, refused, searching


def ending_interval(now_ms: int) -> job_pb2.Job:
    job = job_pb2.Job(handler="h")
    job.interval.every.FromSeconds(60)
    job.interval.end.FromMilliseconds(now_ms + 150_000)
    return job


def ending_cron(now_ms: int) -> job_pb2.Job:
    job = job_pb2.Job(handler="h", cron=job_pb2.Cron(expression="* * * * *"))
    job.cron.end.FromMilliseconds(now_ms + 150_000)
    return job


MAKERS = pytest.mark.parametrize("make", [ending_interval, ending_cron])


@MAKERS
@pytest.mark.parametrize("others", [0, 99])
async def test_a_request_is_repeated_though_its_schedule_has_ended(
    api: Api, make: Callable[[int], job_pb2.Job], others: int
) -> None:
    jobs = [make(api.core.now_ms), *[ending_interval(api.core.now_ms)] * others]
    request = job_pb2.BatchCreateJobsRequest(request_id="r-1", jobs=jobs)
    created = await api.jobs.BatchCreateJobs(request)
    api.core.now_ms += 1_000_000

    again = await api.jobs.BatchCreateJobs(request)
    assert (again.existed, list(again.job_ids)) == (True, list(created.job_ids))
    request.jobs[0].payload = b"another"
    async with refused() as error:
        await api.jobs.BatchCreateJobs(request)
    assert error.code == grpc.StatusCode.ALREADY_EXISTS
    for request_id in ("r-2", ""):
        request.request_id = request_id
        if not request_id:
            request.ClearField("request_id")
        async with refused() as error:
            await api.jobs.BatchCreateJobs(request)
        assert error.code == grpc.StatusCode.INVALID_ARGUMENT
        assert error.field.startswith("jobs[0].")
        assert error.field.endswith("end")


@MAKERS
async def test_a_workflow_is_repeated_though_a_schedule_of_it_has_ended(
    api: Api, make: Callable[[int], job_pb2.Job]
) -> None:
    nodes = [workflow_pb2.WorkflowNode(name="first", job=make(api.core.now_ms))]
    request = workflow_pb2.CreateWorkflowRequest(request_id="r-1", nodes=nodes)

    created = await api.workflows.CreateWorkflow(request)
    api.core.now_ms += 1_000_000
    again = await api.workflows.CreateWorkflow(request)
    assert (again.existed, again.workflow_id) == (True, created.workflow_id)


@pytest.mark.suite("long")
async def test_a_slow_search_for_ticks_does_not_block_other_calls(api: Api) -> None:
    # Most of the ticks that the search evaluates are excluded.
    cron = job_pb2.Cron(
        expression="* * * * * *", exclude=["0-29 * * * * *", "30-59 * 0-11 * * *", "30-59 * 12-23 1-30 * *"]
    )
    request = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="h", cron=cron))
    many = job_pb2.BulkCreateJobsRequest(requests=[request])
    simple = job_pb2.Job(handler="h", cron=job_pb2.Cron(expression="0 * * * *"))
    stored = (await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=simple))).job
    change = job_pb2.UpdateJobRequest(job=job_pb2.Job(id=stored.id, cron=cron))
    change.update_mask.paths.append("cron")
    event_loop = threading.get_ident()

    for call, asked in ((api.jobs.CreateJob, request), (api.jobs.UpdateJob, change)):
        with searching() as threads:
            async with refused() as error:
                await call(asked)
        assert error.field == "job.cron.exclude"
        assert threads
        assert event_loop not in threads
    with searching() as threads:
        await api.jobs.BulkCreateJobs(many)
    assert threads
    assert event_loop not in threads
