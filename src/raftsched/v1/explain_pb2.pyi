from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ExplainReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EXPLAIN_REASON_UNSPECIFIED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NO_QUORUM: _ClassVar[ExplainReason]
    EXPLAIN_REASON_DISKS_FULL: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CLOCK_AHEAD: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NODE_OVERLOADED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_QUEUE_PAUSED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NO_WORKER: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NO_HANDLER: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WORKERS_DRAINING: _ClassVar[ExplainReason]
    EXPLAIN_REASON_LIMIT_FULL: _ClassVar[ExplainReason]
    EXPLAIN_REASON_RATE_LIMITED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_HANDLER_PACED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CIRCUIT_OPEN: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CONCURRENCY_KEY_TAKEN: _ClassVar[ExplainReason]
    EXPLAIN_REASON_SUSPECTED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_HIGHER_PRIORITY_FIRST: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WORKERS_BUSY: _ClassVar[ExplainReason]
    EXPLAIN_REASON_IDLE: _ClassVar[ExplainReason]
    EXPLAIN_REASON_RUNNING: _ClassVar[ExplainReason]
    EXPLAIN_REASON_BACKOFF: _ClassVar[ExplainReason]
    EXPLAIN_REASON_SNOOZED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_SUCCEEDED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_FAILED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CANCELLED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WAITS_FOR_CHILDREN: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WAITS_FOR_SIGNAL: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WAITS_FOR_KEY: _ClassVar[ExplainReason]
    EXPLAIN_REASON_MERGED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_JOURNAL_WARNING: _ClassVar[ExplainReason]
    EXPLAIN_REASON_SIGNAL_TOO_LATE: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WORKER_EJECTED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_WORKER_ABSENT: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NOT_DUE: _ClassVar[ExplainReason]
    EXPLAIN_REASON_JITTER: _ClassVar[ExplainReason]
    EXPLAIN_REASON_FIRE_BACKLOG: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CATCHING_UP: _ClassVar[ExplainReason]
    EXPLAIN_REASON_AWAITING_TICKS: _ClassVar[ExplainReason]
    EXPLAIN_REASON_JOB_PAUSED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_COMPLETED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_UPSTREAM_UNFINISHED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_UPSTREAM_FAILED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NOT_NEEDED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_OVERLAP: _ClassVar[ExplainReason]
    EXPLAIN_REASON_MISSED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_START_DEADLINE: _ClassVar[ExplainReason]
    EXPLAIN_REASON_SCHEDULE_CHANGED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NOT_SCHEDULED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CALENDAR_MOVED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CALENDAR_EXCLUDED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_EXCLUDED: _ClassVar[ExplainReason]
    EXPLAIN_REASON_CLOCK_CHANGE: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NOT_CREATED_YET: _ClassVar[ExplainReason]
    EXPLAIN_REASON_NO_RECORD: _ClassVar[ExplainReason]
