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
from typing import TYPE_CHECKING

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
from raftsched.client.bulk_actions import BulkAction, BulkKind, BulkPreview, BulkRefusal, BulkState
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
from raftsched.client.health import ClusterHealth, HealthProblem, HealthProblemKind, Verdict
from raftsched.client.input_warnings import InputWarning
from raftsched.client.journals import JournalEntry, JournalEntryType, JournalOutcome
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.messages.filters import DeadLetterFilter, ExecutionFilter, JobFilter
from raftsched.client.outcomes import PermanentError, RetryAfter, Snooze, Suspended
from raftsched.client.policies import IfRunning, IfWaiting
from raftsched.client.progress import Progress
from raftsched.client.queues import Queue, QueueHistoryStep, QueueOutlook, QueueRates
from raftsched.client.runs import Run, RunOutcome
from raftsched.client.schedules import Calendar, CalendarRule, CalendarUse, FoldPolicy, GapPolicy
from raftsched.client.searches import FailedStep, FailureGroup, Failures, JobOrder
from raftsched.client.sync import SyncClient
from raftsched.client.tracing import enable_tracing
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
from raftsched.client.workflow_values import NodeRun, RunState, WorkflowInfo, WorkflowRun, WorkflowState

_ON_FIRST_USE = {
    "worker.app": ("Worker", "WorkerStats"),
    "tasks.sending": ("DirectSender", "NotSentYet", "Outgoing", "Sender"),
    "tasks.task": ("Sent", "Task", "TaskCall"),
    "transport.tls": ("NO_TLS", "TlsFiles"),
}

if TYPE_CHECKING:
    from raftsched.client.tasks.sending import DirectSender, NotSentYet, Outgoing, Sender
    from raftsched.client.tasks.task import Sent, Task, TaskCall
    from raftsched.client.transport.tls import NO_TLS, TlsFiles
    from raftsched.client.worker.app import Worker, WorkerStats
else:

    def __getattr__(name: str) -> object:
        """Loads the worker, tasks and gRPC's types on first use, so that a program imports only what it needs."""
        for module, names in _ON_FIRST_USE.items():
            if name in names:
                return getattr(import_module(f"raftsched.client.{module}"), name)
        if name == "worker":
            import_module("raftsched.client.worker.app")
            return import_module("raftsched.client.worker")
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
    "BulkAction",
    "BulkActionNotFound",
    "BulkKind",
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
    "JournalOutcome",
    "JournalSummary",
    "Kept",
    "KeyBusy",
    "KeyClaim",
    "KeyNotOwned",
    "LeaseOver",
    "Limit",
    "LimitScope",
    "LimitSpec",
    "Load",
    "LoadMinute",
    "NameTaken",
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
    "Refusal",
    "ResourceKind",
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
    "SignalConflict",
    "SkipReason",
    "SkippedOccurrence",
    "Snooze",
    "StopReason",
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
