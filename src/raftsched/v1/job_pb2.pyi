from google.protobuf import any_pb2 as _any_pb2
from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import field_mask_pb2 as _field_mask_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class IfWaiting(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    IF_WAITING_UNSPECIFIED: _ClassVar[IfWaiting]
    IF_WAITING_REPLACE: _ClassVar[IfWaiting]
    IF_WAITING_KEEP: _ClassVar[IfWaiting]

class IfRunning(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    IF_RUNNING_UNSPECIFIED: _ClassVar[IfRunning]
    IF_RUNNING_QUEUE: _ClassVar[IfRunning]
    IF_RUNNING_SKIP: _ClassVar[IfRunning]
    IF_RUNNING_REPLACE: _ClassVar[IfRunning]

class JitterMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JITTER_MODE_UNSPECIFIED: _ClassVar[JitterMode]
    JITTER_MODE_AFTER: _ClassVar[JitterMode]
    JITTER_MODE_AROUND: _ClassVar[JitterMode]

class GapPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    GAP_POLICY_UNSPECIFIED: _ClassVar[GapPolicy]
    GAP_POLICY_SHIFT: _ClassVar[GapPolicy]
    GAP_POLICY_SKIP: _ClassVar[GapPolicy]

class FoldPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FOLD_POLICY_UNSPECIFIED: _ClassVar[FoldPolicy]
    FOLD_POLICY_FIRST: _ClassVar[FoldPolicy]
    FOLD_POLICY_LAST: _ClassVar[FoldPolicy]
    FOLD_POLICY_BOTH: _ClassVar[FoldPolicy]

class CalendarRule(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CALENDAR_RULE_UNSPECIFIED: _ClassVar[CalendarRule]
    CALENDAR_RULE_EXCLUDE: _ClassVar[CalendarRule]
    CALENDAR_RULE_NEXT_OPEN_DAY: _ClassVar[CalendarRule]

class DependencyRule(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DEPENDENCY_RULE_UNSPECIFIED: _ClassVar[DependencyRule]
    DEPENDENCY_RULE_ALL_SUCCESS: _ClassVar[DependencyRule]
    DEPENDENCY_RULE_ALL_DONE: _ClassVar[DependencyRule]
    DEPENDENCY_RULE_ANY_SUCCESS: _ClassVar[DependencyRule]
    DEPENDENCY_RULE_NONE_FAILED: _ClassVar[DependencyRule]
    DEPENDENCY_RULE_ANY_FAILED: _ClassVar[DependencyRule]

class Backoff(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BACKOFF_UNSPECIFIED: _ClassVar[Backoff]
    BACKOFF_EXPONENTIAL: _ClassVar[Backoff]
    BACKOFF_FIXED: _ClassVar[Backoff]
    BACKOFF_LINEAR: _ClassVar[Backoff]

class OverlapPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OVERLAP_POLICY_UNSPECIFIED: _ClassVar[OverlapPolicy]
    OVERLAP_POLICY_SKIP: _ClassVar[OverlapPolicy]
    OVERLAP_POLICY_ALLOW: _ClassVar[OverlapPolicy]
    OVERLAP_POLICY_QUEUE: _ClassVar[OverlapPolicy]
    OVERLAP_POLICY_REPLACE: _ClassVar[OverlapPolicy]

class CatchUpPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CATCH_UP_POLICY_UNSPECIFIED: _ClassVar[CatchUpPolicy]
    CATCH_UP_POLICY_LATEST: _ClassVar[CatchUpPolicy]
    CATCH_UP_POLICY_ALL: _ClassVar[CatchUpPolicy]
    CATCH_UP_POLICY_NONE: _ClassVar[CatchUpPolicy]

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_UNSPECIFIED: _ClassVar[JobState]
    JOB_STATE_SCHEDULED: _ClassVar[JobState]
    JOB_STATE_ACTIVE: _ClassVar[JobState]
    JOB_STATE_SUCCEEDED: _ClassVar[JobState]
    JOB_STATE_DEAD_LETTER: _ClassVar[JobState]
    JOB_STATE_CANCELLED: _ClassVar[JobState]
    JOB_STATE_COMPLETED: _ClassVar[JobState]
    JOB_STATE_PAUSED: _ClassVar[JobState]
    JOB_STATE_BLOCKED: _ClassVar[JobState]
    JOB_STATE_UPSTREAM_FAILED: _ClassVar[JobState]
    JOB_STATE_NOT_NEEDED: _ClassVar[JobState]

class RunOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RUN_OUTCOME_UNSPECIFIED: _ClassVar[RunOutcome]
    RUN_OUTCOME_PENDING: _ClassVar[RunOutcome]
    RUN_OUTCOME_LEASED: _ClassVar[RunOutcome]
    RUN_OUTCOME_RUNNING: _ClassVar[RunOutcome]
    RUN_OUTCOME_SUCCEEDED: _ClassVar[RunOutcome]
    RUN_OUTCOME_FAILED: _ClassVar[RunOutcome]
    RUN_OUTCOME_DEAD_LETTER: _ClassVar[RunOutcome]
    RUN_OUTCOME_CANCELLED: _ClassVar[RunOutcome]
    RUN_OUTCOME_SNOOZED: _ClassVar[RunOutcome]
    RUN_OUTCOME_SKIPPED: _ClassVar[RunOutcome]

class JobOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_ORDER_UNSPECIFIED: _ClassVar[JobOrder]
    JOB_ORDER_OLDEST: _ClassVar[JobOrder]
    JOB_ORDER_NEWEST: _ClassVar[JobOrder]
    JOB_ORDER_NEXT_RUN: _ClassVar[JobOrder]

class ScheduleMarkKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SCHEDULE_MARK_KIND_UNSPECIFIED: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_CLOCK_CHANGE: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_GAP_SHIFTED: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_GAP_SKIPPED: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_FOLD_ONCE: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_FOLD_TWICE: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_CALENDAR_MOVED: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_CALENDAR_EXCLUDED: _ClassVar[ScheduleMarkKind]
    SCHEDULE_MARK_KIND_EXCLUDED: _ClassVar[ScheduleMarkKind]
IF_WAITING_UNSPECIFIED: IfWaiting
IF_WAITING_REPLACE: IfWaiting
IF_WAITING_KEEP: IfWaiting
IF_RUNNING_UNSPECIFIED: IfRunning
IF_RUNNING_QUEUE: IfRunning
IF_RUNNING_SKIP: IfRunning
IF_RUNNING_REPLACE: IfRunning
JITTER_MODE_UNSPECIFIED: JitterMode
JITTER_MODE_AFTER: JitterMode
JITTER_MODE_AROUND: JitterMode
GAP_POLICY_UNSPECIFIED: GapPolicy
GAP_POLICY_SHIFT: GapPolicy
GAP_POLICY_SKIP: GapPolicy
FOLD_POLICY_UNSPECIFIED: FoldPolicy
FOLD_POLICY_FIRST: FoldPolicy
FOLD_POLICY_LAST: FoldPolicy
FOLD_POLICY_BOTH: FoldPolicy
CALENDAR_RULE_UNSPECIFIED: CalendarRule
CALENDAR_RULE_EXCLUDE: CalendarRule
CALENDAR_RULE_NEXT_OPEN_DAY: CalendarRule
DEPENDENCY_RULE_UNSPECIFIED: DependencyRule
DEPENDENCY_RULE_ALL_SUCCESS: DependencyRule
DEPENDENCY_RULE_ALL_DONE: DependencyRule
DEPENDENCY_RULE_ANY_SUCCESS: DependencyRule
DEPENDENCY_RULE_NONE_FAILED: DependencyRule
DEPENDENCY_RULE_ANY_FAILED: DependencyRule
BACKOFF_UNSPECIFIED: Backoff
BACKOFF_EXPONENTIAL: Backoff
BACKOFF_FIXED: Backoff
BACKOFF_LINEAR: Backoff
OVERLAP_POLICY_UNSPECIFIED: OverlapPolicy
OVERLAP_POLICY_SKIP: OverlapPolicy
OVERLAP_POLICY_ALLOW: OverlapPolicy
OVERLAP_POLICY_QUEUE: OverlapPolicy
OVERLAP_POLICY_REPLACE: OverlapPolicy
CATCH_UP_POLICY_UNSPECIFIED: CatchUpPolicy
CATCH_UP_POLICY_LATEST: CatchUpPolicy
CATCH_UP_POLICY_ALL: CatchUpPolicy
CATCH_UP_POLICY_NONE: CatchUpPolicy
JOB_STATE_UNSPECIFIED: JobState
JOB_STATE_SCHEDULED: JobState
JOB_STATE_ACTIVE: JobState
JOB_STATE_SUCCEEDED: JobState
JOB_STATE_DEAD_LETTER: JobState
JOB_STATE_CANCELLED: JobState
JOB_STATE_COMPLETED: JobState
JOB_STATE_PAUSED: JobState
JOB_STATE_BLOCKED: JobState
JOB_STATE_UPSTREAM_FAILED: JobState
JOB_STATE_NOT_NEEDED: JobState
RUN_OUTCOME_UNSPECIFIED: RunOutcome
RUN_OUTCOME_PENDING: RunOutcome
RUN_OUTCOME_LEASED: RunOutcome
RUN_OUTCOME_RUNNING: RunOutcome
RUN_OUTCOME_SUCCEEDED: RunOutcome
RUN_OUTCOME_FAILED: RunOutcome
RUN_OUTCOME_DEAD_LETTER: RunOutcome
RUN_OUTCOME_CANCELLED: RunOutcome
RUN_OUTCOME_SNOOZED: RunOutcome
RUN_OUTCOME_SKIPPED: RunOutcome
JOB_ORDER_UNSPECIFIED: JobOrder
JOB_ORDER_OLDEST: JobOrder
JOB_ORDER_NEWEST: JobOrder
JOB_ORDER_NEXT_RUN: JobOrder
SCHEDULE_MARK_KIND_UNSPECIFIED: ScheduleMarkKind
SCHEDULE_MARK_KIND_CLOCK_CHANGE: ScheduleMarkKind
SCHEDULE_MARK_KIND_GAP_SHIFTED: ScheduleMarkKind
SCHEDULE_MARK_KIND_GAP_SKIPPED: ScheduleMarkKind
SCHEDULE_MARK_KIND_FOLD_ONCE: ScheduleMarkKind
SCHEDULE_MARK_KIND_FOLD_TWICE: ScheduleMarkKind
SCHEDULE_MARK_KIND_CALENDAR_MOVED: ScheduleMarkKind
SCHEDULE_MARK_KIND_CALENDAR_EXCLUDED: ScheduleMarkKind
SCHEDULE_MARK_KIND_EXCLUDED: ScheduleMarkKind

class Job(_message.Message):
    __slots__ = ("id", "namespace", "name", "handler", "payload", "content_type", "queue", "priority", "tenant", "labels", "run_at", "cron", "interval", "dependencies", "delay", "jitter", "retry", "run_timeout", "start_deadline", "overlap", "catch_up", "retention", "max_runs", "overlap_limit", "catch_up_window", "catch_up_limit", "catch_up_interval", "concurrency_key", "concurrency_limit", "pause_after_failures", "state", "create_time", "next_run_time", "last_execution_id", "cancel_time", "etag", "pause_note", "pause_time", "workflow_id", "workflow_name", "step", "cron_words", "wait_reason", "awaits_replay", "earlier_ids", "last_run", "recent_runs", "unsuccessful_run", "jitter_mode", "start_delay", "end_delay", "parent", "children", "key", "if_waiting", "if_running", "max_delay", "sends", "omitted_payload_bytes", "payload_preview", "concurrency_rate_per_s", "at_most_once", "at_most_once_grace", "fifo")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    RUN_AT_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    JITTER_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    RUN_TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    START_DEADLINE_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    MAX_RUNS_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_LIMIT_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_WINDOW_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_LIMIT_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAUSE_AFTER_FAILURES_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CREATE_TIME_FIELD_NUMBER: _ClassVar[int]
    NEXT_RUN_TIME_FIELD_NUMBER: _ClassVar[int]
    LAST_EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    CANCEL_TIME_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    PAUSE_NOTE_FIELD_NUMBER: _ClassVar[int]
    PAUSE_TIME_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_ID_FIELD_NUMBER: _ClassVar[int]
    WORKFLOW_NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    CRON_WORDS_FIELD_NUMBER: _ClassVar[int]
    WAIT_REASON_FIELD_NUMBER: _ClassVar[int]
    AWAITS_REPLAY_FIELD_NUMBER: _ClassVar[int]
    EARLIER_IDS_FIELD_NUMBER: _ClassVar[int]
    LAST_RUN_FIELD_NUMBER: _ClassVar[int]
    RECENT_RUNS_FIELD_NUMBER: _ClassVar[int]
    UNSUCCESSFUL_RUN_FIELD_NUMBER: _ClassVar[int]
    JITTER_MODE_FIELD_NUMBER: _ClassVar[int]
    START_DELAY_FIELD_NUMBER: _ClassVar[int]
    END_DELAY_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    IF_WAITING_FIELD_NUMBER: _ClassVar[int]
    IF_RUNNING_FIELD_NUMBER: _ClassVar[int]
    MAX_DELAY_FIELD_NUMBER: _ClassVar[int]
    SENDS_FIELD_NUMBER: _ClassVar[int]
    OMITTED_PAYLOAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEW_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_RATE_PER_S_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_GRACE_FIELD_NUMBER: _ClassVar[int]
    FIFO_FIELD_NUMBER: _ClassVar[int]
    id: int
    namespace: str
    name: str
    handler: str
    payload: bytes
    content_type: str
    queue: str
    priority: int
    tenant: str
    labels: _containers.ScalarMap[str, str]
    run_at: _timestamp_pb2.Timestamp
    cron: Cron
    interval: Interval
    dependencies: Dependencies
    delay: _duration_pb2.Duration
    jitter: _duration_pb2.Duration
    retry: RetryPolicy
    run_timeout: _duration_pb2.Duration
    start_deadline: _duration_pb2.Duration
    overlap: OverlapPolicy
    catch_up: CatchUpPolicy
    retention: Retention
    max_runs: int
    overlap_limit: int
    catch_up_window: _duration_pb2.Duration
    catch_up_limit: int
    catch_up_interval: _duration_pb2.Duration
    concurrency_key: str
    concurrency_limit: int
    pause_after_failures: int
    state: JobState
    create_time: _timestamp_pb2.Timestamp
    next_run_time: _timestamp_pb2.Timestamp
    last_execution_id: int
    cancel_time: _timestamp_pb2.Timestamp
    etag: str
    pause_note: str
    pause_time: _timestamp_pb2.Timestamp
    workflow_id: int
    workflow_name: str
    step: str
    cron_words: str
    wait_reason: str
    awaits_replay: bool
    earlier_ids: _containers.RepeatedScalarFieldContainer[int]
    last_run: Run
    recent_runs: _containers.RepeatedCompositeFieldContainer[Run]
    unsuccessful_run: Run
    jitter_mode: JitterMode
    start_delay: _duration_pb2.Duration
    end_delay: _duration_pb2.Duration
    parent: Parent
    children: ChildCounts
    key: str
    if_waiting: IfWaiting
    if_running: IfRunning
    max_delay: _duration_pb2.Duration
    sends: int
    omitted_payload_bytes: int
    payload_preview: str
    concurrency_rate_per_s: float
    at_most_once: bool
    at_most_once_grace: _duration_pb2.Duration
    fifo: bool
    def __init__(self, id: _Optional[int] = ..., namespace: _Optional[str] = ..., name: _Optional[str] = ..., handler: _Optional[str] = ..., payload: _Optional[bytes] = ..., content_type: _Optional[str] = ..., queue: _Optional[str] = ..., priority: _Optional[int] = ..., tenant: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., run_at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., cron: _Optional[_Union[Cron, _Mapping]] = ..., interval: _Optional[_Union[Interval, _Mapping]] = ..., dependencies: _Optional[_Union[Dependencies, _Mapping]] = ..., delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., jitter: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., retry: _Optional[_Union[RetryPolicy, _Mapping]] = ..., run_timeout: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., start_deadline: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., overlap: _Optional[_Union[OverlapPolicy, str]] = ..., catch_up: _Optional[_Union[CatchUpPolicy, str]] = ..., retention: _Optional[_Union[Retention, _Mapping]] = ..., max_runs: _Optional[int] = ..., overlap_limit: _Optional[int] = ..., catch_up_window: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., catch_up_limit: _Optional[int] = ..., catch_up_interval: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., concurrency_key: _Optional[str] = ..., concurrency_limit: _Optional[int] = ..., pause_after_failures: _Optional[int] = ..., state: _Optional[_Union[JobState, str]] = ..., create_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., next_run_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., last_execution_id: _Optional[int] = ..., cancel_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., etag: _Optional[str] = ..., pause_note: _Optional[str] = ..., pause_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., workflow_id: _Optional[int] = ..., workflow_name: _Optional[str] = ..., step: _Optional[str] = ..., cron_words: _Optional[str] = ..., wait_reason: _Optional[str] = ..., awaits_replay: bool = ..., earlier_ids: _Optional[_Iterable[int]] = ..., last_run: _Optional[_Union[Run, _Mapping]] = ..., recent_runs: _Optional[_Iterable[_Union[Run, _Mapping]]] = ..., unsuccessful_run: _Optional[_Union[Run, _Mapping]] = ..., jitter_mode: _Optional[_Union[JitterMode, str]] = ..., start_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., end_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., parent: _Optional[_Union[Parent, _Mapping]] = ..., children: _Optional[_Union[ChildCounts, _Mapping]] = ..., key: _Optional[str] = ..., if_waiting: _Optional[_Union[IfWaiting, str]] = ..., if_running: _Optional[_Union[IfRunning, str]] = ..., max_delay: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., sends: _Optional[int] = ..., omitted_payload_bytes: _Optional[int] = ..., payload_preview: _Optional[str] = ..., concurrency_rate_per_s: _Optional[float] = ..., at_most_once: bool = ..., at_most_once_grace: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., fifo: bool = ...) -> None: ...

class Parent(_message.Message):
    __slots__ = ("job_id", "execution_id")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    execution_id: int
    def __init__(self, job_id: _Optional[int] = ..., execution_id: _Optional[int] = ...) -> None: ...

class ChildCounts(_message.Message):
    __slots__ = ("total", "unfinished", "succeeded", "failed")
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    total: int
    unfinished: int
    succeeded: int
    failed: int
    def __init__(self, total: _Optional[int] = ..., unfinished: _Optional[int] = ..., succeeded: _Optional[int] = ..., failed: _Optional[int] = ...) -> None: ...

class Cron(_message.Message):
    __slots__ = ("expression", "time_zone", "more_expressions", "exclude", "gap", "fold", "start", "end", "calendars")
    EXPRESSION_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    MORE_EXPRESSIONS_FIELD_NUMBER: _ClassVar[int]
    EXCLUDE_FIELD_NUMBER: _ClassVar[int]
    GAP_FIELD_NUMBER: _ClassVar[int]
    FOLD_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    CALENDARS_FIELD_NUMBER: _ClassVar[int]
    expression: str
    time_zone: str
    more_expressions: _containers.RepeatedScalarFieldContainer[str]
    exclude: _containers.RepeatedScalarFieldContainer[str]
    gap: GapPolicy
    fold: FoldPolicy
    start: _timestamp_pb2.Timestamp
    end: _timestamp_pb2.Timestamp
    calendars: _containers.RepeatedCompositeFieldContainer[CalendarUse]
    def __init__(self, expression: _Optional[str] = ..., time_zone: _Optional[str] = ..., more_expressions: _Optional[_Iterable[str]] = ..., exclude: _Optional[_Iterable[str]] = ..., gap: _Optional[_Union[GapPolicy, str]] = ..., fold: _Optional[_Union[FoldPolicy, str]] = ..., start: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., calendars: _Optional[_Iterable[_Union[CalendarUse, _Mapping]]] = ...) -> None: ...

class CalendarUse(_message.Message):
    __slots__ = ("calendar", "rule")
    CALENDAR_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    calendar: str
    rule: CalendarRule
    def __init__(self, calendar: _Optional[str] = ..., rule: _Optional[_Union[CalendarRule, str]] = ...) -> None: ...

class Interval(_message.Message):
    __slots__ = ("every", "start", "end")
    EVERY_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    every: _duration_pb2.Duration
    start: _timestamp_pb2.Timestamp
    end: _timestamp_pb2.Timestamp
    def __init__(self, every: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., start: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Dependencies(_message.Message):
    __slots__ = ("job_ids", "rule", "job_names")
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    JOB_NAMES_FIELD_NUMBER: _ClassVar[int]
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    rule: DependencyRule
    job_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, job_ids: _Optional[_Iterable[int]] = ..., rule: _Optional[_Union[DependencyRule, str]] = ..., job_names: _Optional[_Iterable[str]] = ...) -> None: ...

class RetryPolicy(_message.Message):
    __slots__ = ("max_attempts", "initial_backoff", "max_backoff", "multiplier", "jitter", "backoff", "max_elapsed", "non_retryable_errors")
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    INITIAL_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    MAX_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    MULTIPLIER_FIELD_NUMBER: _ClassVar[int]
    JITTER_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_FIELD_NUMBER: _ClassVar[int]
    MAX_ELAPSED_FIELD_NUMBER: _ClassVar[int]
    NON_RETRYABLE_ERRORS_FIELD_NUMBER: _ClassVar[int]
    max_attempts: int
    initial_backoff: _duration_pb2.Duration
    max_backoff: _duration_pb2.Duration
    multiplier: float
    jitter: float
    backoff: Backoff
    max_elapsed: _duration_pb2.Duration
    non_retryable_errors: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, max_attempts: _Optional[int] = ..., initial_backoff: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_backoff: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., multiplier: _Optional[float] = ..., jitter: _Optional[float] = ..., backoff: _Optional[_Union[Backoff, str]] = ..., max_elapsed: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., non_retryable_errors: _Optional[_Iterable[str]] = ...) -> None: ...

class Retention(_message.Message):
    __slots__ = ("max_age", "max_executions")
    MAX_AGE_FIELD_NUMBER: _ClassVar[int]
    MAX_EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    max_age: _duration_pb2.Duration
    max_executions: int
    def __init__(self, max_age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., max_executions: _Optional[int] = ...) -> None: ...

class Run(_message.Message):
    __slots__ = ("scheduled_for", "outcome", "execution_id", "attempt", "start_time", "end_time", "error", "skip_reason", "skip_count", "waits_for", "has_recovered", "wake_time")
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    END_TIME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    SKIP_REASON_FIELD_NUMBER: _ClassVar[int]
    SKIP_COUNT_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    HAS_RECOVERED_FIELD_NUMBER: _ClassVar[int]
    WAKE_TIME_FIELD_NUMBER: _ClassVar[int]
    scheduled_for: _timestamp_pb2.Timestamp
    outcome: RunOutcome
    execution_id: int
    attempt: int
    start_time: _timestamp_pb2.Timestamp
    end_time: _timestamp_pb2.Timestamp
    error: str
    skip_reason: str
    skip_count: int
    waits_for: str
    has_recovered: bool
    wake_time: _timestamp_pb2.Timestamp
    def __init__(self, scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., outcome: _Optional[_Union[RunOutcome, str]] = ..., execution_id: _Optional[int] = ..., attempt: _Optional[int] = ..., start_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., end_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., error: _Optional[str] = ..., skip_reason: _Optional[str] = ..., skip_count: _Optional[int] = ..., waits_for: _Optional[str] = ..., has_recovered: bool = ..., wake_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class CreateJobRequest(_message.Message):
    __slots__ = ("job", "request_id")
    JOB_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    job: Job
    request_id: str
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., request_id: _Optional[str] = ...) -> None: ...

class CreateJobResponse(_message.Message):
    __slots__ = ("job", "existed", "index", "merged")
    JOB_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    MERGED_FIELD_NUMBER: _ClassVar[int]
    job: Job
    existed: bool
    index: int
    merged: bool
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., existed: bool = ..., index: _Optional[int] = ..., merged: bool = ...) -> None: ...

class BatchCreateJobsRequest(_message.Message):
    __slots__ = ("jobs", "request_id")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    request_id: str
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., request_id: _Optional[str] = ...) -> None: ...

class BatchCreateJobsResponse(_message.Message):
    __slots__ = ("job_ids", "existed", "index", "merged")
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    MERGED_FIELD_NUMBER: _ClassVar[int]
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    existed: bool
    index: int
    merged: _containers.RepeatedScalarFieldContainer[bool]
    def __init__(self, job_ids: _Optional[_Iterable[int]] = ..., existed: bool = ..., index: _Optional[int] = ..., merged: _Optional[_Iterable[bool]] = ...) -> None: ...

class BulkCreateJobsRequest(_message.Message):
    __slots__ = ("requests",)
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    requests: _containers.RepeatedCompositeFieldContainer[CreateJobRequest]
    def __init__(self, requests: _Optional[_Iterable[_Union[CreateJobRequest, _Mapping]]] = ...) -> None: ...

class BulkCreateJobsResponse(_message.Message):
    __slots__ = ("outcomes",)
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[CreateOutcome]
    def __init__(self, outcomes: _Optional[_Iterable[_Union[CreateOutcome, _Mapping]]] = ...) -> None: ...

class SendJobsRequest(_message.Message):
    __slots__ = ("sends", "timeout_ms")
    SENDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    sends: _containers.RepeatedCompositeFieldContainer[Send]
    timeout_ms: int
    def __init__(self, sends: _Optional[_Iterable[_Union[Send, _Mapping]]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class Send(_message.Message):
    __slots__ = ("request", "traceparent", "tracestate", "id_only", "change_schedules")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    TRACESTATE_FIELD_NUMBER: _ClassVar[int]
    ID_ONLY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    request: CreateJobRequest
    traceparent: str
    tracestate: str
    id_only: bool
    change_schedules: ChangeSchedulesRequest
    def __init__(self, request: _Optional[_Union[CreateJobRequest, _Mapping]] = ..., traceparent: _Optional[str] = ..., tracestate: _Optional[str] = ..., id_only: bool = ..., change_schedules: _Optional[_Union[ChangeSchedulesRequest, _Mapping]] = ...) -> None: ...

class SendJobsResponse(_message.Message):
    __slots__ = ("outcomes",)
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[CreateOutcome]
    def __init__(self, outcomes: _Optional[_Iterable[_Union[CreateOutcome, _Mapping]]] = ...) -> None: ...

class CreateOutcome(_message.Message):
    __slots__ = ("created", "error", "changed_schedules")
    CREATED_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    CHANGED_SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    created: CreateJobResponse
    error: CreateError
    changed_schedules: ChangeSchedulesResponse
    def __init__(self, created: _Optional[_Union[CreateJobResponse, _Mapping]] = ..., error: _Optional[_Union[CreateError, _Mapping]] = ..., changed_schedules: _Optional[_Union[ChangeSchedulesResponse, _Mapping]] = ...) -> None: ...

class CreateError(_message.Message):
    __slots__ = ("code", "message", "details")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    details: _containers.RepeatedCompositeFieldContainer[_any_pb2.Any]
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., details: _Optional[_Iterable[_Union[_any_pb2.Any, _Mapping]]] = ...) -> None: ...

class ReadOptions(_message.Message):
    __slots__ = ("linearizable", "min_index")
    LINEARIZABLE_FIELD_NUMBER: _ClassVar[int]
    MIN_INDEX_FIELD_NUMBER: _ClassVar[int]
    linearizable: bool
    min_index: int
    def __init__(self, linearizable: bool = ..., min_index: _Optional[int] = ...) -> None: ...

class GetJobRequest(_message.Message):
    __slots__ = ("id", "name", "created_by", "read")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREATED_BY_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: JobName
    created_by: CreateRequestId
    read: ReadOptions
    def __init__(self, id: _Optional[int] = ..., name: _Optional[_Union[JobName, _Mapping]] = ..., created_by: _Optional[_Union[CreateRequestId, _Mapping]] = ..., read: _Optional[_Union[ReadOptions, _Mapping]] = ...) -> None: ...

class CreateRequestId(_message.Message):
    __slots__ = ("namespace", "request_id")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    request_id: str
    def __init__(self, namespace: _Optional[str] = ..., request_id: _Optional[str] = ...) -> None: ...

class JobName(_message.Message):
    __slots__ = ("namespace", "name")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class GetJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ListJobsRequest(_message.Message):
    __slots__ = ("filter", "page_size", "page_token", "read", "order", "recent_runs", "payload_previews", "host_jobs")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    RECENT_RUNS_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    HOST_JOBS_FIELD_NUMBER: _ClassVar[int]
    filter: JobFilter
    page_size: int
    page_token: str
    read: ReadOptions
    order: JobOrder
    recent_runs: int
    payload_previews: bool
    host_jobs: bool
    def __init__(self, filter: _Optional[_Union[JobFilter, _Mapping]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[ReadOptions, _Mapping]] = ..., order: _Optional[_Union[JobOrder, str]] = ..., recent_runs: _Optional[int] = ..., payload_previews: bool = ..., host_jobs: bool = ...) -> None: ...

class SearchProgress(_message.Message):
    __slots__ = ("fraction",)
    FRACTION_FIELD_NUMBER: _ClassVar[int]
    fraction: float
    def __init__(self, fraction: _Optional[float] = ...) -> None: ...

class JobFilter(_message.Message):
    __slots__ = ("namespace", "state", "handler", "labels", "queue", "name_contains", "last_outcomes", "recurring", "search_steps", "parent_job_id", "text", "payload_contains", "key", "arguments", "retrying", "command_queues")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class ArgumentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    NAME_CONTAINS_FIELD_NUMBER: _ClassVar[int]
    LAST_OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    RECURRING_FIELD_NUMBER: _ClassVar[int]
    SEARCH_STEPS_FIELD_NUMBER: _ClassVar[int]
    PARENT_JOB_ID_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_CONTAINS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    COMMAND_QUEUES_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    state: JobState
    handler: str
    labels: _containers.ScalarMap[str, str]
    queue: str
    name_contains: str
    last_outcomes: _containers.RepeatedScalarFieldContainer[RunOutcome]
    recurring: bool
    search_steps: bool
    parent_job_id: int
    text: str
    payload_contains: str
    key: str
    arguments: _containers.ScalarMap[str, str]
    retrying: bool
    command_queues: QueueNames
    def __init__(self, namespace: _Optional[str] = ..., state: _Optional[_Union[JobState, str]] = ..., handler: _Optional[str] = ..., labels: _Optional[_Mapping[str, str]] = ..., queue: _Optional[str] = ..., name_contains: _Optional[str] = ..., last_outcomes: _Optional[_Iterable[_Union[RunOutcome, str]]] = ..., recurring: bool = ..., search_steps: bool = ..., parent_job_id: _Optional[int] = ..., text: _Optional[str] = ..., payload_contains: _Optional[str] = ..., key: _Optional[str] = ..., arguments: _Optional[_Mapping[str, str]] = ..., retrying: bool = ..., command_queues: _Optional[_Union[QueueNames, _Mapping]] = ...) -> None: ...

class QueueNames(_message.Message):
    __slots__ = ("names",)
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ...) -> None: ...

class ListJobsResponse(_message.Message):
    __slots__ = ("jobs", "next_page_token", "index", "progress")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    next_page_token: str
    index: int
    progress: SearchProgress
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ..., progress: _Optional[_Union[SearchProgress, _Mapping]] = ...) -> None: ...

class CancelJobRequest(_message.Message):
    __slots__ = ("id", "request_id", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    name: JobName
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class CancelJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class CancelJobsByKeyRequest(_message.Message):
    __slots__ = ("namespace", "handler", "key", "request_id", "dry_run", "tenant")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    key: str
    request_id: str
    dry_run: bool
    tenant: str
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., key: _Optional[str] = ..., request_id: _Optional[str] = ..., dry_run: bool = ..., tenant: _Optional[str] = ...) -> None: ...

class CancelJobsByKeyResponse(_message.Message):
    __slots__ = ("job_ids", "index")
    JOB_IDS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job_ids: _containers.RepeatedScalarFieldContainer[int]
    index: int
    def __init__(self, job_ids: _Optional[_Iterable[int]] = ..., index: _Optional[int] = ...) -> None: ...

class UpdateJobRequest(_message.Message):
    __slots__ = ("job", "update_mask", "etag", "request_id", "job_name")
    JOB_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_NAME_FIELD_NUMBER: _ClassVar[int]
    job: Job
    update_mask: _field_mask_pb2.FieldMask
    etag: str
    request_id: str
    job_name: JobName
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., update_mask: _Optional[_Union[_field_mask_pb2.FieldMask, _Mapping]] = ..., etag: _Optional[str] = ..., request_id: _Optional[str] = ..., job_name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class UpdateJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class PauseJobRequest(_message.Message):
    __slots__ = ("id", "note", "request_id", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    note: str
    request_id: str
    name: JobName
    def __init__(self, id: _Optional[int] = ..., note: _Optional[str] = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class PauseJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class ResumeJobRequest(_message.Message):
    __slots__ = ("id", "request_id", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    name: JobName
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class ResumeJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class TriggerJobRequest(_message.Message):
    __slots__ = ("id", "payload", "ignore_overlap", "refuse_overlap", "request_id", "name", "content_type", "derived_content_type")
    ID_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    IGNORE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    REFUSE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    DERIVED_CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    id: int
    payload: bytes
    ignore_overlap: bool
    refuse_overlap: bool
    request_id: str
    name: JobName
    content_type: str
    derived_content_type: str
    def __init__(self, id: _Optional[int] = ..., payload: _Optional[bytes] = ..., ignore_overlap: bool = ..., refuse_overlap: bool = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ..., content_type: _Optional[str] = ..., derived_content_type: _Optional[str] = ...) -> None: ...

class TriggerJobResponse(_message.Message):
    __slots__ = ("execution_id", "scheduled_for", "skipped", "index")
    EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FOR_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    execution_id: int
    scheduled_for: _timestamp_pb2.Timestamp
    skipped: bool
    index: int
    def __init__(self, execution_id: _Optional[int] = ..., scheduled_for: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., skipped: bool = ..., index: _Optional[int] = ...) -> None: ...

class RescheduleJobRequest(_message.Message):
    __slots__ = ("id", "run_at", "request_id", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    RUN_AT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    run_at: _timestamp_pb2.Timestamp
    request_id: str
    name: JobName
    def __init__(self, id: _Optional[int] = ..., run_at: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class RescheduleJobResponse(_message.Message):
    __slots__ = ("job", "index")
    JOB_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    job: Job
    index: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., index: _Optional[int] = ...) -> None: ...

class DeleteJobRequest(_message.Message):
    __slots__ = ("id", "request_id", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    request_id: str
    name: JobName
    def __init__(self, id: _Optional[int] = ..., request_id: _Optional[str] = ..., name: _Optional[_Union[JobName, _Mapping]] = ...) -> None: ...

class PreviewScheduleRequest(_message.Message):
    __slots__ = ("job", "after", "count", "mark_days")
    JOB_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    MARK_DAYS_FIELD_NUMBER: _ClassVar[int]
    job: Job
    after: _timestamp_pb2.Timestamp
    count: int
    mark_days: int
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., after: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., count: _Optional[int] = ..., mark_days: _Optional[int] = ...) -> None: ...

class PreviewScheduleResponse(_message.Message):
    __slots__ = ("ticks", "index", "description", "marks", "marks_incomplete")
    TICKS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    MARKS_INCOMPLETE_FIELD_NUMBER: _ClassVar[int]
    ticks: _containers.RepeatedCompositeFieldContainer[_timestamp_pb2.Timestamp]
    index: int
    description: str
    marks: _containers.RepeatedCompositeFieldContainer[ScheduleMark]
    marks_incomplete: bool
    def __init__(self, ticks: _Optional[_Iterable[_Union[_timestamp_pb2.Timestamp, _Mapping]]] = ..., index: _Optional[int] = ..., description: _Optional[str] = ..., marks: _Optional[_Iterable[_Union[ScheduleMark, _Mapping]]] = ..., marks_incomplete: bool = ...) -> None: ...

class ScheduleMark(_message.Message):
    __slots__ = ("kind", "time", "tick", "note", "cause", "count")
    KIND_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    TICK_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    kind: ScheduleMarkKind
    time: _timestamp_pb2.Timestamp
    tick: _timestamp_pb2.Timestamp
    note: str
    cause: str
    count: int
    def __init__(self, kind: _Optional[_Union[ScheduleMarkKind, str]] = ..., time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., tick: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., note: _Optional[str] = ..., cause: _Optional[str] = ..., count: _Optional[int] = ...) -> None: ...

class DeleteJobResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class ScheduleChange(_message.Message):
    __slots__ = ("handler", "name", "save", "remove", "remove_all", "paused", "task_version", "own_settings", "age", "page_token", "saved_by_execution_id")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SAVE_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    REMOVE_ALL_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    TASK_VERSION_FIELD_NUMBER: _ClassVar[int]
    OWN_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    AGE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SAVED_BY_EXECUTION_ID_FIELD_NUMBER: _ClassVar[int]
    handler: str
    name: str
    save: Job
    remove: bool
    remove_all: bool
    paused: bool
    task_version: str
    own_settings: _containers.RepeatedScalarFieldContainer[str]
    age: _duration_pb2.Duration
    page_token: str
    saved_by_execution_id: int
    def __init__(self, handler: _Optional[str] = ..., name: _Optional[str] = ..., save: _Optional[_Union[Job, _Mapping]] = ..., remove: bool = ..., remove_all: bool = ..., paused: bool = ..., task_version: _Optional[str] = ..., own_settings: _Optional[_Iterable[str]] = ..., age: _Optional[_Union[_duration_pb2.Duration, _Mapping]] = ..., page_token: _Optional[str] = ..., saved_by_execution_id: _Optional[int] = ...) -> None: ...

class ChangeSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "changes", "request_id", "omit_jobs")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    OMIT_JOBS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    changes: _containers.RepeatedCompositeFieldContainer[ScheduleChange]
    request_id: str
    omit_jobs: bool
    def __init__(self, namespace: _Optional[str] = ..., changes: _Optional[_Iterable[_Union[ScheduleChange, _Mapping]]] = ..., request_id: _Optional[str] = ..., omit_jobs: bool = ...) -> None: ...

class ChangeSchedulesResponse(_message.Message):
    __slots__ = ("results", "index")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[ScheduleResult]
    index: int
    def __init__(self, results: _Optional[_Iterable[_Union[ScheduleResult, _Mapping]]] = ..., index: _Optional[int] = ...) -> None: ...

class ScheduleResult(_message.Message):
    __slots__ = ("existed", "job_id", "next_run_time", "removed", "next_page_token")
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    NEXT_RUN_TIME_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    existed: bool
    job_id: int
    next_run_time: _timestamp_pb2.Timestamp
    removed: int
    next_page_token: str
    def __init__(self, existed: bool = ..., job_id: _Optional[int] = ..., next_run_time: _Optional[_Union[_timestamp_pb2.Timestamp, _Mapping]] = ..., removed: _Optional[int] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class ListSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "handler", "prefix", "page_size", "page_token", "read")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    prefix: str
    page_size: int
    page_token: str
    read: ReadOptions
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., read: _Optional[_Union[ReadOptions, _Mapping]] = ...) -> None: ...

class ListSchedulesResponse(_message.Message):
    __slots__ = ("jobs", "next_page_token", "index")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    next_page_token: str
    index: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class TaskSettings(_message.Message):
    __slots__ = ("job", "version", "derived_settings")
    JOB_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    DERIVED_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    job: Job
    version: str
    derived_settings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ..., version: _Optional[str] = ..., derived_settings: _Optional[_Iterable[str]] = ...) -> None: ...

class RefreshSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "task", "settings", "page_token")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    task: TaskSettings
    settings: _containers.RepeatedScalarFieldContainer[str]
    page_token: str
    def __init__(self, namespace: _Optional[str] = ..., task: _Optional[_Union[TaskSettings, _Mapping]] = ..., settings: _Optional[_Iterable[str]] = ..., page_token: _Optional[str] = ...) -> None: ...

class RefreshSchedulesResponse(_message.Message):
    __slots__ = ("changed", "conflicts", "next_page_token", "index")
    class ConflictsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    changed: int
    conflicts: _containers.ScalarMap[str, str]
    next_page_token: str
    index: int
    def __init__(self, changed: _Optional[int] = ..., conflicts: _Optional[_Mapping[str, str]] = ..., next_page_token: _Optional[str] = ..., index: _Optional[int] = ...) -> None: ...

class CheckSchedulesRequest(_message.Message):
    __slots__ = ("namespace", "tasks")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    tasks: _containers.RepeatedCompositeFieldContainer[TaskSettings]
    def __init__(self, namespace: _Optional[str] = ..., tasks: _Optional[_Iterable[_Union[TaskSettings, _Mapping]]] = ...) -> None: ...

class CheckSchedulesResponse(_message.Message):
    __slots__ = ("needs",)
    NEEDS_FIELD_NUMBER: _ClassVar[int]
    needs: _containers.RepeatedCompositeFieldContainer[ScheduleNeeds]
    def __init__(self, needs: _Optional[_Iterable[_Union[ScheduleNeeds, _Mapping]]] = ...) -> None: ...

class ScheduleNeeds(_message.Message):
    __slots__ = ("handler", "refresh", "queues")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    REFRESH_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    handler: str
    refresh: bool
    queues: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, handler: _Optional[str] = ..., refresh: bool = ..., queues: _Optional[_Iterable[str]] = ...) -> None: ...
