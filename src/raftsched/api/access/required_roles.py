"""The role that each API method requires. A method that is not listed here requires an admin of all namespaces.

`guard.py` looks up a call's `Rule` with `rule_of`, and checks it with `check_role`.
"""

from dataclasses import dataclass, replace
from typing import Any

from raftsched.model import grants
from raftsched.model.errors import PermissionDenied
from raftsched.v1 import bulk_pb2, job_pb2
from raftsched.v1.access_pb2 import (
    ROLE_ADMIN,
    ROLE_APPLICATION,
    ROLE_EDITOR,
    ROLE_HOST,
    ROLE_OPERATOR,
    ROLE_VIEWER,
    ROLE_WORKER,
    Grant,
)


@dataclass(frozen=True, slots=True)
class Rule:
    """What a call requires of the caller's grant."""

    # The caller needs any one of these roles.
    roles: tuple[int, ...]
    # The call is read-only, so the node may run it again.
    reads: bool = False
    # The call can cause jobs to run, so the caller's grant must include the queues of those jobs.
    runs: bool = False
    # The call concerns the whole cluster, so a grant for a single namespace is not enough.
    cluster: bool = False
    # The role host may make the call too. It is not in `roles`, so that no refusal advises it.
    hosts: bool = False
    # In spite of `cluster`, the role application may make the call in a single namespace, for a queue of its grant.
    own_queue: bool = False


_ANYONE = Rule((ROLE_VIEWER, ROLE_WORKER), reads=True)
_CHANGE_KEYS = Rule((ROLE_EDITOR, ROLE_WORKER))
_VIEW = Rule((ROLE_VIEWER,), reads=True)
_VIEW_CLUSTER = Rule((ROLE_VIEWER,), reads=True, cluster=True)
_STOP = Rule((ROLE_OPERATOR,))
_START = Rule((ROLE_OPERATOR,), runs=True)
_EDIT = Rule((ROLE_EDITOR,))
_DEFINE = Rule((ROLE_EDITOR,), runs=True)
_ADMINISTER = Rule((ROLE_ADMIN,), cluster=True)

# The HTTP metrics endpoint is authorized like a method.
METRICS = "/metrics"
CONNECT = "/raftsched.v1.WorkerService/Connect"
SEND_JOBS = "/raftsched.v1.JobService/SendJobs"
PUBLISH_BROADCASTS = "/raftsched.v1.BroadcastService/PublishBroadcasts"
LONG_POLLS = (
    "/raftsched.v1.ExecutionService/WaitForResults",
    "/raftsched.v1.ExecutionService/GetOutput",
    "/raftsched.v1.BroadcastService/ReceiveBroadcasts",
    "/raftsched.v1.DedupService/GetKeys",
)
WHO_AM_I = "/raftsched.v1.AccessService/WhoAmI"
# Health checks are not authorized. Load balancers and orchestrators have no token, and learn only whether the node is
# serving.
UNCHECKED_PREFIX = "/grpc.health.v1.Health/"

