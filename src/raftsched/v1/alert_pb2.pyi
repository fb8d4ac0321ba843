from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from raftsched.v1 import execution_pb2 as _execution_pb2
from raftsched.v1 import job_pb2 as _job_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AlertKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ALERT_KIND_UNSPECIFIED: _ClassVar[AlertKind]
    ALERT_KIND_STARTS_LATE: _ClassVar[AlertKind]
    ALERT_KIND_NEVER_STARTED: _ClassVar[AlertKind]
    ALERT_KIND_RUNS_TOO_LONG: _ClassVar[AlertKind]
    ALERT_KIND_SILENT: _ClassVar[AlertKind]
    ALERT_KIND_REPEATED_FAILURES: _ClassVar[AlertKind]
    ALERT_KIND_DEAD_LETTER: _ClassVar[AlertKind]
    ALERT_KIND_SKIPPED: _ClassVar[AlertKind]
    ALERT_KIND_QUEUE_STALLED: _ClassVar[AlertKind]
    ALERT_KIND_CERTIFICATE_EXPIRING: _ClassVar[AlertKind]
    ALERT_KIND_DISK_FULL: _ClassVar[AlertKind]
    ALERT_KIND_NO_NEW_WORK: _ClassVar[AlertKind]
    ALERT_KIND_TOO_MANY_DEAD_LETTERS: _ClassVar[AlertKind]
    ALERT_KIND_NODE_DOWN: _ClassVar[AlertKind]
    ALERT_KIND_NODE_BEHIND: _ClassVar[AlertKind]
    ALERT_KIND_GRANT_EXPIRING: _ClassVar[AlertKind]
    ALERT_KIND_CLOCK: _ClassVar[AlertKind]
    ALERT_KIND_NO_QUORUM: _ClassVar[AlertKind]
    ALERT_KIND_CREDENTIAL_UNUSABLE: _ClassVar[AlertKind]
    ALERT_KIND_DISK_FILLING: _ClassVar[AlertKind]
    ALERT_KIND_SIZE_BUDGET: _ClassVar[AlertKind]
    ALERT_KIND_CIRCUIT_OPEN: _ClassVar[AlertKind]
    ALERT_KIND_STANDARD_ERROR: _ClassVar[AlertKind]

