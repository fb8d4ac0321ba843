from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import access_pb2 as _access_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ProtectionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PROTECTION_STATE_UNSPECIFIED: _ClassVar[ProtectionState]
    PROTECTION_STATE_PROTECTED: _ClassVar[ProtectionState]
    PROTECTION_STATE_UNPROTECTED: _ClassVar[ProtectionState]
    PROTECTION_STATE_UNKNOWN: _ClassVar[ProtectionState]

class PortCallers(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PORT_CALLERS_UNSPECIFIED: _ClassVar[PortCallers]
    PORT_CALLERS_ANYONE: _ClassVar[PortCallers]
    PORT_CALLERS_ROLE: _ClassVar[PortCallers]
    PORT_CALLERS_CERTIFICATE: _ClassVar[PortCallers]
    PORT_CALLERS_CERTIFICATE_AND_ROLE: _ClassVar[PortCallers]
    PORT_CALLERS_CLUSTER_SECRET: _ClassVar[PortCallers]

class ProtectionGapKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PROTECTION_GAP_KIND_UNSPECIFIED: _ClassVar[ProtectionGapKind]
    PROTECTION_GAP_KIND_UNKNOWN_NODE: _ClassVar[ProtectionGapKind]
    PROTECTION_GAP_KIND_PEER_PORT: _ClassVar[ProtectionGapKind]
    PROTECTION_GAP_KIND_ROLES: _ClassVar[ProtectionGapKind]
    PROTECTION_GAP_KIND_ENCRYPTION: _ClassVar[ProtectionGapKind]
    PROTECTION_GAP_KIND_DIFFERENCE: _ClassVar[ProtectionGapKind]

class Verdict(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    VERDICT_UNSPECIFIED: _ClassVar[Verdict]
    VERDICT_HEALTHY: _ClassVar[Verdict]
    VERDICT_UNHEALTHY: _ClassVar[Verdict]
    VERDICT_UNKNOWN: _ClassVar[Verdict]

class HealthProblemKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HEALTH_PROBLEM_KIND_UNSPECIFIED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_NODE: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_ALARM: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_CHANNEL: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_NO_WORKER: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_NO_HANDLER: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_WORKER_EJECTED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_WORKER_PROBED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_HANDLER_PACED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_WORKER_ABSENT: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_WORKER_STALLED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_LINK: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_STANDARD_ERROR: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_WORKER_WARNING: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_HUNG_RUN: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_FAILING: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_DEAD_LETTERS: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_ALERT: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_NODE_OVERLOADED: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_DISK_FILLING: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_SIZE_BUDGET: _ClassVar[HealthProblemKind]
    HEALTH_PROBLEM_KIND_UNREGISTERED_SCHEDULE: _ClassVar[HealthProblemKind]

class AlarmKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ALARM_KIND_UNSPECIFIED: _ClassVar[AlarmKind]
    ALARM_KIND_CLOCK: _ClassVar[AlarmKind]
    ALARM_KIND_DEAD_LETTERS: _ClassVar[AlarmKind]
    ALARM_KIND_DISK: _ClassVar[AlarmKind]
    ALARM_KIND_NODE_BEHIND: _ClassVar[AlarmKind]
    ALARM_KIND_NO_NEW_WORK: _ClassVar[AlarmKind]

class NodeHealth(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NODE_HEALTH_UNSPECIFIED: _ClassVar[NodeHealth]
    NODE_HEALTH_SERVING: _ClassVar[NodeHealth]
    NODE_HEALTH_NO_QUORUM: _ClassVar[NodeHealth]
    NODE_HEALTH_DRAINING: _ClassVar[NodeHealth]
    NODE_HEALTH_DIVERGED: _ClassVar[NodeHealth]
    NODE_HEALTH_NOT_A_MEMBER: _ClassVar[NodeHealth]
    NODE_HEALTH_JOINING: _ClassVar[NodeHealth]
    NODE_HEALTH_BEHIND: _ClassVar[NodeHealth]
    NODE_HEALTH_STALLED: _ClassVar[NodeHealth]
    NODE_HEALTH_CONVERTING: _ClassVar[NodeHealth]

class NodeRole(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NODE_ROLE_UNSPECIFIED: _ClassVar[NodeRole]
    NODE_ROLE_VOTER: _ClassVar[NodeRole]
    NODE_ROLE_LEARNER: _ClassVar[NodeRole]

class VerificationState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    VERIFICATION_STATE_UNSPECIFIED: _ClassVar[VerificationState]
    VERIFICATION_STATE_RUNNING: _ClassVar[VerificationState]
    VERIFICATION_STATE_ALONE: _ClassVar[VerificationState]
    VERIFICATION_STATE_SAME: _ClassVar[VerificationState]
    VERIFICATION_STATE_DIFFERS: _ClassVar[VerificationState]
    VERIFICATION_STATE_DAMAGED: _ClassVar[VerificationState]
    VERIFICATION_STATE_CANCELLED: _ClassVar[VerificationState]
PROTECTION_STATE_UNSPECIFIED: ProtectionState
PROTECTION_STATE_PROTECTED: ProtectionState
PROTECTION_STATE_UNPROTECTED: ProtectionState
PROTECTION_STATE_UNKNOWN: ProtectionState
PORT_CALLERS_UNSPECIFIED: PortCallers
PORT_CALLERS_ANYONE: PortCallers
PORT_CALLERS_ROLE: PortCallers
PORT_CALLERS_CERTIFICATE: PortCallers
PORT_CALLERS_CERTIFICATE_AND_ROLE: PortCallers
PORT_CALLERS_CLUSTER_SECRET: PortCallers
PROTECTION_GAP_KIND_UNSPECIFIED: ProtectionGapKind
PROTECTION_GAP_KIND_UNKNOWN_NODE: ProtectionGapKind
PROTECTION_GAP_KIND_PEER_PORT: ProtectionGapKind
PROTECTION_GAP_KIND_ROLES: ProtectionGapKind
PROTECTION_GAP_KIND_ENCRYPTION: ProtectionGapKind
PROTECTION_GAP_KIND_DIFFERENCE: ProtectionGapKind
VERDICT_UNSPECIFIED: Verdict
VERDICT_HEALTHY: Verdict
VERDICT_UNHEALTHY: Verdict
VERDICT_UNKNOWN: Verdict
HEALTH_PROBLEM_KIND_UNSPECIFIED: HealthProblemKind
HEALTH_PROBLEM_KIND_NODE: HealthProblemKind
HEALTH_PROBLEM_KIND_ALARM: HealthProblemKind
HEALTH_PROBLEM_KIND_CHANNEL: HealthProblemKind
HEALTH_PROBLEM_KIND_NO_WORKER: HealthProblemKind
HEALTH_PROBLEM_KIND_NO_HANDLER: HealthProblemKind
HEALTH_PROBLEM_KIND_WORKER_EJECTED: HealthProblemKind
HEALTH_PROBLEM_KIND_WORKER_PROBED: HealthProblemKind
HEALTH_PROBLEM_KIND_HANDLER_PACED: HealthProblemKind
HEALTH_PROBLEM_KIND_WORKER_ABSENT: HealthProblemKind
HEALTH_PROBLEM_KIND_WORKER_STALLED: HealthProblemKind
HEALTH_PROBLEM_KIND_LINK: HealthProblemKind
HEALTH_PROBLEM_KIND_STANDARD_ERROR: HealthProblemKind
HEALTH_PROBLEM_KIND_WORKER_WARNING: HealthProblemKind
HEALTH_PROBLEM_KIND_HUNG_RUN: HealthProblemKind
HEALTH_PROBLEM_KIND_FAILING: HealthProblemKind
HEALTH_PROBLEM_KIND_DEAD_LETTERS: HealthProblemKind
HEALTH_PROBLEM_KIND_ALERT: HealthProblemKind
HEALTH_PROBLEM_KIND_NODE_OVERLOADED: HealthProblemKind
HEALTH_PROBLEM_KIND_DISK_FILLING: HealthProblemKind
HEALTH_PROBLEM_KIND_SIZE_BUDGET: HealthProblemKind
HEALTH_PROBLEM_KIND_UNREGISTERED_SCHEDULE: HealthProblemKind
ALARM_KIND_UNSPECIFIED: AlarmKind
ALARM_KIND_CLOCK: AlarmKind
ALARM_KIND_DEAD_LETTERS: AlarmKind
ALARM_KIND_DISK: AlarmKind
ALARM_KIND_NODE_BEHIND: AlarmKind
ALARM_KIND_NO_NEW_WORK: AlarmKind
NODE_HEALTH_UNSPECIFIED: NodeHealth
NODE_HEALTH_SERVING: NodeHealth
NODE_HEALTH_NO_QUORUM: NodeHealth
NODE_HEALTH_DRAINING: NodeHealth
NODE_HEALTH_DIVERGED: NodeHealth
NODE_HEALTH_NOT_A_MEMBER: NodeHealth
NODE_HEALTH_JOINING: NodeHealth
NODE_HEALTH_BEHIND: NodeHealth
NODE_HEALTH_STALLED: NodeHealth
NODE_HEALTH_CONVERTING: NodeHealth
NODE_ROLE_UNSPECIFIED: NodeRole
NODE_ROLE_VOTER: NodeRole
NODE_ROLE_LEARNER: NodeRole
VERIFICATION_STATE_UNSPECIFIED: VerificationState
VERIFICATION_STATE_RUNNING: VerificationState
VERIFICATION_STATE_ALONE: VerificationState
VERIFICATION_STATE_SAME: VerificationState
VERIFICATION_STATE_DIFFERS: VerificationState
VERIFICATION_STATE_DAMAGED: VerificationState
VERIFICATION_STATE_CANCELLED: VerificationState

class GetStatusRequest(_message.Message):
    __slots__ = ("read",)
    READ_FIELD_NUMBER: _ClassVar[int]
    read: _job_pb2.ReadOptions
    def __init__(self, read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetStatusResponse(_message.Message):
    __slots__ = ("node", "leader", "has_quorum", "term", "commit_index", "applied_index", "first_log_index", "state_digest", "replicated_clock", "version", "nodes", "shard_owners", "queues", "workers", "jobs", "executions", "dead_letters", "oldest_due_time", "health", "cluster_id", "time_zone_database", "alarms", "kept", "level", "highest_level", "level_held_back_by", "warnings", "clock_ahead", "clock_set_back_time", "clock_set_back_by", "waits_for", "protection")
    NODE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    HAS_QUORUM_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    FIRST_LOG_INDEX_FIELD_NUMBER: _ClassVar[int]
    STATE_DIGEST_FIELD_NUMBER: _ClassVar[int]
    REPLICATED_CLOCK_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    SHARD_OWNERS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_DUE_TIME_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_DATABASE_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    HIGHEST_LEVEL_FIELD_NUMBER: _ClassVar[int]
    LEVEL_HELD_BACK_BY_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_AHEAD_FIELD_NUMBER: _ClassVar[int]
    CLOCK_SET_BACK_TIME_FIELD_NUMBER: _ClassVar[int]
    CLOCK_SET_BACK_BY_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    PROTECTION_FIELD_NUMBER: _ClassVar[int]
    node: int
    leader: int
    has_quorum: bool
    term: int
    commit_index: int
    applied_index: int
    first_log_index: int
    state_digest: str
    replicated_clock: _timestamp_pb2.Timestamp
    version: str
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    shard_owners: _containers.RepeatedScalarFieldContainer[int]
    queues: _containers.RepeatedCompositeFieldContainer[Queue]
    workers: _containers.RepeatedCompositeFieldContainer[Worker]
    jobs: int
    executions: int
    dead_letters: int
    oldest_due_time: _timestamp_pb2.Timestamp
    health: NodeHealth
    cluster_id: str
    time_zone_database: str
    alarms: _containers.RepeatedCompositeFieldContainer[Alarm]
    kept: Kept
    level: int
    highest_level: int
    level_held_back_by: _containers.RepeatedScalarFieldContainer[str]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    clock_ahead: _duration_pb2.Duration
    clock_set_back_time: _timestamp_pb2.Timestamp
    clock_set_back_by: _duration_pb2.Duration
    waits_for: _containers.RepeatedScalarFieldContainer[int]
    protection: Protection
    def __init__(self, node: _Optional[int] = ..., leader: _Optional[int] = ..., has_quorum: bool = ..., term: _Optional[int] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., first_log_index: _Optional[int] = ..., state_digest: _Optional[str] = ..., replicated_clock: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., version: _Optional[str] = ..., nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., shard_owners: _Optional[_Iterable[int]] = ..., queues: _Optional[_Iterable[_Union[Queue, _Mapping]]] = ..., workers: _Optional[_Iterable[_Union[Worker, _Mapping]]] = ..., jobs: _Optional[int] = ..., executions: _Optional[int] = ..., dead_letters: _Optional[int] = ..., oldest_due_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., health: _Optional[_Union[NodeHealth, str]] = ..., cluster_id: _Optional[str] = ..., time_zone_database: _Optional[str] = ..., alarms: _Optional[_Iterable[_Union[Alarm, _Mapping]]] = ..., kept: _Optional[_Union[Kept, _Mapping]] = ..., level: _Optional[int] = ..., highest_level: _Optional[int] = ..., level_held_back_by: _Optional[_Iterable[str]] = ..., warnings: _Optional[_Iterable[str]] = ..., clock_ahead: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., clock_set_back_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., clock_set_back_by: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., waits_for: _Optional[_Iterable[int]] = ..., protection: _Optional[_Union[Protection, _Mapping]] = ...) -> None: ...

class Protection(_message.Message):
    __slots__ = ("state", "summary", "access_mode", "nodes", "gaps")
    STATE_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    ACCESS_MODE_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    state: ProtectionState
    summary: str
    access_mode: _access_pb2.AccessMode
    nodes: _containers.RepeatedCompositeFieldContainer[NodePorts]
    gaps: _containers.RepeatedCompositeFieldContainer[ProtectionGap]
    def __init__(self, state: _Optional[_Union[ProtectionState, str]] = ..., summary: _Optional[str] = ..., access_mode: _Optional[_Union[_access_pb2.AccessMode, str]] = ..., nodes: _Optional[_Iterable[_Union[NodePorts, _Mapping]]] = ..., gaps: _Optional[_Iterable[_Union[ProtectionGap, _Mapping]]] = ...) -> None: ...

class NodePorts(_message.Message):
    __slots__ = ("node", "client", "peer", "http", "has_cluster_secret")
    NODE_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    HTTP_FIELD_NUMBER: _ClassVar[int]
    HAS_CLUSTER_SECRET_FIELD_NUMBER: _ClassVar[int]
    node: int
    client: Port
    peer: Port
    http: Port
    has_cluster_secret: bool
    def __init__(self, node: _Optional[int] = ..., client: _Optional[_Union[Port, _Mapping]] = ..., peer: _Optional[_Union[Port, _Mapping]] = ..., http: _Optional[_Union[Port, _Mapping]] = ..., has_cluster_secret: bool = ...) -> None: ...

class Port(_message.Message):
    __slots__ = ("encrypted", "callers", "loopback")
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    CALLERS_FIELD_NUMBER: _ClassVar[int]
    LOOPBACK_FIELD_NUMBER: _ClassVar[int]
    encrypted: bool
    callers: PortCallers
    loopback: bool
    def __init__(self, encrypted: bool = ..., callers: _Optional[_Union[PortCallers, str]] = ..., loopback: bool = ...) -> None: ...

class ProtectionGap(_message.Message):
    __slots__ = ("kind", "warning", "summary", "next_step", "command", "nodes")
    KIND_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    NEXT_STEP_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    kind: ProtectionGapKind
    warning: bool
    summary: str
    next_step: str
    command: str
    nodes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, kind: _Optional[_Union[ProtectionGapKind, str]] = ..., warning: bool = ..., summary: _Optional[str] = ..., next_step: _Optional[str] = ..., command: _Optional[str] = ..., nodes: _Optional[_Iterable[int]] = ...) -> None: ...

class GetHealthRequest(_message.Message):
    __slots__ = ("read",)
    READ_FIELD_NUMBER: _ClassVar[int]
    read: _job_pb2.ReadOptions
    def __init__(self, read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class GetHealthResponse(_message.Message):
    __slots__ = ("verdict", "summary", "problems", "index", "storage")
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STORAGE_FIELD_NUMBER: _ClassVar[int]
    verdict: Verdict
    summary: str
    problems: _containers.RepeatedCompositeFieldContainer[HealthProblem]
    index: int
    storage: Storage
    def __init__(self, verdict: _Optional[_Union[Verdict, str]] = ..., summary: _Optional[str] = ..., problems: _Optional[_Iterable[_Union[HealthProblem, _Mapping]]] = ..., index: _Optional[int] = ..., storage: _Optional[_Union[Storage, _Mapping]] = ...) -> None: ...

class Storage(_message.Message):
    __slots__ = ("summary", "budget_bytes", "evicted_until_time", "disks")
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    EVICTED_UNTIL_TIME_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    summary: str
    budget_bytes: int
    evicted_until_time: _timestamp_pb2.Timestamp
    disks: _containers.RepeatedCompositeFieldContainer[DiskForecast]
    def __init__(self, summary: _Optional[str] = ..., budget_bytes: _Optional[int] = ..., evicted_until_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., disks: _Optional[_Iterable[_Union[DiskForecast, _Mapping]]] = ...) -> None: ...

class DiskForecast(_message.Message):
    __slots__ = ("node", "disk_bytes", "state_bytes", "room_bytes", "growth_bytes_per_day", "observed", "full_time", "fitting_max_age", "fitting_request_ids", "fitting_audit_age")
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    STATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    GROWTH_BYTES_PER_DAY_FIELD_NUMBER: _ClassVar[int]
    OBSERVED_FIELD_NUMBER: _ClassVar[int]
    FULL_TIME_FIELD_NUMBER: _ClassVar[int]
    FITTING_MAX_AGE_FIELD_NUMBER: _ClassVar[int]
    FITTING_REQUEST_IDS_FIELD_NUMBER: _ClassVar[int]
    FITTING_AUDIT_AGE_FIELD_NUMBER: _ClassVar[int]
    node: int
    disk_bytes: int
    state_bytes: int
    room_bytes: int
    growth_bytes_per_day: int
    observed: _duration_pb2.Duration
    full_time: _timestamp_pb2.Timestamp
    fitting_max_age: _duration_pb2.Duration
    fitting_request_ids: _duration_pb2.Duration
    fitting_audit_age: _duration_pb2.Duration
    def __init__(self, node: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., state_bytes: _Optional[int] = ..., room_bytes: _Optional[int] = ..., growth_bytes_per_day: _Optional[int] = ..., observed: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., full_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., fitting_max_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., fitting_request_ids: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., fitting_audit_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class HealthProblem(_message.Message):
    __slots__ = ("kind", "severe", "summary", "next_step", "command", "since_time", "may_be_older", "node", "queue", "handler", "job_id", "execution_id", "workflow_id", "workflow_name", "step", "channel", "error", "worker", "failure_group")
    KIND_FIELD_NUMBER: _ClassVar[int]
    SEVERE_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    NEXT_STEP_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    SINCE_TIME_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_OLDER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    FAILURE_GROUP_FIELD_NUMBER: _ClassVar[int]
    kind: HealthProblemKind
    severe: bool
    summary: str
    next_step: str
    command: str
    since_time: _timestamp_pb2.Timestamp
    may_be_older: bool
    node: int
    queue: str
    handler: str
    job_id: int
    execution_id: int
    workflow_id: int
    workflow_name: str
    step: str
    channel: str
    error: str
    worker: str
    failure_group: str
    def __init__(self, kind: _Optional[_Union[HealthProblemKind, str]] = ..., severe: bool = ..., summary: _Optional[str] = ..., next_step: _Optional[str] = ..., command: _Optional[str] = ..., since_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., may_be_older: bool = ..., node: _Optional[int] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., job_id: _Optional[int] = ..., execution_id: _Optional[int] = ..., workflow_id: _Optional[int] = ..., workflow_name: _Optional[str] = ..., step: _Optional[str] = ..., channel: _Optional[str] = ..., error: _Optional[str] = ..., worker: _Optional[str] = ..., failure_group: _Optional[str] = ...) -> None: ...

class Alarm(_message.Message):
    __slots__ = ("kind", "message")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    kind: AlarmKind
    message: str
    def __init__(self, kind: _Optional[_Union[AlarmKind, str]] = ..., message: _Optional[str] = ...) -> None: ...

class Kept(_message.Message):
    __slots__ = ("skipped_ranges", "attempts", "request_ids", "dedup_keys", "sessions")
    SKIPPED_RANGES_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_IDS_FIELD_NUMBER: _ClassVar[int]
    DEDUP_KEYS_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    skipped_ranges: int
    attempts: int
    request_ids: int
    dedup_keys: int
    sessions: int
    def __init__(self, skipped_ranges: _Optional[int] = ..., attempts: _Optional[int] = ..., request_ids: _Optional[int] = ..., dedup_keys: _Optional[int] = ..., sessions: _Optional[int] = ...) -> None: ...

class Node(_message.Message):
    __slots__ = ("id", "address", "connected", "match_index", "role", "version", "http_url")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HTTP_URL_FIELD_NUMBER: _ClassVar[int]
    id: int
    address: str
    connected: bool
    match_index: int
    role: NodeRole
    version: str
    http_url: str
    def __init__(self, id: _Optional[int] = ..., address: _Optional[str] = ..., connected: bool = ..., match_index: _Optional[int] = ..., role: _Optional[_Union[NodeRole, str]] = ..., version: _Optional[str] = ..., http_url: _Optional[str] = ...) -> None: ...

class Queue(_message.Message):
    __slots__ = ("name", "ready", "workers")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    name: str
    ready: int
    workers: int
    def __init__(self, name: _Optional[str] = ..., ready: _Optional[int] = ..., workers: _Optional[int] = ...) -> None: ...

class Worker(_message.Message):
    __slots__ = ("session", "name", "queues", "leased", "expire_time", "handlers", "draining", "ejected_handlers", "absent_since", "namespace")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_TIME_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    EJECTED_HANDLERS_FIELD_NUMBER: _ClassVar[int]
    ABSENT_SINCE_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    session: int
    name: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    leased: int
    expire_time: _timestamp_pb2.Timestamp
    handlers: _containers.RepeatedScalarFieldContainer[str]
    draining: bool
    ejected_handlers: _containers.RepeatedScalarFieldContainer[str]
    absent_since: _timestamp_pb2.Timestamp
    namespace: str
    def __init__(self, session: _Optional[int] = ..., name: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., leased: _Optional[int] = ..., expire_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., handlers: _Optional[_Iterable[str]] = ..., draining: bool = ..., ejected_handlers: _Optional[_Iterable[str]] = ..., absent_since: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., namespace: _Optional[str] = ...) -> None: ...

class StartVerificationRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StartVerificationResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class GetVerificationRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetVerificationResponse(_message.Message):
    __slots__ = ("node", "index", "state", "content_hash", "state_rows", "log_entries", "duration_ms", "problem", "same", "other")
    NODE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_HASH_FIELD_NUMBER: _ClassVar[int]
    STATE_ROWS_FIELD_NUMBER: _ClassVar[int]
    LOG_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    DURATION_MS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    SAME_FIELD_NUMBER: _ClassVar[int]
    OTHER_FIELD_NUMBER: _ClassVar[int]
    node: int
    index: int
    state: VerificationState
    content_hash: str
    state_rows: int
    log_entries: int
    duration_ms: int
    problem: str
    same: _containers.RepeatedScalarFieldContainer[int]
    other: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, node: _Optional[int] = ..., index: _Optional[int] = ..., state: _Optional[_Union[VerificationState, str]] = ..., content_hash: _Optional[str] = ..., state_rows: _Optional[int] = ..., log_entries: _Optional[int] = ..., duration_ms: _Optional[int] = ..., problem: _Optional[str] = ..., same: _Optional[_Iterable[int]] = ..., other: _Optional[_Iterable[int]] = ...) -> None: ...

class BackupRequest(_message.Message):
    __slots__ = ("without_quorum",)
    WITHOUT_QUORUM_FIELD_NUMBER: _ClassVar[int]
    without_quorum: bool
    def __init__(self, without_quorum: bool = ...) -> None: ...

class BackupResponse(_message.Message):
    __slots__ = ("data", "contents")
    DATA_FIELD_NUMBER: _ClassVar[int]
    CONTENTS_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    contents: BackupContents
    def __init__(self, data: _Optional[bytes] = ..., contents: _Optional[_Union[BackupContents, _Mapping]] = ...) -> None: ...

class BackupContents(_message.Message):
    __slots__ = ("jobs", "executions", "access_mode")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    ACCESS_MODE_FIELD_NUMBER: _ClassVar[int]
    jobs: int
    executions: int
    access_mode: _access_pb2.AccessMode
    def __init__(self, jobs: _Optional[int] = ..., executions: _Optional[int] = ..., access_mode: _Optional[_Union[_access_pb2.AccessMode, str]] = ...) -> None: ...

class AddNodeRequest(_message.Message):
    __slots__ = ("id", "address", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    address: str
    request_id: str
    def __init__(self, id: _Optional[int] = ..., address: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class AddNodeResponse(_message.Message):
    __slots__ = ("nodes",)
    NODES_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    def __init__(self, nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ...) -> None: ...

class RemoveNodeRequest(_message.Message):
    __slots__ = ("id", "request_id")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ...) -> None: ...

class RemoveNodeResponse(_message.Message):
    __slots__ = ("nodes",)
    NODES_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    def __init__(self, nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ...) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("to", "request_id")
    TO_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    to: int
    request_id: str
    def __init__(self, to: _Optional[int] = ..., request_id: _Optional[str] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("leader",)
    LEADER_FIELD_NUMBER: _ClassVar[int]
    leader: int
    def __init__(self, leader: _Optional[int] = ...) -> None: ...
