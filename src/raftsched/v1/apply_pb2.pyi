from raftsched.v1 import calendar_pb2 as _calendar_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from raftsched.v1 import limit_pb2 as _limit_pb2
from raftsched.v1 import workflow_pb2 as _workflow_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ResourceKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RESOURCE_KIND_UNSPECIFIED: _ClassVar[ResourceKind]
    RESOURCE_KIND_JOB: _ClassVar[ResourceKind]
    RESOURCE_KIND_WORKFLOW: _ClassVar[ResourceKind]
    RESOURCE_KIND_CALENDAR: _ClassVar[ResourceKind]
    RESOURCE_KIND_LIMIT: _ClassVar[ResourceKind]

class EnsureOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ENSURE_OUTCOME_UNSPECIFIED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_UNCHANGED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_CREATED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_UPDATED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_REPLACED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_REVIVED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_ALREADY_RAN: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_PRUNED: _ClassVar[EnsureOutcome]
    ENSURE_OUTCOME_IN_USE: _ClassVar[EnsureOutcome]
RESOURCE_KIND_UNSPECIFIED: ResourceKind
RESOURCE_KIND_JOB: ResourceKind
RESOURCE_KIND_WORKFLOW: ResourceKind
RESOURCE_KIND_CALENDAR: ResourceKind
RESOURCE_KIND_LIMIT: ResourceKind
ENSURE_OUTCOME_UNSPECIFIED: EnsureOutcome
ENSURE_OUTCOME_UNCHANGED: EnsureOutcome
ENSURE_OUTCOME_CREATED: EnsureOutcome
ENSURE_OUTCOME_UPDATED: EnsureOutcome
ENSURE_OUTCOME_REPLACED: EnsureOutcome
ENSURE_OUTCOME_REVIVED: EnsureOutcome
ENSURE_OUTCOME_ALREADY_RAN: EnsureOutcome
ENSURE_OUTCOME_PRUNED: EnsureOutcome
ENSURE_OUTCOME_IN_USE: EnsureOutcome

class Ensured(_message.Message):
    __slots__ = ("kind", "name", "outcome", "id", "differences", "paused")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    DIFFERENCES_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    kind: ResourceKind
    name: str
    outcome: EnsureOutcome
    id: int
    differences: _containers.RepeatedCompositeFieldContainer[FieldDifference]
    paused: bool
    def __init__(self, kind: _Optional[_Union[ResourceKind, str]] = ..., name: _Optional[str] = ..., outcome: _Optional[_Union[EnsureOutcome, str]] = ..., id: _Optional[int] = ..., differences: _Optional[_Iterable[_Union[FieldDifference, _Mapping]]] = ..., paused: bool = ...) -> None: ...

class FieldDifference(_message.Message):
    __slots__ = ("field", "before", "after")
    FIELD_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    field: str
    before: str
    after: str
    def __init__(self, field: _Optional[str] = ..., before: _Optional[str] = ..., after: _Optional[str] = ...) -> None: ...

class EnsureJobRequest(_message.Message):
    __slots__ = ("job", "dry_run", "request_id")
    JOB_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    job: _job_pb2.Job
    dry_run: bool
    request_id: str
    def __init__(self, job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ..., dry_run: bool = ..., request_id: _Optional[str] = ...) -> None: ...

class EnsureJobResponse(_message.Message):
    __slots__ = ("result", "job", "index")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    result: Ensured
    job: _job_pb2.Job
    index: int
    def __init__(self, result: _Optional[_Union[Ensured, _Mapping]] = ..., job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class WorkflowDefinition(_message.Message):
    __slots__ = ("namespace", "name", "nodes", "adopt_id")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    ADOPT_ID_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    nodes: _containers.RepeatedCompositeFieldContainer[_workflow_pb2.WorkflowNode]
    adopt_id: int
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ..., nodes: _Optional[_Iterable[_Union[_workflow_pb2.WorkflowNode, _Mapping]]] = ..., adopt_id: _Optional[int] = ...) -> None: ...

class EnsureWorkflowRequest(_message.Message):
    __slots__ = ("workflow", "dry_run", "request_id")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    workflow: WorkflowDefinition
    dry_run: bool
    request_id: str
    def __init__(self, workflow: _Optional[_Union[WorkflowDefinition, _Mapping]] = ..., dry_run: bool = ..., request_id: _Optional[str] = ...) -> None: ...