class AlertEnd(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ALERT_END_UNSPECIFIED: _ClassVar[AlertEnd]
    ALERT_END_JOB_SUCCEEDED: _ClassVar[AlertEnd]
    ALERT_END_JOB_ENDED: _ClassVar[AlertEnd]
    ALERT_END_UNWATCHED: _ClassVar[AlertEnd]

class ChannelState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHANNEL_STATE_UNSPECIFIED: _ClassVar[ChannelState]
    CHANNEL_STATE_UNTRIED: _ClassVar[ChannelState]
    CHANNEL_STATE_WORKING: _ClassVar[ChannelState]
    CHANNEL_STATE_FAILING: _ClassVar[ChannelState]
    CHANNEL_STATE_THROTTLED: _ClassVar[ChannelState]
    CHANNEL_STATE_STOPPED: _ClassVar[ChannelState]

class DeliveryState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DELIVERY_STATE_UNSPECIFIED: _ClassVar[DeliveryState]
    DELIVERY_STATE_PENDING: _ClassVar[DeliveryState]
    DELIVERY_STATE_DELIVERED: _ClassVar[DeliveryState]
    DELIVERY_STATE_FAILED: _ClassVar[DeliveryState]
ALERT_KIND_UNSPECIFIED: AlertKind
ALERT_KIND_STARTS_LATE: AlertKind
ALERT_KIND_NEVER_STARTED: AlertKind
ALERT_KIND_RUNS_TOO_LONG: AlertKind
ALERT_KIND_SILENT: AlertKind
ALERT_KIND_REPEATED_FAILURES: AlertKind
ALERT_KIND_DEAD_LETTER: AlertKind
ALERT_KIND_SKIPPED: AlertKind
ALERT_KIND_QUEUE_STALLED: AlertKind
ALERT_KIND_CERTIFICATE_EXPIRING: AlertKind
ALERT_KIND_DISK_FULL: AlertKind
ALERT_KIND_NO_NEW_WORK: AlertKind
ALERT_KIND_TOO_MANY_DEAD_LETTERS: AlertKind
ALERT_KIND_NODE_DOWN: AlertKind
ALERT_KIND_NODE_BEHIND: AlertKind
ALERT_KIND_GRANT_EXPIRING: AlertKind
ALERT_KIND_CLOCK: AlertKind
ALERT_KIND_NO_QUORUM: AlertKind
ALERT_KIND_CREDENTIAL_UNUSABLE: AlertKind
ALERT_KIND_DISK_FILLING: AlertKind
ALERT_KIND_SIZE_BUDGET: AlertKind
ALERT_KIND_CIRCUIT_OPEN: AlertKind
ALERT_KIND_STANDARD_ERROR: AlertKind
ALERT_END_UNSPECIFIED: AlertEnd
ALERT_END_JOB_SUCCEEDED: AlertEnd
ALERT_END_JOB_ENDED: AlertEnd
ALERT_END_UNWATCHED: AlertEnd
CHANNEL_STATE_UNSPECIFIED: ChannelState
CHANNEL_STATE_UNTRIED: ChannelState
CHANNEL_STATE_WORKING: ChannelState
CHANNEL_STATE_FAILING: ChannelState
CHANNEL_STATE_THROTTLED: ChannelState
CHANNEL_STATE_STOPPED: ChannelState
DELIVERY_STATE_UNSPECIFIED: DeliveryState
DELIVERY_STATE_PENDING: DeliveryState
DELIVERY_STATE_DELIVERED: DeliveryState
DELIVERY_STATE_FAILED: DeliveryState

class Alert(_message.Message):
    __slots__ = ("id", "kind", "message", "next_step", "raise_time", "resolve_time", "namespace", "rule", "job_id", "job_name", "execution_id", "queue", "handler", "node", "since_time", "skip_reason", "failures", "error", "workflow_id", "workflow_name", "step_name", "end", "grant", "circuit")
    ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    NEXT_STEP_FIELD_NUMBER: _ClassVar[int]
    RAISE_TIME_FIELD_NUMBER: _ClassVar[int]
    RESOLVE_TIME_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_TIME_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASON_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_NAME_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    CIRCUIT_FIELD_NUMBER: _ClassVar[int]
    id: int
    kind: AlertKind
    message: str
    next_step: str
    raise_time: _timestamp_pb2.Timestamp
    resolve_time: _timestamp_pb2.Timestamp
    namespace: str
    rule: str
    job_id: int
    job_name: str
    execution_id: int
    queue: str
    handler: str
    node: int
    since_time: _timestamp_pb2.Timestamp
    skip_reason: _execution_pb2.SkipReason
    failures: int
    error: str
    workflow_id: int
    workflow_name: str
    step_name: str
    end: AlertEnd
    grant: str
    circuit: str
    def __init__(self, id: _Optional[int] = ..., kind: _Optional[_Union[AlertKind, str]] = ..., message: _Optional[str] = ..., next_step: _Optional[str] = ..., raise_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., resolve_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., namespace: _Optional[str] = ..., rule: _Optional[str] = ..., job_id: _Optional[int] = ..., job_name: _Optional[str] = ..., execution_id: _Optional[int] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., node: _Optional[int] = ..., since_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., skip_reason: _Optional[_Union[_execution_pb2.SkipReason, str]] = ..., failures: _Optional[int] = ..., error: _Optional[str] = ..., workflow_id: _Optional[int] = ..., workflow_name: _Optional[str] = ..., step_name: _Optional[str] = ..., end: _Optional[_Union[AlertEnd, str]] = ..., grant: _Optional[str] = ..., circuit: _Optional[str] = ...) -> None: ...

class AlertRule(_message.Message):
    __slots__ = ("namespace", "name", "kind", "job_id", "job_name", "labels", "queue", "handler", "threshold", "failures", "skip_reasons", "channels")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    THRESHOLD_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASONS_FIELD_NUMBER: _ClassVar[int]
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    kind: AlertKind
    job_id: int
    job_name: str
    labels: _containers.ScalarMap[str, str]
    queue: str
    handler: str
    threshold: _duration_pb2.Duration
    failures: int
    skip_reasons: _containers.RepeatedScalarFieldContainer[_execution_pb2.SkipReason]
    channels: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ..., kind: _Optional[_Union[AlertKind, str]] = ..., job_id: _Optional[int] = ..., job_name: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., queue: _Optional[str] = ..., handler: _Optional[str] = ..., threshold: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., failures: _Optional[int] = ..., skip_reasons: _Optional[_Iterable[_Union[_execution_pb2.SkipReason, str]]] = ..., channels: _Optional[_Iterable[str]] = ...) -> None: ...

class AlertChannel(_message.Message):
    __slots__ = ("name", "url", "secret", "email", "cluster_alarms", "health", "secret_file")
    NAME_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    EMAIL_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ALARMS_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    SECRET_FILE_FIELD_NUMBER: _ClassVar[int]
    name: str
    url: str
    secret: str
    email: str
    cluster_alarms: bool
    health: ChannelHealth
    secret_file: str
    def __init__(self, name: _Optional[str] = ..., url: _Optional[str] = ..., secret: _Optional[str] = ..., email: _Optional[str] = ..., cluster_alarms: bool = ..., health: _Optional[_Union[ChannelHealth, _Mapping]] = ..., secret_file: _Optional[str] = ...) -> None: ...

class ChannelHealth(_message.Message):
    __slots__ = ("state", "attempt_time", "error", "failures", "since_time", "retry_time", "refused_number")
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_TIME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    SINCE_TIME_FIELD_NUMBER: _ClassVar[int]
    RETRY_TIME_FIELD_NUMBER: _ClassVar[int]
    REFUSED_NUMBER_FIELD_NUMBER: _ClassVar[int]
    state: ChannelState
    attempt_time: _timestamp_pb2.Timestamp
    error: str
    failures: int
    since_time: _timestamp_pb2.Timestamp
    retry_time: _timestamp_pb2.Timestamp
    refused_number: int
    def __init__(self, state: _Optional[_Union[ChannelState, str]] = ..., attempt_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., error: _Optional[str] = ..., failures: _Optional[int] = ..., since_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., retry_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., refused_number: _Optional[int] = ...) -> None: ...

