"""A blocking client of the public gRPC API for the cluster tests. It retries a call on any node, with the same request
id.

It uses the generated stubs instead of raftsched.client, so that the SDK cannot hide a fault of the server.
"""

import itertools
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from raftsched.v1 import (
    cluster_pb2,
    cluster_pb2_grpc,
    execution_pb2,
    execution_pb2_grpc,
    job_pb2,
    job_pb2_grpc,
    workflow_pb2_grpc,
)
from tests.waiting import TIMEOUT_SCALE

T = TypeVar("T")

RETRYABLE = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.RESOURCE_EXHAUSTED}

# After a failed call, the client avoids that node for this long, unless all other nodes have failed too.
AVOID_FAILED_NODE_S = 5.0


def error_of(error: grpc.RpcError) -> tuple[grpc.StatusCode, str, list[str]]:
    """Returns a failed call's status code, its ErrorInfo reason, and the fields that its BadRequest detail names."""
    status = rpc_status.from_call(error)
    reason, fields = "", []
    for detail in [] if status is None else status.details:
        info, bad = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
        if detail.Unpack(info):
            reason = info.reason
        elif detail.Unpack(bad):
            fields += [violation.field for violation in bad.field_violations]
    return error.code(), reason, fields


class Node:
    """A gRPC channel to one node, with the stubs of its services."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None = None) -> None:
        self.address = address
        self.avoided_until = 0.0
        # gRPC's global subchannel pool would pass on the reconnect backoff of a node that another test killed.
        options = [
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.enable_http_proxy", 0),
            ("grpc.max_reconnect_backoff_ms", 500),
            ("grpc.initial_reconnect_backoff_ms", 100),
            ("grpc.max_receive_message_length", 64 << 20),
            ("grpc.max_send_message_length", 64 << 20),
        ]
        self.channel = (
            grpc.secure_channel(address, credentials, options)
            if credentials
            else grpc.insecure_channel(address, options)
        )
        self.jobs = job_pb2_grpc.JobServiceStub(self.channel)
        self.executions = execution_pb2_grpc.ExecutionServiceStub(self.channel)
        self.cluster = cluster_pb2_grpc.ClusterServiceStub(self.channel)
        self.workflows = workflow_pb2_grpc.WorkflowServiceStub(self.channel)

    def status(self, timeout_s: float = 2.0, *, linearizable: bool = False) -> cluster_pb2.GetStatusResponse | None:
        """Returns the node's status, or None after a retryable error. A node that restarts cancels its calls."""
        request = cluster_pb2.GetStatusRequest(read={"linearizable": True} if linearizable else None)
        try:
            return self.cluster.GetStatus(request, timeout=timeout_s * TIMEOUT_SCALE)
        except grpc.RpcError as error:
            if error.code() in (*RETRYABLE, grpc.StatusCode.CANCELLED):
                return None
            raise

    def exclude(self) -> None:
        """Stops `Api` from choosing this node for a call. A test can still call the node directly."""
        self.avoided_until = float("inf")

    def close(self) -> None:
        self.channel.close()


