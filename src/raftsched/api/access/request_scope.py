"""Restricts a request to the namespace and the queues of the caller's grant.

`guard.py` calls `confine` before the service sees the request. The check is generic: it traverses any request message,
and acts on the names of its fields.

| Field | Check |
|---|---|
| `namespace` | Must be the caller's namespace. An empty value is set to it. |
| an id | Must belong to the caller's namespace. Otherwise the caller gets "not found". |
| a job, id or name, in a call that can run jobs | The queues of the job and its downstreams must be in the grant. |

The check fails closed: if a request type has a field that looks like an id and `kind_of_id_field` does not know that
field, every such request fails.
"""

import asyncio
import re
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any

from raftsched.api.access import resource_kinds
from raftsched.api.access.required_roles import Rule, bulk_rule
from raftsched.api.access.resource_kinds import Kind
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.model import grants
from raftsched.model.bulk_kinds import ALL_NAMESPACES, ON_EXECUTIONS
from raftsched.model.errors import PermissionDenied, RaftschedError
from raftsched.state.queries.jobs import DEFAULT_NAME
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import get_declaration, owned_keys
from raftsched.v1 import apply_pb2, job_pb2
from raftsched.v1.access_pb2 import Grant

_CURRENT = job_pb2.ReadOptions(linearizable=True)
# Traversing a request of this size takes a millisecond or two. Larger requests are traversed on a thread.
_THREAD_FROM_BYTES = 16_384
_LOOKS_LIKE_ID = re.compile(r"(.*_)?ids?")
_KIND_OF_FIELD = {
    "job_id": resource_kinds.JOB,
    "job_ids": resource_kinds.JOB,
    "parent_job_id": resource_kinds.JOB,
    "execution_id": resource_kinds.EXECUTION,
    "execution_ids": resource_kinds.EXECUTION,
    "adopt_id": resource_kinds.WORKFLOW,
}
# What a field named just `id` refers to, by a word in the name of its message.
_KIND_OF_WORD = {
    "BulkAction": resource_kinds.BULK_ACTION,
    "Backfill": resource_kinds.BACKFILL,
    "Workflow": resource_kinds.WORKFLOW,
    "Execution": resource_kinds.EXECUTION,
    "Job": resource_kinds.JOB,
}
# Id fields that need no check because they select no resource: request ids, the bounds of a filter, output-only fields
# (which services refuse or ignore), node ids, the execution id of a dedup claim or a step, which is valid only with its
# fencing token, and that of a schedule's save, which is only compared with the schedule's own runs.
_UNCHECKED_IDS = re.compile(
    r".*\.(request_id|cluster_id)|BulkAction\.(id|newest_id)|DueJobs\..*|BulkRefusal\.id|Backfill\.id|Run\..*"
    r"|Job\.(last_execution_id|workflow_id|earlier_ids)|(Add|Remove)NodeRequest\.id|ClaimRequest\.execution_id"
    r"|StepCall\.execution_id|Parent\..*|ScheduleChange\.saved_by_execution_id"
)
# These message fields are checked even when unset. A missing filter would match all namespaces. An update with `queue`
# in its mask but no `job` message would move the job to the default queue, which the grant may not include.
_CHECKED_IF_UNSET = ("filter", "job")
# These requests change the existing jobs that have the names of their jobs.
_BY_NAME_REQUESTS = ("EnsureJobRequest", "EnsureWorkflowRequest", "ApplyRequest", "SyncSchedulesRequest")
# These reads may refer to a job that has been deleted.
_HISTORY_REQUESTS = ("ListAuditRecordsRequest", "WatchEventsRequest", "ListAlertsRequest")

# In these messages an empty namespace means all namespaces. Elsewhere it means that of the enclosing message, or
# "default".
_EMPTY_MEANS_ALL = re.compile(r".*Filter|Grant|RevokeGrantRequest|List(?!Calendars|DeadLetters|Schedules).*Request")


def kind_of_id_field(field: Any) -> Kind | None:
    """Returns the kind of resource that an id field refers to, or None if the field needs no check.

    Raises LookupError for an id field that this module does not know.
    """
    owner = field.containing_type.name
    if not _LOOKS_LIKE_ID.fullmatch(field.name) or _UNCHECKED_IDS.fullmatch(f"{owner}.{field.name}"):
        return None
    if field.name == "id":
        return [kind for word, kind in _KIND_OF_WORD.items() if word in owner][0]  # noqa: RUF015 It must raise LookupError.
    if field.name == "execution_id" and "token" in field.containing_type.fields_by_name:
        return resource_kinds.LEASED_EXECUTION
    return _KIND_OF_FIELD[field.name]


