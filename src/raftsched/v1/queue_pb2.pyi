from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import cluster_pb2 as _cluster_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class HandlerOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HANDLER_ORDER_UNSPECIFIED: _ClassVar[HandlerOrder]
    HANDLER_ORDER_SLOWDOWN: _ClassVar[HandlerOrder]
    HANDLER_ORDER_SLOT_TIME: _ClassVar[HandlerOrder]
    HANDLER_ORDER_RATE: _ClassVar[HandlerOrder]
    HANDLER_ORDER_FAILURES: _ClassVar[HandlerOrder]
    HANDLER_ORDER_WAIT: _ClassVar[HandlerOrder]
    HANDLER_ORDER_MEDIAN: _ClassVar[HandlerOrder]
    HANDLER_ORDER_P95: _ClassVar[HandlerOrder]
    HANDLER_ORDER_NAME: _ClassVar[HandlerOrder]
HANDLER_ORDER_UNSPECIFIED: HandlerOrder
HANDLER_ORDER_SLOWDOWN: HandlerOrder
HANDLER_ORDER_SLOT_TIME: HandlerOrder
HANDLER_ORDER_RATE: HandlerOrder
HANDLER_ORDER_FAILURES: HandlerOrder
HANDLER_ORDER_WAIT: HandlerOrder
HANDLER_ORDER_MEDIAN: HandlerOrder
HANDLER_ORDER_P95: HandlerOrder
HANDLER_ORDER_NAME: HandlerOrder

class QueueStatus(_message.Message):
    __slots__ = ("name", "ready", "running", "workers", "oldest_ready_age", "rates", "pause", "waiting_namespaces")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_READY_AGE_FIELD_NUMBER: _ClassVar[int]
    RATES_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    WAITING_NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    name: str
    ready: int
    running: int
    workers: int
    oldest_ready_age: _duration_pb2.Duration
    rates: QueueRates
    pause: QueuePause
    waiting_namespaces: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., ready: _Optional[int] = ..., running: _Optional[int] = ..., workers: _Optional[int] = ..., oldest_ready_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., rates: _Optional[_Union[QueueRates, _Mapping]] = ..., pause: _Optional[_Union[QueuePause, _Mapping]] = ..., waiting_namespaces: _Optional[_Iterable[str]] = ...) -> None: ...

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

