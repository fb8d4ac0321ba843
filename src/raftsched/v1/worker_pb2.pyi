from raftsched.v1 import execution_pb2 as _execution_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class UpstreamState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    UPSTREAM_STATE_UNSPECIFIED: _ClassVar[UpstreamState]
    UPSTREAM_STATE_SUCCEEDED: _ClassVar[UpstreamState]
    UPSTREAM_STATE_FAILED: _ClassVar[UpstreamState]
    UPSTREAM_STATE_UPSTREAM_FAILED: _ClassVar[UpstreamState]
    UPSTREAM_STATE_SKIPPED: _ClassVar[UpstreamState]
    UPSTREAM_STATE_UNFINISHED: _ClassVar[UpstreamState]

class OutputKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OUTPUT_KIND_UNSPECIFIED: _ClassVar[OutputKind]
    OUTPUT_KIND_FINAL: _ClassVar[OutputKind]
    OUTPUT_KIND_CHECKPOINT: _ClassVar[OutputKind]
    OUTPUT_KIND_DISCARD: _ClassVar[OutputKind]

class CancelReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CANCEL_REASON_UNSPECIFIED: _ClassVar[CancelReason]
    CANCEL_REASON_REQUESTED: _ClassVar[CancelReason]
    CANCEL_REASON_RUN_TIMEOUT: _ClassVar[CancelReason]
    CANCEL_REASON_LEASE_LOST: _ClassVar[CancelReason]
    CANCEL_REASON_REPLACED: _ClassVar[CancelReason]
UPSTREAM_STATE_UNSPECIFIED: UpstreamState
UPSTREAM_STATE_SUCCEEDED: UpstreamState
UPSTREAM_STATE_FAILED: UpstreamState
UPSTREAM_STATE_UPSTREAM_FAILED: UpstreamState
UPSTREAM_STATE_SKIPPED: UpstreamState
UPSTREAM_STATE_UNFINISHED: UpstreamState
OUTPUT_KIND_UNSPECIFIED: OutputKind
OUTPUT_KIND_FINAL: OutputKind
OUTPUT_KIND_CHECKPOINT: OutputKind
OUTPUT_KIND_DISCARD: OutputKind
CANCEL_REASON_UNSPECIFIED: CancelReason
CANCEL_REASON_REQUESTED: CancelReason
CANCEL_REASON_RUN_TIMEOUT: CancelReason
CANCEL_REASON_LEASE_LOST: CancelReason
CANCEL_REASON_REPLACED: CancelReason

class WorkerMessage(_message.Message):
    __slots__ = ("hello", "credit", "started", "heartbeat", "ack", "fail", "cancel_answer", "release", "goodbye", "receipt", "exchange", "fragment", "fragment_receipt", "output_chunk", "claim_starts")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    CANCEL_ANSWER_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    GOODBYE_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    FRAGMENT_FIELD_NUMBER: _ClassVar[int]
    FRAGMENT_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_CHUNK_FIELD_NUMBER: _ClassVar[int]
    CLAIM_STARTS_FIELD_NUMBER: _ClassVar[int]
    hello: Hello
    credit: Credit
    started: Started
    heartbeat: Heartbeat
    ack: Ack
    fail: Fail
    cancel_answer: CancelAnswer
    release: Release
    goodbye: Goodbye
    receipt: Receipt
    exchange: WorkerExchange
    fragment: Fragment
    fragment_receipt: FragmentReceipt
    output_chunk: OutputChunk
    claim_starts: ClaimStarts
    def __init__(self, hello: _Optional[_Union[Hello, _Mapping]] = ..., credit: _Optional[_Union[Credit, _Mapping]] = ..., started: _Optional[_Union[Started, _Mapping]] = ..., heartbeat: _Optional[_Union[Heartbeat, _Mapping]] = ..., ack: _Optional[_Union[Ack, _Mapping]] = ..., fail: _Optional[_Union[Fail, _Mapping]] = ..., cancel_answer: _Optional[_Union[CancelAnswer, _Mapping]] = ..., release: _Optional[_Union[Release, _Mapping]] = ..., goodbye: _Optional[_Union[Goodbye, _Mapping]] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ..., exchange: _Optional[_Union[WorkerExchange, _Mapping]] = ..., fragment: _Optional[_Union[Fragment, _Mapping]] = ..., fragment_receipt: _Optional[_Union[FragmentReceipt, _Mapping]] = ..., output_chunk: _Optional[_Union[OutputChunk, _Mapping]] = ..., claim_starts: _Optional[_Union[ClaimStarts, _Mapping]] = ...) -> None: ...