_SERVICES: dict[str, dict[Rule, str]] = {
    "Job": {
        _ANYONE: "CheckSchedules",
        _VIEW: "GetJob ListJobs ListSchedules PreviewSchedule",
        _STOP: "PauseJob CancelJob CancelJobsByKey",
        _START: "ResumeJob TriggerJob",
        _EDIT: "DeleteJob",
        _DEFINE: "CreateJob BatchCreateJobs BulkCreateJobs SendJobs UpdateJob RescheduleJob ChangeSchedules"
        " RefreshSchedules",
    },
    "Execution": {
        # Workers may call this too, because handlers read the results of their upstream jobs.
        _ANYONE: "GetResult",
        _VIEW: "GetExecution ListExecutions ListOccurrences ListSkippedOccurrences ListDeadLetters ListFailureGroups"
        " WaitForResults GetOutput",
        _STOP: "CancelExecution DiscardDeadLetters",
        _START: "RetryExecution RetryJob ReplayDeadLetters",
    },
    "Workflow": {
        _VIEW: "GetWorkflow ListWorkflows GetWorkflowRun ListWorkflowRuns",
        _STOP: "PauseWorkflow CancelWorkflow",
        _START: "ResumeWorkflow TriggerWorkflow",
        _EDIT: "DeleteWorkflow",
        _DEFINE: "CreateWorkflow",
    },
    "Apply": {
        _EDIT: "EnsureCalendar",
        _DEFINE: "EnsureJob EnsureWorkflow Apply",
        # The role application includes editor. It is named for the refusal, since a worker cannot run as an editor.
        Rule((ROLE_EDITOR, ROLE_APPLICATION), runs=True): "SyncSchedules",
        Rule((ROLE_EDITOR, ROLE_WORKER)): "ReportSchedules",
        _ADMINISTER: "EnsureLimit",
    },
    "Backfill": {_VIEW: "PreviewBackfill GetBackfill ListBackfills", _STOP: "CancelBackfill", _START: "CreateBackfill"},
    "Bulk": {_VIEW: "PreviewBulkAction GetBulkAction ListBulkActions", _STOP: "CreateBulkAction CancelBulkAction"},
    "Calendar": {_VIEW: "GetCalendar ListCalendars", _EDIT: "PutCalendar DeleteCalendar"},
    "Alert": {
        _VIEW: "ListAlerts ListAlertRules",
        _VIEW_CLUSTER: "ListAlertChannels ListAlertDeliveries",
        _EDIT: "PutAlertRule DeleteAlertRule",
        _ADMINISTER: "PutAlertChannel DeleteAlertChannel TestAlertChannel",
    },
    "Audit": {_VIEW: "ListAuditRecords"},
    "Event": {_VIEW: "WatchEvents"},
    "Explain": {_VIEW: "Explain"},
    "Forecast": {_VIEW: "CompareSchedules", _VIEW_CLUSTER: "GetLoad ListClockChanges"},
    "Queue": {
        _VIEW: "ListHandlerStats ListHosts",
        _VIEW_CLUSTER: "ListQueues GetQueueHistory GetQueueOutlook GetDemand ListWorkers",
        replace(_VIEW_CLUSTER, own_queue=True): "GetQueue",
        Rule((ROLE_OPERATOR,), runs=True, cluster=True): "PauseQueue ResumeQueue",
    },
    "Limit": {
        _VIEW_CLUSTER: "ListLimits",
        Rule((ROLE_OPERATOR,), runs=True, cluster=True): "CloseCircuits",
        _ADMINISTER: "PutLimit DeleteLimit",
    },
    "Dedup": {
        replace(_CHANGE_KEYS, hosts=True): "Claim BulkChangeKeys",
        _CHANGE_KEYS: "Complete",
        _ANYONE: "GetKeys ListSetMembers",
        _EDIT: "WriteKeys",
    },
    # Workers may obey broadcasts, so a role that cannot create jobs cannot publish either.
    "Broadcast": {_ANYONE: "ReceiveBroadcasts", _EDIT: "PublishBroadcasts"},
    "Child": {
        _ANYONE: "ListChildren GetJournal",
        _VIEW: "PreviewReplay",
        _START: "SignalJob",
        Rule((ROLE_WORKER,), runs=True): "SpawnChildren CheckWait CancelChildren AmendJournal SetCleanup ContinueAsNew",
    },
    "Worker": {Rule((ROLE_WORKER,), runs=True, hosts=True): "Connect"},
    "Cluster": {
        _VIEW: "GetStatus",
        _VIEW_CLUSTER: "GetHealth GetVerification",
        Rule((ROLE_ADMIN,), reads=True, cluster=True): "Backup",
        _ADMINISTER: "StartVerification AddNode RemoveNode TransferLeadership",
    },
    "Access": {
        replace(_ANYONE, hosts=True): "WhoAmI",
        Rule((ROLE_ADMIN,), reads=True): "ListGrants",
        Rule((ROLE_ADMIN,)): "CreateGrant RevokeGrant",
        Rule((ROLE_ADMIN,), reads=True, cluster=True): "ListRefusals",
        _ADMINISTER: "SetAccessMode",
    },
}
# The rule of each public method, by its gRPC path.
PUBLIC_RULES = {
    f"/raftsched.v1.{service}Service/{name}": rule
    for service, rules in _SERVICES.items()
    for rule, names in rules.items()
    for name in names.split()
}
_RULES = PUBLIC_RULES | {
    METRICS: _VIEW_CLUSTER,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": _ANYONE,
}
_BULK_RULES: dict[int, Rule] = {
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS: _START,
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS: _STOP,
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS: _STOP,
    bulk_pb2.BULK_KIND_PAUSE_JOBS: _STOP,
    bulk_pb2.BULK_KIND_RESUME_JOBS: _START,
    bulk_pb2.BULK_KIND_CANCEL_JOBS: _STOP,
    bulk_pb2.BULK_KIND_DELETE_JOBS: _EDIT,
}


