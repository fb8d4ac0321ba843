from raftsched.v1 import access_pb2 as _access_pb2
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PutGrant(_message.Message):
    __slots__ = ("grant", "token_sha256")
    GRANT_FIELD_NUMBER: _ClassVar[int]
    TOKEN_SHA256_FIELD_NUMBER: _ClassVar[int]
    grant: _access_pb2.Grant
    token_sha256: bytes
    def __init__(self, grant: _Optional[_Union[_access_pb2.Grant, _Mapping]] = ..., token_sha256: _Optional[bytes] = ...) -> None: ...

class RevokeGrant(_message.Message):
    __slots__ = ("name", "namespace")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    name: str
    namespace: str
    def __init__(self, name: _Optional[str] = ..., namespace: _Optional[str] = ...) -> None: ...

class SetAccessMode(_message.Message):
    __slots__ = ("mode",)
    MODE_FIELD_NUMBER: _ClassVar[int]
    mode: _access_pb2.AccessMode
    def __init__(self, mode: _Optional[_Union[_access_pb2.AccessMode, str]] = ...) -> None: ...
