from raftsched.v1 import access_pb2 as _access_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SignIn(_message.Message):
    __slots__ = ("has_admin_token", "accepts_certificates", "accepts_persons", "enforces")
    HAS_ADMIN_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_PERSONS_FIELD_NUMBER: _ClassVar[int]
    ENFORCES_FIELD_NUMBER: _ClassVar[int]
    has_admin_token: bool
    accepts_certificates: bool
    accepts_persons: bool
    enforces: bool
    def __init__(self, has_admin_token: bool = ..., accepts_certificates: bool = ..., accepts_persons: bool = ..., enforces: bool = ...) -> None: ...

class PutGrant(_message.Message):
    __slots__ = ("grant", "token_sha256", "replaced", "replace", "overlap_ms", "reinstate", "sign_in", "namespace_admin", "may_follow_revocation")
    GRANT_FIELD_NUMBER: _ClassVar[int]
    TOKEN_SHA256_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_MS_FIELD_NUMBER: _ClassVar[int]
    REINSTATE_FIELD_NUMBER: _ClassVar[int]
    SIGN_IN_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_ADMIN_FIELD_NUMBER: _ClassVar[int]
    MAY_FOLLOW_REVOCATION_FIELD_NUMBER: _ClassVar[int]
    grant: _access_pb2.Grant
    token_sha256: bytes
    replaced: _containers.RepeatedCompositeFieldContainer[PutGrant]
    replace: bool
    overlap_ms: int
    reinstate: bool
    sign_in: SignIn
    namespace_admin: _access_pb2.Grant
    may_follow_revocation: bool
    def __init__(self, grant: _Optional[_Union[_access_pb2.Grant, _Mapping]] = ..., token_sha256: _Optional[bytes] = ..., replaced: _Optional[_Iterable[_Union[PutGrant, _Mapping]]] = ..., replace: bool = ..., overlap_ms: _Optional[int] = ..., reinstate: bool = ..., sign_in: _Optional[_Union[SignIn, _Mapping]] = ..., namespace_admin: _Optional[_Union[_access_pb2.Grant, _Mapping]] = ..., may_follow_revocation: bool = ...) -> None: ...

class RevokeGrant(_message.Message):
    __slots__ = ("name", "namespace", "sign_in", "namespace_admin")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SIGN_IN_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_ADMIN_FIELD_NUMBER: _ClassVar[int]
    name: str
    namespace: str
    sign_in: SignIn
    namespace_admin: _access_pb2.Grant
    def __init__(self, name: _Optional[str] = ..., namespace: _Optional[str] = ..., sign_in: _Optional[_Union[SignIn, _Mapping]] = ..., namespace_admin: _Optional[_Union[_access_pb2.Grant, _Mapping]] = ...) -> None: ...

class SetAccessMode(_message.Message):
    __slots__ = ("mode", "sign_in")
    MODE_FIELD_NUMBER: _ClassVar[int]
    SIGN_IN_FIELD_NUMBER: _ClassVar[int]
    mode: _access_pb2.AccessMode
    sign_in: SignIn
    def __init__(self, mode: _Optional[_Union[_access_pb2.AccessMode, str]] = ..., sign_in: _Optional[_Union[SignIn, _Mapping]] = ...) -> None: ...