def rule_of(method: str, request: Any = None) -> Rule:
    """Returns the rule for a call. With `request`, the rule also depends on the arguments.

    For example, TriggerJob with a new payload requires the same role as CreateJob.
    """
    name = call_name(method)
    if request is None:
        return _RULES.get(method, _ADMINISTER)
    if name == "TriggerJob" and _brings_payload(request):
        # A worker that runs shell commands executes the payload, so supplying one is as powerful as defining a job.
        return _DEFINE
    if name == "CreateBulkAction":
        return bulk_rule(request.action.kind)
    if name == "Apply" and request.limits:
        return Rule((ROLE_ADMIN,), runs=True, cluster=True)
    if name in ("Complete", "BulkChangeKeys"):
        # A put overwrites any key of the namespace, whereas a worker may change only the keys that it has claimed.
        completions = [request] if name == "Complete" else request.completions
        if any(one.HasField("put") for one in completions):
            return _EDIT
    if name in ("Claim", "BulkChangeKeys"):
        # A host may claim the starts of its own leases. Dedup keys are shared by all queues of a namespace.
        claims = [request] if name == "Claim" else request.claims
        if not claims or not all(one.starts_attempt for one in claims) or (name != "Claim" and request.completions):
            return _CHANGE_KEYS
    if name == "Explain" and request.HasField("queue"):
        return _VIEW_CLUSTER
    return _RULES.get(method, _ADMINISTER)


def bulk_rule(kind: int) -> Rule:
    return _BULK_RULES.get(kind, _DEFINE)


def _brings_payload(request: job_pb2.TriggerJobRequest) -> bool:
    return request.HasField("payload") or bool(request.content_type or request.derived_content_type)


def call_name(method: str) -> str:
    return method.rpartition("/")[2]


def allows(grant: Grant, rule: Rule) -> bool:
    has_role = any(grants.has_role(grant, role) for role in rule.roles) or (rule.hosts and grant.role == ROLE_HOST)
    is_own_queue = rule.own_queue and grant.role == ROLE_APPLICATION
    return has_role and (is_own_queue or not (rule.cluster and grant.namespace))


def check_role(grant: Grant, rule: Rule, method: str) -> None:
    """Raises PermissionDenied unless the grant satisfies the rule.

    The message names the required and the actual role.
    """
    if allows(grant, rule):
        return
    needed = " or ".join(map(grants.role_name, rule.roles)) + (" for all namespaces" if rule.cluster else "")
    actual = grants.role_name(grant.role) + (f" for the namespace {grant.namespace}" if grant.namespace else "")
    raise PermissionDenied(
        f"This {call_name(method)} call needs the role {needed}; {grant.name} has the role {actual}."
    )
