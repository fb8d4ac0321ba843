from raftsched.v1 import worker_pb2 as _worker_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class RecoveryStage(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RECOVERY_STAGE_UNSPECIFIED: _ClassVar[RecoveryStage]
    RECOVERY_STAGE_ASKING: _ClassVar[RecoveryStage]
    RECOVERY_STAGE_FILLING: _ClassVar[RecoveryStage]
RECOVERY_STAGE_UNSPECIFIED: RecoveryStage
RECOVERY_STAGE_ASKING: RecoveryStage
RECOVERY_STAGE_FILLING: RecoveryStage

class PeerMessage(_message.Message):
    __slots__ = ("term", "report", "hello", "welcome", "refusal", "append", "append_reply", "vote_request", "vote_reply", "timeout_now", "forward", "read_request", "read_reply", "change_request", "change_reply", "snapshot_chunk", "snapshot_reply", "broadcast_batch", "broadcast_reply", "output_query", "output_reply")
    TERM_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    HELLO_FIELD_NUMBER: _ClassVar[int]
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    APPEND_FIELD_NUMBER: _ClassVar[int]
    APPEND_REPLY_FIELD_NUMBER: _ClassVar[int]
    VOTE_REQUEST_FIELD_NUMBER: _ClassVar[int]
    VOTE_REPLY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_NOW_FIELD_NUMBER: _ClassVar[int]
    FORWARD_FIELD_NUMBER: _ClassVar[int]
    READ_REQUEST_FIELD_NUMBER: _ClassVar[int]
    READ_REPLY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_REQUEST_FIELD_NUMBER: _ClassVar[int]
    CHANGE_REPLY_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_CHUNK_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_REPLY_FIELD_NUMBER: _ClassVar[int]
    BROADCAST_BATCH_FIELD_NUMBER: _ClassVar[int]
    BROADCAST_REPLY_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_QUERY_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_REPLY_FIELD_NUMBER: _ClassVar[int]
    term: int
    report: bytes
    hello: Hello
    welcome: Welcome
    refusal: Refusal
    append: AppendEntries
    append_reply: AppendReply
    vote_request: VoteRequest
    vote_reply: VoteReply
    timeout_now: TimeoutNow
    forward: Forward
    read_request: ReadRequest
    read_reply: ReadReply
    change_request: ChangeRequest
    change_reply: ChangeReply
    snapshot_chunk: SnapshotChunk
    snapshot_reply: SnapshotReply
    broadcast_batch: BroadcastBatch
    broadcast_reply: BroadcastReply
    output_query: OutputQuery
    output_reply: OutputReply
    def __init__(self, term: _Optional[int] = ..., report: _Optional[bytes] = ..., hello: _Optional[_Union[Hello, _Mapping]] = ..., welcome: _Optional[_Union[Welcome, _Mapping]] = ..., refusal: _Optional[_Union[Refusal, _Mapping]] = ..., append: _Optional[_Union[AppendEntries, _Mapping]] = ..., append_reply: _Optional[_Union[AppendReply, _Mapping]] = ..., vote_request: _Optional[_Union[VoteRequest, _Mapping]] = ..., vote_reply: _Optional[_Union[VoteReply, _Mapping]] = ..., timeout_now: _Optional[_Union[TimeoutNow, _Mapping]] = ..., forward: _Optional[_Union[Forward, _Mapping]] = ..., read_request: _Optional[_Union[ReadRequest, _Mapping]] = ..., read_reply: _Optional[_Union[ReadReply, _Mapping]] = ..., change_request: _Optional[_Union[ChangeRequest, _Mapping]] = ..., change_reply: _Optional[_Union[ChangeReply, _Mapping]] = ..., snapshot_chunk: _Optional[_Union[SnapshotChunk, _Mapping]] = ..., snapshot_reply: _Optional[_Union[SnapshotReply, _Mapping]] = ..., broadcast_batch: _Optional[_Union[BroadcastBatch, _Mapping]] = ..., broadcast_reply: _Optional[_Union[BroadcastReply, _Mapping]] = ..., output_query: _Optional[_Union[OutputQuery, _Mapping]] = ..., output_reply: _Optional[_Union[OutputReply, _Mapping]] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("node", "cluster", "to", "address", "membership_index", "version", "run", "release", "lowest_level", "highest_level", "pins_level")
    NODE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_INDEX_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    LOWEST_LEVEL_FIELD_NUMBER: _ClassVar[int]
    HIGHEST_LEVEL_FIELD_NUMBER: _ClassVar[int]
    PINS_LEVEL_FIELD_NUMBER: _ClassVar[int]
    node: int
    cluster: str
    to: int
    address: str
    membership_index: int
    version: str
    run: int
    release: str
    lowest_level: int
    highest_level: int
    pins_level: bool
    def __init__(self, node: _Optional[int] = ..., cluster: _Optional[str] = ..., to: _Optional[int] = ..., address: _Optional[str] = ..., membership_index: _Optional[int] = ..., version: _Optional[str] = ..., run: _Optional[int] = ..., release: _Optional[str] = ..., lowest_level: _Optional[int] = ..., highest_level: _Optional[int] = ..., pins_level: bool = ...) -> None: ...

class Welcome(_message.Message):
    __slots__ = ("node", "run")
    NODE_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    node: int
    run: int
    def __init__(self, node: _Optional[int] = ..., run: _Optional[int] = ...) -> None: ...

class Refusal(_message.Message):
    __slots__ = ("problem", "membership_index")
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_INDEX_FIELD_NUMBER: _ClassVar[int]
    problem: str
    membership_index: int
    def __init__(self, problem: _Optional[str] = ..., membership_index: _Optional[int] = ...) -> None: ...

class AppendEntries(_message.Message):
    __slots__ = ("prev_index", "prev_term", "commit_index", "entries", "round", "notice", "lacks_quorum")
    PREV_INDEX_FIELD_NUMBER: _ClassVar[int]
    PREV_TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    NOTICE_FIELD_NUMBER: _ClassVar[int]
    LACKS_QUORUM_FIELD_NUMBER: _ClassVar[int]
    prev_index: int
    prev_term: int
    commit_index: int
    entries: _containers.RepeatedCompositeFieldContainer[LogEntry]
    round: int
    notice: bool
    lacks_quorum: bool
    def __init__(self, prev_index: _Optional[int] = ..., prev_term: _Optional[int] = ..., commit_index: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[LogEntry, _Mapping]]] = ..., round: _Optional[int] = ..., notice: bool = ..., lacks_quorum: bool = ...) -> None: ...

