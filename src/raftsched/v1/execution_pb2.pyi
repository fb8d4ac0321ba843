from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ExecutionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EXECUTION_STATE_UNSPECIFIED: _ClassVar[ExecutionState]
    EXECUTION_STATE_PENDING: _ClassVar[ExecutionState]
    EXECUTION_STATE_LEASED: _ClassVar[ExecutionState]
    EXECUTION_STATE_RUNNING: _ClassVar[ExecutionState]
    EXECUTION_STATE_SUCCEEDED: _ClassVar[ExecutionState]
    EXECUTION_STATE_FAILED: _ClassVar[ExecutionState]
    EXECUTION_STATE_DEAD_LETTER: _ClassVar[ExecutionState]
    EXECUTION_STATE_CANCELLED: _ClassVar[ExecutionState]
    EXECUTION_STATE_SNOOZED: _ClassVar[ExecutionState]

class ExecutionCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EXECUTION_CAUSE_UNSPECIFIED: _ClassVar[ExecutionCause]
    EXECUTION_CAUSE_SCHEDULE: _ClassVar[ExecutionCause]
    EXECUTION_CAUSE_TRIGGER: _ClassVar[ExecutionCause]
    EXECUTION_CAUSE_BACKFILL: _ClassVar[ExecutionCause]
    EXECUTION_CAUSE_REPLAY: _ClassVar[ExecutionCause]
    EXECUTION_CAUSE_DEPENDENCY: _ClassVar[ExecutionCause]

class AttemptOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ATTEMPT_OUTCOME_UNSPECIFIED: _ClassVar[AttemptOutcome]
    ATTEMPT_OUTCOME_SUCCEEDED: _ClassVar[AttemptOutcome]
    ATTEMPT_OUTCOME_FAILED: _ClassVar[AttemptOutcome]
    ATTEMPT_OUTCOME_LEASE_LOST: _ClassVar[AttemptOutcome]
    ATTEMPT_OUTCOME_TIMED_OUT: _ClassVar[AttemptOutcome]
    ATTEMPT_OUTCOME_SNOOZED: _ClassVar[AttemptOutcome]

class SkipReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SKIP_REASON_UNSPECIFIED: _ClassVar[SkipReason]
    SKIP_REASON_OVERLAP: _ClassVar[SkipReason]
    SKIP_REASON_CATCH_UP: _ClassVar[SkipReason]
    SKIP_REASON_CANCELLED: _ClassVar[SkipReason]
    SKIP_REASON_PAUSED: _ClassVar[SkipReason]
    SKIP_REASON_START_DEADLINE: _ClassVar[SkipReason]
    SKIP_REASON_CALENDAR: _ClassVar[SkipReason]
    SKIP_REASON_UPDATED: _ClassVar[SkipReason]
    SKIP_REASON_UPSTREAM: _ClassVar[SkipReason]
    SKIP_REASON_NOT_NEEDED: _ClassVar[SkipReason]

