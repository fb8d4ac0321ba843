"""The Python SDK of raftsched: a client to register jobs, and a worker that runs them.

    async with Client(["host:7101"]) as client:
        job = await client.create("reports.nightly", cron="0 2 * * *", time_zone="Europe/Berlin")

`SyncClient` has the same methods, for programs without an event loop. A worker:

    app = Worker(["host:7101"])

    @app.handler("reports.nightly")
    async def nightly(context, payload): ...

    app.run()

The modules at the top of this package define the public classes, and keep their import paths from release to release.
The methods of Client are in `calls/`, protobuf conversions in `messages/`, and connections in `transport/`.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

# The exported names, by module. Each is imported on first use, so that a program loads only what it needs. A new name
# also goes into the imports for type checkers, and into `__all__`.
_EXPORTS = {
    "access": "AccessMode Grant GrantKind Identity NewToken Refusal Role",
    "alerts": (
        "Alert AlertChannel AlertDelivery AlertEnd AlertKind AlertRule ChannelHealth ChannelState DeliveryAttempt "
        "DeliveryState new_webhook_secret"
    ),
    "async_client": "Client",
    "audit": "AuditChange AuditRecord Caller CallerProof",
    "backfills": "Backfill BackfillPreview BackfillState",
    "broadcasts": "Broadcast ReceivedBroadcasts",
    "bulk_actions": "BulkAction BulkKind BulkMatch BulkPreview BulkRefusal BulkState",
    "children": "Children FailedChildren",
    "cluster_values": (
        "Alarm AlarmKind ClusterStatus Kept NodeHealth NodePorts NodeRole NodeStatus Port PortCallers Protection "
        "ProtectionGap ProtectionGapKind ProtectionState QueueStatus WorkerStatus"
    ),
    "context": "Context ExecutionStopped StopReason current_context",
    "dedup": "Dedup KeyBusy",
    "draining": "Draining",
    "ensured": "Ensured EnsureOutcome FieldDifference LimitSpec ResourceKind WorkflowSpec",
    "errors": (
        "BackfillNotFound BulkActionNotFound CalendarInUse CalendarNotFound CannotCallHere ChannelInUse "
        "ChannelNotFound ChildFailed ClientClosed DeadlineExceeded DependencyCycle DisksNearlyFull EtagMismatch "
        "ExecutionFinished ExecutionNotFound FeedPositionLost FieldViolation ForkedWhileOpen GrantNotFound "
        "HandlersStuck IdempotencyConflict InvalidField JobFailed JobFinished JobNotFound JobRunning JobStateForbids "
        "JournalMismatch KeyNotOwned LeaseOver NameTaken NodeDiverged NodeDraining NodeNotReady NodeTooOld NoQuorum "
        "NoResult NoRetryWaiting NotAMember NotDeadLetter NotImplementedField OtherEventLoop OutcomeUnknown "
        "OverlapRefused Overloaded OwnedByOther PermissionDenied QueueNotFound RaftschedError ResultRemoved "
        "SignalConflict Unauthenticated Unavailable UnknownName UnknownNode WaitTimeout WorkflowNotFound"
    ),
    "events": "Event EventBatch EventType",
    "explanations": "ExplainReason Explanation",
    "forecasts": (
        "AffectedSchedule ClockChange ComparedTick Load LoadMinute ScheduleComparison ScheduleMark ScheduleMarkKind "
        "SchedulePreview"
    ),
    "handler_stats": "HandlerFigures HandlerOrder HandlerPeriods HandlerReport HandlerStats HandlerSteps Slowdown",
    "health": "ClusterHealth DiskForecast HealthProblem HealthProblemKind Storage Verdict",
    "input_warnings": "InputWarning",
    "journals": "JournalEntry JournalEntryType JournalOutcome",
    "key_values": "KeyValue KeyWrite SetStatus",
    "messages.failure_reports": "PlainFailure",
    "messages.filters": "DeadLetterFilter ExecutionFilter JobFilter",
    "outcomes": "PermanentError RetryAfter Snooze StepFailed Suspended",
    "outputs": "OutputPart",
    "policies": "IfRunning IfWaiting",
    "progress": "Progress",
    "queues": "Queue QueueHistoryStep QueueOutlook QueueRates",
    "runs": "Run RunOutcome",
    "schedules": "Calendar CalendarRule CalendarUse FoldPolicy GapPolicy",
    "searches": "FailedStep FailedWorker FailureGroup Failures JobOrder",
    "sync": "SyncClient",
    "tasks.named_schedules": "NamedSchedule",
    "tasks.sending": "DirectSender NotSentYet Outgoing Sender",
    "tasks.task": "Sent Task TaskCall",
    "tracing": "enable_tracing",
    "transport.tls": "NO_TLS TlsFiles",
    "values": (
        "Attempt AttemptOutcome Backoff CatchUpPolicy Child ChildCounts DeadLetter DependencyRule Execution "
        "ExecutionCause ExecutionState JitterMode Job JobSpec JobState JournalSummary KeyClaim Limit LimitScope Node "
        "NodeState Occurrence OverlapPolicy Parent Retention RetryPolicy SkippedOccurrence SkipReason Triggered "
        "Upstream UpstreamState Waiting Workflow"
    ),
    "worker.app": "Worker WorkerStats",
    "workflow_values": "NodeRun RunState WorkflowInfo WorkflowRun WorkflowState",
}
_MODULE_OF = {name: module for module, names in _EXPORTS.items() for name in names.split()}

if TYPE_CHECKING:
    from raftsched.client.access import AccessMode, Grant, GrantKind, Identity, NewToken, Refusal, Role
    from raftsched.client.alerts import (
        Alert,
        AlertChannel,
        AlertDelivery,
        AlertEnd,
        AlertKind,
        AlertRule,
        ChannelHealth,
        ChannelState,
        DeliveryAttempt,
        DeliveryState,
        new_webhook_secret,
    )
    from raftsched.client.async_client import Client
    from raftsched.client.audit import AuditChange, AuditRecord, Caller, CallerProof
    from raftsched.client.backfills import Backfill, BackfillPreview, BackfillState
    from raftsched.client.broadcasts import Broadcast, ReceivedBroadcasts
    from raftsched.client.bulk_actions import BulkAction, BulkKind, BulkMatch, BulkPreview, BulkRefusal, BulkState
    from raftsched.client.children import Children, FailedChildren
    from raftsched.client.cluster_values import (
        Alarm,
        AlarmKind,
        ClusterStatus,
        Kept,
        NodeHealth,
        NodePorts,
        NodeRole,
        NodeStatus,
        Port,
        PortCallers,
        Protection,
        ProtectionGap,
        ProtectionGapKind,
        ProtectionState,
        QueueStatus,
        WorkerStatus,
    )
    from raftsched.client.context import Context, ExecutionStopped, StopReason, current_context
    from raftsched.client.dedup import Dedup, KeyBusy
    from raftsched.client.draining import Draining
    from raftsched.client.ensured import Ensured, EnsureOutcome, FieldDifference, LimitSpec, ResourceKind, WorkflowSpec
    from raftsched.client.errors import (
        BackfillNotFound,
        BulkActionNotFound,
        CalendarInUse,
        CalendarNotFound,
        CannotCallHere,
        ChannelInUse,
        ChannelNotFound,
        ChildFailed,
        ClientClosed,
        DeadlineExceeded,
        DependencyCycle,
        DisksNearlyFull,
        EtagMismatch,
        ExecutionFinished,
        ExecutionNotFound,
        FeedPositionLost,
        FieldViolation,
        ForkedWhileOpen,
        GrantNotFound,
        HandlersStuck,
        IdempotencyConflict,
        InvalidField,
        JobFailed,
        JobFinished,
        JobNotFound,
        JobRunning,
        JobStateForbids,
        JournalMismatch,
        KeyNotOwned,
        LeaseOver,
        NameTaken,
        NodeDiverged,
        NodeDraining,
        NodeNotReady,
        NodeTooOld,
        NoQuorum,
        NoResult,
        NoRetryWaiting,
        NotAMember,
        NotDeadLetter,
        NotImplementedField,
        OtherEventLoop,
        OutcomeUnknown,
        OverlapRefused,
        Overloaded,
        OwnedByOther,
        PermissionDenied,
        QueueNotFound,
        RaftschedError,
        ResultRemoved,
        SignalConflict,
        Unauthenticated,
        Unavailable,
        UnknownName,
        UnknownNode,
        WaitTimeout,
        WorkflowNotFound,
    )
    from raftsched.client.events import Event, EventBatch, EventType
    from raftsched.client.explanations import ExplainReason, Explanation
    from raftsched.client.forecasts import (
        AffectedSchedule,
        ClockChange,
        ComparedTick,
        Load,
        LoadMinute,
        ScheduleComparison,
        ScheduleMark,
        ScheduleMarkKind,
        SchedulePreview,
    )
    from raftsched.client.handler_stats import (
        HandlerFigures,
        HandlerOrder,
        HandlerPeriods,
        HandlerReport,
        HandlerStats,
        HandlerSteps,
        Slowdown,
    )
    from raftsched.client.health import ClusterHealth, DiskForecast, HealthProblem, HealthProblemKind, Storage, Verdict
    from raftsched.client.input_warnings import InputWarning
    from raftsched.client.journals import JournalEntry, JournalEntryType, JournalOutcome
    from raftsched.client.key_values import KeyValue, KeyWrite, SetStatus
    from raftsched.client.messages.failure_reports import PlainFailure
    from raftsched.client.messages.filters import DeadLetterFilter, ExecutionFilter, JobFilter
    from raftsched.client.outcomes import PermanentError, RetryAfter, Snooze, StepFailed, Suspended
    from raftsched.client.outputs import OutputPart
    from raftsched.client.policies import IfRunning, IfWaiting
    from raftsched.client.progress import Progress
    from raftsched.client.queues import Queue, QueueHistoryStep, QueueOutlook, QueueRates
    from raftsched.client.runs import Run, RunOutcome
    from raftsched.client.schedules import Calendar, CalendarRule, CalendarUse, FoldPolicy, GapPolicy
    from raftsched.client.searches import FailedStep, FailedWorker, FailureGroup, Failures, JobOrder
    from raftsched.client.sync import SyncClient
    from raftsched.client.tasks.named_schedules import NamedSchedule
    from raftsched.client.tasks.sending import DirectSender, NotSentYet, Outgoing, Sender
    from raftsched.client.tasks.task import Sent, Task, TaskCall
    from raftsched.client.tracing import enable_tracing
    from raftsched.client.transport.tls import NO_TLS, TlsFiles
    from raftsched.client.values import (
        Attempt,
        AttemptOutcome,
        Backoff,
        CatchUpPolicy,
        Child,
        ChildCounts,
        DeadLetter,
        DependencyRule,
        Execution,
        ExecutionCause,
        ExecutionState,
        JitterMode,
        Job,
        JobSpec,
        JobState,
        JournalSummary,
        KeyClaim,
        Limit,
        LimitScope,
        Node,
        NodeState,
        Occurrence,
        OverlapPolicy,
        Parent,
        Retention,
        RetryPolicy,
        SkippedOccurrence,
        SkipReason,
        Triggered,
        Upstream,
        UpstreamState,
        Waiting,
        Workflow,
    )
    from raftsched.client.worker.app import Worker, WorkerStats
    from raftsched.client.workflow_values import NodeRun, RunState, WorkflowInfo, WorkflowRun, WorkflowState
else:

    def __getattr__(name: str) -> object:
        if name in _MODULE_OF:
            return globals().setdefault(name, getattr(import_module(f"{__name__}.{_MODULE_OF[name]}"), name))
        if name == "worker":
            import_module(f"{__name__}.worker.app")
        if name.isidentifier() and not name.startswith("_") and find_spec(f"{__name__}.{name}"):
            return import_module(f"{__name__}.{name}")
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


__all__ = [
    "NO_TLS",
    "AccessMode",
    "AffectedSchedule",
    "Alarm",
    "AlarmKind",
    "Alert",
    "AlertChannel",
    "AlertDelivery",
    "AlertEnd",
    "AlertKind",
    "AlertRule",
    "Attempt",
    "AttemptOutcome",
    "AuditChange",
    "AuditRecord",
    "Backfill",
    "BackfillNotFound",
    "BackfillPreview",
    "BackfillState",
    "Backoff",
    "Broadcast",
    "BulkAction",
    "BulkActionNotFound",
    "BulkKind",
    "BulkMatch",
    "BulkPreview",
    "BulkRefusal",
    "BulkState",
    "Calendar",
    "CalendarInUse",
    "CalendarNotFound",
    "CalendarRule",
    "CalendarUse",
    "Caller",
    "CallerProof",
    "CannotCallHere",
    "CatchUpPolicy",
    "ChannelHealth",
    "ChannelInUse",
    "ChannelNotFound",
    "ChannelState",
    "Child",
    "ChildCounts",
    "ChildFailed",
    "Children",
    "Client",
    "ClientClosed",
    "ClockChange",
    "ClusterHealth",
    "ClusterStatus",
    "ComparedTick",
    "Context",
    "DeadLetter",
    "DeadLetterFilter",
    "DeadlineExceeded",
    "Dedup",
    "DeliveryAttempt",
    "DeliveryState",
    "DependencyCycle",
    "DependencyRule",
    "DirectSender",
    "DiskForecast",
    "DisksNearlyFull",
    "Draining",
    "EnsureOutcome",
    "Ensured",
    "EtagMismatch",
    "Event",
    "EventBatch",
    "EventType",
    "Execution",
    "ExecutionCause",
    "ExecutionFilter",
    "ExecutionFinished",
    "ExecutionNotFound",
    "ExecutionState",
    "ExecutionStopped",
    "ExplainReason",
    "Explanation",
    "FailedChildren",
    "FailedStep",
    "FailedWorker",
    "FailureGroup",
    "Failures",
    "FeedPositionLost",
    "FieldDifference",
    "FieldViolation",
    "FoldPolicy",
    "ForkedWhileOpen",
    "GapPolicy",
    "Grant",
    "GrantKind",
    "GrantNotFound",
    "HandlerFigures",
    "HandlerOrder",
    "HandlerPeriods",
    "HandlerReport",
    "HandlerStats",
    "HandlerSteps",
    "HandlersStuck",
    "HealthProblem",
    "HealthProblemKind",
    "IdempotencyConflict",
    "Identity",
    "IfRunning",
    "IfWaiting",
    "InputWarning",
    "InvalidField",
    "JitterMode",
    "Job",
    "JobFailed",
    "JobFilter",
    "JobFinished",
    "JobNotFound",
    "JobOrder",
    "JobRunning",
    "JobSpec",
    "JobState",
    "JobStateForbids",
    "JournalEntry",
    "JournalEntryType",
    "JournalMismatch",
    "JournalOutcome",
    "JournalSummary",
    "Kept",
    "KeyBusy",
    "KeyClaim",
    "KeyNotOwned",
    "KeyValue",
    "KeyWrite",
    "LeaseOver",
    "Limit",
    "LimitScope",
    "LimitSpec",
    "Load",
    "LoadMinute",
    "NameTaken",
    "NamedSchedule",
    "NewToken",
    "NoQuorum",
    "NoResult",
    "NoRetryWaiting",
    "Node",
    "NodeDiverged",
    "NodeDraining",
    "NodeHealth",
    "NodeNotReady",
    "NodePorts",
    "NodeRole",
    "NodeRun",
    "NodeState",
    "NodeStatus",
    "NodeTooOld",
    "NotAMember",
    "NotDeadLetter",
    "NotImplementedField",
    "NotSentYet",
    "Occurrence",
    "OtherEventLoop",
    "OutcomeUnknown",
    "Outgoing",
    "OutputPart",
    "OverlapPolicy",
    "OverlapRefused",
    "Overloaded",
    "OwnedByOther",
    "Parent",
    "PermanentError",
    "PermissionDenied",
    "PlainFailure",
    "Port",
    "PortCallers",
    "Progress",
    "Protection",
    "ProtectionGap",
    "ProtectionGapKind",
    "ProtectionState",
    "Queue",
    "QueueHistoryStep",
    "QueueNotFound",
    "QueueOutlook",
    "QueueRates",
    "QueueStatus",
    "RaftschedError",
    "ReceivedBroadcasts",
    "Refusal",
    "ResourceKind",
    "ResultRemoved",
    "Retention",
    "RetryAfter",
    "RetryPolicy",
    "Role",
    "Run",
    "RunOutcome",
    "RunState",
    "ScheduleComparison",
    "ScheduleMark",
    "ScheduleMarkKind",
    "SchedulePreview",
    "Sender",
    "Sent",
    "SetStatus",
    "SignalConflict",
    "SkipReason",
    "SkippedOccurrence",
    "Slowdown",
    "Snooze",
    "StepFailed",
    "StopReason",
    "Storage",
    "Suspended",
    "SyncClient",
    "Task",
    "TaskCall",
    "TlsFiles",
    "Triggered",
    "Unauthenticated",
    "Unavailable",
    "UnknownName",
    "UnknownNode",
    "Upstream",
    "UpstreamState",
    "Verdict",
    "WaitTimeout",
    "Waiting",
    "Worker",
    "WorkerStats",
    "WorkerStatus",
    "Workflow",
    "WorkflowInfo",
    "WorkflowNotFound",
    "WorkflowRun",
    "WorkflowSpec",
    "WorkflowState",
    "current_context",
    "enable_tracing",
    "new_webhook_secret",
]