@cache
def layout_of(descriptor: Any) -> tuple[bool, dict[str, Kind], tuple[str, ...]]:
    """Returns whether a message type has a namespace, its id fields with their kinds, and its nested fields
    to check.
    """
    ids = {field.name: kind for field in descriptor.fields if (kind := kind_of_id_field(field))}
    nested = [field.name for field in descriptor.fields if field.message_type and _needs_check(field.message_type)]
    return "namespace" in descriptor.fields_by_name, ids, tuple(nested)


def _needs_check(descriptor: Any) -> bool:
    if descriptor.name == "WorkerExchange":
        # This type is recursive. Only a worker's first message is checked, and the stream refuses any but a Hello.
        return False
    return any(layout_of(descriptor)) or "queues" in descriptor.fields_by_name


async def confine(gate: CoreGate, grant: Grant, rule: Rule, request: Any, context: RpcContext) -> str:
    """Checks a request against the caller's grant, and narrows it in place to the grant's namespace and queues.

    Returns a sentence that says how the narrowing changes the request's meaning, or "" if it does not.

    Raises PermissionDenied, a "not found" error for an id outside the namespace, and the errors of
    `CoreGate.wait_readable` if a linearizable read fails.
    """
    checker = _RequestCheck(grant, rule, request)
    if not (grant.namespace or checker.checks_queues or checker.prunes or hasattr(request, "action")):
        return ""
    is_large = request.ByteSize() >= _THREAD_FROM_BYTES
    if is_large:
        await asyncio.to_thread(checker.visit, request)
    else:
        checker.visit(request)
    if not checker.subjects and not checker.prunes:
        return checker.change

    async def check(*, is_current: bool) -> bool:
        def read() -> bool:
            with gate.core.store.read() as view:
                return checker.check(view, is_current=is_current)

        is_quick = len(checker.subjects) <= 1 and not (is_large or checker.checks_queues)
        return read() if is_quick else await asyncio.to_thread(read)

    # A job never changes its namespace, so even a stale state can check that, provided it contains the job. Queues and
    # names do change, so checking them needs a linearizable read.
    if checker.checks_queues or checker.prunes or not await check(is_current=False):
        await gate.wait_readable(_CURRENT, context)
        await check(is_current=True)
    return checker.change


def check_jobs(grant: Grant, view: View, jobs: Iterable[int]) -> None:
    """Raises PermissionDenied unless the grant includes the queues of these jobs and of all their downstream jobs.

    Running a job can start its downstream jobs too. A downstream job in another namespace is exempt: whoever created
    that dependency had a role in both namespaces.
    """
    for profile in resource_kinds.with_downstreams(view, jobs):
        if grant.namespace in ("", profile.namespace):
            check_queue(grant, profile.queue)


def check_queue(grant: Grant, queue: str) -> None:
    if not grants.allows_queue(grant, queue):
        raise PermissionDenied(
            f"{grant.name} may not use the queue {queue}; its grant names {', '.join(grant.queues)}."
        )


