"""While the disks are nearly full, calls that add work are refused, and all other calls succeed."""

from collections.abc import Awaitable, Callable

import grpc
import pytest
from google.protobuf.field_mask_pb2 import FieldMask
from google.protobuf.timestamp_pb2 import Timestamp
from google.rpc import error_details_pb2

from raftsched.v1 import backfill_pb2, backfill_pb2_grpc, cluster_pb2, execution_pb2, job_pb2, workflow_pb2
from tests.unit.api.support import START_MS, Api, refused

NOW = Timestamp(seconds=START_MS // 1000)
AN_HOUR_AGO = Timestamp(seconds=START_MS // 1000 - 3_600)
ONCE = job_pb2.Job(handler="h", run_at=NOW)
RECURRING = job_pb2.Job(handler="h", cron=job_pb2.Cron(expression="* * * * *"))


async def dead_letter(api: Api) -> int:
    await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=ONCE))
    api.core.fire()
    leased = api.core.lease(api.core.open_session())
    api.core.fail(leased)
    return leased.executions[0]


async def test_each_call_that_adds_work_is_refused_unless_it_was_accepted_before(api: Api) -> None:
    dead, other_dead = await dead_letter(api), await dead_letter(api)
    job = (await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=RECURRING))).job.id
    backfill = backfill_pb2.Backfill(job_id=job, start=AN_HOUR_AGO, end=NOW)
    backfills = backfill_pb2_grpc.BackfillServiceStub(api.channel)
    nodes = [workflow_pb2.WorkflowNode(name="a", job=ONCE)]
    calls: list[Callable[[str], Awaitable[object]]] = [
        lambda key: api.jobs.CreateJob(job_pb2.CreateJobRequest(job=ONCE, request_id=key)),
        lambda key: api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=[ONCE] * 2, request_id=f"{key}-2")),
        lambda key: api.jobs.TriggerJob(job_pb2.TriggerJobRequest(id=job, request_id=key)),
        lambda key: backfills.CreateBackfill(backfill_pb2.CreateBackfillRequest(backfill=backfill, request_id=key)),
        lambda key: api.workflows.CreateWorkflow(
            workflow_pb2.CreateWorkflowRequest(nodes=nodes, request_id=f"{key}-w")
        ),
        lambda key: api.executions.ReplayDeadLetters(
            execution_pb2.ReplayDeadLettersRequest(execution_ids=[dead if key == "before" else other_dead])
        ),
    ]
    for call in calls:
        await call("before")
    api.core.takes_work = False
    index_before = api.core.machine.applied_index
    for call in calls:
        async with refused() as error:
            await call("new")
        assert (error.code, error.reason) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "DISKS_NEARLY_FULL")
    # None of the refused calls has reached the log.
    assert api.core.machine.applied_index == index_before
    for call in calls:
        await call("before")


async def test_calls_that_end_remove_or_change_work_still_succeed(api: Api) -> None:
    dead = await dead_letter(api)
    first, second = [(await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=RECURRING))).job for _ in range(2)]
    api.core.takes_work = False
    await api.jobs.PauseJob(job_pb2.PauseJobRequest(id=first.id))
    await api.jobs.ResumeJob(job_pb2.ResumeJobRequest(id=first.id))
    await api.jobs.UpdateJob(
        job_pb2.UpdateJobRequest(job=job_pb2.Job(id=first.id, priority=7), update_mask=FieldMask(paths=["priority"]))
    )
    await api.jobs.CancelJob(job_pb2.CancelJobRequest(id=first.id))
    await api.jobs.DeleteJob(job_pb2.DeleteJobRequest(id=second.id))
    await api.executions.DiscardDeadLetters(execution_pb2.DiscardDeadLettersRequest(execution_ids=[dead]))


async def test_of_many_creates_in_one_message_only_the_new_ones_are_refused(api: Api) -> None:
    def asked(key: str, job: job_pb2.Job = ONCE) -> job_pb2.CreateJobRequest:
        return job_pb2.CreateJobRequest(job=job, request_id=key)

    before = [asked("a"), asked("b"), asked("c", RECURRING)]
    await api.jobs.BulkCreateJobs(job_pb2.BulkCreateJobsRequest(requests=before))
    api.core.takes_work = False
    requests = [before[0], asked("new"), *before[1:], asked("newer", RECURRING)]
    outcomes = (await api.jobs.BulkCreateJobs(job_pb2.BulkCreateJobsRequest(requests=requests))).outcomes
    assert [outcome.created.existed for outcome in outcomes] == [True, False, True, True, False]
    for outcome in (outcomes[1], outcomes[4]):
        info = error_details_pb2.ErrorInfo()
        assert outcome.error.details[0].Unpack(info)
        assert info.reason == "DISKS_NEARLY_FULL"


async def test_without_a_quorum_the_error_does_not_blame_the_disks(api: Api) -> None:
    api.core.takes_work = api.core.has_quorum = False
    async with refused() as error:
        await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=ONCE))
    assert error.reason == "NO_QUORUM"


async def test_the_status_says_that_new_work_is_refused(api: Api) -> None:
    api.core.takes_work = False
    alarms = (await api.cluster.GetStatus(cluster_pb2.GetStatusRequest())).alarms
    assert cluster_pb2.ALARM_KIND_NO_NEW_WORK in [alarm.kind for alarm in alarms]


async def test_refusals_do_not_fill_the_logs(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    api.core.takes_work = False
    with caplog.at_level("INFO"):
        async with refused():
            await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=ONCE))
    assert not caplog.records