class EnsureWorkflowResponse(_message.Message):
    __slots__ = ("result", "index")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    result: Ensured
    index: int
    def __init__(self, result: _Optional[_Union[Ensured, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class EnsureCalendarRequest(_message.Message):
    __slots__ = ("calendar", "dry_run", "request_id")
    CALENDAR_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    calendar: _calendar_pb2.Calendar
    dry_run: bool
    request_id: str
    def __init__(self, calendar: _Optional[_Union[_calendar_pb2.Calendar, _Mapping]] = ..., dry_run: bool = ..., request_id: _Optional[str] = ...) -> None: ...

class EnsureCalendarResponse(_message.Message):
    __slots__ = ("result", "index")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    result: Ensured
    index: int
    def __init__(self, result: _Optional[_Union[Ensured, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class EnsureLimitRequest(_message.Message):
    __slots__ = ("limit", "dry_run", "request_id")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    limit: _limit_pb2.Limit
    dry_run: bool
    request_id: str
    def __init__(self, limit: _Optional[_Union[_limit_pb2.Limit, _Mapping]] = ..., dry_run: bool = ..., request_id: _Optional[str] = ...) -> None: ...

class EnsureLimitResponse(_message.Message):
    __slots__ = ("result", "index")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    result: Ensured
    index: int
    def __init__(self, result: _Optional[_Union[Ensured, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ApplyRequest(_message.Message):
    __slots__ = ("namespace", "application", "jobs", "workflows", "calendars", "limits", "dry_run", "prune", "take_over", "request_id", "remember_request")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    WORKFLOWS_FIELD_NUMBER: _ClassVar[int]
    CALENDARS_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    PRUNE_FIELD_NUMBER: _ClassVar[int]
    TAKE_OVER_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    REMEMBER_REQUEST_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    application: str
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.Job]
    workflows: _containers.RepeatedCompositeFieldContainer[WorkflowDefinition]
    calendars: _containers.RepeatedCompositeFieldContainer[_calendar_pb2.Calendar]
    limits: _containers.RepeatedCompositeFieldContainer[_limit_pb2.Limit]
    dry_run: bool
    prune: bool
    take_over: bool
    request_id: str
    remember_request: bool
    def __init__(self, namespace: _Optional[str] = ..., application: _Optional[str] = ..., jobs: _Optional[_Iterable[_Union[_job_pb2.Job, _Mapping]]] = ..., workflows: _Optional[_Iterable[_Union[WorkflowDefinition, _Mapping]]] = ..., calendars: _Optional[_Iterable[_Union[_calendar_pb2.Calendar, _Mapping]]] = ..., limits: _Optional[_Iterable[_Union[_limit_pb2.Limit, _Mapping]]] = ..., dry_run: bool = ..., prune: bool = ..., take_over: bool = ..., request_id: _Optional[str] = ..., remember_request: bool = ...) -> None: ...

class ApplyResponse(_message.Message):
    __slots__ = ("results", "index")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[Ensured]
    index: int
    def __init__(self, results: _Optional[_Iterable[_Union[Ensured, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class TaskSet(_message.Message):
    __slots__ = ("application", "application_is_derived", "names", "packages", "jobs")
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_IS_DERIVED_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    PACKAGES_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    application: str
    application_is_derived: bool
    names: _containers.RepeatedScalarFieldContainer[str]
    packages: _containers.RepeatedScalarFieldContainer[str]
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.Job]
    def __init__(self, application: _Optional[str] = ..., application_is_derived: bool = ..., names: _Optional[_Iterable[str]] = ..., packages: _Optional[_Iterable[str]] = ..., jobs: _Optional[_Iterable[_Union[_job_pb2.Job, _Mapping]]] = ...) -> None: ...

class SyncSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "session", "tasks", "is_starting")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    IS_STARTING_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    session: int
    tasks: TaskSet
    is_starting: bool
    def __init__(self, namespace: _Optional[str] = ..., session: _Optional[int] = ..., tasks: _Optional[_Union[TaskSet, _Mapping]] = ..., is_starting: bool = ...) -> None: ...

class SyncSchedulesResponse(_message.Message):
    __slots__ = ("results", "wants_tasks", "orphans", "index")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    WANTS_TASKS_FIELD_NUMBER: _ClassVar[int]
    ORPHANS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[Ensured]
    wants_tasks: bool
    orphans: _containers.RepeatedScalarFieldContainer[str]
    index: int
    def __init__(self, results: _Optional[_Iterable[_Union[Ensured, _Mapping]]] = ..., wants_tasks: bool = ..., orphans: _Optional[_Iterable[str]] = ..., index: _Optional[int] = ...) -> None: ...

class ReportSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "session", "schedule_namespace", "jobs", "reason", "error", "is_repeat")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    IS_REPEAT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    session: int
    schedule_namespace: str
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.Job]
    reason: str
    error: str
    is_repeat: bool
    def __init__(self, namespace: _Optional[str] = ..., session: _Optional[int] = ..., schedule_namespace: _Optional[str] = ..., jobs: _Optional[_Iterable[_Union[_job_pb2.Job, _Mapping]]] = ..., reason: _Optional[str] = ..., error: _Optional[str] = ..., is_repeat: bool = ...) -> None: ...

class ReportSchedulesResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...