class LogEntry(_message.Message):
    __slots__ = ("term", "command", "checksum")
    TERM_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    term: int
    command: bytes
    checksum: int
    def __init__(self, term: _Optional[int] = ..., command: _Optional[bytes] = ..., checksum: _Optional[int] = ...) -> None: ...

class AppendReply(_message.Message):
    __slots__ = ("success", "match_index", "hint_index", "last_index", "round", "needs_snapshot", "prev_index", "recovery")
    SUCCESS_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    HINT_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    NEEDS_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    PREV_INDEX_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_FIELD_NUMBER: _ClassVar[int]
    success: bool
    match_index: int
    hint_index: int
    last_index: int
    round: int
    needs_snapshot: bool
    prev_index: int
    recovery: RecoveryStage
    def __init__(self, success: bool = ..., match_index: _Optional[int] = ..., hint_index: _Optional[int] = ..., last_index: _Optional[int] = ..., round: _Optional[int] = ..., needs_snapshot: bool = ..., prev_index: _Optional[int] = ..., recovery: _Optional[_Union[RecoveryStage, str]] = ...) -> None: ...

class VoteRequest(_message.Message):
    __slots__ = ("pre_vote", "for_term", "last_index", "last_term", "transfer", "question")
    PRE_VOTE_FIELD_NUMBER: _ClassVar[int]
    FOR_TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_TERM_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    pre_vote: bool
    for_term: int
    last_index: int
    last_term: int
    transfer: bool
    question: int
    def __init__(self, pre_vote: bool = ..., for_term: _Optional[int] = ..., last_index: _Optional[int] = ..., last_term: _Optional[int] = ..., transfer: bool = ..., question: _Optional[int] = ...) -> None: ...

class VoteReply(_message.Message):
    __slots__ = ("pre_vote", "for_term", "granted", "joined", "is_learner", "question")
    PRE_VOTE_FIELD_NUMBER: _ClassVar[int]
    FOR_TERM_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    JOINED_FIELD_NUMBER: _ClassVar[int]
    IS_LEARNER_FIELD_NUMBER: _ClassVar[int]
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    pre_vote: bool
    for_term: int
    granted: bool
    joined: bool
    is_learner: bool
    question: int
    def __init__(self, pre_vote: bool = ..., for_term: _Optional[int] = ..., granted: bool = ..., joined: bool = ..., is_learner: bool = ..., question: _Optional[int] = ...) -> None: ...

