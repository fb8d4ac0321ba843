from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import execution_pb2 as _execution_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WaitOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WAIT_OUTCOME_UNSPECIFIED: _ClassVar[WaitOutcome]
    WAIT_OUTCOME_SUSPEND: _ClassVar[WaitOutcome]
    WAIT_OUTCOME_DONE: _ClassVar[WaitOutcome]
    WAIT_OUTCOME_CHILD_FAILED: _ClassVar[WaitOutcome]
    WAIT_OUTCOME_TIMED_OUT: _ClassVar[WaitOutcome]

class JournalEntryType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOURNAL_ENTRY_TYPE_UNSPECIFIED: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_STEP: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_SPAWN: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_WAIT: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_CANCEL: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_PATCH: _ClassVar[JournalEntryType]
    JOURNAL_ENTRY_TYPE_CLEANUP: _ClassVar[JournalEntryType]

class JournalOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOURNAL_OUTCOME_UNSPECIFIED: _ClassVar[JournalOutcome]
    JOURNAL_OUTCOME_PENDING: _ClassVar[JournalOutcome]
    JOURNAL_OUTCOME_DONE: _ClassVar[JournalOutcome]
    JOURNAL_OUTCOME_FAILED: _ClassVar[JournalOutcome]
    JOURNAL_OUTCOME_TIMED_OUT: _ClassVar[JournalOutcome]
    JOURNAL_OUTCOME_RESULT_LOST: _ClassVar[JournalOutcome]
WAIT_OUTCOME_UNSPECIFIED: WaitOutcome
WAIT_OUTCOME_SUSPEND: WaitOutcome
WAIT_OUTCOME_DONE: WaitOutcome
WAIT_OUTCOME_CHILD_FAILED: WaitOutcome
WAIT_OUTCOME_TIMED_OUT: WaitOutcome
JOURNAL_ENTRY_TYPE_UNSPECIFIED: JournalEntryType
JOURNAL_ENTRY_TYPE_STEP: JournalEntryType
JOURNAL_ENTRY_TYPE_SPAWN: JournalEntryType
JOURNAL_ENTRY_TYPE_WAIT: JournalEntryType
JOURNAL_ENTRY_TYPE_CANCEL: JournalEntryType
JOURNAL_ENTRY_TYPE_PATCH: JournalEntryType
JOURNAL_ENTRY_TYPE_CLEANUP: JournalEntryType
JOURNAL_OUTCOME_UNSPECIFIED: JournalOutcome
JOURNAL_OUTCOME_PENDING: JournalOutcome
JOURNAL_OUTCOME_DONE: JournalOutcome
JOURNAL_OUTCOME_FAILED: JournalOutcome
JOURNAL_OUTCOME_TIMED_OUT: JournalOutcome
JOURNAL_OUTCOME_RESULT_LOST: JournalOutcome

class SpawnChildrenRequest(_message.Message):
    __slots__ = ("execution_id", "token", "key", "upload", "offset", "jobs", "last", "concurrent")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    key: str
    upload: int
    offset: int
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.Job]
    last: bool
    concurrent: bool
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., key: _Optional[str] = ..., upload: _Optional[int] = ..., offset: _Optional[int] = ..., jobs: _Optional[_Iterable[_Union[_job_pb2.Job, _Mapping]]] = ..., last: bool = ..., concurrent: bool = ...) -> None: ...

class SpawnChildrenResponse(_message.Message):
    __slots__ = ("spawn", "count", "index")
    SPAWN_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    spawn: int
    count: int
    index: int
    def __init__(self, spawn: _Optional[int] = ..., count: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class CheckWaitRequest(_message.Message):
    __slots__ = ("execution_id", "token", "after_spawn", "through_spawn", "fail_fast", "signal", "repeat", "timeout", "other_signals", "strict", "sleep")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    AFTER_SPAWN_FIELD_NUMBER: _ClassVar[int]
    THROUGH_SPAWN_FIELD_NUMBER: _ClassVar[int]
    FAIL_FAST_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    OTHER_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    STRICT_FIELD_NUMBER: _ClassVar[int]
    SLEEP_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    after_spawn: int
    through_spawn: int
    fail_fast: bool
    signal: str
    repeat: int
    timeout: _duration_pb2.Duration
    other_signals: _containers.RepeatedScalarFieldContainer[str]
    strict: bool
    sleep: Sleep
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., after_spawn: _Optional[int] = ..., through_spawn: _Optional[int] = ..., fail_fast: bool = ..., signal: _Optional[str] = ..., repeat: _Optional[int] = ..., timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., other_signals: _Optional[_Iterable[str]] = ..., strict: bool = ..., sleep: _Optional[_Union[Sleep, _Mapping]] = ...) -> None: ...