class Api:
    """Makes calls to a cluster, and fails over between its nodes until one responds or the deadline passes."""

    def __init__(self, addresses: Sequence[str], credentials: grpc.ChannelCredentials | None = None) -> None:
        self._credentials = credentials
        self.nodes = [Node(address, credentials) for address in addresses]
        self._cursor = itertools.count()
        # Counts the failed attempts that were retried, by status code.
        self.retried: Counter[str] = Counter()

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def add(self, address: str) -> None:
        self.nodes.append(Node(address, self._credentials))

    def call(self, attempt: Callable[[Node], T], deadline_s: float = 40.0, node: Node | None = None) -> T:
        """Calls `attempt` with each node round-robin, or only with `node`, and returns the first response.

        Raises a non-retryable error at once, and a retryable error after the deadline.
        """
        deadline = time.monotonic() + deadline_s * TIMEOUT_SCALE
        while True:
            chosen = node or self._next_node()
            try:
                return attempt(chosen)
            except grpc.RpcError as error:
                if error.code() not in RETRYABLE or time.monotonic() > deadline:
                    raise
                self.retried[error.code().name] += 1
            chosen.avoided_until = max(chosen.avoided_until, time.monotonic() + AVOID_FAILED_NODE_S)
            time.sleep(0.05)

    def _next_node(self) -> Node:
        """Picks a node round-robin. Skips the nodes that failed recently, unless all of them did."""
        now = time.monotonic()
        usable = [node for node in self.nodes if node.avoided_until < now] or self.nodes
        return usable[next(self._cursor) % len(usable)]

    def create(
        self, job: job_pb2.Job, request_id: str | None = None, node: Node | None = None, deadline_s: float = 40.0
    ) -> job_pb2.CreateJobResponse:
        request = job_pb2.CreateJobRequest(job=job, request_id=request_id or uuid.uuid4().hex)
        return self.call(lambda n: n.jobs.CreateJob(request, timeout=5 * TIMEOUT_SCALE), deadline_s, node)

    def create_batch(self, jobs: Sequence[job_pb2.Job], request_id: str | None = None) -> Sequence[int]:
        request = job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id=request_id or uuid.uuid4().hex)
        timeout_s = (5 + len(jobs) / 500) * TIMEOUT_SCALE
        return self.call(lambda n: n.jobs.BatchCreateJobs(request, timeout=timeout_s)).job_ids

    def get(self, job_id: int, *, linearizable: bool = True) -> job_pb2.Job:
        request = job_pb2.GetJobRequest(id=job_id, read=job_pb2.ReadOptions(linearizable=linearizable))
        return self.call(lambda n: n.jobs.GetJob(request, timeout=5 * TIMEOUT_SCALE)).job

    def cancel(self, job_id: int, node: Node | None = None) -> job_pb2.Job:
        request = job_pb2.CancelJobRequest(id=job_id, request_id=uuid.uuid4().hex)
        return self.call(lambda n: n.jobs.CancelJob(request, timeout=10 * TIMEOUT_SCALE), node=node).job

    def executions(self, job_id: int | None = None) -> list[execution_pb2.Execution]:
        """Returns all executions of the job, or of all jobs, oldest first, from linearizable reads."""

        def fetch(token: str) -> tuple[Sequence[execution_pb2.Execution], str]:
            request = execution_pb2.ListExecutionsRequest(
                job_id=job_id,
                filter={} if job_id is None else None,
                page_size=1_000,
                page_token=token,
                read=job_pb2.ReadOptions(linearizable=True),
            )
            response = self.call(lambda n: n.executions.ListExecutions(request, timeout=5 * TIMEOUT_SCALE))
            return response.executions, response.next_page_token

        return list(_pages(fetch))[::-1]

    def skips(self, job_id: int) -> list[execution_pb2.SkippedOccurrence]:
        def fetch(token: str) -> tuple[Sequence[execution_pb2.SkippedOccurrence], str]:
            request = execution_pb2.ListSkippedOccurrencesRequest(
                job_id=job_id, page_size=1_000, page_token=token, read=job_pb2.ReadOptions(linearizable=True)
            )
            response = self.call(lambda n: n.executions.ListSkippedOccurrences(request, timeout=5 * TIMEOUT_SCALE))
            return response.occurrences, response.next_page_token

        return list(_pages(fetch))

    def list_jobs(self, **job_filter: Any) -> list[job_pb2.Job]:
        def fetch(token: str) -> tuple[Sequence[job_pb2.Job], str]:
            request = job_pb2.ListJobsRequest(
                filter=job_pb2.JobFilter(**job_filter),
                page_size=1_000,
                page_token=token,
                read=job_pb2.ReadOptions(linearizable=True),
            )
            response = self.call(lambda n: n.jobs.ListJobs(request, timeout=5 * TIMEOUT_SCALE))
            return response.jobs, response.next_page_token

        return list(_pages(fetch))


def _pages(fetch: Callable[[str], tuple[Sequence[Any], str]]) -> Iterator[Any]:
    token = ""
    while True:
        items, token = fetch(token)
        yield from items
        if not token:
            return
