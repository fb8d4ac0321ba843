from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DeclareTasks(_message.Message):
    __slots__ = ("namespace", "session", "version")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    session: int
    version: TaskVersion
    def __init__(self, namespace: _Optional[str] = ..., session: _Optional[int] = ..., version: _Optional[_Union[TaskVersion, _Mapping]] = ...) -> None: ...

class TaskVersion(_message.Message):
    __slots__ = ("application", "application_is_derived", "tasks", "packages", "schedules")
    APPLICATION_FIELD_NUMBER: _ClassVar[int]
    APPLICATION_IS_DERIVED_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    PACKAGES_FIELD_NUMBER: _ClassVar[int]
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    application: str
    application_is_derived: bool
    tasks: _containers.RepeatedScalarFieldContainer[str]
    packages: _containers.RepeatedScalarFieldContainer[str]
    schedules: _containers.RepeatedCompositeFieldContainer[TaskSchedule]
    def __init__(self, application: _Optional[str] = ..., application_is_derived: bool = ..., tasks: _Optional[_Iterable[str]] = ..., packages: _Optional[_Iterable[str]] = ..., schedules: _Optional[_Iterable[_Union[TaskSchedule, _Mapping]]] = ...) -> None: ...

class TaskSchedule(_message.Message):
    __slots__ = ("name", "definition", "is_finite")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    IS_FINITE_FIELD_NUMBER: _ClassVar[int]
    name: str
    definition: bytes
    is_finite: bool
    def __init__(self, name: _Optional[str] = ..., definition: _Optional[bytes] = ..., is_finite: bool = ...) -> None: ...

class TaskVersions(_message.Message):
    __slots__ = ("uses", "revision")
    USES_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    uses: _containers.RepeatedCompositeFieldContainer[TaskVersionUse]
    revision: int
    def __init__(self, uses: _Optional[_Iterable[_Union[TaskVersionUse, _Mapping]]] = ..., revision: _Optional[int] = ...) -> None: ...

class TaskVersionUse(_message.Message):
    __slots__ = ("digest", "sessions", "since_ms")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    digest: bytes
    sessions: int
    since_ms: int
    def __init__(self, digest: _Optional[bytes] = ..., sessions: _Optional[int] = ..., since_ms: _Optional[int] = ...) -> None: ...

class ReportSchedules(_message.Message):
    __slots__ = ("session", "session_namespace", "report")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SESSION_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    session: int
    session_namespace: str
    report: ScheduleReport
    def __init__(self, session: _Optional[int] = ..., session_namespace: _Optional[str] = ..., report: _Optional[_Union[ScheduleReport, _Mapping]] = ...) -> None: ...

class ScheduleReport(_message.Message):
    __slots__ = ("namespace", "schedules", "has_more", "reason", "error")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    schedules: _containers.RepeatedCompositeFieldContainer[TaskSchedule]
    has_more: bool
    reason: str
    error: str
    def __init__(self, namespace: _Optional[str] = ..., schedules: _Optional[_Iterable[_Union[TaskSchedule, _Mapping]]] = ..., has_more: bool = ..., reason: _Optional[str] = ..., error: _Optional[str] = ...) -> None: ...
