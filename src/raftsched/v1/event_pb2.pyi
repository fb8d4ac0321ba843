from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import alert_pb2 as _alert_pb2
from raftsched.v1 import execution_pb2 as _execution_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class EventType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EVENT_TYPE_UNSPECIFIED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_PENDING: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_LEASED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_RUNNING: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_SUCCEEDED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_FAILED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_DEAD_LETTER: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_CANCELLED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_SNOOZED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_REPLAYED: _ClassVar[EventType]
    EVENT_TYPE_EXECUTION_DISCARDED: _ClassVar[EventType]
    EVENT_TYPE_JOB_CREATED: _ClassVar[EventType]
    EVENT_TYPE_JOB_UPDATED: _ClassVar[EventType]
    EVENT_TYPE_JOB_PAUSED: _ClassVar[EventType]
    EVENT_TYPE_JOB_RESUMED: _ClassVar[EventType]
    EVENT_TYPE_JOB_CANCELLED: _ClassVar[EventType]
    EVENT_TYPE_JOB_COMPLETED: _ClassVar[EventType]
    EVENT_TYPE_JOB_DELETED: _ClassVar[EventType]
    EVENT_TYPE_JOB_SKIPPED: _ClassVar[EventType]
    EVENT_TYPE_JOB_UPSTREAM_FAILED: _ClassVar[EventType]
    EVENT_TYPE_JOB_BLOCKED: _ClassVar[EventType]
    EVENT_TYPE_JOB_NOT_NEEDED: _ClassVar[EventType]
    EVENT_TYPE_ALERT_RAISED: _ClassVar[EventType]
    EVENT_TYPE_ALERT_RESOLVED: _ClassVar[EventType]
EVENT_TYPE_UNSPECIFIED: EventType
EVENT_TYPE_EXECUTION_PENDING: EventType
EVENT_TYPE_EXECUTION_LEASED: EventType
EVENT_TYPE_EXECUTION_RUNNING: EventType
EVENT_TYPE_EXECUTION_SUCCEEDED: EventType
EVENT_TYPE_EXECUTION_FAILED: EventType
EVENT_TYPE_EXECUTION_DEAD_LETTER: EventType
EVENT_TYPE_EXECUTION_CANCELLED: EventType
EVENT_TYPE_EXECUTION_SNOOZED: EventType
EVENT_TYPE_EXECUTION_REPLAYED: EventType
EVENT_TYPE_EXECUTION_DISCARDED: EventType
EVENT_TYPE_JOB_CREATED: EventType
EVENT_TYPE_JOB_UPDATED: EventType
EVENT_TYPE_JOB_PAUSED: EventType
EVENT_TYPE_JOB_RESUMED: EventType
EVENT_TYPE_JOB_CANCELLED: EventType
EVENT_TYPE_JOB_COMPLETED: EventType
EVENT_TYPE_JOB_DELETED: EventType
EVENT_TYPE_JOB_SKIPPED: EventType
EVENT_TYPE_JOB_UPSTREAM_FAILED: EventType
EVENT_TYPE_JOB_BLOCKED: EventType
EVENT_TYPE_JOB_NOT_NEEDED: EventType
EVENT_TYPE_ALERT_RAISED: EventType
EVENT_TYPE_ALERT_RESOLVED: EventType

class Event(_message.Message):
    __slots__ = ("index", "time", "type", "namespace", "queue", "handler", "count", "ids", "skip_reason", "alert")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASON_FIELD_NUMBER: _ClassVar[int]
    ALERT_FIELD_NUMBER: _ClassVar[int]
    index: int
    time: _timestamp_pb2.Timestamp
    type: EventType
    namespace: str
    queue: str
    handler: str
    count: int
    ids: _containers.RepeatedCompositeFieldContainer[IdRange]
    skip_reason: _execution_pb2.SkipReason
    alert: _alert_pb2.Alert
    def __init__(self, index: _Optional[int] = ..., time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., type: _Optional[_Union[EventType, str]] = ..., namespace: _Optional[str] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., count: _Optional[int] = ..., ids: _Optional[_Iterable[_Union[IdRange, _Mapping]]] = ..., skip_reason: _Optional[_Union[_execution_pb2.SkipReason, str]] = ..., alert: _Optional[_Union[_alert_pb2.Alert, _Mapping]] = ...) -> None: ...

class IdRange(_message.Message):
    __slots__ = ("job_id", "execution_id", "count")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    execution_id: int
    count: int
    def __init__(self, job_id: _Optional[int] = ..., execution_id: _Optional[int] = ..., count: _Optional[int] = ...) -> None: ...

class EventFilter(_message.Message):
    __slots__ = ("types", "namespace", "queue", "handler", "job_ids", "job_names")
    TYPES_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    JOB_NAMES_FIELD_NUMBER: _ClassVar[int]
    types: _containers.RepeatedScalarFieldContainer[EventType]
    namespace: str
    queue: str
    handler: str
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    job_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, types: _Optional[_Iterable[_Union[EventType, str]]] = ..., namespace: _Optional[str] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., job_ids: _Optional[_Iterable[int]] = ..., job_names: _Optional[_Iterable[str]] = ...) -> None: ...

class WatchEventsRequest(_message.Message):
    __slots__ = ("filter", "after_index", "from_oldest", "counts_only")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    AFTER_INDEX_FIELD_NUMBER: _ClassVar[int]
    FROM_OLDEST_FIELD_NUMBER: _ClassVar[int]
    COUNTS_ONLY_FIELD_NUMBER: _ClassVar[int]
    filter: EventFilter
    after_index: int
    from_oldest: bool
    counts_only: bool
    def __init__(self, filter: _Optional[_Union[EventFilter, _Mapping]] = ..., after_index: _Optional[int] = ..., from_oldest: bool = ..., counts_only: bool = ...) -> None: ...

class WatchEventsResponse(_message.Message):
    __slots__ = ("events", "index")
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[Event]
    index: int
    def __init__(self, events: _Optional[_Iterable[_Union[Event, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...
