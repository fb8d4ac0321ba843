from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import cluster_pb2 as _cluster_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class QueueStatus(_message.Message):
    __slots__ = ("name", "ready", "running", "workers", "oldest_ready_age", "rates", "pause")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_READY_AGE_FIELD_NUMBER: _ClassVar[int]
    RATES_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    name: str
    ready: int
    running: int
    workers: int
    oldest_ready_age: _duration_pb2.Duration
    rates: QueueRates
    pause: QueuePause
    def __init__(self, name: _Optional[str] = ..., ready: _Optional[int] = ..., running: _Optional[int] = ..., workers: _Optional[int] = ..., oldest_ready_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., rates: _Optional[_Union[QueueRates, _Mapping]] = ..., pause: _Optional[_Union[QueuePause, _Mapping]] = ...) -> None: ...

class QueueRates(_message.Message):
    __slots__ = ("ready_per_s", "leased_per_s", "succeeded_per_s", "failed_per_s")
    READY_PER_S_FIELD_NUMBER: _ClassVar[int]
    LEASED_PER_S_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_PER_S_FIELD_NUMBER: _ClassVar[int]
    FAILED_PER_S_FIELD_NUMBER: _ClassVar[int]
    ready_per_s: float
    leased_per_s: float
    succeeded_per_s: float
    failed_per_s: float
    def __init__(self, ready_per_s: _Optional[float] = ..., leased_per_s: _Optional[float] = ..., succeeded_per_s: _Optional[float] = ..., failed_per_s: _Optional[float] = ...) -> None: ...

class QueuePause(_message.Message):
    __slots__ = ("pause_time", "paused_by", "note")
    PAUSE_TIME_FIELD_NUMBER: _ClassVar[int]
    PAUSED_BY_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    pause_time: _timestamp_pb2.Timestamp
    paused_by: str
    note: str
    def __init__(self, pause_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., paused_by: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "read", "prefix", "busy")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    BUSY_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    prefix: str
    busy: bool
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., prefix: _Optional[str] = ..., busy: bool = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("queues", "next_page_token", "index")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueStatus]
    next_page_token: str
    index: int
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueStatus, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class GetQueueRequest(_message.Message):
    __slots__ = ("name", "read")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    name: str
    read: _job_pb2.ReadOptions
    def __init__(self, name: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetQueueResponse(_message.Message):
    __slots__ = ("queue", "index")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    queue: QueueStatus
    index: int
    def __init__(self, queue: _Optional[_Union[QueueStatus, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class GetQueueHistoryRequest(_message.Message):
    __slots__ = ("name", "read")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    name: str
    read: _job_pb2.ReadOptions
    def __init__(self, name: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetQueueHistoryResponse(_message.Message):
    __slots__ = ("steps", "step_length", "index")
    STEPS_FIELD_NUMBER: _ClassVar[int]
    STEP_LENGTH_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    steps: _containers.RepeatedCompositeFieldContainer[QueueHistoryStep]
    step_length: _duration_pb2.Duration
    index: int
    def __init__(self, steps: _Optional[_Iterable[_Union[QueueHistoryStep, _Mapping]]] = ..., step_length: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class QueueHistoryStep(_message.Message):
    __slots__ = ("start_time", "succeeded", "failed", "mean_wait", "longest_wait", "mean_duration", "longest_duration")
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    MEAN_WAIT_FIELD_NUMBER: _ClassVar[int]
    LONGEST_WAIT_FIELD_NUMBER: _ClassVar[int]
    MEAN_DURATION_FIELD_NUMBER: _ClassVar[int]
    LONGEST_DURATION_FIELD_NUMBER: _ClassVar[int]
    start_time: _timestamp_pb2.Timestamp
    succeeded: int
    failed: int
    mean_wait: _duration_pb2.Duration
    longest_wait: _duration_pb2.Duration
    mean_duration: _duration_pb2.Duration
    longest_duration: _duration_pb2.Duration
    def __init__(self, start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., succeeded: _Optional[int] = ..., failed: _Optional[int] = ..., mean_wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., longest_wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., mean_duration: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., longest_duration: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class GetQueueOutlookRequest(_message.Message):
    __slots__ = ("name", "read")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    name: str
    read: _job_pb2.ReadOptions
    def __init__(self, name: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetQueueOutlookResponse(_message.Message):
    __slots__ = ("retrying", "scheduled", "retrying_is_partial", "scheduled_is_partial", "index")
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    RETRYING_IS_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_IS_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    retrying: int
    scheduled: int
    retrying_is_partial: bool
    scheduled_is_partial: bool
    index: int
    def __init__(self, retrying: _Optional[int] = ..., scheduled: _Optional[int] = ..., retrying_is_partial: bool = ..., scheduled_is_partial: bool = ..., index: _Optional[int] = ...) -> None: ...

class GetDemandRequest(_message.Message):
    __slots__ = ("queues", "read")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedScalarFieldContainer[str]
    read: _job_pb2.ReadOptions
    def __init__(self, queues: _Optional[_Iterable[str]] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetDemandResponse(_message.Message):
    __slots__ = ("demand", "running", "leasable", "index", "overload_cap", "recent")
    DEMAND_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    LEASABLE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    OVERLOAD_CAP_FIELD_NUMBER: _ClassVar[int]
    RECENT_FIELD_NUMBER: _ClassVar[int]
    demand: int
    running: int
    leasable: int
    index: int
    overload_cap: int
    recent: int
    def __init__(self, demand: _Optional[int] = ..., running: _Optional[int] = ..., leasable: _Optional[int] = ..., index: _Optional[int] = ..., overload_cap: _Optional[int] = ..., recent: _Optional[int] = ...) -> None: ...

class PauseQueueRequest(_message.Message):
    __slots__ = ("name", "note", "request_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    note: str
    request_id: str
    def __init__(self, name: _Optional[str] = ..., note: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class PauseQueueResponse(_message.Message):
    __slots__ = ("queue", "index")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    queue: QueueStatus
    index: int
    def __init__(self, queue: _Optional[_Union[QueueStatus, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ResumeQueueRequest(_message.Message):
    __slots__ = ("name", "request_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    request_id: str
    def __init__(self, name: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class ResumeQueueResponse(_message.Message):
    __slots__ = ("queue", "index")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    queue: QueueStatus
    index: int
    def __init__(self, queue: _Optional[_Union[QueueStatus, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ListWorkersRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "read", "queue")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    queue: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., queue: _Optional[str] = ...) -> None: ...

class ListWorkersResponse(_message.Message):
    __slots__ = ("workers", "next_page_token", "index", "total")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[_cluster_pb2.Worker]
    next_page_token: str
    index: int
    total: int
    def __init__(self, workers: _Optional[_Iterable[_Union[_cluster_pb2.Worker, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...