EXPLAIN_REASON_UNSPECIFIED: ExplainReason
EXPLAIN_REASON_NO_QUORUM: ExplainReason
EXPLAIN_REASON_DISKS_FULL: ExplainReason
EXPLAIN_REASON_CLOCK_AHEAD: ExplainReason
EXPLAIN_REASON_NODE_OVERLOADED: ExplainReason
EXPLAIN_REASON_QUEUE_PAUSED: ExplainReason
EXPLAIN_REASON_NO_WORKER: ExplainReason
EXPLAIN_REASON_NO_HANDLER: ExplainReason
EXPLAIN_REASON_WORKERS_DRAINING: ExplainReason
EXPLAIN_REASON_LIMIT_FULL: ExplainReason
EXPLAIN_REASON_RATE_LIMITED: ExplainReason
EXPLAIN_REASON_HANDLER_PACED: ExplainReason
EXPLAIN_REASON_CIRCUIT_OPEN: ExplainReason
EXPLAIN_REASON_CONCURRENCY_KEY_TAKEN: ExplainReason
EXPLAIN_REASON_SUSPECTED: ExplainReason
EXPLAIN_REASON_HIGHER_PRIORITY_FIRST: ExplainReason
EXPLAIN_REASON_WORKERS_BUSY: ExplainReason
EXPLAIN_REASON_IDLE: ExplainReason
EXPLAIN_REASON_RUNNING: ExplainReason
EXPLAIN_REASON_BACKOFF: ExplainReason
EXPLAIN_REASON_SNOOZED: ExplainReason
EXPLAIN_REASON_SUCCEEDED: ExplainReason
EXPLAIN_REASON_FAILED: ExplainReason
EXPLAIN_REASON_CANCELLED: ExplainReason
EXPLAIN_REASON_WAITS_FOR_CHILDREN: ExplainReason
EXPLAIN_REASON_WAITS_FOR_SIGNAL: ExplainReason
EXPLAIN_REASON_WAITS_FOR_KEY: ExplainReason
EXPLAIN_REASON_MERGED: ExplainReason
EXPLAIN_REASON_JOURNAL_WARNING: ExplainReason
EXPLAIN_REASON_SIGNAL_TOO_LATE: ExplainReason
EXPLAIN_REASON_WORKER_EJECTED: ExplainReason
EXPLAIN_REASON_WORKER_ABSENT: ExplainReason
EXPLAIN_REASON_NOT_DUE: ExplainReason
EXPLAIN_REASON_JITTER: ExplainReason
EXPLAIN_REASON_FIRE_BACKLOG: ExplainReason
EXPLAIN_REASON_CATCHING_UP: ExplainReason
EXPLAIN_REASON_AWAITING_TICKS: ExplainReason
EXPLAIN_REASON_JOB_PAUSED: ExplainReason
EXPLAIN_REASON_COMPLETED: ExplainReason
EXPLAIN_REASON_UPSTREAM_UNFINISHED: ExplainReason
EXPLAIN_REASON_UPSTREAM_FAILED: ExplainReason
EXPLAIN_REASON_NOT_NEEDED: ExplainReason
EXPLAIN_REASON_OVERLAP: ExplainReason
EXPLAIN_REASON_MISSED: ExplainReason
EXPLAIN_REASON_START_DEADLINE: ExplainReason
EXPLAIN_REASON_SCHEDULE_CHANGED: ExplainReason
EXPLAIN_REASON_NOT_SCHEDULED: ExplainReason
EXPLAIN_REASON_CALENDAR_MOVED: ExplainReason
EXPLAIN_REASON_CALENDAR_EXCLUDED: ExplainReason
EXPLAIN_REASON_EXCLUDED: ExplainReason
EXPLAIN_REASON_CLOCK_CHANGE: ExplainReason
EXPLAIN_REASON_NOT_CREATED_YET: ExplainReason
EXPLAIN_REASON_NO_RECORD: ExplainReason

class ExplainRequest(_message.Message):
    __slots__ = ("job_id", "job_name", "execution_id", "queue", "time", "day", "time_zone", "read")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    DAY_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    job_name: _job_pb2.JobName
    execution_id: int
    queue: str
    time: _timestamp_pb2.Timestamp
    day: str
    time_zone: str
    read: _job_pb2.ReadOptions
    def __init__(self, job_id: _Optional[int] = ..., job_name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., execution_id: _Optional[int] = ..., queue: _Optional[str] = ..., time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., day: _Optional[str] = ..., time_zone: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("explanation", "also", "index")
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    ALSO_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    explanation: Explanation
    also: _containers.RepeatedCompositeFieldContainer[Explanation]
    index: int
    def __init__(self, explanation: _Optional[_Union[Explanation, _Mapping]] = ..., also: _Optional[_Iterable[_Union[Explanation, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class Explanation(_message.Message):
    __slots__ = ("reason", "summary", "remedy", "command", "job_id", "execution_id", "queue", "until", "blocking_job_ids", "blocking_execution_ids", "error", "error_class")
    REASON_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    reason: ExplainReason
    summary: str
    remedy: str
    command: str
    job_id: int
    execution_id: int
    queue: str
    until: _timestamp_pb2.Timestamp
    blocking_job_ids: _containers.RepeatedScalarFieldContainer[int]
    blocking_execution_ids: _containers.RepeatedScalarFieldContainer[int]
    error: str
    error_class: str
    def __init__(self, reason: _Optional[_Union[ExplainReason, str]] = ..., summary: _Optional[str] = ..., remedy: _Optional[str] = ..., command: _Optional[str] = ..., job_id: _Optional[int] = ..., execution_id: _Optional[int] = ..., queue: _Optional[str] = ..., until: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., blocking_job_ids: _Optional[_Iterable[int]] = ..., blocking_execution_ids: _Optional[_Iterable[int]] = ..., error: _Optional[str] = ..., error_class: _Optional[str] = ...) -> None: ...
