from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from raftsched.v1 import queue_pb2 as _queue_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GetLoadRequest(_message.Message):
    __slots__ = ("minutes", "read")
    MINUTES_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    minutes: int
    read: _job_pb2.ReadOptions
    def __init__(self, minutes: _Optional[int] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetLoadResponse(_message.Message):
    __slots__ = ("count_time", "minutes", "overdue", "oldest_overdue_time", "estimated", "ready", "running", "rates", "index", "waiting_flows", "more_waiting_flows")
    COUNT_TIME_FIELD_NUMBER: _ClassVar[int]
    MINUTES_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_FIELD_NUMBER: _ClassVar[int]
    OLDEST_OVERDUE_TIME_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    RATES_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    WAITING_FLOWS_FIELD_NUMBER: _ClassVar[int]
    MORE_WAITING_FLOWS_FIELD_NUMBER: _ClassVar[int]
    count_time: _timestamp_pb2.Timestamp
    minutes: _containers.RepeatedCompositeFieldContainer[LoadMinute]
    overdue: int
    oldest_overdue_time: _timestamp_pb2.Timestamp
    estimated: bool
    ready: int
    running: int
    rates: _queue_pb2.QueueRates
    index: int
    waiting_flows: int
    more_waiting_flows: bool
    def __init__(self, count_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., minutes: _Optional[_Iterable[_Union[LoadMinute, _Mapping]]] = ..., overdue: _Optional[int] = ..., oldest_overdue_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., estimated: bool = ..., ready: _Optional[int] = ..., running: _Optional[int] = ..., rates: _Optional[_Union[_queue_pb2.QueueRates, _Mapping]] = ..., index: _Optional[int] = ..., waiting_flows: _Optional[int] = ..., more_waiting_flows: bool = ...) -> None: ...

class LoadMinute(_message.Message):
    __slots__ = ("start_time", "due")
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    start_time: _timestamp_pb2.Timestamp
    due: int
    def __init__(self, start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., due: _Optional[int] = ...) -> None: ...

class ListClockChangesRequest(_message.Message):
    __slots__ = ("days", "page_size", "page_token", "read")
    DAYS_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    days: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, days: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListClockChangesResponse(_message.Message):
    __slots__ = ("changes", "next_page_token", "index")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[ClockChange]
    next_page_token: str
    index: int
    def __init__(self, changes: _Optional[_Iterable[_Union[ClockChange, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class ClockChange(_message.Message):
    __slots__ = ("time_zone", "time", "shift", "note", "jobs", "affected")
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    SHIFT_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    AFFECTED_FIELD_NUMBER: _ClassVar[int]
    time_zone: str
    time: _timestamp_pb2.Timestamp
    shift: _duration_pb2.Duration
    note: str
    jobs: int
    affected: _containers.RepeatedCompositeFieldContainer[AffectedSchedule]
    def __init__(self, time_zone: _Optional[str] = ..., time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., shift: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., note: _Optional[str] = ..., jobs: _Optional[int] = ..., affected: _Optional[_Iterable[_Union[AffectedSchedule, _Mapping]]] = ...) -> None: ...

class AffectedSchedule(_message.Message):
    __slots__ = ("expression", "description", "jobs", "mark")
    EXPRESSION_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    expression: str
    description: str
    jobs: int
    mark: _job_pb2.ScheduleMark
    def __init__(self, expression: _Optional[str] = ..., description: _Optional[str] = ..., jobs: _Optional[int] = ..., mark: _Optional[_Union[_job_pb2.ScheduleMark, _Mapping]] = ...) -> None: ...

class CompareSchedulesRequest(_message.Message):
    __slots__ = ("job_id", "job_name", "old_job", "new_job", "after", "count")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    OLD_JOB_FIELD_NUMBER: _ClassVar[int]
    NEW_JOB_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    job_name: _job_pb2.JobName
    old_job: _job_pb2.Job
    new_job: _job_pb2.Job
    after: _timestamp_pb2.Timestamp
    count: int
    def __init__(self, job_id: _Optional[int] = ..., job_name: _Optional[_Union[_job_pb2.JobName, _Mapping]] = ..., old_job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ..., new_job: _Optional[_Union[_job_pb2.Job, _Mapping]] = ..., after: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., count: _Optional[int] = ...) -> None: ...

class CompareSchedulesResponse(_message.Message):
    __slots__ = ("ticks", "old_preview", "new_preview", "index")
    TICKS_FIELD_NUMBER: _ClassVar[int]
    OLD_PREVIEW_FIELD_NUMBER: _ClassVar[int]
    NEW_PREVIEW_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ticks: _containers.RepeatedCompositeFieldContainer[ComparedTick]
    old_preview: _job_pb2.PreviewScheduleResponse
    new_preview: _job_pb2.PreviewScheduleResponse
    index: int
    def __init__(self, ticks: _Optional[_Iterable[_Union[ComparedTick, _Mapping]]] = ..., old_preview: _Optional[_Union[_job_pb2.PreviewScheduleResponse, _Mapping]] = ..., new_preview: _Optional[_Union[_job_pb2.PreviewScheduleResponse, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ComparedTick(_message.Message):
    __slots__ = ("time", "in_old", "in_new")
    TIME_FIELD_NUMBER: _ClassVar[int]
    IN_OLD_FIELD_NUMBER: _ClassVar[int]
    IN_NEW_FIELD_NUMBER: _ClassVar[int]
    time: _timestamp_pb2.Timestamp
    in_old: bool
    in_new: bool
    def __init__(self, time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., in_old: bool = ..., in_new: bool = ...) -> None: ...
