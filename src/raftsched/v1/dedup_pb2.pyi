from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import child_pb2 as _child_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeyAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    KEY_ACTION_UNSPECIFIED: _ClassVar[KeyAction]
    KEY_ACTION_PUT: _ClassVar[KeyAction]
    KEY_ACTION_DELETE: _ClassVar[KeyAction]
    KEY_ACTION_JOIN: _ClassVar[KeyAction]
    KEY_ACTION_LEAVE: _ClassVar[KeyAction]
    KEY_ACTION_EXPECT: _ClassVar[KeyAction]
    KEY_ACTION_GROW: _ClassVar[KeyAction]
    KEY_ACTION_CLEAR: _ClassVar[KeyAction]
KEY_ACTION_UNSPECIFIED: KeyAction
KEY_ACTION_PUT: KeyAction
KEY_ACTION_DELETE: KeyAction
KEY_ACTION_JOIN: KeyAction
KEY_ACTION_LEAVE: KeyAction
KEY_ACTION_EXPECT: KeyAction
KEY_ACTION_GROW: KeyAction
KEY_ACTION_CLEAR: KeyAction

class ClaimRequest(_message.Message):
    __slots__ = ("namespace", "key", "token", "keep", "execution_id", "keep_while_unfinished", "step", "records_start", "read_only", "starts_attempt")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    KEEP_WHILE_UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    RECORDS_START_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    STARTS_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    key: str
    token: int
    keep: _duration_pb2.Duration
    execution_id: int
    keep_while_unfinished: bool
    step: _child_pb2.StepCall
    records_start: bool
    read_only: bool
    starts_attempt: bool
    def __init__(self, namespace: _Optional[str] = ..., key: _Optional[str] = ..., token: _Optional[int] = ..., keep: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., execution_id: _Optional[int] = ..., keep_while_unfinished: bool = ..., step: _Optional[_Union[_child_pb2.StepCall, _Mapping]] = ..., records_start: bool = ..., read_only: bool = ..., starts_attempt: bool = ...) -> None: ...

class ClaimResponse(_message.Message):
    __slots__ = ("claimed", "completed", "result", "owner_token", "expire_time", "index", "step_key", "is_spared")
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    OWNER_TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STEP_KEY_FIELD_NUMBER: _ClassVar[int]
    IS_SPARED_FIELD_NUMBER: _ClassVar[int]
    claimed: bool
    completed: bool
    result: bytes
    owner_token: int
    expire_time: _timestamp_pb2.Timestamp
    index: int
    step_key: str
    is_spared: bool
    def __init__(self, claimed: bool = ..., completed: bool = ..., result: _Optional[bytes] = ..., owner_token: _Optional[int] = ..., expire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., index: _Optional[int] = ..., step_key: _Optional[str] = ..., is_spared: bool = ...) -> None: ...

class CompleteRequest(_message.Message):
    __slots__ = ("namespace", "key", "token", "result", "step", "put")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    key: str
    token: int
    result: bytes
    step: _child_pb2.StepCall
    put: KeyPut
    def __init__(self, namespace: _Optional[str] = ..., key: _Optional[str] = ..., token: _Optional[int] = ..., result: _Optional[bytes] = ..., step: _Optional[_Union[_child_pb2.StepCall, _Mapping]] = ..., put: _Optional[_Union[KeyPut, _Mapping]] = ...) -> None: ...

