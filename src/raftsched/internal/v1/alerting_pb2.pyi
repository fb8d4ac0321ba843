from raftsched.v1 import alert_pb2 as _alert_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PutAlertRule(_message.Message):
    __slots__ = ("rule",)
    RULE_FIELD_NUMBER: _ClassVar[int]
    rule: bytes
    def __init__(self, rule: _Optional[bytes] = ...) -> None: ...

class DeleteAlertRule(_message.Message):
    __slots__ = ("namespace", "name")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class PutAlertChannel(_message.Message):
    __slots__ = ("channel",)
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    channel: _alert_pb2.AlertChannel
    def __init__(self, channel: _Optional[_Union[_alert_pb2.AlertChannel, _Mapping]] = ...) -> None: ...

class DeleteAlertChannel(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class TestAlertChannel(_message.Message):
    __slots__ = ("name", "message_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    message_id: str
    def __init__(self, name: _Optional[str] = ..., message_id: _Optional[str] = ...) -> None: ...

class ReportAlerts(_message.Message):
    __slots__ = ("seen_index", "seen_term", "raised", "resolved")
    SEEN_INDEX_FIELD_NUMBER: _ClassVar[int]
    SEEN_TERM_FIELD_NUMBER: _ClassVar[int]
    RAISED_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    seen_index: int
    seen_term: int
    raised: _containers.RepeatedCompositeFieldContainer[_alert_pb2.Alert]
    resolved: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, seen_index: _Optional[int] = ..., seen_term: _Optional[int] = ..., raised: _Optional[_Iterable[_Union[_alert_pb2.Alert, _Mapping]]] = ..., resolved: _Optional[_Iterable[int]] = ...) -> None: ...

class RecordDelivery(_message.Message):
    __slots__ = ("channel", "number", "message_id", "attempt", "node", "error", "retry_after_ms", "channel_state", "channel_wait_ms", "channel_digest")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_STATE_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_DIGEST_FIELD_NUMBER: _ClassVar[int]
    channel: str
    number: int
    message_id: str
    attempt: int
    node: int
    error: str
    retry_after_ms: int
    channel_state: _alert_pb2.ChannelState
    channel_wait_ms: int
    channel_digest: bytes
    def __init__(self, channel: _Optional[str] = ..., number: _Optional[int] = ..., message_id: _Optional[str] = ..., attempt: _Optional[int] = ..., node: _Optional[int] = ..., error: _Optional[str] = ..., retry_after_ms: _Optional[int] = ..., channel_state: _Optional[_Union[_alert_pb2.ChannelState, str]] = ..., channel_wait_ms: _Optional[int] = ..., channel_digest: _Optional[bytes] = ...) -> None: ...
