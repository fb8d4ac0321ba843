from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class BatchParts(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[JobParts]
    def __init__(self, jobs: _Optional[_Iterable[_Union[JobParts, _Mapping]]] = ...) -> None: ...

class JobParts(_message.Message):
    __slots__ = ("name", "payload", "tenant", "labels", "concurrency_key", "key", "run_at", "cron", "interval", "dependencies", "delay")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    RUN_AT_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    name: str
    payload: bytes
    tenant: str
    labels: _containers.ScalarMap[str, str]
    concurrency_key: str
    key: str
    run_at: bytes
    cron: bytes
    interval: bytes
    dependencies: bytes
    delay: bytes
    def __init__(self, name: _Optional[str] = ..., payload: _Optional[bytes] = ..., tenant: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., concurrency_key: _Optional[str] = ..., key: _Optional[str] = ..., run_at: _Optional[bytes] = ..., cron: _Optional[bytes] = ..., interval: _Optional[bytes] = ..., dependencies: _Optional[bytes] = ..., delay: _Optional[bytes] = ...) -> None: ...

class ProfileParts(_message.Message):
    __slots__ = ("tenant", "concurrency_key")
    TENANT_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    tenant: str
    concurrency_key: str
    def __init__(self, tenant: _Optional[str] = ..., concurrency_key: _Optional[str] = ...) -> None: ...
