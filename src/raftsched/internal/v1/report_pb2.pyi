from raftsched.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class NodeReport(_message.Message):
    __slots__ = ("applied_index", "state_digest", "worker_credit", "wall_ms", "verified", "low_space_bytes", "http_url", "health", "ports", "secret_ids", "worker_delay_ms", "is_overloaded", "worker_slots", "snapshot_problem", "disk", "budget", "headroom_bytes", "is_disk_critical", "awaits_results", "poor_links", "settings")
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    STATE_DIGEST_FIELD_NUMBER: _ClassVar[int]
    WORKER_CREDIT_FIELD_NUMBER: _ClassVar[int]
    WALL_MS_FIELD_NUMBER: _ClassVar[int]
    VERIFIED_FIELD_NUMBER: _ClassVar[int]
    LOW_SPACE_BYTES_FIELD_NUMBER: _ClassVar[int]
    HTTP_URL_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    PORTS_FIELD_NUMBER: _ClassVar[int]
    SECRET_IDS_FIELD_NUMBER: _ClassVar[int]
    WORKER_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    IS_OVERLOADED_FIELD_NUMBER: _ClassVar[int]
    WORKER_SLOTS_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    BUDGET_FIELD_NUMBER: _ClassVar[int]
    HEADROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_DISK_CRITICAL_FIELD_NUMBER: _ClassVar[int]
    AWAITS_RESULTS_FIELD_NUMBER: _ClassVar[int]
    POOR_LINKS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    applied_index: int
    state_digest: bytes
    worker_credit: int
    wall_ms: int
    verified: Verified
    low_space_bytes: int
    http_url: str
    health: int
    ports: _cluster_pb2.NodePorts
    secret_ids: _containers.RepeatedScalarFieldContainer[bytes]
    worker_delay_ms: int
    is_overloaded: bool
    worker_slots: WorkerSlots
    snapshot_problem: str
    disk: DiskOutlook
    budget: BudgetStatus
    headroom_bytes: int
    is_disk_critical: bool
    awaits_results: bool
    poor_links: _containers.RepeatedScalarFieldContainer[int]
    settings: str
    def __init__(self, applied_index: _Optional[int] = ..., state_digest: _Optional[bytes] = ..., worker_credit: _Optional[int] = ..., wall_ms: _Optional[int] = ..., verified: _Optional[_Union[Verified, _Mapping]] = ..., low_space_bytes: _Optional[int] = ..., http_url: _Optional[str] = ..., health: _Optional[int] = ..., ports: _Optional[_Union[_cluster_pb2.NodePorts, _Mapping]] = ..., secret_ids: _Optional[_Iterable[bytes]] = ..., worker_delay_ms: _Optional[int] = ..., is_overloaded: bool = ..., worker_slots: _Optional[_Union[WorkerSlots, _Mapping]] = ..., snapshot_problem: _Optional[str] = ..., disk: _Optional[_Union[DiskOutlook, _Mapping]] = ..., budget: _Optional[_Union[BudgetStatus, _Mapping]] = ..., headroom_bytes: _Optional[int] = ..., is_disk_critical: bool = ..., awaits_results: bool = ..., poor_links: _Optional[_Iterable[int]] = ..., settings: _Optional[str] = ...) -> None: ...

class WorkerSlots(_message.Message):
    __slots__ = ("most_free", "prefetching")
    class MostFreeEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    MOST_FREE_FIELD_NUMBER: _ClassVar[int]
    PREFETCHING_FIELD_NUMBER: _ClassVar[int]
    most_free: _containers.ScalarMap[int, int]
    prefetching: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, most_free: _Optional[_Mapping[int, int]] = ..., prefetching: _Optional[_Iterable[int]] = ...) -> None: ...

class DiskOutlook(_message.Message):
    __slots__ = ("disk_bytes", "state_bytes", "room_bytes", "bytes_per_day", "observed_ms", "full_in_ms", "fitting_age_ms", "fitting_request_id_age_ms", "fitting_audit_age_ms", "is_urgent")
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    STATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_DAY_FIELD_NUMBER: _ClassVar[int]
    OBSERVED_MS_FIELD_NUMBER: _ClassVar[int]
    FULL_IN_MS_FIELD_NUMBER: _ClassVar[int]
    FITTING_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    FITTING_REQUEST_ID_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    FITTING_AUDIT_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_URGENT_FIELD_NUMBER: _ClassVar[int]
    disk_bytes: int
    state_bytes: int
    room_bytes: int
    bytes_per_day: int
    observed_ms: int
    full_in_ms: int
    fitting_age_ms: int
    fitting_request_id_age_ms: int
    fitting_audit_age_ms: int
    is_urgent: bool
    def __init__(self, disk_bytes: _Optional[int] = ..., state_bytes: _Optional[int] = ..., room_bytes: _Optional[int] = ..., bytes_per_day: _Optional[int] = ..., observed_ms: _Optional[int] = ..., full_in_ms: _Optional[int] = ..., fitting_age_ms: _Optional[int] = ..., fitting_request_id_age_ms: _Optional[int] = ..., fitting_audit_age_ms: _Optional[int] = ..., is_urgent: bool = ...) -> None: ...

class BudgetStatus(_message.Message):
    __slots__ = ("budget_bytes", "is_unmet", "is_exhausted", "min_age_ms", "max_age_ms", "warning")
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_UNMET_FIELD_NUMBER: _ClassVar[int]
    IS_EXHAUSTED_FIELD_NUMBER: _ClassVar[int]
    MIN_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    budget_bytes: int
    is_unmet: bool
    is_exhausted: bool
    min_age_ms: int
    max_age_ms: int
    warning: str
    def __init__(self, budget_bytes: _Optional[int] = ..., is_unmet: bool = ..., is_exhausted: bool = ..., min_age_ms: _Optional[int] = ..., max_age_ms: _Optional[int] = ..., warning: _Optional[str] = ...) -> None: ...

class Verified(_message.Message):
    __slots__ = ("index", "content_hash")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    CONTENT_HASH_FIELD_NUMBER: _ClassVar[int]
    index: int
    content_hash: bytes
    def __init__(self, index: _Optional[int] = ..., content_hash: _Optional[bytes] = ...) -> None: ...