class ListHostsRequest(_message.Message):
    __slots__ = ("namespace", "names", "handler", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    names: _containers.RepeatedScalarFieldContainer[str]
    handler: str
    read: _job_pb2.ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ..., handler: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListHostsResponse(_message.Message):
    __slots__ = ("hosts", "index")
    HOSTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    hosts: _containers.RepeatedCompositeFieldContainer[Host]
    index: int
    def __init__(self, hosts: _Optional[_Iterable[_Union[Host, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class Host(_message.Message):
    __slots__ = ("name", "problem", "has_worker", "paused", "absent")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    HAS_WORKER_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    problem: str
    has_worker: bool
    paused: bool
    absent: bool
    def __init__(self, name: _Optional[str] = ..., problem: _Optional[str] = ..., has_worker: bool = ..., paused: bool = ..., absent: bool = ...) -> None: ...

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

class ListHandlerStatsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "read", "namespace", "handler", "text", "order", "period")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    namespace: str
    handler: str
    text: str
    order: HandlerOrder
    period: _duration_pb2.Duration
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ..., namespace: _Optional[str] = ..., handler: _Optional[str] = ..., text: _Optional[str] = ..., order: _Optional[_Union[HandlerOrder, str]] = ..., period: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class ListHandlerStatsResponse(_message.Message):
    __slots__ = ("handlers", "next_page_token", "index", "periods", "total", "slower")
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PERIODS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SLOWER_FIELD_NUMBER: _ClassVar[int]
    handlers: _containers.RepeatedCompositeFieldContainer[HandlerStats]
    next_page_token: str
    index: int
    periods: HandlerPeriods
    total: int
    slower: int
    def __init__(self, handlers: _Optional[_Iterable[_Union[HandlerStats, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., periods: _Optional[_Union[HandlerPeriods, _Mapping]] = ..., total: _Optional[int] = ..., slower: _Optional[int] = ...) -> None: ...

class HandlerPeriods(_message.Message):
    __slots__ = ("period", "before_time", "start_time", "end_time", "step_times")
    PERIOD_FIELD_NUMBER: _ClassVar[int]
    BEFORE_TIME_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    STEP_TIMES_FIELD_NUMBER: _ClassVar[int]
    period: _duration_pb2.Duration
    before_time: _timestamp_pb2.Timestamp
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    step_times: _containers.RepeatedCompositeFieldContainer[_timestamp_pb2.Timestamp]
    def __init__(self, period: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., before_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., step_times: _Optional[_Iterable[_Union[_timestamp_pb2.Timestamp, _Mapping]]] = ...) -> None: ...

class HandlerStats(_message.Message):
    __slots__ = ("namespace", "handler", "current", "before", "slowdown", "steps")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    SLOWDOWN_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    current: HandlerFigures
    before: HandlerFigures
    slowdown: Slowdown
    steps: HandlerSteps
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., current: _Optional[_Union[HandlerFigures, _Mapping]] = ..., before: _Optional[_Union[HandlerFigures, _Mapping]] = ..., slowdown: _Optional[_Union[Slowdown, _Mapping]] = ..., steps: _Optional[_Union[HandlerSteps, _Mapping]] = ...) -> None: ...

class HandlerFigures(_message.Message):
    __slots__ = ("attempts", "attempts_per_s", "failed", "mean_wait", "median", "p95", "slot_time", "slot_share")
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_PER_S_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    MEAN_WAIT_FIELD_NUMBER: _ClassVar[int]
    MEDIAN_FIELD_NUMBER: _ClassVar[int]
    P95_FIELD_NUMBER: _ClassVar[int]
    SLOT_TIME_FIELD_NUMBER: _ClassVar[int]
    SLOT_SHARE_FIELD_NUMBER: _ClassVar[int]
    attempts: int
    attempts_per_s: float
    failed: int
    mean_wait: _duration_pb2.Duration
    median: _duration_pb2.Duration
    p95: _duration_pb2.Duration
    slot_time: _duration_pb2.Duration
    slot_share: float
    def __init__(self, attempts: _Optional[int] = ..., attempts_per_s: _Optional[float] = ..., failed: _Optional[int] = ..., mean_wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., median: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., p95: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., slot_time: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., slot_share: _Optional[float] = ...) -> None: ...

class Slowdown(_message.Message):
    __slots__ = ("factor", "start_time", "median", "runs", "earlier_median", "earlier_runs")
    FACTOR_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    MEDIAN_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    EARLIER_MEDIAN_FIELD_NUMBER: _ClassVar[int]
    EARLIER_RUNS_FIELD_NUMBER: _ClassVar[int]
    factor: float
    start_time: _timestamp_pb2.Timestamp
    median: _duration_pb2.Duration
    runs: int
    earlier_median: _duration_pb2.Duration
    earlier_runs: int
    def __init__(self, factor: _Optional[float] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., median: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., runs: _Optional[int] = ..., earlier_median: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., earlier_runs: _Optional[int] = ...) -> None: ...

class HandlerSteps(_message.Message):
    __slots__ = ("attempts", "failed", "wait_ms", "median_ms", "p95_ms")
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    MEDIAN_MS_FIELD_NUMBER: _ClassVar[int]
    P95_MS_FIELD_NUMBER: _ClassVar[int]
    attempts: _containers.RepeatedScalarFieldContainer[float]
    failed: _containers.RepeatedScalarFieldContainer[float]
    wait_ms: _containers.RepeatedScalarFieldContainer[float]
    median_ms: _containers.RepeatedScalarFieldContainer[float]
    p95_ms: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, attempts: _Optional[_Iterable[float]] = ..., failed: _Optional[_Iterable[float]] = ..., wait_ms: _Optional[_Iterable[float]] = ..., median_ms: _Optional[_Iterable[float]] = ..., p95_ms: _Optional[_Iterable[float]] = ...) -> None: ...
