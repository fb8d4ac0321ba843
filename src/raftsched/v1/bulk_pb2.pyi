from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import audit_pb2 as _audit_pb2
from raftsched.v1 import execution_pb2 as _execution_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class BulkKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BULK_KIND_UNSPECIFIED: _ClassVar[BulkKind]
    BULK_KIND_REPLAY_DEAD_LETTERS: _ClassVar[BulkKind]
    BULK_KIND_DISCARD_DEAD_LETTERS: _ClassVar[BulkKind]
    BULK_KIND_CANCEL_EXECUTIONS: _ClassVar[BulkKind]
    BULK_KIND_PAUSE_JOBS: _ClassVar[BulkKind]
    BULK_KIND_RESUME_JOBS: _ClassVar[BulkKind]
    BULK_KIND_CANCEL_JOBS: _ClassVar[BulkKind]
    BULK_KIND_DELETE_JOBS: _ClassVar[BulkKind]

class BulkState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BULK_STATE_UNSPECIFIED: _ClassVar[BulkState]
    BULK_STATE_RUNNING: _ClassVar[BulkState]
    BULK_STATE_DONE: _ClassVar[BulkState]
    BULK_STATE_CANCELLED: _ClassVar[BulkState]
BULK_KIND_UNSPECIFIED: BulkKind
BULK_KIND_REPLAY_DEAD_LETTERS: BulkKind
BULK_KIND_DISCARD_DEAD_LETTERS: BulkKind
BULK_KIND_CANCEL_EXECUTIONS: BulkKind
BULK_KIND_PAUSE_JOBS: BulkKind
BULK_KIND_RESUME_JOBS: BulkKind
BULK_KIND_CANCEL_JOBS: BulkKind
BULK_KIND_DELETE_JOBS: BulkKind
BULK_STATE_UNSPECIFIED: BulkState
BULK_STATE_RUNNING: BulkState
BULK_STATE_DONE: BulkState
BULK_STATE_CANCELLED: BulkState

class BulkAction(_message.Message):
    __slots__ = ("id", "kind", "jobs", "executions", "all", "note", "newest_id", "expected", "due_jobs", "keep_progress", "afresh", "keep_journal", "state", "changed", "refused", "refusals", "progress", "caller", "create_time", "end_time")
    ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    NEWEST_ID_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    DUE_JOBS_FIELD_NUMBER: _ClassVar[int]
    KEEP_PROGRESS_FIELD_NUMBER: _ClassVar[int]
    AFRESH_FIELD_NUMBER: _ClassVar[int]
    KEEP_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    id: int
    kind: BulkKind
    jobs: _job_pb2.JobFilter
    executions: _execution_pb2.ExecutionFilter
    all: bool
    note: str
    newest_id: int
    expected: int
    due_jobs: DueJobs
    keep_progress: bool
    afresh: bool
    keep_journal: bool
    state: BulkState
    changed: int
    refused: int
    refusals: _containers.RepeatedCompositeFieldContainer[BulkRefusal]
    progress: float
    caller: _audit_pb2.Caller
    create_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    def __init__(self, id: _Optional[int] = ..., kind: _Optional[_Union[BulkKind, str]] = ..., jobs: _Optional[_Union[_job_pb2.JobFilter, _Mapping]] = ..., executions: _Optional[_Union[_execution_pb2.ExecutionFilter, _Mapping]] = ..., all: bool = ..., note: _Optional[str] = ..., newest_id: _Optional[int] = ..., expected: _Optional[int] = ..., due_jobs: _Optional[_Union[DueJobs, _Mapping]] = ..., keep_progress: bool = ..., afresh: bool = ..., keep_journal: bool = ..., state: _Optional[_Union[BulkState, str]] = ..., changed: _Optional[int] = ..., refused: _Optional[int] = ..., refusals: _Optional[_Iterable[_Union[BulkRefusal, _Mapping]]] = ..., progress: _Optional[float] = ..., caller: _Optional[_Union[_audit_pb2.Caller, _Mapping]] = ..., create_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class DueJobs(_message.Message):
    __slots__ = ("first_job_id", "last_job_id", "due_time")
    FIRST_JOB_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_JOB_ID_FIELD_NUMBER: _ClassVar[int]
    DUE_TIME_FIELD_NUMBER: _ClassVar[int]
    first_job_id: int
    last_job_id: int
    due_time: _timestamp_pb2.Timestamp
    def __init__(self, first_job_id: _Optional[int] = ..., last_job_id: _Optional[int] = ..., due_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class BulkRefusal(_message.Message):
    __slots__ = ("id", "reason", "message")
    ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    id: int
    reason: str
    message: str
    def __init__(self, id: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class PreviewBulkActionRequest(_message.Message):
    __slots__ = ("action", "page_token", "read")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    action: BulkAction
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, action: _Optional[_Union[BulkAction, _Mapping]] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class PreviewBulkActionResponse(_message.Message):
    __slots__ = ("count", "next_page_token", "index", "newest_id", "example_ids", "due_jobs", "matches", "progress", "counted")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    NEWEST_ID_FIELD_NUMBER: _ClassVar[int]
    EXAMPLE_IDS_FIELD_NUMBER: _ClassVar[int]
    DUE_JOBS_FIELD_NUMBER: _ClassVar[int]
    MATCHES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    count: int
    next_page_token: str
    index: int
    newest_id: int
    example_ids: _containers.RepeatedScalarFieldContainer[int]
    due_jobs: DueJobs
    matches: _containers.RepeatedCompositeFieldContainer[BulkMatch]
    progress: _job_pb2.SearchProgress
    counted: str
    def __init__(self, count: _Optional[int] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., newest_id: _Optional[int] = ..., example_ids: _Optional[_Iterable[int]] = ..., due_jobs: _Optional[_Union[DueJobs, _Mapping]] = ..., matches: _Optional[_Iterable[_Union[BulkMatch, _Mapping]]] = ..., progress: _Optional[_Union[_job_pb2.SearchProgress, _Mapping]] = ..., counted: _Optional[str] = ...) -> None: ...

class BulkMatch(_message.Message):
    __slots__ = ("text", "count")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    text: str
    count: int
    def __init__(self, text: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class CreateBulkActionRequest(_message.Message):
    __slots__ = ("action", "request_id", "counted")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    action: BulkAction
    request_id: str
    counted: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, action: _Optional[_Union[BulkAction, _Mapping]] = ..., request_id: _Optional[str] = ..., counted: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateBulkActionResponse(_message.Message):
    __slots__ = ("action", "index")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    action: BulkAction
    index: int
    def __init__(self, action: _Optional[_Union[BulkAction, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class GetBulkActionRequest(_message.Message):
    __slots__ = ("id", "read")
    ID_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    id: int
    read: _job_pb2.ReadOptions
    def __init__(self, id: _Optional[int] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetBulkActionResponse(_message.Message):
    __slots__ = ("action", "index")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    action: BulkAction
    index: int
    def __init__(self, action: _Optional[_Union[BulkAction, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ListBulkActionsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "read")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListBulkActionsResponse(_message.Message):
    __slots__ = ("actions", "next_page_token", "index")
    ACTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    actions: _containers.RepeatedCompositeFieldContainer[BulkAction]
    next_page_token: str
    index: int
    def __init__(self, actions: _Optional[_Iterable[_Union[BulkAction, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class CancelBulkActionRequest(_message.Message):
    __slots__ = ("id", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ...) -> None: ...

class CancelBulkActionResponse(_message.Message):
    __slots__ = ("action", "index")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    action: BulkAction
    index: int
    def __init__(self, action: _Optional[_Union[BulkAction, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...