class TimeoutNow(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Forward(_message.Message):
    __slots__ = ("commands", "ops", "urgencies")
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    OPS_FIELD_NUMBER: _ClassVar[int]
    URGENCIES_FIELD_NUMBER: _ClassVar[int]
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    ops: _containers.RepeatedScalarFieldContainer[int]
    urgencies: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, commands: _Optional[_Iterable[bytes]] = ..., ops: _Optional[_Iterable[int]] = ..., urgencies: _Optional[_Iterable[int]] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class ReadReply(_message.Message):
    __slots__ = ("id", "index")
    ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    id: int
    index: int
    def __init__(self, id: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class ChangeRequest(_message.Message):
    __slots__ = ("id", "add", "remove", "transfer")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    id: int
    add: AddMember
    remove: int
    transfer: int
    def __init__(self, id: _Optional[int] = ..., add: _Optional[_Union[AddMember, _Mapping]] = ..., remove: _Optional[int] = ..., transfer: _Optional[int] = ...) -> None: ...

class AddMember(_message.Message):
    __slots__ = ("node", "address")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    node: int
    address: str
    def __init__(self, node: _Optional[int] = ..., address: _Optional[str] = ...) -> None: ...

class ChangeReply(_message.Message):
    __slots__ = ("id", "index", "reason", "message")
    ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    id: int
    index: int
    reason: str
    message: str
    def __init__(self, id: _Optional[int] = ..., index: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class SnapshotChunk(_message.Message):
    __slots__ = ("transfer", "index", "index_term", "size", "sha256", "offset", "data", "is_single_pass", "head")
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    INDEX_TERM_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    IS_SINGLE_PASS_FIELD_NUMBER: _ClassVar[int]
    HEAD_FIELD_NUMBER: _ClassVar[int]
    transfer: int
    index: int
    index_term: int
    size: int
    sha256: bytes
    offset: int
    data: bytes
    is_single_pass: bool
    head: bytes
    def __init__(self, transfer: _Optional[int] = ..., index: _Optional[int] = ..., index_term: _Optional[int] = ..., size: _Optional[int] = ..., sha256: _Optional[bytes] = ..., offset: _Optional[int] = ..., data: _Optional[bytes] = ..., is_single_pass: bool = ..., head: _Optional[bytes] = ...) -> None: ...

class SnapshotReply(_message.Message):
    __slots__ = ("transfer", "received", "rewind", "corrupt", "installed_index", "lacks_room")
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    REWIND_FIELD_NUMBER: _ClassVar[int]
    CORRUPT_FIELD_NUMBER: _ClassVar[int]
    INSTALLED_INDEX_FIELD_NUMBER: _ClassVar[int]
    LACKS_ROOM_FIELD_NUMBER: _ClassVar[int]
    transfer: int
    received: int
    rewind: bool
    corrupt: bool
    installed_index: int
    lacks_room: bool
    def __init__(self, transfer: _Optional[int] = ..., received: _Optional[int] = ..., rewind: bool = ..., corrupt: bool = ..., installed_index: _Optional[int] = ..., lacks_room: bool = ...) -> None: ...

class BroadcastBatch(_message.Message):
    __slots__ = ("incarnation", "exchange", "after", "through", "newest", "messages", "lost", "lost_through", "lost_age_ms")
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    LOST_THROUGH_FIELD_NUMBER: _ClassVar[int]
    LOST_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    incarnation: int
    exchange: int
    after: int
    through: int
    newest: int
    messages: _containers.RepeatedCompositeFieldContainer[ForwardedBroadcast]
    lost: _containers.RepeatedCompositeFieldContainer[ForwardedBroadcast]
    lost_through: int
    lost_age_ms: int
    def __init__(self, incarnation: _Optional[int] = ..., exchange: _Optional[int] = ..., after: _Optional[int] = ..., through: _Optional[int] = ..., newest: _Optional[int] = ..., messages: _Optional[_Iterable[_Union[ForwardedBroadcast, _Mapping]]] = ..., lost: _Optional[_Iterable[_Union[ForwardedBroadcast, _Mapping]]] = ..., lost_through: _Optional[int] = ..., lost_age_ms: _Optional[int] = ...) -> None: ...

class ForwardedBroadcast(_message.Message):
    __slots__ = ("sequence", "namespace", "topic", "data", "age_ms", "request_id")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    namespace: str
    topic: str
    data: bytes
    age_ms: int
    request_id: str
    def __init__(self, sequence: _Optional[int] = ..., namespace: _Optional[str] = ..., topic: _Optional[str] = ..., data: _Optional[bytes] = ..., age_ms: _Optional[int] = ..., request_id: _Optional[str] = ...) -> None: ...

class BroadcastReply(_message.Message):
    __slots__ = ("incarnation", "exchange", "received")
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    incarnation: int
    exchange: int
    received: int
    def __init__(self, incarnation: _Optional[int] = ..., exchange: _Optional[int] = ..., received: _Optional[int] = ...) -> None: ...

class OutputQuery(_message.Message):
    __slots__ = ("id", "session", "request")
    ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    id: int
    session: int
    request: _worker_pb2.OutputRequest
    def __init__(self, id: _Optional[int] = ..., session: _Optional[int] = ..., request: _Optional[_Union[_worker_pb2.OutputRequest, _Mapping]] = ...) -> None: ...

class OutputReply(_message.Message):
    __slots__ = ("id", "chunk", "is_unsupported")
    ID_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    IS_UNSUPPORTED_FIELD_NUMBER: _ClassVar[int]
    id: int
    chunk: _worker_pb2.OutputChunk
    is_unsupported: bool
    def __init__(self, id: _Optional[int] = ..., chunk: _Optional[_Union[_worker_pb2.OutputChunk, _Mapping]] = ..., is_unsupported: bool = ...) -> None: ...