class ServerMessage(_message.Message):
    __slots__ = ("welcome", "lease_batch", "confirm", "renewed", "cancel_execution", "drain", "session_lost", "exchange", "fragment", "fragment_receipt", "output_request")
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    LEASE_BATCH_FIELD_NUMBER: _ClassVar[int]
    CONFIRM_FIELD_NUMBER: _ClassVar[int]
    RENEWED_FIELD_NUMBER: _ClassVar[int]
    CANCEL_EXECUTION_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    SESSION_LOST_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    FRAGMENT_FIELD_NUMBER: _ClassVar[int]
    FRAGMENT_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_REQUEST_FIELD_NUMBER: _ClassVar[int]
    welcome: Welcome
    lease_batch: LeaseBatch
    confirm: Confirm
    renewed: Renewed
    cancel_execution: CancelExecution
    drain: Drain
    session_lost: SessionLost
    exchange: NodeExchange
    fragment: Fragment
    fragment_receipt: FragmentReceipt
    output_request: OutputRequest
    def __init__(self, welcome: _Optional[_Union[Welcome, _Mapping]] = ..., lease_batch: _Optional[_Union[LeaseBatch, _Mapping]] = ..., confirm: _Optional[_Union[Confirm, _Mapping]] = ..., renewed: _Optional[_Union[Renewed, _Mapping]] = ..., cancel_execution: _Optional[_Union[CancelExecution, _Mapping]] = ..., drain: _Optional[_Union[Drain, _Mapping]] = ..., session_lost: _Optional[_Union[SessionLost, _Mapping]] = ..., exchange: _Optional[_Union[NodeExchange, _Mapping]] = ..., fragment: _Optional[_Union[Fragment, _Mapping]] = ..., fragment_receipt: _Optional[_Union[FragmentReceipt, _Mapping]] = ..., output_request: _Optional[_Union[OutputRequest, _Mapping]] = ...) -> None: ...

class Fragment(_message.Message):
    __slots__ = ("data", "remaining_bytes", "token")
    DATA_FIELD_NUMBER: _ClassVar[int]
    REMAINING_BYTES_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    remaining_bytes: int
    token: int
    def __init__(self, data: _Optional[bytes] = ..., remaining_bytes: _Optional[int] = ..., token: _Optional[int] = ...) -> None: ...

class FragmentReceipt(_message.Message):
    __slots__ = ("next_bytes",)
    NEXT_BYTES_FIELD_NUMBER: _ClassVar[int]
    next_bytes: int
    def __init__(self, next_bytes: _Optional[int] = ...) -> None: ...

class WorkerExchange(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[WorkerMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[WorkerMessage, _Mapping]]] = ...) -> None: ...

