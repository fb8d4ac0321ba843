"""One request id creates one job, however often it is sent and to whichever node."""

import uuid

import grpc
import pytest

from raftsched.v1 import job_pb2
from tests.cluster.api import RETRYABLE, error_of
from tests.cluster.harness import Cluster
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms


def future_job(handler: str) -> job_pb2.Job:
    return job_pb2.Job(handler=handler, run_at=timestamp(now_ms() + 3_600_000))


@pytest.mark.suite("short")
def test_a_thousand_concurrent_creates_with_one_key_over_all_nodes_make_one_job(shared_cluster: Cluster) -> None:
    handler = f"concurrent-{uuid.uuid4().hex[:8]}"
    request = job_pb2.CreateJobRequest(job=future_job(handler), request_id=uuid.uuid4().hex)
    nodes = shared_cluster.api.nodes
    calls = [nodes[index % 3].jobs.CreateJob.future(request, timeout=30) for index in range(1_000)]
    responses = []
    for call in calls:
        try:
            responses.append(call.result())
        except grpc.RpcError as error:
            # A node may refuse a request with a retryable error under this load, but with no other error.
            if error.code() not in RETRYABLE:
                raise
            responses.append(shared_cluster.api.create(request.job, request.request_id))
    assert len({response.job.id for response in responses}) == 1
    assert sum(not response.existed for response in responses) == 1
    assert [job.id for job in shared_cluster.api.list_jobs(handler=handler)] == [responses[0].job.id]


def test_the_same_key_for_another_job_is_refused_with_the_difference_named(shared_cluster: Cluster) -> None:
    key = uuid.uuid4().hex
    job = future_job("first")
    shared_cluster.api.create(job, key)
    job.priority = 7
    with pytest.raises(grpc.RpcError) as refused:
        shared_cluster.api.create(job, key)
    code, reason, _ = error_of(refused.value)
    assert (code, reason) == (grpc.StatusCode.ALREADY_EXISTS, "IDEMPOTENCY_CONFLICT")
    assert "priority" in str(refused.value)


def test_a_batch_with_one_key_is_made_once_and_a_taken_name_undoes_all_of_it(shared_cluster: Cluster) -> None:
    handler = f"batch-{uuid.uuid4().hex[:8]}"
    key = uuid.uuid4().hex
    jobs = [future_job(handler) for _ in range(100)]
    first = shared_cluster.api.create_batch(jobs, key)
    assert list(shared_cluster.api.create_batch(jobs, key)) == list(first)

    named = [future_job(handler) for _ in range(50)]
    named[17].name = named[33].name = f"{handler}-twice"
    with pytest.raises(grpc.RpcError) as refused:
        shared_cluster.api.create_batch(named)
    code, _, fields = error_of(refused.value)
    assert code in (grpc.StatusCode.ALREADY_EXISTS, grpc.StatusCode.INVALID_ARGUMENT)
    assert fields == ["jobs[33].name"]
    assert len(shared_cluster.api.list_jobs(handler=handler)) == 100


def test_a_confirmed_create_is_visible_to_consistent_reads_on_other_nodes(shared_cluster: Cluster) -> None:
    """Covers linearizable reads, and reads whose `min_index` is the index that the create returned."""
    for index in range(20):
        created = shared_cluster.api.create(future_job("read-back"), node=shared_cluster.api.nodes[index % 3])
        other = shared_cluster.api.nodes[(index + 1) % 3]
        for read in (job_pb2.ReadOptions(linearizable=True), job_pb2.ReadOptions(min_index=created.index)):
            response = other.jobs.GetJob(job_pb2.GetJobRequest(id=created.job.id, read=read), timeout=10)
            assert response.job.id == created.job.id
            assert response.index >= created.index
