from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import child_pb2 as _child_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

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
    __slots__ = ("claimed", "completed", "result", "owner_token", "expire_time", "index")
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    OWNER_TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    claimed: bool
    completed: bool
    result: bytes
    owner_token: int
    expire_time: _timestamp_pb2.Timestamp
    index: int
    def __init__(self, claimed: bool = ..., completed: bool = ..., result: _Optional[bytes] = ..., owner_token: _Optional[int] = ..., expire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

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
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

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
