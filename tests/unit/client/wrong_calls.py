"""Mistakes in calls that mypy must report. This file never runs; `test_strict_types_hold` type-checks it.

Strict mypy rejects an `ignore` that hides no error. The check therefore fails if a stub or a response becomes Any.
"""

from raftsched.cli.cluster.node_stubs import cluster_stub
from raftsched.client import Client
from raftsched.v1 import cluster_pb2, job_pb2


async def wrong_methods_and_requests(client: Client) -> None:
    await client._call(lambda stubs: stubs.jobs.GetJobs, job_pb2.GetJobRequest())  # type: ignore[attr-defined]
    await client._call(lambda stubs: stubs.jobs.GetJob, job_pb2.PauseJobRequest())  # type: ignore
    # A read request has no request_id, and GetJob has no pages.
    await client._mutate(lambda stubs: stubs.jobs.GetJob, job_pb2.GetJobRequest())  # type: ignore[type-var]
    client._pages(lambda stubs: stubs.jobs.GetJob, job_pb2.GetJobRequest(), False)  # type: ignore[type-var]


async def wrong_fields_of_responses(client: Client) -> None:
    read = await client._call(lambda stubs: stubs.jobs.GetJob, job_pb2.GetJobRequest())
    print(read.jobs)  # type: ignore[attr-defined]
    changed = await client._mutate(lambda stubs: stubs.jobs.PauseJob, job_pb2.PauseJobRequest())
    print(changed.job.title)  # type: ignore[attr-defined]
    pages = client._pages(lambda stubs: stubs.jobs.ListJobs, job_pb2.ListJobsRequest(), False)
    client._items(pages, lambda page: page.executions)  # type: ignore[attr-defined]
    with cluster_stub("", None) as stub:
        print(stub.GetStatus(cluster_pb2.GetStatusRequest()).boss)  # type: ignore[attr-defined]
