from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import execution_pb2 as _execution_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WorkflowState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WORKFLOW_STATE_UNSPECIFIED: _ClassVar[WorkflowState]
    WORKFLOW_STATE_SCHEDULED: _ClassVar[WorkflowState]
    WORKFLOW_STATE_ACTIVE: _ClassVar[WorkflowState]
    WORKFLOW_STATE_PAUSED: _ClassVar[WorkflowState]
    WORKFLOW_STATE_COMPLETED: _ClassVar[WorkflowState]
    WORKFLOW_STATE_CANCELLED: _ClassVar[WorkflowState]

class RunState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RUN_STATE_UNSPECIFIED: _ClassVar[RunState]
    RUN_STATE_WAITING: _ClassVar[RunState]
    RUN_STATE_PENDING: _ClassVar[RunState]
    RUN_STATE_RUNNING: _ClassVar[RunState]
    RUN_STATE_RETRYING: _ClassVar[RunState]
    RUN_STATE_SUCCEEDED: _ClassVar[RunState]
    RUN_STATE_FAILED: _ClassVar[RunState]
    RUN_STATE_UPSTREAM_FAILED: _ClassVar[RunState]
    RUN_STATE_SKIPPED: _ClassVar[RunState]
    RUN_STATE_CANCELLED: _ClassVar[RunState]
    RUN_STATE_PAUSED: _ClassVar[RunState]
    RUN_STATE_NO_RECORD: _ClassVar[RunState]
    RUN_STATE_NOT_NEEDED: _ClassVar[RunState]
WORKFLOW_STATE_UNSPECIFIED: WorkflowState
WORKFLOW_STATE_SCHEDULED: WorkflowState
WORKFLOW_STATE_ACTIVE: WorkflowState
WORKFLOW_STATE_PAUSED: WorkflowState
WORKFLOW_STATE_COMPLETED: WorkflowState
WORKFLOW_STATE_CANCELLED: WorkflowState
RUN_STATE_UNSPECIFIED: RunState
RUN_STATE_WAITING: RunState
RUN_STATE_PENDING: RunState
RUN_STATE_RUNNING: RunState
RUN_STATE_RETRYING: RunState
RUN_STATE_SUCCEEDED: RunState
RUN_STATE_FAILED: RunState
RUN_STATE_UPSTREAM_FAILED: RunState
RUN_STATE_SKIPPED: RunState
RUN_STATE_CANCELLED: RunState
RUN_STATE_PAUSED: RunState
RUN_STATE_NO_RECORD: RunState
RUN_STATE_NOT_NEEDED: RunState

class WorkflowNode(_message.Message):
    __slots__ = ("name", "job", "depends_on", "rule")
    NAME_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    DEPENDS_ON_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    name: str
    job: _job_pb2.Job
    depends_on: _containers.RepeatedScalarFieldContainer[str]
    rule: _job_pb2.DependencyRule
    def __init__(self, name: _Optional[str] = ..., job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ..., depends_on: _Optional[_Iterable[str]] = ..., rule: _Optional[_Union[_job_pb2.DependencyRule, str]] = ...) -> None: ...

class CreateWorkflowRequest(_message.Message):
    __slots__ = ("nodes", "request_id")
    NODES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[WorkflowNode]
    request_id: str
    def __init__(self, nodes: _Optional[_Iterable[_Union[WorkflowNode, _Mapping]]] = ..., request_id: _Optional[str] = ...) -> None: ...

class CreateWorkflowResponse(_message.Message):
    __slots__ = ("workflow_id", "job_ids", "existed", "index")
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflow_id: int
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    existed: bool
    index: int
    def __init__(self, workflow_id: _Optional[int] = ..., job_ids: _Optional[_Iterable[int]] = ..., existed: bool = ..., index: _Optional[int] = ...) -> None: ...