class NodeExchange(_message.Message):
    __slots__ = ("messages", "interval_ms")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[ServerMessage]
    interval_ms: int
    def __init__(self, messages: _Optional[_Iterable[_Union[ServerMessage, _Mapping]]] = ..., interval_ms: _Optional[int] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("worker", "session", "queues", "cluster_id", "handlers", "sends_receipts", "uses_exchanges", "accepts_large_payloads", "uses_fragments", "slot_pool", "claims_starts", "serves_output", "run_grace_ms", "is_standby", "served_namespace")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    SENDS_RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    USES_EXCHANGES_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_LARGE_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    USES_FRAGMENTS_FIELD_NUMBER: _ClassVar[int]
    SLOT_POOL_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_STARTS_FIELD_NUMBER: _ClassVar[int]
    SERVES_OUTPUT_FIELD_NUMBER: _ClassVar[int]
    RUN_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_STANDBY_FIELD_NUMBER: _ClassVar[int]
    SERVED_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    worker: str
    session: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    cluster_id: str
    handlers: _containers.RepeatedScalarFieldContainer[str]
    sends_receipts: bool
    uses_exchanges: bool
    accepts_large_payloads: bool
    uses_fragments: bool
    slot_pool: SlotPool
    claims_starts: bool
    serves_output: bool
    run_grace_ms: int
    is_standby: bool
    served_namespace: str
    def __init__(self, worker: _Optional[str] = ..., session: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ..., cluster_id: _Optional[str] = ..., handlers: _Optional[_Iterable[str]] = ..., sends_receipts: bool = ..., uses_exchanges: bool = ..., accepts_large_payloads: bool = ..., uses_fragments: bool = ..., slot_pool: _Optional[_Union[SlotPool, _Mapping]] = ..., claims_starts: bool = ..., serves_output: bool = ..., run_grace_ms: _Optional[int] = ..., is_standby: bool = ..., served_namespace: _Optional[str] = ...) -> None: ...

class SlotPool(_message.Message):
    __slots__ = ("handlers", "slots")
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    handlers: _containers.RepeatedScalarFieldContainer[str]
    slots: int
    def __init__(self, handlers: _Optional[_Iterable[str]] = ..., slots: _Optional[int] = ...) -> None: ...

class Welcome(_message.Message):
    __slots__ = ("session", "node", "session_ttl_ms", "heartbeat_interval_ms", "started_after_ms", "cluster_id", "uses_exchanges", "uses_fragments")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SESSION_TTL_MS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    USES_EXCHANGES_FIELD_NUMBER: _ClassVar[int]
    USES_FRAGMENTS_FIELD_NUMBER: _ClassVar[int]
    session: int
    node: int
    session_ttl_ms: int
    heartbeat_interval_ms: int
    started_after_ms: int
    cluster_id: str
    uses_exchanges: bool
    uses_fragments: bool
    def __init__(self, session: _Optional[int] = ..., node: _Optional[int] = ..., session_ttl_ms: _Optional[int] = ..., heartbeat_interval_ms: _Optional[int] = ..., started_after_ms: _Optional[int] = ..., cluster_id: _Optional[str] = ..., uses_exchanges: bool = ..., uses_fragments: bool = ...) -> None: ...

class Credit(_message.Message):
    __slots__ = ("total", "withdraw", "prefetch", "slots", "pool_total", "pool_prefetch")
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    WITHDRAW_FIELD_NUMBER: _ClassVar[int]
    PREFETCH_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    POOL_TOTAL_FIELD_NUMBER: _ClassVar[int]
    POOL_PREFETCH_FIELD_NUMBER: _ClassVar[int]
    total: int
    withdraw: bool
    prefetch: int
    slots: int
    pool_total: int
    pool_prefetch: int
    def __init__(self, total: _Optional[int] = ..., withdraw: bool = ..., prefetch: _Optional[int] = ..., slots: _Optional[int] = ..., pool_total: _Optional[int] = ..., pool_prefetch: _Optional[int] = ...) -> None: ...

class LeaseBatch(_message.Message):
    __slots__ = ("token", "execution_ids", "job_ids", "scheduled_for_ms", "attempts", "kinds", "kind_indexes", "payloads", "upstreams", "wants_receipt", "traces", "progress", "known_kinds", "tenants", "has_journals", "journal_entries", "allows_large_results", "is_pooled", "keeps_long_output", "allows_start_claims", "allows_large_steps", "has_detailed_journals", "rounds", "with_cleanups")
    class ProgressEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: ProgressReport
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[ProgressReport, _Mapping]] = ...) -> None: ...
    class JournalEntriesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class RoundsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    KINDS_FIELD_NUMBER: _ClassVar[int]
    KIND_INDEXES_FIELD_NUMBER: _ClassVar[int]
    PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    UPSTREAMS_FIELD_NUMBER: _ClassVar[int]
    WANTS_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    TRACES_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    KNOWN_KINDS_FIELD_NUMBER: _ClassVar[int]
    TENANTS_FIELD_NUMBER: _ClassVar[int]
    HAS_JOURNALS_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    ALLOWS_LARGE_RESULTS_FIELD_NUMBER: _ClassVar[int]
    IS_POOLED_FIELD_NUMBER: _ClassVar[int]
    KEEPS_LONG_OUTPUT_FIELD_NUMBER: _ClassVar[int]
    ALLOWS_START_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    ALLOWS_LARGE_STEPS_FIELD_NUMBER: _ClassVar[int]
    HAS_DETAILED_JOURNALS_FIELD_NUMBER: _ClassVar[int]
    ROUNDS_FIELD_NUMBER: _ClassVar[int]
    WITH_CLEANUPS_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    scheduled_for_ms: _containers.RepeatedScalarFieldContainer[int]
    attempts: _containers.RepeatedScalarFieldContainer[int]
    kinds: _containers.RepeatedCompositeFieldContainer[JobKind]
    kind_indexes: _containers.RepeatedScalarFieldContainer[int]
    payloads: _containers.RepeatedScalarFieldContainer[bytes]
    upstreams: _containers.RepeatedCompositeFieldContainer[Upstreams]
    wants_receipt: bool
    traces: _containers.RepeatedCompositeFieldContainer[TraceContext]
    progress: _containers.MessageMap[int, ProgressReport]
    known_kinds: int
    tenants: _containers.RepeatedScalarFieldContainer[str]
    has_journals: bool
    journal_entries: _containers.ScalarMap[int, int]
    allows_large_results: bool
    is_pooled: bool
    keeps_long_output: bool
    allows_start_claims: bool
    allows_large_steps: bool
    has_detailed_journals: bool
    rounds: _containers.ScalarMap[int, int]
    with_cleanups: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, token: _Optional[int] = ..., execution_ids: _Optional[_Iterable[int]] = ..., job_ids: _Optional[_Iterable[int]] = ..., scheduled_for_ms: _Optional[_Iterable[int]] = ..., attempts: _Optional[_Iterable[int]] = ..., kinds: _Optional[_Iterable[_Union[JobKind, _Mapping]]] = ..., kind_indexes: _Optional[_Iterable[int]] = ..., payloads: _Optional[_Iterable[bytes]] = ..., upstreams: _Optional[_Iterable[_Union[Upstreams, _Mapping]]] = ..., wants_receipt: bool = ..., traces: _Optional[_Iterable[_Union[TraceContext, _Mapping]]] = ..., progress: _Optional[_Mapping[int, ProgressReport]] = ..., known_kinds: _Optional[int] = ..., tenants: _Optional[_Iterable[str]] = ..., has_journals: bool = ..., journal_entries: _Optional[_Mapping[int, int]] = ..., allows_large_results: bool = ..., is_pooled: bool = ..., keeps_long_output: bool = ..., allows_start_claims: bool = ..., allows_large_steps: bool = ..., has_detailed_journals: bool = ..., rounds: _Optional[_Mapping[int, int]] = ..., with_cleanups: _Optional[_Iterable[int]] = ...) -> None: ...