class Sleep(_message.Message):
    __slots__ = ("name", "duration")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DURATION_FIELD_NUMBER: _ClassVar[int]
    name: str
    duration: _duration_pb2.Duration
    def __init__(self, name: _Optional[str] = ..., duration: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class CheckWaitResponse(_message.Message):
    __slots__ = ("outcome", "children", "value", "encoding", "index", "entry")
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    outcome: WaitOutcome
    children: _job_pb2.ChildCounts
    value: bytes
    encoding: _execution_pb2.ResultEncoding
    index: int
    entry: JournalEntry
    def __init__(self, outcome: _Optional[_Union[WaitOutcome, str]] = ..., children: _Optional[_Union[_job_pb2.ChildCounts, _Mapping]] = ..., value: _Optional[bytes] = ..., encoding: _Optional[_Union[_execution_pb2.ResultEncoding, str]] = ..., index: _Optional[int] = ..., entry: _Optional[_Union[JournalEntry, _Mapping]] = ...) -> None: ...

class CancelChildrenRequest(_message.Message):
    __slots__ = ("execution_id", "token", "spawn")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SPAWN_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    spawn: int
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., spawn: _Optional[int] = ...) -> None: ...

class CancelChildrenResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class SetCleanupRequest(_message.Message):
    __slots__ = ("execution_id", "token", "name", "repeat", "cleanup")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    CLEANUP_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    name: str
    repeat: int
    cleanup: _job_pb2.Job
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., name: _Optional[str] = ..., repeat: _Optional[int] = ..., cleanup: _Optional[_Union[_job_pb2.Job, _Mapping]] = ...) -> None: ...

class SetCleanupResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class ContinueAsNewRequest(_message.Message):
    __slots__ = ("execution_id", "token", "payload")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    payload: bytes
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., payload: _Optional[bytes] = ...) -> None: ...

class ContinueAsNewResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class ListChildrenRequest(_message.Message):
    __slots__ = ("execution_id", "spawn", "failed_only", "with_results", "page_size", "page_token", "read", "sample")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    SPAWN_FIELD_NUMBER: _ClassVar[int]
    FAILED_ONLY_FIELD_NUMBER: _ClassVar[int]
    WITH_RESULTS_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    SAMPLE_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    spawn: int
    failed_only: bool
    with_results: bool
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    sample: bool
    def __init__(self, execution_id: _Optional[int] = ..., spawn: _Optional[int] = ..., failed_only: bool = ..., with_results: bool = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., sample: bool = ...) -> None: ...

