"""Removes other namespaces' data from the response to a caller whose grant covers only one namespace.

`guard.py` calls this after `request_scope.py` has checked the request.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf import message_factory

from raftsched.api.access import resource_kinds
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.model.errors import UnknownName
from raftsched.state.queries.audit import is_shared_with
from raftsched.store.environment import View
from raftsched.v1 import audit_pb2, bulk_pb2, cluster_pb2, explain_pb2, workflow_pb2
from raftsched.v1.access_pb2 import Grant

# The fields of GetStatusResponse that describe only the nodes, and so reveal nothing about any namespace.
_NODE_STATUS_FIELDS = {
    *("node", "leader", "has_quorum", "term", "commit_index", "applied_index", "first_log_index", "state_digest"),
    *("replicated_clock", "version", "nodes", "shard_owners", "health", "cluster_id", "time_zone_database"),
    *("level", "highest_level", "level_held_back_by", "waits_for"),
}
# An explanation from `raftsched why` may suggest these CLI commands. They need a role in all namespaces, so the
# suggestion is removed.
_CLUSTER_WIDE_COMMANDS = ("queue", "limit", "schedule load")


async def call_and_filter(
    gate: CoreGate,
    grant: Grant,
    behaviour: Callable[[Any, RpcContext], Awaitable[Any]],
    request: Any,
    context: RpcContext,
) -> Any:
    """Runs the handler, and removes everything that belongs to other namespaces from its response."""
    try:
        response = await behaviour(request, context)
    except UnknownName:
        # UnknownName means that the filter names a namespace, queue or handler that nobody in the cluster uses. A name
        # that only another namespace uses gives an empty page instead. Return an empty page in both cases, so that the
        # caller cannot discover other namespaces' names.
        if not hasattr(request, "page_token"):
            raise
        return _empty_response(request)
    if isinstance(response, cluster_pb2.GetStatusResponse):
        for field, _ in response.ListFields():
            if field.name not in _NODE_STATUS_FIELDS:
                response.ClearField(field.name)
    elif isinstance(response, explain_pb2.ExplainResponse):
        with gate.core.store.read() as view:
            for explanation in (response.explanation, *response.also):
                _hide_other_namespaces(view, explanation, grant.namespace)
                if explanation.command.removeprefix("raftsched ").startswith(_CLUSTER_WIDE_COMMANDS):
                    explanation.command = ""
    elif isinstance(response, workflow_pb2.ListWorkflowsResponse):
        await asyncio.to_thread(_drop_shared_workflows, gate, response, grant.namespace)
    else:
        if isinstance(response, audit_pb2.ListAuditRecordsResponse):
            with gate.core.store.read() as view:
                _redact_shared_records(view, response, grant.namespace)
        _drop_other_namespaces(response, grant.namespace)
    return response


def _empty_response(request: Any) -> Any:
    name = request.DESCRIPTOR.name.removesuffix("Request") + "Response"
    return message_factory.GetMessageClass(request.DESCRIPTOR.file.message_types_by_name[name])()


def _drop_other_namespaces(response: Any, namespace: str) -> None:
    """Deletes the items of other namespaces from every repeated field whose items have a namespace."""
    for field, items in response.ListFields():
        if field.message_type is None or hasattr(items, "DESCRIPTOR"):
            continue
        is_bulk = field.message_type is bulk_pb2.BulkAction.DESCRIPTOR
        if is_bulk or "namespace" in field.message_type.fields_by_name:
            for position in reversed(range(len(items))):
                if (
                    resource_kinds.bulk_namespace(items[position]) if is_bulk else items[position].namespace
                ) != namespace:
                    del items[position]


def _drop_shared_workflows(gate: CoreGate, response: workflow_pb2.ListWorkflowsResponse, namespace: str) -> None:
    """Deletes the workflows that have a step in another namespace. A request for one by its id finds nothing either."""
    with gate.core.store.read() as view:
        for position in reversed(range(len(response.workflows))):
            steps = resource_kinds.WORKFLOW.profiles(view, response.workflows[position].id)
            if {profile.namespace for profile in steps} != {namespace}:
                del response.workflows[position]


def _redact_shared_records(view: View, response: audit_pb2.ListAuditRecordsResponse, namespace: str) -> None:
    """Reduces each audit record that spans several namespaces to its id, time, caller and action.

    The other fields, such as the job's name and the call's arguments, may belong to another namespace.
    """
    for record in response.records:
        if record.namespace != namespace and is_shared_with(view, record.id, namespace):
            kept = {field: getattr(record, field) for field in ("id", "time", "caller", "action")}
            record.CopyFrom(audit_pb2.AuditRecord(namespace=namespace, **kept))


def _hide_other_namespaces(view: View, explanation: explain_pb2.Explanation, namespace: str) -> None:
    """Replaces an explanation by a generic one if it mentions a job or execution of another namespace.

    Namespaces share queues and limits, so another team's job can be the cause of a wait.
    """
    jobs = (explanation.job_id, *explanation.blocking_job_ids)
    executions = (explanation.execution_id, *explanation.blocking_execution_ids)
    found = [
        *(profile for job in jobs for profile in resource_kinds.JOB.profiles(view, job)),
        *(profile for execution in executions for profile in resource_kinds.EXECUTION.profiles(view, execution)),
    ]
    if any(profile.namespace != namespace for profile in found):
        summary = "the cause lies with jobs of another namespace"
        remedy = "wait, or ask somebody who may see all namespaces"
        explanation.CopyFrom(explain_pb2.Explanation(reason=explanation.reason, summary=summary, remedy=remedy))