class TraceContext(_message.Message):
    __slots__ = ("execution_ids", "traceparent", "tracestate", "is_link")
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    TRACESTATE_FIELD_NUMBER: _ClassVar[int]
    IS_LINK_FIELD_NUMBER: _ClassVar[int]
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    traceparent: str
    tracestate: str
    is_link: bool
    def __init__(self, execution_ids: _Optional[_Iterable[int]] = ..., traceparent: _Optional[str] = ..., tracestate: _Optional[str] = ..., is_link: bool = ...) -> None: ...

class Receipt(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: int
    def __init__(self, token: _Optional[int] = ...) -> None: ...

class Upstreams(_message.Message):
    __slots__ = ("execution_id", "executions", "others")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    executions: _containers.RepeatedCompositeFieldContainer[UpstreamExecution]
    others: _containers.RepeatedCompositeFieldContainer[UpstreamExecution]
    def __init__(self, execution_id: _Optional[int] = ..., executions: _Optional[_Iterable[_Union[UpstreamExecution, _Mapping]]] = ..., others: _Optional[_Iterable[_Union[UpstreamExecution, _Mapping]]] = ...) -> None: ...

class UpstreamExecution(_message.Message):
    __slots__ = ("node", "job_id", "execution_id", "state", "error", "error_class")
    NODE_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    node: str
    job_id: int
    execution_id: int
    state: UpstreamState
    error: str
    error_class: str
    def __init__(self, node: _Optional[str] = ..., job_id: _Optional[int] = ..., execution_id: _Optional[int] = ..., state: _Optional[_Union[UpstreamState, str]] = ..., error: _Optional[str] = ..., error_class: _Optional[str] = ...) -> None: ...

class JobKind(_message.Message):
    __slots__ = ("namespace", "handler", "queue", "content_type", "tenant", "run_timeout_ms", "max_attempts", "at_most_once_grace_ms", "unnamed", "retry")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    RUN_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    UNNAMED_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    queue: str
    content_type: str
    tenant: str
    run_timeout_ms: int
    max_attempts: int
    at_most_once_grace_ms: int
    unnamed: UnnamedLimits
    retry: _job_pb2.RetryPolicy
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., queue: _Optional[str] = ..., content_type: _Optional[str] = ..., tenant: _Optional[str] = ..., run_timeout_ms: _Optional[int] = ..., max_attempts: _Optional[int] = ..., at_most_once_grace_ms: _Optional[int] = ..., unnamed: _Optional[_Union[UnnamedLimits, _Mapping]] = ..., retry: _Optional[_Union[_job_pb2.RetryPolicy, _Mapping]] = ...) -> None: ...