class KeyPut(_message.Message):
    __slots__ = ("keep", "request_id")
    KEEP_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    keep: _duration_pb2.Duration
    request_id: str
    def __init__(self, keep: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class CompleteResponse(_message.Message):
    __slots__ = ("index", "step_key_seed")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STEP_KEY_SEED_FIELD_NUMBER: _ClassVar[int]
    index: int
    step_key_seed: str
    def __init__(self, index: _Optional[int] = ..., step_key_seed: _Optional[str] = ...) -> None: ...

class BulkChangeKeysRequest(_message.Message):
    __slots__ = ("completions", "claims")
    COMPLETIONS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    completions: _containers.RepeatedCompositeFieldContainer[CompleteRequest]
    claims: _containers.RepeatedCompositeFieldContainer[ClaimRequest]
    def __init__(self, completions: _Optional[_Iterable[_Union[CompleteRequest, _Mapping]]] = ..., claims: _Optional[_Iterable[_Union[ClaimRequest, _Mapping]]] = ...) -> None: ...

class BulkChangeKeysResponse(_message.Message):
    __slots__ = ("outcomes",)
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[KeyOutcome]
    def __init__(self, outcomes: _Optional[_Iterable[_Union[KeyOutcome, _Mapping]]] = ...) -> None: ...

class KeyOutcome(_message.Message):
    __slots__ = ("completion", "claim", "error")
    COMPLETION_FIELD_NUMBER: _ClassVar[int]
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    completion: CompleteResponse
    claim: ClaimResponse
    error: _job_pb2.CreateError
    def __init__(self, completion: _Optional[_Union[CompleteResponse, _Mapping]] = ..., claim: _Optional[_Union[ClaimResponse, _Mapping]] = ..., error: _Optional[_Union[_job_pb2.CreateError, _Mapping]] = ...) -> None: ...

class WriteKeysRequest(_message.Message):
    __slots__ = ("namespace", "writes", "writer", "sequence")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    writes: _containers.RepeatedCompositeFieldContainer[KeyWrite]
    writer: int
    sequence: int
    def __init__(self, namespace: _Optional[str] = ..., writes: _Optional[_Iterable[_Union[KeyWrite, _Mapping]]] = ..., writer: _Optional[int] = ..., sequence: _Optional[int] = ...) -> None: ...

class KeyWrite(_message.Message):
    __slots__ = ("action", "key", "value", "keep", "keep_forever", "is_final", "set_name", "position", "size", "generation", "if_version")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIELD_NUMBER: _ClassVar[int]
    KEEP_FOREVER_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    SET_NAME_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    action: KeyAction
    key: str
    value: bytes
    keep: _duration_pb2.Duration
    keep_forever: bool
    is_final: bool
    set_name: str
    position: int
    size: int
    generation: int
    if_version: int
    def __init__(self, action: _Optional[_Union[KeyAction, str]] = ..., key: _Optional[str] = ..., value: _Optional[bytes] = ..., keep: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., keep_forever: bool = ..., is_final: bool = ..., set_name: _Optional[str] = ..., position: _Optional[int] = ..., size: _Optional[int] = ..., generation: _Optional[int] = ..., if_version: _Optional[int] = ...) -> None: ...

class WriteKeysResponse(_message.Message):
    __slots__ = ("sets", "index")
    SETS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    sets: _containers.RepeatedCompositeFieldContainer[SetStatus]
    index: int
    def __init__(self, sets: _Optional[_Iterable[_Union[SetStatus, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class SetStatus(_message.Message):
    __slots__ = ("generation", "member_count", "completed_by")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    MEMBER_COUNT_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_BY_FIELD_NUMBER: _ClassVar[int]
    generation: int
    member_count: int
    completed_by: str
    def __init__(self, generation: _Optional[int] = ..., member_count: _Optional[int] = ..., completed_by: _Optional[str] = ...) -> None: ...

class GetKeysRequest(_message.Message):
    __slots__ = ("namespace", "keys", "wait")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    keys: _containers.RepeatedCompositeFieldContainer[KeyVersion]
    wait: _duration_pb2.Duration
    def __init__(self, namespace: _Optional[str] = ..., keys: _Optional[_Iterable[_Union[KeyVersion, _Mapping]]] = ..., wait: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class KeyVersion(_message.Message):
    __slots__ = ("key", "version")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    key: str
    version: int
    def __init__(self, key: _Optional[str] = ..., version: _Optional[int] = ...) -> None: ...

class GetKeysResponse(_message.Message):
    __slots__ = ("values", "has_more", "index")
    VALUES_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    values: _containers.RepeatedCompositeFieldContainer[KeyValue]
    has_more: bool
    index: int
    def __init__(self, values: _Optional[_Iterable[_Union[KeyValue, _Mapping]]] = ..., has_more: bool = ..., index: _Optional[int] = ...) -> None: ...

class KeyValue(_message.Message):
    __slots__ = ("key", "value", "version", "is_final")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: bytes
    version: int
    is_final: bool
    def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., is_final: bool = ...) -> None: ...

class ListSetMembersRequest(_message.Message):
    __slots__ = ("namespace", "set_name", "generation", "page_size", "page_token", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    SET_NAME_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    set_name: str
    generation: int
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., set_name: _Optional[str] = ..., generation: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListSetMembersResponse(_message.Message):
    __slots__ = ("members", "next_page_token", "status", "index")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[SetMember]
    next_page_token: str
    status: SetStatus
    index: int
    def __init__(self, members: _Optional[_Iterable[_Union[SetMember, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., status: _Optional[_Union[SetStatus, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class SetMember(_message.Message):
    __slots__ = ("key", "value", "position")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: bytes
    position: int
    def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., position: _Optional[int] = ...) -> None: ...