class AlertDelivery(_message.Message):
    __slots__ = ("channel", "number", "message_id", "type", "alert", "state", "create_time", "attempt_count", "attempts", "retry_time")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    ALERT_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_COUNT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    RETRY_TIME_FIELD_NUMBER: _ClassVar[int]
    channel: str
    number: int
    message_id: str
    type: str
    alert: Alert
    state: DeliveryState
    create_time: _timestamp_pb2.Timestamp
    attempt_count: int
    attempts: _containers.RepeatedCompositeFieldContainer[DeliveryAttempt]
    retry_time: _timestamp_pb2.Timestamp
    def __init__(self, channel: _Optional[str] = ..., number: _Optional[int] = ..., message_id: _Optional[str] = ..., type: _Optional[str] = ..., alert: _Optional[_Union[Alert, _Mapping]] = ..., state: _Optional[_Union[DeliveryState, str]] = ..., create_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., attempt_count: _Optional[int] = ..., attempts: _Optional[_Iterable[_Union[DeliveryAttempt, _Mapping]]] = ..., retry_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class DeliveryAttempt(_message.Message):
    __slots__ = ("time", "node", "error")
    TIME_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    time: _timestamp_pb2.Timestamp
    node: int
    error: str
    def __init__(self, time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., node: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class ListAlertsRequest(_message.Message):
    __slots__ = ("resolved", "namespace", "job_id", "job_name", "page_size", "page_token", "read")
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    resolved: bool
    namespace: str
    job_id: int
    job_name: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, resolved: bool = ..., namespace: _Optional[str] = ..., job_id: _Optional[int] = ..., job_name: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListAlertsResponse(_message.Message):
    __slots__ = ("alerts", "next_page_token", "index")
    ALERTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    alerts: _containers.RepeatedCompositeFieldContainer[Alert]
    next_page_token: str
    index: int
    def __init__(self, alerts: _Optional[_Iterable[_Union[Alert, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class PutAlertRuleRequest(_message.Message):
    __slots__ = ("rule", "request_id")
    RULE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    rule: AlertRule
    request_id: str
    def __init__(self, rule: _Optional[_Union[AlertRule, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class PutAlertRuleResponse(_message.Message):
    __slots__ = ("rule", "index")
    RULE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    rule: AlertRule
    index: int
    def __init__(self, rule: _Optional[_Union[AlertRule, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ListAlertRulesRequest(_message.Message):
    __slots__ = ("namespace", "page_size", "page_token", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListAlertRulesResponse(_message.Message):
    __slots__ = ("rules", "next_page_token", "index")
    RULES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    rules: _containers.RepeatedCompositeFieldContainer[AlertRule]
    next_page_token: str
    index: int
    def __init__(self, rules: _Optional[_Iterable[_Union[AlertRule, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class DeleteAlertRuleRequest(_message.Message):
    __slots__ = ("namespace", "name", "request_id")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    request_id: str
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class DeleteAlertRuleResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class PutAlertChannelRequest(_message.Message):
    __slots__ = ("channel", "request_id")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    channel: AlertChannel
    request_id: str
    def __init__(self, channel: _Optional[_Union[AlertChannel, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class PutAlertChannelResponse(_message.Message):
    __slots__ = ("channel", "index")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    channel: AlertChannel
    index: int
    def __init__(self, channel: _Optional[_Union[AlertChannel, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ListAlertChannelsRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "read")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListAlertChannelsResponse(_message.Message):
    __slots__ = ("channels", "next_page_token", "index")
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    channels: _containers.RepeatedCompositeFieldContainer[AlertChannel]
    next_page_token: str
    index: int
    def __init__(self, channels: _Optional[_Iterable[_Union[AlertChannel, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class DeleteAlertChannelRequest(_message.Message):
    __slots__ = ("name", "request_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    request_id: str
    def __init__(self, name: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class DeleteAlertChannelResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class TestAlertChannelRequest(_message.Message):
    __slots__ = ("name", "request_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    request_id: str
    def __init__(self, name: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class TestAlertChannelResponse(_message.Message):
    __slots__ = ("message_id", "index")
    MESSAGE_ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    message_id: str
    index: int
    def __init__(self, message_id: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class ListAlertDeliveriesRequest(_message.Message):
    __slots__ = ("channel", "page_size", "page_token", "read")
    CHANNEL_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    channel: str
    page_size: int
    page_token: str
    read: _job_pb2.ReadOptions
    def __init__(self, channel: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[_job_pb2.ReadOptions, _Mapping]] = ...) -> None: ...

class ListAlertDeliveriesResponse(_message.Message):
    __slots__ = ("deliveries", "next_page_token", "index")
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    deliveries: _containers.RepeatedCompositeFieldContainer[AlertDelivery]
    next_page_token: str
    index: int
    def __init__(self, deliveries: _Optional[_Iterable[_Union[AlertDelivery, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...