class _RequestCheck:
    """Checks one request in two steps.

    `visit` traverses the message: it fills in or rejects namespaces, checks the queues that the request names, and
    collects the resources that it refers to. `check` then looks those resources up in the state.
    """

    def __init__(self, grant: Grant, rule: Rule, request: Any) -> None:
        self._grant = grant
        self._namespace = grant.namespace
        self._request = request
        self._name: str = request.DESCRIPTOR.name
        self._allows_deleted = not rule.reads or self._name in _HISTORY_REQUESTS
        is_confined = rule.runs or (rule.own_queue and bool(grant.namespace))
        self.checks_queues = is_confined and grants.ANY not in grant.queues
        self.prunes = self._name == "ApplyRequest" and request.prune and not grants.is_cluster_admin(grant)
        # Maps each referenced resource, as (kind, id or name), to whether the call can cause its jobs to run.
        self.subjects: dict[tuple[Kind, Any], bool] = {}
        # The field path of each upstream id, which is added to a JOB_NOT_FOUND error about that id. Without one, a
        # relay may take the error for the response to a retry whose job has been removed.
        self._upstream_fields: dict[int, str] = {}
        # How the narrowing has changed the request's meaning, or "".
        self.change = ""

    def visit(self, message: Any, inherited: str = DEFAULT_NAME, path: str = "") -> None:
        """Checks a message and its nested messages, and collects their references. Raises PermissionDenied.

        `inherited` is the namespace of the enclosing message, and `path` is the prefix of this message's field paths.
        """
        has_namespace, ids, nested = layout_of(message.DESCRIPTOR)
        kind = message.DESCRIPTOR.name
        if has_namespace:
            self._resolve_namespace(message, self._meaning_of_empty(message, ids, inherited))
            inherited = message.namespace or inherited
        if kind == "BulkAction":
            self._restrict_bulk_filter(message)
        if self.checks_queues:
            self._visit_queues(message, kind, inherited)
        # Naming a job as an upstream does not cause it to run, so the upstream's queue needs no check.
        runs = self.checks_queues and kind != "Dependencies"
        for name, of_id in ids.items():
            value = getattr(message, name)
            for number in filter(None, (value,) if isinstance(value, int) else value):
                self.subjects[of_id, number] = runs or self.subjects.get((of_id, number), False)
        if kind == "Dependencies":
            for place, job in enumerate(message.job_ids):
                self._upstream_fields.setdefault(job, f"{path}job_ids[{place}]")
        for name in nested:
            value = getattr(message, name)
            if not hasattr(value, "DESCRIPTOR"):
                for place, item in enumerate(value):
                    self.visit(item, inherited, f"{path}{name}[{place}].")
            elif name in _CHECKED_IF_UNSET or message.HasField(name):
                self.visit(value, inherited, f"{path}{name}.")

    def _meaning_of_empty(self, message: Any, id_fields: Iterable[str], inherited: str) -> str:
        """Returns the namespace that a message selects if it names none, or "" for all namespaces.

        For an update, a spawn or a filter with an id, the result is the caller's namespace. Each concerns one resource,
        and `check` refuses the request if that resource is in another namespace.
        """
        kind = message.DESCRIPTOR.name
        if kind == "Job" and self._name in ("UpdateJobRequest", "SpawnChildrenRequest", "SetCleanupRequest"):
            return self._namespace
        if not _EMPTY_MEANS_ALL.fullmatch(kind) or (kind == "AuditFilter" and message.job_name):
            return inherited
        return self._namespace if any(getattr(message, name) for name in id_fields) else ""

    def _resolve_namespace(self, message: Any, if_empty: str) -> None:
        """`if_empty` is the namespace that an empty field would select without the grant, or "" for all."""
        if not self._namespace or message.namespace == self._namespace:
            return
        if message.namespace:
            raise PermissionDenied(
                f"{self._grant.name} has a role only in the namespace {self._namespace}, not in {message.namespace}."
            )
        message.namespace = self._namespace
        if if_empty != self._namespace:
            self.change = (
                f"The request names no namespace. With roles enforced, it applies to {self._namespace} instead of"
                f" {if_empty or 'all namespaces'}; name the namespace."
            )

    def _restrict_bulk_filter(self, action: Any) -> None:
        """Makes sure that a bulk action has a filter, so that `visit` can set the filter's namespace.

        If the action can cause jobs to run, also restricts the filter to a queue of the caller's grant.
        """
        side = "executions" if action.kind in ON_EXECUTIONS else "jobs"
        if action.WhichOneof("filter") not in (None, side):
            # The action has a job filter where its kind needs an execution filter, or the reverse, and the service will
            # reject it. Both filters are in one protobuf oneof, so adding the right one here would silently erase the
            # wrong one, and hide the mistake.
            return
        wanted = getattr(action, side)
        wanted.SetInParent()
        if self._namespace and wanted.namespace == ALL_NAMESPACES:
            # All namespaces are then the caller's own.
            wanted.namespace = ""
        queues = self._grant.queues
        if grants.ANY in queues or not bulk_rule(action.kind).runs:
            return
        if not wanted.queue and len(queues) > 1:
            raise PermissionDenied(f"{self._grant.name} may run code only on some queues; give one in the filter.")
        # The service rejects a filter without conditions unless `action.all` is set. Adding a queue to such a filter
        # would make it pass, and the action would affect that whole queue.
        given = {field.name for field, _ in wanted.ListFields()} - {"namespace", "unresolved", "search_steps"}
        if action.all or given:
            if not wanted.queue:
                wanted.queue = queues[0]
                self.change = (
                    f"The filter names no queue. With roles enforced, it matches only {queues[0]}; name the queue."
                )
            check_queue(self._grant, wanted.queue)

    def _visit_queues(self, message: Any, kind: str, namespace: str) -> None:
        """Checks the queues that a message names, and collects the job and workflow names whose queues need
        a lookup.
        """
        if kind == "Job":
            is_update = self._name == "UpdateJobRequest"
            if message.queue or not is_update or {"queue", "*"} & set(self._request.update_mask.paths):
                check_queue(self._grant, message.queue or DEFAULT_NAME)
            if message.name and self._name in _BY_NAME_REQUESTS:
                self.subjects[resource_kinds.JOB_NAME, (namespace, message.name)] = True
        elif kind == "WorkflowDefinition" and message.name:
            self.subjects[resource_kinds.DEFINED_WORKFLOW, (namespace, message.name)] = True
        elif kind == "JobName" and message.name:
            is_workflow = "Workflow" in self._name
            self.subjects[
                resource_kinds.WORKFLOW_NAME if is_workflow else resource_kinds.JOB_NAME, (namespace, message.name)
            ] = True
        elif kind in ("GetQueueRequest", "PauseQueueRequest", "ResumeQueueRequest"):
            check_queue(self._grant, message.name)
        elif kind == "Hello":
            for queue in message.queues:
                check_queue(self._grant, queue)

    def check(self, view: View, *, is_current: bool) -> bool:
        """Looks up the collected resources, and raises an error if the caller may not use one of them.

        `is_current` says whether `view` follows a linearizable read. Returns False if a resource is missing from a view
        that may be stale; the caller must then check again with a current view.
        """
        for (kind, key), runs in self.subjects.items():
            profiles = kind.profiles(view, key)
            if not profiles and not is_current:
                return False
            namespaces = [profile.namespace for profile in profiles] or kind.namespaces_of_removed(view, key)
            self._check_namespaces(view, kind, key, namespaces)
            for profile in profiles if runs else ():
                check_queue(self._grant, profile.queue)
        started = (job for (kind, key), runs in self.subjects.items() if runs for job in kind.jobs(view, key))
        if self.checks_queues:
            check_jobs(self._grant, view, started)
        if self.prunes:
            self._check_prunes(view)
        return True

    def _check_namespaces(self, view: View, kind: Kind, key: Any, namespaces: Sequence[str]) -> None:
        if not namespaces and kind.not_found is not None:
            # The resource does not exist. Ids are never reused, so an id that was issued earlier can never refer to
            # another namespace's resource. A write, such as a retried delete, or one of the _HISTORY_REQUESTS may
            # therefore pass it to the service. An id that has not been issued yet could belong to any namespace by the
            # time the call runs, so it is always refused.
            if not (self._allows_deleted and key <= kind.newest(view)):
                raise self._with_field(kind.not_found(key), key)
        elif self._namespace and set(namespaces) - {self._namespace}:
            reason = PermissionDenied(f"The request names something outside the namespace {self._namespace}.")
            if kind.not_found is None:
                raise reason
            raise self._with_field(kind.not_found(key), key) from reason

    def _with_field(self, error: RaftschedError, key: int) -> RaftschedError:
        error.field = self._upstream_fields.get(key, "")
        return error

    def _check_prunes(self, view: View) -> None:
        """Raises PermissionDenied if the ApplyRequest could prune a concurrency or rate limit.

        A prune removes resources that earlier requests with the same `application` name have declared. Limits apply to
        the whole cluster, so only an admin of all namespaces may prune an application that has declared any.
        """
        owner = f"{self._request.namespace or DEFAULT_NAME}/{self._request.application}"
        owned = (get_declaration(view, key) for key in owned_keys(view, owner))
        if any(one is not None and one.kind == apply_pb2.RESOURCE_KIND_LIMIT for one in owned):
            raise PermissionDenied("The application owns limits, which only an admin of all namespaces may prune.")
