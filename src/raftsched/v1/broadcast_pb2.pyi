from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Broadcast(_message.Message):
    __slots__ = ("topic", "data")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    topic: str
    data: bytes
    def __init__(self, topic: _Optional[str] = ..., data: _Optional[bytes] = ...) -> None: ...

class PublishBroadcastsRequest(_message.Message):
    __slots__ = ("namespace", "messages", "request_id")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    messages: _containers.RepeatedCompositeFieldContainer[Broadcast]
    request_id: str
    def __init__(self, namespace: _Optional[str] = ..., messages: _Optional[_Iterable[_Union[Broadcast, _Mapping]]] = ..., request_id: _Optional[str] = ...) -> None: ...

class PublishBroadcastsResponse(_message.Message):
    __slots__ = ("lacks_quorum",)
    LACKS_QUORUM_FIELD_NUMBER: _ClassVar[int]
    lacks_quorum: bool
    def __init__(self, lacks_quorum: bool = ...) -> None: ...

class ReceiveBroadcastsRequest(_message.Message):
    __slots__ = ("namespace", "topics", "cursor", "wait")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    cursor: str
    wait: _duration_pb2.Duration
    def __init__(self, namespace: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., cursor: _Optional[str] = ..., wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class ReceiveBroadcastsResponse(_message.Message):
    __slots__ = ("messages", "cursor", "missed", "lacks_quorum")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MISSED_FIELD_NUMBER: _ClassVar[int]
    LACKS_QUORUM_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[Broadcast]
    cursor: str
    missed: bool
    lacks_quorum: bool
    def __init__(self, messages: _Optional[_Iterable[_Union[Broadcast, _Mapping]]] = ..., cursor: _Optional[str] = ..., missed: bool = ..., lacks_quorum: bool = ...) -> None: ...