class ResultEncoding(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RESULT_ENCODING_UNSPECIFIED: _ClassVar[ResultEncoding]
    RESULT_ENCODING_BYTES: _ClassVar[ResultEncoding]
    RESULT_ENCODING_TEXT: _ClassVar[ResultEncoding]
    RESULT_ENCODING_JSON: _ClassVar[ResultEncoding]
    RESULT_ENCODING_JSON_BYTES: _ClassVar[ResultEncoding]
EXECUTION_STATE_UNSPECIFIED: ExecutionState
EXECUTION_STATE_PENDING: ExecutionState
EXECUTION_STATE_LEASED: ExecutionState
EXECUTION_STATE_RUNNING: ExecutionState
EXECUTION_STATE_SUCCEEDED: ExecutionState
EXECUTION_STATE_FAILED: ExecutionState
EXECUTION_STATE_DEAD_LETTER: ExecutionState
EXECUTION_STATE_CANCELLED: ExecutionState
EXECUTION_STATE_SNOOZED: ExecutionState
EXECUTION_CAUSE_UNSPECIFIED: ExecutionCause
EXECUTION_CAUSE_SCHEDULE: ExecutionCause
EXECUTION_CAUSE_TRIGGER: ExecutionCause
EXECUTION_CAUSE_BACKFILL: ExecutionCause
EXECUTION_CAUSE_REPLAY: ExecutionCause
EXECUTION_CAUSE_DEPENDENCY: ExecutionCause
ATTEMPT_OUTCOME_UNSPECIFIED: AttemptOutcome
ATTEMPT_OUTCOME_SUCCEEDED: AttemptOutcome
ATTEMPT_OUTCOME_FAILED: AttemptOutcome
ATTEMPT_OUTCOME_LEASE_LOST: AttemptOutcome
ATTEMPT_OUTCOME_TIMED_OUT: AttemptOutcome
ATTEMPT_OUTCOME_SNOOZED: AttemptOutcome
SKIP_REASON_UNSPECIFIED: SkipReason
SKIP_REASON_OVERLAP: SkipReason
SKIP_REASON_CATCH_UP: SkipReason
SKIP_REASON_CANCELLED: SkipReason
SKIP_REASON_PAUSED: SkipReason
SKIP_REASON_START_DEADLINE: SkipReason
SKIP_REASON_CALENDAR: SkipReason
SKIP_REASON_UPDATED: SkipReason
SKIP_REASON_UPSTREAM: SkipReason
SKIP_REASON_NOT_NEEDED: SkipReason
RESULT_ENCODING_UNSPECIFIED: ResultEncoding
RESULT_ENCODING_BYTES: ResultEncoding
RESULT_ENCODING_TEXT: ResultEncoding
RESULT_ENCODING_JSON: ResultEncoding
RESULT_ENCODING_JSON_BYTES: ResultEncoding

class Execution(_message.Message):
    __slots__ = ("id", "job_id", "scheduled_for", "state", "attempt", "lost_leases", "fire_time", "lease_time", "start_time", "end_time", "token", "worker", "error", "retry_time", "replayed_as", "cause", "attempts", "cancel_requested", "discarded", "wait_reason", "job_name", "workflow_id", "workflow_name", "step", "namespace", "handler", "queue", "error_class", "failure_group", "change_time", "progress", "parent", "children", "waiting", "journal", "superseded_reason", "payload_preview", "job_key", "error_line")
    ID_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    LOST_LEASES_FIELD_NUMBER: _ClassVar[int]
    FIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    LEASE_TIME_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RETRY_TIME_FIELD_NUMBER: _ClassVar[int]
    REPLAYED_AS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    CANCEL_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    DISCARDED_FIELD_NUMBER: _ClassVar[int]
    WAIT_REASON_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_GROUP_FIELD_NUMBER: _ClassVar[int]
    CHANGE_TIME_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    SUPERSEDED_REASON_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEW_FIELD_NUMBER: _ClassVar[int]
    JOB_KEY_FIELD_NUMBER: _ClassVar[int]
    ERROR_LINE_FIELD_NUMBER: _ClassVar[int]
    id: int
    job_id: int
    scheduled_for: _timestamp_pb2.Timestamp
    state: ExecutionState
    attempt: int
    lost_leases: int
    fire_time: _timestamp_pb2.Timestamp
    lease_time: _timestamp_pb2.Timestamp
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    token: int
    worker: str
    error: str
    retry_time: _timestamp_pb2.Timestamp
    replayed_as: int
    cause: ExecutionCause
    attempts: _containers.RepeatedCompositeFieldContainer[Attempt]
    cancel_requested: bool
    discarded: bool
    wait_reason: str
    job_name: str
    workflow_id: int
    workflow_name: str
    step: str
    namespace: str
    handler: str
    queue: str
    error_class: str
    failure_group: str
    change_time: _timestamp_pb2.Timestamp
    progress: Progress
    parent: _job_pb2.Parent
    children: _job_pb2.ChildCounts
    waiting: Waiting
    journal: JournalSummary
    superseded_reason: str
    payload_preview: str
    job_key: str
    error_line: str
    def __init__(self, id: _Optional[int] = ..., job_id: _Optional[int] = ..., scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., state: _Optional[_Union[ExecutionState, str]] = ..., attempt: _Optional[int] = ..., lost_leases: _Optional[int] = ..., fire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., lease_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., token: _Optional[int] = ..., worker: _Optional[str] = ..., error: _Optional[str] = ..., retry_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., replayed_as: _Optional[int] = ..., cause: _Optional[_Union[ExecutionCause, str]] = ..., attempts: _Optional[_Iterable[_Union[Attempt, _Mapping]]] = ..., cancel_requested: bool = ..., discarded: bool = ..., wait_reason: _Optional[str] = ..., job_name: _Optional[str] = ..., workflow_id: _Optional[int] = ..., workflow_name: _Optional[str] = ..., step: _Optional[str] = ..., namespace: _Optional[str] = ..., handler: _Optional[str] = ..., queue: _Optional[str] = ..., error_class: _Optional[str] = ..., failure_group: _Optional[str] = ..., change_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., parent: _Optional[_Union[_job_pb2.Parent, _Mapping]] = ..., children: _Optional[_Union[_job_pb2.ChildCounts, _Mapping]] = ..., waiting: _Optional[_Union[Waiting, _Mapping]] = ..., journal: _Optional[_Union[JournalSummary, _Mapping]] = ..., superseded_reason: _Optional[str] = ..., payload_preview: _Optional[str] = ..., job_key: _Optional[str] = ..., error_line: _Optional[str] = ...) -> None: ...

class JournalSummary(_message.Message):
    __slots__ = ("entries", "warning", "round", "may_lack_step")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    MAY_LACK_STEP_FIELD_NUMBER: _ClassVar[int]
    entries: int
    warning: str
    round: int
    may_lack_step: bool
    def __init__(self, entries: _Optional[int] = ..., warning: _Optional[str] = ..., round: _Optional[int] = ..., may_lack_step: bool = ...) -> None: ...

class Waiting(_message.Message):
    __slots__ = ("signal", "returned", "other_signals")
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    OTHER_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    signal: str
    returned: bool
    other_signals: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, signal: _Optional[str] = ..., returned: bool = ..., other_signals: _Optional[_Iterable[str]] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("value", "total", "message", "attempt", "report_time")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    REPORT_TIME_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    total: float
    message: str
    attempt: int
    report_time: _timestamp_pb2.Timestamp
    def __init__(self, value: _Optional[bytes] = ..., total: _Optional[float] = ..., message: _Optional[str] = ..., attempt: _Optional[int] = ..., report_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ExecutionFilter(_message.Message):
    __slots__ = ("namespace", "states", "handler", "labels", "queue", "since", "until", "error_class", "error_contains", "failure_group", "job_id", "job_name", "name_contains", "unresolved", "search_steps", "parent_job_id", "text", "payload_contains", "key", "arguments", "retrying", "command_queues")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class ArgumentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    ERROR_CONTAINS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_GROUP_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    NAME_CONTAINS_FIELD_NUMBER: _ClassVar[int]
    UNRESOLVED_FIELD_NUMBER: _ClassVar[int]
    SEARCH_STEPS_FIELD_NUMBER: _ClassVar[int]
    PARENT_JOB_ID_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_CONTAINS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    COMMAND_QUEUES_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    states: _containers.RepeatedScalarFieldContainer[ExecutionState]
    handler: str
    labels: _containers.ScalarMap[str, str]
    queue: str
    since: _timestamp_pb2.Timestamp
    until: _timestamp_pb2.Timestamp
    error_class: str
    error_contains: str
    failure_group: str
    job_id: int
    job_name: str
    name_contains: str
    unresolved: bool
    search_steps: bool
    parent_job_id: int
    text: str
    payload_contains: str
    key: str
    arguments: _containers.ScalarMap[str, str]
    retrying: bool
    command_queues: _job_pb2.QueueNames
    def __init__(self, namespace: _Optional[str] = ..., states: _Optional[_Iterable[_Union[ExecutionState, str]]] = ..., handler: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., queue: _Optional[str] = ..., since: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., until: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., error_class: _Optional[str] = ..., error_contains: _Optional[str] = ..., failure_group: _Optional[str] = ..., job_id: _Optional[int] = ..., job_name: _Optional[str] = ..., name_contains: _Optional[str] = ..., unresolved: bool = ..., search_steps: bool = ..., parent_job_id: _Optional[int] = ..., text: _Optional[str] = ..., payload_contains: _Optional[str] = ..., key: _Optional[str] = ..., arguments: _Optional[_Mapping[str, str]] = ..., retrying: bool = ..., command_queues: _Optional[_Union[_job_pb2.QueueNames, _Mapping]] = ...) -> None: ...

class Attempt(_message.Message):
    __slots__ = ("number", "worker", "lease_time", "start_time", "end_time", "outcome", "error", "error_class", "token", "output", "error_line")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    LEASE_TIME_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    ERROR_LINE_FIELD_NUMBER: _ClassVar[int]
    number: int
    worker: str
    lease_time: _timestamp_pb2.Timestamp
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    outcome: AttemptOutcome
    error: str
    error_class: str
    token: int
    output: str
    error_line: str
    def __init__(self, number: _Optional[int] = ..., worker: _Optional[str] = ..., lease_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., outcome: _Optional[_Union[AttemptOutcome, str]] = ..., error: _Optional[str] = ..., error_class: _Optional[str] = ..., token: _Optional[int] = ..., output: _Optional[str] = ..., error_line: _Optional[str] = ...) -> None: ...

class GetExecutionRequest(_message.Message):
    __slots__ = ("id", "read")
    ID_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    id: int
    read: _job_pb2.ReadOptions
    def __init__(self, id: _Optional[int] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetExecutionResponse(_message.Message):
    __slots__ = ("execution", "index", "payload", "content_type")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    execution: Execution
    index: int
    payload: bytes
    content_type: str
    def __init__(self, execution: _Optional[_Union[Execution, _Mapping]] = ..., index: _Optional[int] = ..., payload: _Optional[bytes] = ..., content_type: _Optional[str] = ...) -> None: ...

class ListExecutionsRequest(_message.Message):
    __slots__ = ("job_id", "page_size", "page_token", "read", "filter", "payload_previews", "waiting_flows")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FLOWS_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    filter: ExecutionFilter
    payload_previews: bool
    waiting_flows: bool
    def __init__(self, job_id: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., filter: _Optional[_Union[ExecutionFilter, _Mapping]] = ..., payload_previews: bool = ..., waiting_flows: bool = ...) -> None: ...

class ListExecutionsResponse(_message.Message):
    __slots__ = ("executions", "next_page_token", "index", "progress")
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    executions: _containers.RepeatedCompositeFieldContainer[Execution]
    next_page_token: str
    index: int
    progress: _job_pb2.SearchProgress
    def __init__(self, executions: _Optional[_Iterable[_Union[Execution, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., progress: _Optional[_Union[_job_pb2.SearchProgress, _Mapping]] = ...) -> None: ...

class SkippedOccurrence(_message.Message):
    __slots__ = ("scheduled_for", "reason", "count", "last_scheduled_for")
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LAST_SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    scheduled_for: _timestamp_pb2.Timestamp
    reason: SkipReason
    count: int
    last_scheduled_for: _timestamp_pb2.Timestamp
    def __init__(self, scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., reason: _Optional[_Union[SkipReason, str]] = ..., count: _Optional[int] = ..., last_scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListSkippedOccurrencesRequest(_message.Message):
    __slots__ = ("job_id", "page_size", "page_token", "read", "job_name")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    job_name: _job_pb2.JobName
    def __init__(self, job_id: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., job_name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ...) -> None: ...

class ListSkippedOccurrencesResponse(_message.Message):
    __slots__ = ("occurrences", "next_page_token", "index")
    OCCURRENCES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    occurrences: _containers.RepeatedCompositeFieldContainer[SkippedOccurrence]
    next_page_token: str
    index: int
    def __init__(self, occurrences: _Optional[_Iterable[_Union[SkippedOccurrence, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class DeadLetter(_message.Message):
    __slots__ = ("execution", "namespace", "handler", "job_name", "dead_time")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    DEAD_TIME_FIELD_NUMBER: _ClassVar[int]
    execution: Execution
    namespace: str
    handler: str
    job_name: str
    dead_time: _timestamp_pb2.Timestamp
    def __init__(self, execution: _Optional[_Union[Execution, _Mapping]] = ..., namespace: _Optional[str] = ..., handler: _Optional[str] = ..., job_name: _Optional[str] = ..., dead_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListDeadLettersRequest(_message.Message):
    __slots__ = ("namespace", "page_size", "page_token", "read", "filter", "newest_first", "payload_previews")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIRST_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    filter: ExecutionFilter
    newest_first: bool
    payload_previews: bool
    def __init__(self, namespace: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., filter: _Optional[_Union[ExecutionFilter, _Mapping]] = ..., newest_first: bool = ..., payload_previews: bool = ...) -> None: ...

class ListDeadLettersResponse(_message.Message):
    __slots__ = ("dead_letters", "next_page_token", "index", "progress")
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    dead_letters: _containers.RepeatedCompositeFieldContainer[DeadLetter]
    next_page_token: str
    index: int
    progress: _job_pb2.SearchProgress
    def __init__(self, dead_letters: _Optional[_Iterable[_Union[DeadLetter, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., progress: _Optional[_Union[_job_pb2.SearchProgress, _Mapping]] = ...) -> None: ...

class FailureGroup(_message.Message):
    __slots__ = ("id", "error_class", "pattern", "count", "dead_letters", "first_time", "last_time", "example", "handlers", "steps", "task", "message", "workers", "worker_count", "is_minor")
    ID_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    EXAMPLE_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    WORKER_COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_MINOR_FIELD_NUMBER: _ClassVar[int]
    id: str
    error_class: str
    pattern: str
    count: int
    dead_letters: int
    first_time: _timestamp_pb2.Timestamp
    last_time: _timestamp_pb2.Timestamp
    example: Execution
    handlers: _containers.RepeatedScalarFieldContainer[str]
    steps: _containers.RepeatedCompositeFieldContainer[FailedStep]
    task: str
    message: str
    workers: _containers.RepeatedCompositeFieldContainer[FailedWorker]
    worker_count: int
    is_minor: bool
    def __init__(self, id: _Optional[str] = ..., error_class: _Optional[str] = ..., pattern: _Optional[str] = ..., count: _Optional[int] = ..., dead_letters: _Optional[int] = ..., first_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., last_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., example: _Optional[_Union[Execution, _Mapping]] = ..., handlers: _Optional[_Iterable[str]] = ..., steps: _Optional[_Iterable[_Union[FailedStep, _Mapping]]] = ..., task: _Optional[str] = ..., message: _Optional[str] = ..., workers: _Optional[_Iterable[_Union[FailedWorker, _Mapping]]] = ..., worker_count: _Optional[int] = ..., is_minor: bool = ...) -> None: ...

class FailedWorker(_message.Message):
    __slots__ = ("name", "count")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    name: str
    count: int
    def __init__(self, name: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class FailureTotals(_message.Message):
    __slots__ = ("groups", "count", "uncounted")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    groups: int
    count: int
    uncounted: int
    def __init__(self, groups: _Optional[int] = ..., count: _Optional[int] = ..., uncounted: _Optional[int] = ...) -> None: ...

class FailedStep(_message.Message):
    __slots__ = ("workflow_id", "workflow_name", "step", "scheduled_for")
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    workflow_id: int
    workflow_name: str
    step: str
    scheduled_for: _timestamp_pb2.Timestamp
    def __init__(self, workflow_id: _Optional[int] = ..., workflow_name: _Optional[str] = ..., step: _Optional[str] = ..., scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListFailureGroupsRequest(_message.Message):
    __slots__ = ("filter", "page_size", "page_token", "read", "ranked", "payload_previews")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    RANKED_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    filter: ExecutionFilter
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    ranked: bool
    payload_previews: bool
    def __init__(self, filter: _Optional[_Union[ExecutionFilter, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., ranked: bool = ..., payload_previews: bool = ...) -> None: ...

class ListFailureGroupsResponse(_message.Message):
    __slots__ = ("groups", "next_page_token", "index", "progress", "totals")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[FailureGroup]
    next_page_token: str
    index: int
    progress: _job_pb2.SearchProgress
    totals: FailureTotals
    def __init__(self, groups: _Optional[_Iterable[_Union[FailureGroup, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., progress: _Optional[_Union[_job_pb2.SearchProgress, _Mapping]] = ..., totals: _Optional[_Union[FailureTotals, _Mapping]] = ...) -> None: ...

class ReplayDeadLettersRequest(_message.Message):
    __slots__ = ("execution_ids", "request_id", "keep_progress", "afresh", "from_entry", "keep_journal")
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_PROGRESS_FIELD_NUMBER: _ClassVar[int]
    AFRESH_FIELD_NUMBER: _ClassVar[int]
    FROM_ENTRY_FIELD_NUMBER: _ClassVar[int]
    KEEP_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    request_id: str
    keep_progress: bool
    afresh: bool
    from_entry: str
    keep_journal: bool
    def __init__(self, execution_ids: _Optional[_Iterable[int]] = ..., request_id: _Optional[str] = ..., keep_progress: bool = ..., afresh: bool = ..., from_entry: _Optional[str] = ..., keep_journal: bool = ...) -> None: ...

class ReplayDeadLettersResponse(_message.Message):
    __slots__ = ("new_execution_ids", "index", "already_replayed")
    NEW_EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ALREADY_REPLAYED_FIELD_NUMBER: _ClassVar[int]
    new_execution_ids: _containers.RepeatedScalarFieldContainer[int]
    index: int
    already_replayed: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, new_execution_ids: _Optional[_Iterable[int]] = ..., index: _Optional[int] = ..., already_replayed: _Optional[_Iterable[int]] = ...) -> None: ...

class DiscardDeadLettersRequest(_message.Message):
    __slots__ = ("execution_ids", "request_id")
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    request_id: str
    def __init__(self, execution_ids: _Optional[_Iterable[int]] = ..., request_id: _Optional[str] = ...) -> None: ...

class DiscardDeadLettersResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class ListOccurrencesRequest(_message.Message):
    __slots__ = ("job_id", "start", "end", "page_size", "page_token", "read", "job_name", "payload_previews")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    start: _timestamp_pb2.Timestamp
    end: _timestamp_pb2.Timestamp
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    job_name: _job_pb2.JobName
    payload_previews: bool
    def __init__(self, job_id: _Optional[int] = ..., start: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., job_name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., payload_previews: bool = ...) -> None: ...

class Occurrence(_message.Message):
    __slots__ = ("scheduled_for", "last_scheduled_for", "count", "execution", "skipped", "queued")
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    LAST_SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    QUEUED_FIELD_NUMBER: _ClassVar[int]
    scheduled_for: _timestamp_pb2.Timestamp
    last_scheduled_for: _timestamp_pb2.Timestamp
    count: int
    execution: Execution
    skipped: SkipReason
    queued: bool
    def __init__(self, scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., last_scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., count: _Optional[int] = ..., execution: _Optional[_Union[Execution, _Mapping]] = ..., skipped: _Optional[_Union[SkipReason, str]] = ..., queued: bool = ...) -> None: ...

class ListOccurrencesResponse(_message.Message):
    __slots__ = ("occurrences", "next_page_token", "index", "progress")
    OCCURRENCES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    occurrences: _containers.RepeatedCompositeFieldContainer[Occurrence]
    next_page_token: str
    index: int
    progress: _job_pb2.SearchProgress
    def __init__(self, occurrences: _Optional[_Iterable[_Union[Occurrence, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., progress: _Optional[_Union[_job_pb2.SearchProgress, _Mapping]] = ...) -> None: ...

class CancelExecutionRequest(_message.Message):
    __slots__ = ("id", "request_id", "abandon")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ABANDON_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    abandon: bool
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ..., abandon: bool = ...) -> None: ...

class CancelExecutionResponse(_message.Message):
    __slots__ = ("execution", "index")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    execution: Execution
    index: int
    def __init__(self, execution: _Optional[_Union[Execution, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class RetryExecutionRequest(_message.Message):
    __slots__ = ("id", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ...) -> None: ...

class RetryExecutionResponse(_message.Message):
    __slots__ = ("execution", "index")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    execution: Execution
    index: int
    def __init__(self, execution: _Optional[_Union[Execution, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class RetryJobRequest(_message.Message):
    __slots__ = ("job_id", "job_name", "request_id")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    job_name: _job_pb2.JobName
    request_id: str
    def __init__(self, job_id: _Optional[int] = ..., job_name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class RetryJobResponse(_message.Message):
    __slots__ = ("execution_ids", "index")
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    index: int
    def __init__(self, execution_ids: _Optional[_Iterable[int]] = ..., index: _Optional[int] = ...) -> None: ...

class GetResultRequest(_message.Message):
    __slots__ = ("execution_id", "read")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    read: _job_pb2.ReadOptions
    def __init__(self, execution_id: _Optional[int] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetResultResponse(_message.Message):
    __slots__ = ("result", "index", "encoding")
    RESULT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    result: bytes
    index: int
    encoding: ResultEncoding
    def __init__(self, result: _Optional[bytes] = ..., index: _Optional[int] = ..., encoding: _Optional[_Union[ResultEncoding, str]] = ...) -> None: ...

class GetOutputRequest(_message.Message):
    __slots__ = ("execution_id", "cursor", "wait", "attempt_token", "from_end", "read")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    FROM_END_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    cursor: str
    wait: _duration_pb2.Duration
    attempt_token: int
    from_end: bool
    read: _job_pb2.ReadOptions
    def __init__(self, execution_id: _Optional[int] = ..., cursor: _Optional[str] = ..., wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., attempt_token: _Optional[int] = ..., from_end: bool = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetOutputResponse(_message.Message):
    __slots__ = ("text", "omitted_bytes", "offset", "size", "attempt", "attempt_token", "is_running", "remark", "cursor", "is_finished", "index")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    OMITTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    IS_RUNNING_FIELD_NUMBER: _ClassVar[int]
    REMARK_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    IS_FINISHED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    text: str
    omitted_bytes: int
    offset: int
    size: int
    attempt: int
    attempt_token: int
    is_running: bool
    remark: str
    cursor: str
    is_finished: bool
    index: int
    def __init__(self, text: _Optional[str] = ..., omitted_bytes: _Optional[int] = ..., offset: _Optional[int] = ..., size: _Optional[int] = ..., attempt: _Optional[int] = ..., attempt_token: _Optional[int] = ..., is_running: bool = ..., remark: _Optional[str] = ..., cursor: _Optional[str] = ..., is_finished: bool = ..., index: _Optional[int] = ...) -> None: ...

class WaitForResultsRequest(_message.Message):
    __slots__ = ("job_ids", "execution_ids", "timeout", "job_names")
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    JOB_NAMES_FIELD_NUMBER: _ClassVar[int]
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    timeout: _duration_pb2.Duration
    job_names: _containers.RepeatedCompositeFieldContainer[_job_pb2.JobName]
    def __init__(self, job_ids: _Optional[_Iterable[int]] = ..., execution_ids: _Optional[_Iterable[int]] = ..., timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., job_names: _Optional[_Iterable[_Union[_job_pb2.JobName, _Mapping]]] = ...) -> None: ...

class WaitForResultsResponse(_message.Message):
    __slots__ = ("outcomes", "index")
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[AwaitedResult]
    index: int
    def __init__(self, outcomes: _Optional[_Iterable[_Union[AwaitedResult, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class AwaitedResult(_message.Message):
    __slots__ = ("job_id", "execution_id", "ended", "succeeded", "result", "encoding", "result_removed", "handler")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    RESULT_REMOVED_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    execution_id: int
    ended: bool
    succeeded: bool
    result: bytes
    encoding: ResultEncoding
    result_removed: bool
    handler: str
    def __init__(self, job_id: _Optional[int] = ..., execution_id: _Optional[int] = ..., ended: bool = ..., succeeded: bool = ..., result: _Optional[bytes] = ..., encoding: _Optional[_Union[ResultEncoding, str]] = ..., result_removed: bool = ..., handler: _Optional[str] = ...) -> None: ...
