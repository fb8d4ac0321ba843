"""The Python SDK of raftsched. An application defines tasks, sends them as jobs, and runs them in workers.

    app = App()

    @app.task
    def welcome(name: str) -> str:
        return f"hello, {name}"

    sent = welcome.send("Ada")  # or: await welcome.asend("Ada")
    print(sent.result())

`raftsched worker MODULE:app` runs the tasks. Start reading at `App`, `Task`, `Sent` and `Context`; docs/reference.md
lists the dozen names that most applications need. A method blocks, and its twin with the prefix `a` is awaited.

The asyncio `Client` and the blocking `SyncClient` manage jobs and the cluster, and create jobs for any handler.

Import every public name from this package. Values are defined in `types/`, the methods of Client in `calls/`, protobuf
conversions in `messages/`, and connections in `transport/`.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

# The exported names, by module. Each is imported on first use, so that a program loads only what it needs. A new name
# also goes into the imports for type checkers, and into `__all__`.
_EXPORTS = {
    "async_client": "Client",
    "attempt.children": "Children FailedChildren",
    "attempt.dedup": "Dedup KeyBusy",
    "attempt.draining": "Draining",
    "attempt.retrying_steps": "RetryingSteps",
    "context": "Context ExecutionStopped StopReason current_context",
    "errors": (
        "BackfillNotFound BulkActionNotFound CalendarInUse CalendarNotFound CannotCallHere ChannelInUse "
        "ChannelNotFound ChildFailed ClientClosed DeadlineExceeded DependencyCycle DisksNearlyFull EtagMismatch "
        "ExecutionFinished ExecutionNotFound FeedPositionLost FieldViolation ForkedWhileOpen GrantNotFound "
        "HandlersStuck IdempotencyConflict InvalidField JobFailed JobFinished JobKeyTaken JobNotFound JobRunning "
        "JobStateForbids JournalMismatch KeyNotOwned LeaseOver NameTaken NodeDiverged NodeDraining NodeNotReady "
        "NodeTooOld NoQuorum NoResult NoRetryWaiting NotAMember NotDeadLetter NotImplementedField OtherEventLoop "
        "OutcomeUnknown OverlapRefused Overloaded OwnedByOther PermissionDenied QueueNotFound RaftschedError "
        "ResultRemoved SignalConflict Unauthenticated Unavailable UnknownName UnknownNode WaitTimeout WorkflowNotFound"
    ),
    "messages.failure_reports": "PlainFailure",
    "messages.filters": "DeadLetterFilter ExecutionFilter JobFilter",
    "outcomes": "PermanentError RetryAfter Snooze StepFailed Suspended",
    "sync": "SyncClient",
    "tasks.sending": "DirectSender NotSentYet Outgoing Sender",
    "tasks.task": "Sent Task TaskCall",
    "tasks.task_schedules": "NamedSchedule Refreshed StoredSchedule",
    "tracing": "enable_tracing",
    "transport.tls": "NO_TLS TlsFiles",
    "types.access": "AccessMode Grant GrantKind Identity NewToken Refusal Role",
    "types.alerts": (
        "Alert AlertChannel AlertDelivery AlertEnd AlertKind AlertRule ChannelHealth ChannelState DeliveryAttempt "
        "DeliveryState new_webhook_secret"
    ),
    "types.audit": "AuditChange AuditRecord Caller CallerProof",
    "types.backfills": "Backfill BackfillPreview BackfillState",
    "types.broadcasts": "Broadcast ReceivedBroadcasts",
    "types.bulk_actions": "BulkAction BulkKind BulkMatch BulkPreview BulkRefusal BulkState",
    "types.cluster_values": (
        "Alarm AlarmKind ClusterStatus Kept NodeHealth NodePorts NodeRole NodeStatus Port PortCallers Protection "
        "ProtectionGap ProtectionGapKind ProtectionState QueueStatus WorkerStatus Host"
    ),
    "types.ensured": "Ensured EnsureOutcome FieldDifference LimitSpec ResourceKind WorkflowSpec",
    "types.events": "Event EventBatch EventType",
    "types.explanations": "ExplainReason Explanation",
    "types.forecasts": (
        "AffectedSchedule ClockChange ComparedTick Load LoadMinute ScheduleComparison ScheduleMark ScheduleMarkKind "
        "SchedulePreview"
    ),
    "types.handler_stats": (
        "HandlerFigures HandlerOrder HandlerPeriods HandlerReport HandlerStats HandlerSteps Slowdown"
    ),
    "types.health": "ClusterHealth DiskForecast HealthProblem HealthProblemKind Storage Verdict",
    "types.journals": "JournalEntry JournalEntryType JournalOutcome ReplayPreview",
    "types.key_values": "KeyValue KeyWrite SetStatus",
    "types.outputs": "OutputPart",
    "types.policies": "IfRunning IfWaiting LONG_RETRY",
    "types.progress": "Progress",
    "types.queues": "Queue QueueHistoryStep QueueOutlook QueueRates",
    "types.runs": "Run RunOutcome",
    "types.schedules": "Calendar CalendarRule CalendarUse FoldPolicy GapPolicy",
    "types.searches": "FailedStep FailedWorker FailureGroup Failures JobOrder",
    "types.values": (
        "Attempt AttemptOutcome Backoff CatchUpPolicy Child ChildCounts DeadLetter DependencyRule Execution "
        "ExecutionCause ExecutionState JitterMode Job JobSpec JobState JournalSummary KeyClaim Limit LimitScope Node "
        "NodeState Occurrence OverlapPolicy Parent Retention RetryPolicy SkippedOccurrence SkipReason Triggered "
        "Upstream UpstreamState Waiting Workflow"
    ),
    "types.workflow_values": "NodeRun RunState WorkflowInfo WorkflowRun WorkflowState",
    "worker.app": "App Worker WorkerStats",
}
_MODULE_OF = {name: module for module, names in _EXPORTS.items() for name in names.split()}

if TYPE_CHECKING:
    from raftsched.client.async_client import Client
    from raftsched.client.attempt.children import Children, FailedChildren
    from raftsched.client.attempt.dedup import Dedup, KeyBusy
    from raftsched.client.attempt.draining import Draining
    from raftsched.client.attempt.retrying_steps import RetryingSteps
    from raftsched.client.context import Context, ExecutionStopped, StopReason, current_context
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
        JobKeyTaken,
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
    from raftsched.client.messages.failure_reports import PlainFailure
    from raftsched.client.messages.filters import DeadLetterFilter, ExecutionFilter, JobFilter
    from raftsched.client.outcomes import PermanentError, RetryAfter, Snooze, StepFailed, Suspended
    from raftsched.client.sync import SyncClient
    from raftsched.client.tasks.sending import DirectSender, NotSentYet, Outgoing, Sender
    from raftsched.client.tasks.task import Sent, Task, TaskCall
    from raftsched.client.tasks.task_schedules import NamedSchedule, Refreshed, StoredSchedule
    from raftsched.client.tracing import enable_tracing
    from raftsched.client.transport.tls import NO_TLS, TlsFiles
    from raftsched.client.types.access import AccessMode, Grant, GrantKind, Identity, NewToken, Refusal, Role
    from raftsched.client.types.alerts import (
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
    from raftsched.client.types.audit import AuditChange, AuditRecord, Caller, CallerProof
    from raftsched.client.types.backfills import Backfill, BackfillPreview, BackfillState
    from raftsched.client.types.broadcasts import Broadcast, ReceivedBroadcasts
    from raftsched.client.types.bulk_actions import BulkAction, BulkKind, BulkMatch, BulkPreview, BulkRefusal, BulkState
    from raftsched.client.types.cluster_values import (
        Alarm,
        AlarmKind,
        ClusterStatus,
        Host,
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
    from raftsched.client.types.ensured import (
        Ensured,
        EnsureOutcome,
        FieldDifference,
        LimitSpec,
        ResourceKind,
        WorkflowSpec,
    )
    from raftsched.client.types.events import Event, EventBatch, EventType
    from raftsched.client.types.explanations import ExplainReason, Explanation
    from raftsched.client.types.forecasts import (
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
    from raftsched.client.types.handler_stats import (
        HandlerFigures,
        HandlerOrder,
        HandlerPeriods,
        HandlerReport,
        HandlerStats,
        HandlerSteps,
        Slowdown,
    )
    from raftsched.client.types.health import (
        ClusterHealth,
        DiskForecast,
        HealthProblem,
        HealthProblemKind,
        Storage,
        Verdict,
    )
    from raftsched.client.types.journals import JournalEntry, JournalEntryType, JournalOutcome, ReplayPreview
    from raftsched.client.types.key_values import KeyValue, KeyWrite, SetStatus
    from raftsched.client.types.outputs import OutputPart
    from raftsched.client.types.policies import LONG_RETRY, IfRunning, IfWaiting
    from raftsched.client.types.progress import Progress
    from raftsched.client.types.queues import Queue, QueueHistoryStep, QueueOutlook, QueueRates
    from raftsched.client.types.runs import Run, RunOutcome
    from raftsched.client.types.schedules import Calendar, CalendarRule, CalendarUse, FoldPolicy, GapPolicy
    from raftsched.client.types.searches import FailedStep, FailedWorker, FailureGroup, Failures, JobOrder
    from raftsched.client.types.values import (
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
    from raftsched.client.types.workflow_values import NodeRun, RunState, WorkflowInfo, WorkflowRun, WorkflowState
    from raftsched.client.worker.app import App, Worker, WorkerStats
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
    "LONG_RETRY",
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
    "App",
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
    "Host",
    "IdempotencyConflict",
    "Identity",
    "IfRunning",
    "IfWaiting",
    "InvalidField",
    "JitterMode",
    "Job",
    "JobFailed",
    "JobFilter",
    "JobFinished",
    "JobKeyTaken",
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
    "Refreshed",
    "Refusal",
    "ReplayPreview",
    "ResourceKind",
    "ResultRemoved",
    "Retention",
    "RetryAfter",
    "RetryPolicy",
    "RetryingSteps",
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
    "StoredSchedule",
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