class UnnamedLimits(_message.Message):
    __slots__ = ("at_most_once", "max_attempts", "non_retryable_errors", "run_timeout")
    AT_MOST_ONCE_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    NON_RETRYABLE_ERRORS_FIELD_NUMBER: _ClassVar[int]
    RUN_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    at_most_once: bool
    max_attempts: bool
    non_retryable_errors: bool
    run_timeout: bool
    def __init__(self, at_most_once: bool = ..., max_attempts: bool = ..., non_retryable_errors: bool = ..., run_timeout: bool = ...) -> None: ...

class LeasedExecutions(_message.Message):
    __slots__ = ("token", "execution_ids")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, token: _Optional[int] = ..., execution_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class Started(_message.Message):
    __slots__ = ("leases", "started_ms")
    LEASES_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedCompositeFieldContainer[LeasedExecutions]
    started_ms: int
    def __init__(self, leases: _Optional[_Iterable[_Union[LeasedExecutions, _Mapping]]] = ..., started_ms: _Optional[int] = ...) -> None: ...

class ClaimStarts(_message.Message):
    __slots__ = ("sequence", "claims", "after")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    claims: _containers.RepeatedCompositeFieldContainer[StartClaim]
    after: _containers.RepeatedCompositeFieldContainer[LeasedExecutions]
    def __init__(self, sequence: _Optional[int] = ..., claims: _Optional[_Iterable[_Union[StartClaim, _Mapping]]] = ..., after: _Optional[_Iterable[_Union[LeasedExecutions, _Mapping]]] = ...) -> None: ...

class StartClaim(_message.Message):
    __slots__ = ("token", "execution_id", "key", "read_key")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    READ_KEY_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_id: int
    key: str
    read_key: str
    def __init__(self, token: _Optional[int] = ..., execution_id: _Optional[int] = ..., key: _Optional[str] = ..., read_key: _Optional[str] = ...) -> None: ...

class StartOutcome(_message.Message):
    __slots__ = ("is_granted", "had_begun", "value")
    IS_GRANTED_FIELD_NUMBER: _ClassVar[int]
    HAD_BEGUN_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    is_granted: bool
    had_begun: bool
    value: bytes
    def __init__(self, is_granted: bool = ..., had_begun: bool = ..., value: _Optional[bytes] = ...) -> None: ...

class Heartbeat(_message.Message):
    __slots__ = ("sequence", "held_tokens", "draining", "is_stalled", "warning", "has_unread")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    HELD_TOKENS_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    IS_STALLED_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    HAS_UNREAD_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    held_tokens: _containers.RepeatedScalarFieldContainer[int]
    draining: bool
    is_stalled: bool
    warning: str
    has_unread: bool
    def __init__(self, sequence: _Optional[int] = ..., held_tokens: _Optional[_Iterable[int]] = ..., draining: bool = ..., is_stalled: bool = ..., warning: _Optional[str] = ..., has_unread: bool = ...) -> None: ...