class ListChildrenResponse(_message.Message):
    __slots__ = ("children", "next_page_token", "counts", "index")
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    children: _containers.RepeatedCompositeFieldContainer[Child]
    next_page_token: str
    counts: _job_pb2.ChildCounts
    index: int
    def __init__(self, children: _Optional[_Iterable[_Union[Child, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., counts: _Optional[_Union[_job_pb2.ChildCounts, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class Child(_message.Message):
    __slots__ = ("key", "position", "job_id", "handler", "state", "execution_id", "result", "encoding", "error", "error_class", "children", "fire_time", "end_time", "handled", "journal", "error_line")
    KEY_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    FIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    HANDLED_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    ERROR_LINE_FIELD_NUMBER: _ClassVar[int]
    key: str
    position: int
    job_id: int
    handler: str
    state: _job_pb2.JobState
    execution_id: int
    result: bytes
    encoding: _execution_pb2.ResultEncoding
    error: str
    error_class: str
    children: _job_pb2.ChildCounts
    fire_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    handled: bool
    journal: _execution_pb2.JournalSummary
    error_line: str
    def __init__(self, key: _Optional[str] = ..., position: _Optional[int] = ..., job_id: _Optional[int] = ..., handler: _Optional[str] = ..., state: _Optional[_Union[_job_pb2.JobState, str]] = ..., execution_id: _Optional[int] = ..., result: _Optional[bytes] = ..., encoding: _Optional[_Union[_execution_pb2.ResultEncoding, str]] = ..., error: _Optional[str] = ..., error_class: _Optional[str] = ..., children: _Optional[_Union[_job_pb2.ChildCounts, _Mapping]] = ..., fire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., handled: bool = ..., journal: _Optional[_Union[_execution_pb2.JournalSummary, _Mapping]] = ..., error_line: _Optional[str] = ...) -> None: ...

class SignalJobRequest(_message.Message):
    __slots__ = ("id", "name", "execution_id", "signal", "value", "encoding", "request_id", "distinct")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DISTINCT_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: _job_pb2.JobName
    execution_id: int
    signal: str
    value: bytes
    encoding: _execution_pb2.ResultEncoding
    request_id: str
    distinct: bool
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., execution_id: _Optional[int] = ..., signal: _Optional[str] = ..., value: _Optional[bytes] = ..., encoding: _Optional[_Union[_execution_pb2.ResultEncoding, str]] = ..., request_id: _Optional[str] = ..., distinct: bool = ...) -> None: ...

class SignalJobResponse(_message.Message):
    __slots__ = ("job_id", "existed", "index")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    existed: bool
    index: int
    def __init__(self, job_id: _Optional[int] = ..., existed: bool = ..., index: _Optional[int] = ...) -> None: ...

class JournalEntry(_message.Message):
    __slots__ = ("position", "type", "name", "repeat", "outcome", "handled", "concurrent", "start_time", "end_time", "value", "encoding", "error", "spawn", "children", "results", "after_spawn", "through_spawn", "fail_fast", "signals", "deadline", "signal", "failed_spawns", "nested", "end_order", "sleep", "handler", "queue")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    HANDLED_FIELD_NUMBER: _ClassVar[int]
    CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    SPAWN_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    AFTER_SPAWN_FIELD_NUMBER: _ClassVar[int]
    THROUGH_SPAWN_FIELD_NUMBER: _ClassVar[int]
    FAIL_FAST_FIELD_NUMBER: _ClassVar[int]
    SIGNALS_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    FAILED_SPAWNS_FIELD_NUMBER: _ClassVar[int]
    NESTED_FIELD_NUMBER: _ClassVar[int]
    END_ORDER_FIELD_NUMBER: _ClassVar[int]
    SLEEP_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    position: int
    type: JournalEntryType
    name: str
    repeat: int
    outcome: JournalOutcome
    handled: bool
    concurrent: bool
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    value: bytes
    encoding: _execution_pb2.ResultEncoding
    error: StepError
    spawn: int
    children: _job_pb2.ChildCounts
    results: _containers.RepeatedCompositeFieldContainer[Child]
    after_spawn: int
    through_spawn: int
    fail_fast: bool
    signals: _containers.RepeatedScalarFieldContainer[str]
    deadline: _timestamp_pb2.Timestamp
    signal: str
    failed_spawns: _containers.RepeatedScalarFieldContainer[int]
    nested: bool
    end_order: int
    sleep: Sleep
    handler: str
    queue: str
    def __init__(self, position: _Optional[int] = ..., type: _Optional[_Union[JournalEntryType, str]] = ..., name: _Optional[str] = ..., repeat: _Optional[int] = ..., outcome: _Optional[_Union[JournalOutcome, str]] = ..., handled: bool = ..., concurrent: bool = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., value: _Optional[bytes] = ..., encoding: _Optional[_Union[_execution_pb2.ResultEncoding, str]] = ..., error: _Optional[_Union[StepError, _Mapping]] = ..., spawn: _Optional[int] = ..., children: _Optional[_Union[_job_pb2.ChildCounts, _Mapping]] = ..., results: _Optional[_Iterable[_Union[Child, _Mapping]]] = ..., after_spawn: _Optional[int] = ..., through_spawn: _Optional[int] = ..., fail_fast: bool = ..., signals: _Optional[_Iterable[str]] = ..., deadline: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., signal: _Optional[str] = ..., failed_spawns: _Optional[_Iterable[int]] = ..., nested: bool = ..., end_order: _Optional[int] = ..., sleep: _Optional[_Union[Sleep, _Mapping]] = ..., handler: _Optional[str] = ..., queue: _Optional[str] = ...) -> None: ...

class StepError(_message.Message):
    __slots__ = ("message", "error_class", "details")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    message: str
    error_class: str
    details: bytes
    def __init__(self, message: _Optional[str] = ..., error_class: _Optional[str] = ..., details: _Optional[bytes] = ...) -> None: ...

class StepCall(_message.Message):
    __slots__ = ("execution_id", "repeat", "concurrent", "error", "result_lost", "nested", "uses_own_key", "is_retried", "end_order", "claims_next", "is_unclaimed")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RESULT_LOST_FIELD_NUMBER: _ClassVar[int]
    NESTED_FIELD_NUMBER: _ClassVar[int]
    USES_OWN_KEY_FIELD_NUMBER: _ClassVar[int]
    IS_RETRIED_FIELD_NUMBER: _ClassVar[int]
    END_ORDER_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_NEXT_FIELD_NUMBER: _ClassVar[int]
    IS_UNCLAIMED_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    repeat: int
    concurrent: bool
    error: StepError
    result_lost: bool
    nested: bool
    uses_own_key: bool
    is_retried: bool
    end_order: int
    claims_next: bool
    is_unclaimed: bool
    def __init__(self, execution_id: _Optional[int] = ..., repeat: _Optional[int] = ..., concurrent: bool = ..., error: _Optional[_Union[StepError, _Mapping]] = ..., result_lost: bool = ..., nested: bool = ..., uses_own_key: bool = ..., is_retried: bool = ..., end_order: _Optional[int] = ..., claims_next: bool = ..., is_unclaimed: bool = ...) -> None: ...

class GetJournalRequest(_message.Message):
    __slots__ = ("execution_id", "token", "page_size", "page_token", "read", "start", "unused", "signals")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    UNUSED_FIELD_NUMBER: _ClassVar[int]
    SIGNALS_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    start: int
    unused: bool
    signals: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., start: _Optional[int] = ..., unused: bool = ..., signals: _Optional[_Iterable[str]] = ...) -> None: ...

class GetJournalResponse(_message.Message):
    __slots__ = ("entries", "next_page_token", "summary", "index")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[JournalEntry]
    next_page_token: str
    summary: _execution_pb2.JournalSummary
    index: int
    def __init__(self, entries: _Optional[_Iterable[_Union[JournalEntry, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., summary: _Optional[_Union[_execution_pb2.JournalSummary, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class PreviewReplayRequest(_message.Message):
    __slots__ = ("execution_id", "from_entry", "read", "afresh")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    FROM_ENTRY_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    AFRESH_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    from_entry: str
    read: _job_pb2.ReadOptions
    afresh: bool
    def __init__(self, execution_id: _Optional[int] = ..., from_entry: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., afresh: bool = ...) -> None: ...

class PreviewReplayResponse(_message.Message):
    __slots__ = ("finished_steps", "forgotten_entries", "forgotten_signal", "warning", "suggested_entry", "index", "forgotten_signals", "outdated_signals", "is_refused", "can_keep_journal")
    FINISHED_STEPS_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_SIGNAL_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    SUGGESTED_ENTRY_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    OUTDATED_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    IS_REFUSED_FIELD_NUMBER: _ClassVar[int]
    CAN_KEEP_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    finished_steps: _containers.RepeatedScalarFieldContainer[str]
    forgotten_entries: int
    forgotten_signal: str
    warning: str
    suggested_entry: str
    index: int
    forgotten_signals: _containers.RepeatedScalarFieldContainer[str]
    outdated_signals: int
    is_refused: bool
    can_keep_journal: bool
    def __init__(self, finished_steps: _Optional[_Iterable[str]] = ..., forgotten_entries: _Optional[int] = ..., forgotten_signal: _Optional[str] = ..., warning: _Optional[str] = ..., suggested_entry: _Optional[str] = ..., index: _Optional[int] = ..., forgotten_signals: _Optional[_Iterable[str]] = ..., outdated_signals: _Optional[int] = ..., is_refused: bool = ..., can_keep_journal: bool = ...) -> None: ...

class AmendJournalRequest(_message.Message):
    __slots__ = ("execution_id", "token", "patch", "warning", "unhandled_steps", "unhandled_spawns", "concurrent")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    PATCH_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    UNHANDLED_STEPS_FIELD_NUMBER: _ClassVar[int]
    UNHANDLED_SPAWNS_FIELD_NUMBER: _ClassVar[int]
    CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    patch: str
    warning: str
    unhandled_steps: _containers.RepeatedScalarFieldContainer[str]
    unhandled_spawns: _containers.RepeatedScalarFieldContainer[int]
    concurrent: bool
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., patch: _Optional[str] = ..., warning: _Optional[str] = ..., unhandled_steps: _Optional[_Iterable[str]] = ..., unhandled_spawns: _Optional[_Iterable[int]] = ..., concurrent: bool = ...) -> None: ...

class AmendJournalResponse(_message.Message):
    __slots__ = ("patched", "index")
    PATCHED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    patched: bool
    index: int
    def __init__(self, patched: bool = ..., index: _Optional[int] = ...) -> None: ...
