from raftsched.v1 import child_pb2 as _child_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class StoredJournal(_message.Message):
    __slots__ = ("id", "execution", "length", "is_replayed", "payload_digest", "strict", "warning", "warning_token", "lease_key", "failing_step", "failed_tries", "earlier", "round", "round_token", "value_bytes", "unclaimed_token", "unclaimed_ms", "is_open_ended")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    IS_REPLAYED_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_DIGEST_FIELD_NUMBER: _ClassVar[int]
    STRICT_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    WARNING_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEASE_KEY_FIELD_NUMBER: _ClassVar[int]
    FAILING_STEP_FIELD_NUMBER: _ClassVar[int]
    FAILED_TRIES_FIELD_NUMBER: _ClassVar[int]
    EARLIER_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    ROUND_TOKEN_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNCLAIMED_TOKEN_FIELD_NUMBER: _ClassVar[int]
    UNCLAIMED_MS_FIELD_NUMBER: _ClassVar[int]
    IS_OPEN_ENDED_FIELD_NUMBER: _ClassVar[int]
    id: int
    execution: int
    length: int
    is_replayed: bool
    payload_digest: bytes
    strict: bool
    warning: str
    warning_token: int
    lease_key: bytes
    failing_step: str
    failed_tries: int
    earlier: _containers.RepeatedScalarFieldContainer[int]
    round: int
    round_token: int
    value_bytes: int
    unclaimed_token: int
    unclaimed_ms: int
    is_open_ended: bool
    def __init__(self, id: _Optional[int] = ..., execution: _Optional[int] = ..., length: _Optional[int] = ..., is_replayed: bool = ..., payload_digest: _Optional[bytes] = ..., strict: bool = ..., warning: _Optional[str] = ..., warning_token: _Optional[int] = ..., lease_key: _Optional[bytes] = ..., failing_step: _Optional[str] = ..., failed_tries: _Optional[int] = ..., earlier: _Optional[_Iterable[int]] = ..., round: _Optional[int] = ..., round_token: _Optional[int] = ..., value_bytes: _Optional[int] = ..., unclaimed_token: _Optional[int] = ..., unclaimed_ms: _Optional[int] = ..., is_open_ended: bool = ...) -> None: ...

class StoredJournalEntry(_message.Message):
    __slots__ = ("entry", "token", "handled_showings", "handled_failures", "waits", "has_own_key", "key_renewals")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    HANDLED_SHOWINGS_FIELD_NUMBER: _ClassVar[int]
    HANDLED_FAILURES_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    HAS_OWN_KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_RENEWALS_FIELD_NUMBER: _ClassVar[int]
    entry: _child_pb2.JournalEntry
    token: int
    handled_showings: int
    handled_failures: int
    waits: _containers.RepeatedScalarFieldContainer[int]
    has_own_key: bool
    key_renewals: int
    def __init__(self, entry: _Optional[_Union[_child_pb2.JournalEntry, _Mapping]] = ..., token: _Optional[int] = ..., handled_showings: _Optional[int] = ..., handled_failures: _Optional[int] = ..., waits: _Optional[_Iterable[int]] = ..., has_own_key: bool = ..., key_renewals: _Optional[int] = ...) -> None: ...

class JournalEntries(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[_child_pb2.JournalEntry]
    def __init__(self, entries: _Optional[_Iterable[_Union[_child_pb2.JournalEntry, _Mapping]]] = ...) -> None: ...