class Renewed(_message.Message):
    __slots__ = ("sequence", "unlisted")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    unlisted: _containers.RepeatedCompositeFieldContainer[LeasedExecutions]
    def __init__(self, sequence: _Optional[int] = ..., unlisted: _Optional[_Iterable[_Union[LeasedExecutions, _Mapping]]] = ...) -> None: ...

class Ack(_message.Message):
    __slots__ = ("sequence", "leases", "notes")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LEASES_FIELD_NUMBER: _ClassVar[int]
    NOTES_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    leases: _containers.RepeatedCompositeFieldContainer[Completed]
    notes: _containers.RepeatedCompositeFieldContainer[Note]
    def __init__(self, sequence: _Optional[int] = ..., leases: _Optional[_Iterable[_Union[Completed, _Mapping]]] = ..., notes: _Optional[_Iterable[_Union[Note, _Mapping]]] = ...) -> None: ...

class Completed(_message.Message):
    __slots__ = ("token", "execution_ids", "started_ms", "ended_ms", "results", "result_encodings")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    RESULT_ENCODINGS_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_ids: _containers.RepeatedScalarFieldContainer[int]
    started_ms: _containers.RepeatedScalarFieldContainer[int]
    ended_ms: _containers.RepeatedScalarFieldContainer[int]
    results: _containers.RepeatedScalarFieldContainer[bytes]
    result_encodings: _containers.RepeatedScalarFieldContainer[_execution_pb2.ResultEncoding]
    def __init__(self, token: _Optional[int] = ..., execution_ids: _Optional[_Iterable[int]] = ..., started_ms: _Optional[_Iterable[int]] = ..., ended_ms: _Optional[_Iterable[int]] = ..., results: _Optional[_Iterable[bytes]] = ..., result_encodings: _Optional[_Iterable[_Union[_execution_pb2.ResultEncoding, str]]] = ...) -> None: ...

class Fail(_message.Message):
    __slots__ = ("sequence", "failures", "notes", "wants_dead_letters")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    NOTES_FIELD_NUMBER: _ClassVar[int]
    WANTS_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    failures: _containers.RepeatedCompositeFieldContainer[Failure]
    notes: _containers.RepeatedCompositeFieldContainer[Note]
    wants_dead_letters: bool
    def __init__(self, sequence: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[Failure, _Mapping]]] = ..., notes: _Optional[_Iterable[_Union[Note, _Mapping]]] = ..., wants_dead_letters: bool = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("token", "execution_id", "started_ms", "ended_ms", "error", "permanent", "error_class", "retry_after_ms", "snooze", "error_bases", "still_runs", "cancels")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PERMANENT_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASS_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    SNOOZE_FIELD_NUMBER: _ClassVar[int]
    ERROR_BASES_FIELD_NUMBER: _ClassVar[int]
    STILL_RUNS_FIELD_NUMBER: _ClassVar[int]
    CANCELS_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_id: int
    started_ms: int
    ended_ms: int
    error: str
    permanent: bool
    error_class: str
    retry_after_ms: int
    snooze: bool
    error_bases: _containers.RepeatedScalarFieldContainer[str]
    still_runs: bool
    cancels: bool
    def __init__(self, token: _Optional[int] = ..., execution_id: _Optional[int] = ..., started_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., error: _Optional[str] = ..., permanent: bool = ..., error_class: _Optional[str] = ..., retry_after_ms: _Optional[int] = ..., snooze: bool = ..., error_bases: _Optional[_Iterable[str]] = ..., still_runs: bool = ..., cancels: bool = ...) -> None: ...

class Note(_message.Message):
    __slots__ = ("token", "execution_id", "output", "progress", "output_head", "omitted_bytes", "output_kind", "warning")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_HEAD_FIELD_NUMBER: _ClassVar[int]
    OMITTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_KIND_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution_id: int
    output: str
    progress: ProgressReport
    output_head: str
    omitted_bytes: int
    output_kind: OutputKind
    warning: str
    def __init__(self, token: _Optional[int] = ..., execution_id: _Optional[int] = ..., output: _Optional[str] = ..., progress: _Optional[_Union[ProgressReport, _Mapping]] = ..., output_head: _Optional[str] = ..., omitted_bytes: _Optional[int] = ..., output_kind: _Optional[_Union[OutputKind, str]] = ..., warning: _Optional[str] = ...) -> None: ...

