from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import audit_pb2 as _audit_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Role(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ROLE_UNSPECIFIED: _ClassVar[Role]
    ROLE_VIEWER: _ClassVar[Role]
    ROLE_OPERATOR: _ClassVar[Role]
    ROLE_EDITOR: _ClassVar[Role]
    ROLE_ADMIN: _ClassVar[Role]
    ROLE_WORKER: _ClassVar[Role]
    ROLE_APPLICATION: _ClassVar[Role]
    ROLE_HOST: _ClassVar[Role]

class AccessMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ACCESS_MODE_UNSPECIFIED: _ClassVar[AccessMode]
    ACCESS_MODE_OPEN: _ClassVar[AccessMode]
    ACCESS_MODE_OBSERVE: _ClassVar[AccessMode]
    ACCESS_MODE_ENFORCE: _ClassVar[AccessMode]

class GrantKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    GRANT_KIND_UNSPECIFIED: _ClassVar[GrantKind]
    GRANT_KIND_TOKEN: _ClassVar[GrantKind]
    GRANT_KIND_CERTIFICATE: _ClassVar[GrantKind]
    GRANT_KIND_PERSON: _ClassVar[GrantKind]
ROLE_UNSPECIFIED: Role
ROLE_VIEWER: Role
ROLE_OPERATOR: Role
ROLE_EDITOR: Role
ROLE_ADMIN: Role
ROLE_WORKER: Role
ROLE_APPLICATION: Role
ROLE_HOST: Role
ACCESS_MODE_UNSPECIFIED: AccessMode
ACCESS_MODE_OPEN: AccessMode
ACCESS_MODE_OBSERVE: AccessMode
ACCESS_MODE_ENFORCE: AccessMode
GRANT_KIND_UNSPECIFIED: GrantKind
GRANT_KIND_TOKEN: GrantKind
GRANT_KIND_CERTIFICATE: GrantKind
GRANT_KIND_PERSON: GrantKind

class Grant(_message.Message):
    __slots__ = ("name", "kind", "role", "namespace", "queues", "expire_time", "note", "calls_per_s", "streams", "create_time", "expired", "overlap_end_time")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    CALLS_PER_S_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_END_TIME_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: GrantKind
    role: Role
    namespace: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    expire_time: _timestamp_pb2.Timestamp
    note: str
    calls_per_s: int
    streams: int
    create_time: _timestamp_pb2.Timestamp
    expired: bool
    overlap_end_time: _timestamp_pb2.Timestamp
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[GrantKind, str]] = ..., role: _Optional[_Union[Role, str]] = ..., namespace: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., expire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., note: _Optional[str] = ..., calls_per_s: _Optional[int] = ..., streams: _Optional[int] = ..., create_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., expired: bool = ..., overlap_end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class CreateGrantRequest(_message.Message):
    __slots__ = ("grant", "expires_in", "token_sha256", "request_id", "replace", "overlap", "reinstate", "never_expires")
    GRANT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_FIELD_NUMBER: _ClassVar[int]
    TOKEN_SHA256_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    REINSTATE_FIELD_NUMBER: _ClassVar[int]
    NEVER_EXPIRES_FIELD_NUMBER: _ClassVar[int]
    grant: Grant
    expires_in: _duration_pb2.Duration
    token_sha256: str
    request_id: str
    replace: bool
    overlap: _duration_pb2.Duration
    reinstate: bool
    never_expires: bool
    def __init__(self, grant: _Optional[_Union[Grant, _Mapping]] = ..., expires_in: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., token_sha256: _Optional[str] = ..., request_id: _Optional[str] = ..., replace: bool = ..., overlap: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., reinstate: bool = ..., never_expires: bool = ...) -> None: ...

class CreateGrantResponse(_message.Message):
    __slots__ = ("grant", "token", "index")
    GRANT_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    grant: Grant
    token: str
    index: int
    def __init__(self, grant: _Optional[_Union[Grant, _Mapping]] = ..., token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class ListGrantsRequest(_message.Message):
    __slots__ = ("namespace", "page_size", "page_token", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListGrantsResponse(_message.Message):
    __slots__ = ("grants", "next_page_token", "index")
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    next_page_token: str
    index: int
    def __init__(self, grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class RevokeGrantRequest(_message.Message):
    __slots__ = ("name", "namespace", "request_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    namespace: str
    request_id: str
    def __init__(self, name: _Optional[str] = ..., namespace: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class RevokeGrantResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ("read",)
    READ_FIELD_NUMBER: _ClassVar[int]
    read: _job_pb2.ReadOptions
    def __init__(self, read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("caller", "grant", "mode", "calls", "index", "level")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    CALLS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    caller: _audit_pb2.Caller
    grant: Grant
    mode: AccessMode
    calls: _containers.RepeatedScalarFieldContainer[str]
    index: int
    level: int
    def __init__(self, caller: _Optional[_Union[_audit_pb2.Caller, _Mapping]] = ..., grant: _Optional[_Union[Grant, _Mapping]] = ..., mode: _Optional[_Union[AccessMode, str]] = ..., calls: _Optional[_Iterable[str]] = ..., index: _Optional[int] = ..., level: _Optional[int] = ...) -> None: ...

class SetAccessModeRequest(_message.Message):
    __slots__ = ("mode", "request_id")
    MODE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    mode: AccessMode
    request_id: str
    def __init__(self, mode: _Optional[_Union[AccessMode, str]] = ..., request_id: _Optional[str] = ...) -> None: ...

class SetAccessModeResponse(_message.Message):
    __slots__ = ("mode", "index")
    MODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    mode: AccessMode
    index: int
    def __init__(self, mode: _Optional[_Union[AccessMode, str]] = ..., index: _Optional[int] = ...) -> None: ...

class ListRefusalsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Refusal(_message.Message):
    __slots__ = ("caller", "call", "message", "count", "last_time")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LAST_TIME_FIELD_NUMBER: _ClassVar[int]
    caller: _audit_pb2.Caller
    call: str
    message: str
    count: int
    last_time: _timestamp_pb2.Timestamp
    def __init__(self, caller: _Optional[_Union[_audit_pb2.Caller, _Mapping]] = ..., call: _Optional[str] = ..., message: _Optional[str] = ..., count: _Optional[int] = ..., last_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListRefusalsResponse(_message.Message):
    __slots__ = ("node", "refusals")
    NODE_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    node: int
    refusals: _containers.RepeatedCompositeFieldContainer[Refusal]
    def __init__(self, node: _Optional[int] = ..., refusals: _Optional[_Iterable[_Union[Refusal, _Mapping]]] = ...) -> None: ...
