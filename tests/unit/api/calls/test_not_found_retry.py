"""A lagging node catches up before it reports that something does not exist."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.v1 import execution_pb2, job_pb2
from tests.unit.api.support import Api, refused
from tests.unit.state.support.machines import create_command


@pytest.mark.parametrize("asks_for", ["job", "execution", "executions"])
async def test_a_plain_read_finds_what_another_node_has_confirmed(api: Api, asks_for: str) -> None:
    await api.jobs.ListJobs(job_pb2.ListJobsRequest())
    api.core.apply(command_pb2.Command(create_jobs=create_command(1)))
    api.core.apply(command_pb2.Command(trigger_job=command_pb2.TriggerJob(job=1)))
    assert not (await api.jobs.ListJobs(job_pb2.ListJobsRequest())).jobs
    if asks_for == "job":
        assert (await api.jobs.GetJob(job_pb2.GetJobRequest(id=1))).job.id == 1
    elif asks_for == "execution":
        assert (await api.executions.GetExecution(execution_pb2.GetExecutionRequest(id=1))).execution.job_id == 1
    else:
        assert (await api.executions.ListExecutions(execution_pb2.ListExecutionsRequest(job_id=1))).executions


async def test_only_a_node_with_a_quorum_says_not_found(api: Api) -> None:
    for api.core.has_quorum, reason in ((True, "JOB_NOT_FOUND"), (False, "NO_QUORUM")):
        async with refused() as error:
            await api.jobs.GetJob(job_pb2.GetJobRequest(id=1))
        assert error.reason == reason