class OutputRequest(_message.Message):
    __slots__ = ("request", "token", "execution_id", "offset", "max_bytes", "from_end")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    FROM_END_FIELD_NUMBER: _ClassVar[int]
    request: int
    token: int
    execution_id: int
    offset: int
    max_bytes: int
    from_end: bool
    def __init__(self, request: _Optional[int] = ..., token: _Optional[int] = ..., execution_id: _Optional[int] = ..., offset: _Optional[int] = ..., max_bytes: _Optional[int] = ..., from_end: bool = ...) -> None: ...

class OutputChunk(_message.Message):
    __slots__ = ("request", "is_known", "offset", "text", "size", "has_ended")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    IS_KNOWN_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    HAS_ENDED_FIELD_NUMBER: _ClassVar[int]
    request: int
    is_known: bool
    offset: int
    text: str
    size: int
    has_ended: bool
    def __init__(self, request: _Optional[int] = ..., is_known: bool = ..., offset: _Optional[int] = ..., text: _Optional[str] = ..., size: _Optional[int] = ..., has_ended: bool = ...) -> None: ...

class ProgressReport(_message.Message):
    __slots__ = ("value", "total", "message", "sequence")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    total: float
    message: str
    sequence: int
    def __init__(self, value: _Optional[bytes] = ..., total: _Optional[float] = ..., message: _Optional[str] = ..., sequence: _Optional[int] = ...) -> None: ...

class Confirm(_message.Message):
    __slots__ = ("sequence", "stale_execution_ids", "retry", "dead_letters", "starts")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    STALE_EXECUTION_IDS_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    STARTS_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    stale_execution_ids: _containers.RepeatedScalarFieldContainer[int]
    retry: bool
    dead_letters: _containers.RepeatedCompositeFieldContainer[LeasedExecutions]
    starts: _containers.RepeatedCompositeFieldContainer[StartOutcome]
    def __init__(self, sequence: _Optional[int] = ..., stale_execution_ids: _Optional[_Iterable[int]] = ..., retry: bool = ..., dead_letters: _Optional[_Iterable[_Union[LeasedExecutions, _Mapping]]] = ..., starts: _Optional[_Iterable[_Union[StartOutcome, _Mapping]]] = ...) -> None: ...

class CancelExecution(_message.Message):
    __slots__ = ("execution_id", "token", "question", "reason", "awaits_stop")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    AWAITS_STOP_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    token: int
    question: int
    reason: CancelReason
    awaits_stop: bool
    def __init__(self, execution_id: _Optional[int] = ..., token: _Optional[int] = ..., question: _Optional[int] = ..., reason: _Optional[_Union[CancelReason, str]] = ..., awaits_stop: bool = ...) -> None: ...

class CancelAnswer(_message.Message):
    __slots__ = ("question", "begun")
    QUESTION_FIELD_NUMBER: _ClassVar[int]
    BEGUN_FIELD_NUMBER: _ClassVar[int]
    question: int
    begun: bool
    def __init__(self, question: _Optional[int] = ..., begun: bool = ...) -> None: ...

class Release(_message.Message):
    __slots__ = ("leases",)
    LEASES_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedCompositeFieldContainer[LeasedExecutions]
    def __init__(self, leases: _Optional[_Iterable[_Union[LeasedExecutions, _Mapping]]] = ...) -> None: ...

class Goodbye(_message.Message):
    __slots__ = ("all_reported",)
    ALL_REPORTED_FIELD_NUMBER: _ClassVar[int]
    all_reported: bool
    def __init__(self, all_reported: bool = ...) -> None: ...

class Drain(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SessionLost(_message.Message):
    __slots__ = ("reason",)
    REASON_FIELD_NUMBER: _ClassVar[int]
    reason: str
    def __init__(self, reason: _Optional[str] = ...) -> None: ...