class GetWorkflowRequest(_message.Message):
    __slots__ = ("id", "page_size", "page_token", "read", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    name: _job_pb2.JobName
    def __init__(self, id: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ...) -> None: ...

class GetWorkflowResponse(_message.Message):
    __slots__ = ("id", "nodes", "next_page_token", "index")
    ID_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    id: int
    nodes: _containers.RepeatedCompositeFieldContainer[WorkflowNode]
    next_page_token: str
    index: int
    def __init__(self, id: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[WorkflowNode, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class Workflow(_message.Message):
    __slots__ = ("id", "namespace", "name", "application", "state", "node_count", "first_node", "cron", "interval", "cron_words", "create_time", "next_run_time", "last_run", "pause_note")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    NODE_COUNT_FIELD_NUMBER: _ClassVar[int]
    FIRST_NODE_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    CRON_WORDS_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    NEXT_RUN_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_RUN_FIELD_NUMBER: _ClassVar[int]
    PAUSE_NOTE_FIELD_NUMBER: _ClassVar[int]
    id: int
    namespace: str
    name: str
    application: str
    state: WorkflowState
    node_count: int
    first_node: str
    cron: _job_pb2.Cron
    interval: _job_pb2.Interval
    cron_words: str
    create_time: _timestamp_pb2.Timestamp
    next_run_time: _timestamp_pb2.Timestamp
    last_run: WorkflowRun
    pause_note: str
    def __init__(self, id: _Optional[int] = ..., namespace: _Optional[str] = ..., name: _Optional[str] = ..., application: _Optional[str] = ..., state: _Optional[_Union[WorkflowState, str]] = ..., node_count: _Optional[int] = ..., first_node: _Optional[str] = ..., cron: _Optional[_Union[_job_pb2.Cron, _Mapping]] = ..., interval: _Optional[_Union[_job_pb2.Interval, _Mapping]] = ..., cron_words: _Optional[str] = ..., create_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., next_run_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., last_run: _Optional[_Union[WorkflowRun, _Mapping]] = ..., pause_note: _Optional[str] = ...) -> None: ...

class WorkflowRun(_message.Message):
    __slots__ = ("scheduled_for", "state", "counts", "failed_nodes", "start_time", "end_time")
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    FAILED_NODES_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    scheduled_for: _timestamp_pb2.Timestamp
    state: RunState
    counts: _containers.RepeatedCompositeFieldContainer[RunStateCount]
    failed_nodes: _containers.RepeatedScalarFieldContainer[str]
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    def __init__(self, scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., state: _Optional[_Union[RunState, str]] = ..., counts: _Optional[_Iterable[_Union[RunStateCount, _Mapping]]] = ..., failed_nodes: _Optional[_Iterable[str]] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class RunStateCount(_message.Message):
    __slots__ = ("state", "count")
    STATE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    state: RunState
    count: int
    def __init__(self, state: _Optional[_Union[RunState, str]] = ..., count: _Optional[int] = ...) -> None: ...

class NodeRun(_message.Message):
    __slots__ = ("name", "job_id", "handler", "depends_on", "rule", "state", "execution", "skip_reason")
    NAME_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    DEPENDS_ON_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASON_FIELD_NUMBER: _ClassVar[int]
    name: str
    job_id: int
    handler: str
    depends_on: _containers.RepeatedScalarFieldContainer[str]
    rule: _job_pb2.DependencyRule
    state: RunState
    execution: _execution_pb2.Execution
    skip_reason: _execution_pb2.SkipReason
    def __init__(self, name: _Optional[str] = ..., job_id: _Optional[int] = ..., handler: _Optional[str] = ..., depends_on: _Optional[_Iterable[str]] = ..., rule: _Optional[_Union[_job_pb2.DependencyRule, str]] = ..., state: _Optional[_Union[RunState, str]] = ..., execution: _Optional[_Union[_execution_pb2.Execution, _Mapping]] = ..., skip_reason: _Optional[_Union[_execution_pb2.SkipReason, str]] = ...) -> None: ...

class ListWorkflowsRequest(_message.Message):
    __slots__ = ("namespace", "state", "search", "page_size", "page_token", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SEARCH_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    state: WorkflowState
    search: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., state: _Optional[_Union[WorkflowState, str]] = ..., search: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListWorkflowsResponse(_message.Message):
    __slots__ = ("workflows", "next_page_token", "index")
    WORKFLOWS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflows: _containers.RepeatedCompositeFieldContainer[Workflow]
    next_page_token: str
    index: int
    def __init__(self, workflows: _Optional[_Iterable[_Union[Workflow, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class GetWorkflowRunRequest(_message.Message):
    __slots__ = ("id", "name", "scheduled_for", "page_size", "page_token", "read")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    scheduled_for: _timestamp_pb2.Timestamp
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetWorkflowRunResponse(_message.Message):
    __slots__ = ("workflow", "run", "nodes", "next_page_token", "index")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflow: Workflow
    run: WorkflowRun
    nodes: _containers.RepeatedCompositeFieldContainer[NodeRun]
    next_page_token: str
    index: int
    def __init__(self, workflow: _Optional[_Union[Workflow, _Mapping]] = ..., run: _Optional[_Union[WorkflowRun, _Mapping]] = ..., nodes: _Optional[_Iterable[_Union[NodeRun, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class ListWorkflowRunsRequest(_message.Message):
    __slots__ = ("id", "name", "page_size", "page_token", "read")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListWorkflowRunsResponse(_message.Message):
    __slots__ = ("runs", "next_page_token", "index")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedCompositeFieldContainer[WorkflowRun]
    next_page_token: str
    index: int
    def __init__(self, runs: _Optional[_Iterable[_Union[WorkflowRun, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class PauseWorkflowRequest(_message.Message):
    __slots__ = ("id", "name", "request_id", "note")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    request_id: str
    note: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class PauseWorkflowResponse(_message.Message):
    __slots__ = ("workflow", "index")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflow: Workflow
    index: int
    def __init__(self, workflow: _Optional[_Union[Workflow, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ResumeWorkflowRequest(_message.Message):
    __slots__ = ("id", "name", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    request_id: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class ResumeWorkflowResponse(_message.Message):
    __slots__ = ("workflow", "index")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflow: Workflow
    index: int
    def __init__(self, workflow: _Optional[_Union[Workflow, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class CancelWorkflowRequest(_message.Message):
    __slots__ = ("id", "name", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    request_id: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class CancelWorkflowResponse(_message.Message):
    __slots__ = ("workflow", "index")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    workflow: Workflow
    index: int
    def __init__(self, workflow: _Optional[_Union[Workflow, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class DeleteWorkflowRequest(_message.Message):
    __slots__ = ("id", "name", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    request_id: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class DeleteWorkflowResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class TriggerWorkflowRequest(_message.Message):
    __slots__ = ("id", "name", "request_id", "ignore_overlap")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    IGNORE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    request_id: str
    ignore_overlap: bool
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ..., ignore_overlap: bool = ...) -> None: ...

class TriggerWorkflowResponse(_message.Message):
    __slots__ = ("id", "scheduled_for", "index")
    ID_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    id: int
    scheduled_for: _timestamp_pb2.Timestamp
    index: int
    def __init__(self, id: _Optional[int] = ..., scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...
