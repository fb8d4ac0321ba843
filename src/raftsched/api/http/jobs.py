"""Implements the parts of the job routes that need a second RPC: name lookups, If-Match and recent executions."""

from collections.abc import Sequence
from typing import Any

from raftsched.api.http.calls import CallContext, LocalCalls
from raftsched.api.http.problems import Problem, problem_of_error
from raftsched.api.http.routes import GET_JOB, LIST_EXECUTIONS
from raftsched.model.errors import EtagMismatch
from raftsched.v1 import execution_pb2, job_pb2

RECENT_EXECUTIONS = 10


class JobCalls:
    """The extra RPCs of one HTTP request about a job. Each method raises Problem, an HTTP error, if its RPC fails."""

    def __init__(self, calls: LocalCalls, context: CallContext) -> None:
        self._calls = calls
        self._context = context

    async def id_of(self, namespace: str, name: str, read: job_pb2.ReadOptions) -> int:
        request = job_pb2.GetJobRequest(name=job_pb2.JobName(namespace=namespace, name=name), read=read)
        try:
            return (await self._get(request)).id
        except Problem as problem:
            if problem.field:
                problem.place = ("namespace" if problem.field == "name.namespace" else "job_id",)
                problem.source, problem.field = "parameter", ""
            raise

    async def require_etag(self, message: Any, job_id: int, etags: Sequence[str]) -> None:
        """Enforces If-Match: raises Problem unless the job's etag is among `etags`.

        The state machine checks again, atomically with the change. An update carries the etag in its message, and any
        other call in its context.
        """
        is_update = isinstance(message, job_pb2.UpdateJobRequest)
        current = (await self._get(job_pb2.GetJobRequest(id=job_id, read=job_pb2.ReadOptions(linearizable=True)))).etag
        # A retried update has a stale etag if the first attempt already changed the job. It is not refused here: the
        # service recognizes a retry by its request id, and checks the etag of any other update itself.
        may_be_repeat = is_update and message.request_id and etags[0].isalnum()
        if current not in etags and not may_be_repeat:
            raise problem_of_error(EtagMismatch())
        if is_update:
            message.etag = current if current in etags else etags[0]
        else:
            self._context.etags = etags

    async def recent_executions(self, job_id: int) -> list[execution_pb2.Execution]:
        request = execution_pb2.ListExecutionsRequest(job_id=job_id, page_size=RECENT_EXECUTIONS)
        return [*(await self._calls.call(LIST_EXECUTIONS.method, request, self._context)).executions]

    async def _get(self, request: job_pb2.GetJobRequest) -> job_pb2.Job:
        response: job_pb2.GetJobResponse = await self._calls.call(GET_JOB.method, request, self._context)
        return response.job
