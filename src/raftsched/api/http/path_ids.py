"""Decides whether a REST path identifies its job or workflow by id or by name.

Digits can be either, since a job may be named "42". The query parameter `by=id` or `by=name` says which. If the query
has a `namespace`, an id must belong to it.
"""

import re
from contextlib import suppress
from typing import cast

from aiohttp import web

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.http.calls import CallContext
from raftsched.api.http.problems import Problem, invalid
from raftsched.api.http.route import Route
from raftsched.api.jobs.names import id_of
from raftsched.api.workflows.reads import workflow_message
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, JobNotFound, PermissionDenied, WorkflowNotFound
from raftsched.model.id_or_name import BY, Candidates
from raftsched.state.queries.jobs import DEFAULT_NAME, get_job
from raftsched.state.queries.workflow_runs import Graph
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import find_workflow
from raftsched.v1 import job_pb2

_ID_MAX_DIGITS = len(str(keys.MAX_ID))


async def id_in_path(
    gate: CoreGate, context: CallContext, route: Route, request: web.Request, word: str, caller_namespace: str
) -> int | None:
    """Returns the id that the path segment `word` gives, or None if it is a name.

    `caller_namespace` is the only namespace in which the caller has a role, or "" for all. The result reveals nothing
    about other namespaces. Raises Problem (an HTTP error), PermissionDenied, and the errors of a linearizable read.
    """
    by, namespace = request.query.get("by"), request.query.get("namespace", "")
    if caller_namespace and namespace not in ("", caller_namespace):
        raise PermissionDenied(f"The caller has a role only in the namespace {caller_namespace}.")
    if by not in (None, *BY) or len(set(request.query.getall("by", ()))) > 1:
        raise _refusal("by", "must be id or name")
    digits = re.fullmatch(r"(?:job_)?([0-9]+)", word)
    if by == "name" or not (digits or by):
        return None
    if not digits or len(digits[1]) > _ID_MAX_DIGITS or (number := int(digits[1])) > keys.MAX_ID:
        if namespace and not by:
            return None
        raise _refusal(route.id_or_name, "is not an id, such as 42; for a name, say ?by=name")
    if not namespace and (by or route.verb == "GET"):
        return number
    kind = route.id_or_name.removesuffix("_id")

    def find_candidates(view: View) -> Candidates:
        named = 0 if by else _id_of_name(view, kind, namespace or caller_namespace or DEFAULT_NAME, word)
        of_id = _namespace_of(view, kind, number) if namespace else None
        return Candidates(kind, word, number, of_id if caller_namespace in ("", of_id) else None, named)

    found = await gate.read(find_candidates, job_pb2.ReadOptions(linearizable=True), cast("RpcContext", context))
    try:
        return None if found.means_name(namespace, "?by=") else number
    except InvalidField as error:
        raise _refusal(error.field, error.message) from None


def _id_of_name(view: View, kind: str, namespace: str, name: str) -> int:
    with suppress(JobNotFound, WorkflowNotFound):
        if kind == "job":
            return id_of(view, namespace, name)
        return find_workflow(view, command_pb2.WorkflowKey(namespace=namespace, name=name))
    return 0


def _namespace_of(view: View, kind: str, number: int) -> str | None:
    if kind == "job":
        return job.profile.namespace if (job := get_job(view, number)) else None
    with suppress(WorkflowNotFound):
        return workflow_message(Graph(view, find_workflow(view, command_pb2.WorkflowKey(id=number)))).namespace
    return None


def _refusal(parameter: str, message: str) -> Problem:
    refusal = invalid((parameter,), message)
    refusal.source = "parameter"
    return refusal
