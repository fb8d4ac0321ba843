"""Keeps a change to its namespace and to its whole filter, where the request's message could not tell."""

from collections.abc import Mapping
from typing import Any

from raftsched.api.http.calls import CallContext, LocalCalls
from raftsched.api.http.mapping.reading import read_into
from raftsched.api.http.problems import Problem, invalid
from raftsched.api.http.routes import GET_JOB, GET_WORKFLOW_RUN
from raftsched.v1 import bulk_pb2, job_pb2, workflow_pb2

_WITH_FILTER = (bulk_pb2.CreateBulkActionRequest, bulk_pb2.PreviewBulkActionRequest)
_EMPTY = "is empty; give a value, or leave it out"


def refuse_empty_conditions(message: Any, document: Mapping[str, Any]) -> None:
    """Raises Problem for a part of a bulk action's filter that has left no trace in the message."""
    if not isinstance(message, _WITH_FILTER) or not (side := message.action.WhichOneof("filter")):
        return
    for key, value in document[side].items():
        alone = type(getattr(message.action, side))()
        read_into(alone, {key: value})
        if value is not None and value is not False and not alone.ListFields():
            raise invalid((side, key), _EMPTY)


def refuse_empty_namespace(query: Mapping[str, str]) -> None:
    """Raises Problem. An empty namespace usually comes from a variable that was not set."""
    if query.get("namespace") == "":
        raise invalid(("namespace",), _EMPTY)


async def require_within(calls: LocalCalls, context: CallContext, namespace: str, variable: str, number: int) -> None:
    """Raises Problem if the path's `job_id` or `workflow_id` is of another namespace."""
    read = job_pb2.ReadOptions(linearizable=True)
    try:
        if variable == "job_id":
            found = (await calls.call(GET_JOB.method, job_pb2.GetJobRequest(id=number, read=read), context)).job
        else:
            request = workflow_pb2.GetWorkflowRunRequest(id=number, page_size=1, read=read)
            found = (await calls.call(GET_WORKFLOW_RUN.method, request, context)).workflow
    except Problem as problem:
        # The call itself answers for an unknown id: it may be the repetition of a delete.
        if problem.reason in ("JOB_NOT_FOUND", "WORKFLOW_NOT_FOUND"):
            return
        raise
    if found.namespace != namespace:
        refusal = invalid(("namespace",), f"contradicts the id {number}, which is in the namespace {found.namespace}")
        refusal.source = "parameter"
        raise refusal
