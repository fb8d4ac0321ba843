from raftsched.internal.v1 import alerting_pb2 as _alerting_pb2
from raftsched.internal.v1 import grants_pb2 as _grants_pb2
from raftsched.internal.v1 import task_versions_pb2 as _task_versions_pb2
from raftsched.v1 import audit_pb2 as _audit_pb2
from raftsched.v1 import bulk_pb2 as _bulk_pb2
from raftsched.v1 import child_pb2 as _child_pb2
from raftsched.v1 import dedup_pb2 as _dedup_pb2
from raftsched.v1 import worker_pb2 as _worker_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Pooling(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    POOLING_UNSPECIFIED: _ClassVar[Pooling]
    POOLING_POOLED: _ClassVar[Pooling]
    POOLING_UNPOOLED: _ClassVar[Pooling]

class WorkflowAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WORKFLOW_ACTION_UNSPECIFIED: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_PAUSE: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_RESUME: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_CANCEL: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_DELETE: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_RETIRE: _ClassVar[WorkflowAction]
    WORKFLOW_ACTION_RELEASE: _ClassVar[WorkflowAction]
POOLING_UNSPECIFIED: Pooling
POOLING_POOLED: Pooling
POOLING_UNPOOLED: Pooling
WORKFLOW_ACTION_UNSPECIFIED: WorkflowAction
WORKFLOW_ACTION_PAUSE: WorkflowAction
WORKFLOW_ACTION_RESUME: WorkflowAction
WORKFLOW_ACTION_CANCEL: WorkflowAction
WORKFLOW_ACTION_DELETE: WorkflowAction
WORKFLOW_ACTION_RETIRE: WorkflowAction
WORKFLOW_ACTION_RELEASE: WorkflowAction

class Entry(_message.Message):
    __slots__ = ("now_ms", "commands", "membership", "rewinds")
    NOW_MS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    REWINDS_FIELD_NUMBER: _ClassVar[int]
    now_ms: int
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    membership: bytes
    rewinds: bool
    def __init__(self, now_ms: _Optional[int] = ..., commands: _Optional[_Iterable[bytes]] = ..., membership: _Optional[bytes] = ..., rewinds: bool = ...) -> None: ...

class Membership(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("node", "address", "voter")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    VOTER_FIELD_NUMBER: _ClassVar[int]
    node: int
    address: str
    voter: bool
    def __init__(self, node: _Optional[int] = ..., address: _Optional[str] = ..., voter: bool = ...) -> None: ...

class Command(_message.Message):
    __slots__ = ("origin", "request", "once", "clock_epoch", "trace", "audit", "naming", "session", "call", "etags", "create_jobs", "cancel_job", "replay_dead_letters", "discard_dead_letters", "fire", "tick", "extend_ticks", "assign_shards", "leader_started", "verify", "set_level", "open_session", "close_session", "renew", "lease", "release", "started", "ack", "fail", "name_handlers", "relay_cancel", "keep_notes", "restrict_session", "set_slots", "claim_starts", "set_session_queues", "lease_many", "put_calendar", "delete_calendar", "replace_ticks", "pause_job", "resume_job", "cancel_execution", "trigger_job", "update_job", "reschedule_job", "delete_job", "create_backfill", "create_each", "create_many", "intern_profiles", "cancel_backfill", "retry_now", "cancel_jobs_by_key", "change_schedules", "reclaim", "evict", "claim_key", "complete_key", "sweep", "change_keys", "write_keys", "ensure", "change_workflow", "trigger_workflow", "suppress_jobs", "declare_tasks", "amend_journal", "set_cleanup", "continue_as_new", "report_schedules", "put_limit", "delete_limit", "close_circuits", "record_answer", "put_alert_rule", "delete_alert_rule", "put_alert_channel", "delete_alert_channel", "test_alert_channel", "report_alerts", "record_delivery", "announce_member", "note_transfer", "create_bulk_action", "cancel_bulk_action", "bulk_slice", "pause_queue", "resume_queue", "record_timings", "put_grant", "revoke_grant", "set_access_mode", "spawn_children", "check_wait", "cancel_children", "signal_job")
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    ONCE_FIELD_NUMBER: _ClassVar[int]
    CLOCK_EPOCH_FIELD_NUMBER: _ClassVar[int]
    TRACE_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    NAMING_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CALL_FIELD_NUMBER: _ClassVar[int]
    ETAGS_FIELD_NUMBER: _ClassVar[int]
    CREATE_JOBS_FIELD_NUMBER: _ClassVar[int]
    CANCEL_JOB_FIELD_NUMBER: _ClassVar[int]
    REPLAY_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DISCARD_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    FIRE_FIELD_NUMBER: _ClassVar[int]
    TICK_FIELD_NUMBER: _ClassVar[int]
    EXTEND_TICKS_FIELD_NUMBER: _ClassVar[int]
    ASSIGN_SHARDS_FIELD_NUMBER: _ClassVar[int]
    LEADER_STARTED_FIELD_NUMBER: _ClassVar[int]
    VERIFY_FIELD_NUMBER: _ClassVar[int]
    SET_LEVEL_FIELD_NUMBER: _ClassVar[int]
    OPEN_SESSION_FIELD_NUMBER: _ClassVar[int]
    CLOSE_SESSION_FIELD_NUMBER: _ClassVar[int]
    RENEW_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    NAME_HANDLERS_FIELD_NUMBER: _ClassVar[int]
    RELAY_CANCEL_FIELD_NUMBER: _ClassVar[int]
    KEEP_NOTES_FIELD_NUMBER: _ClassVar[int]
    RESTRICT_SESSION_FIELD_NUMBER: _ClassVar[int]
    SET_SLOTS_FIELD_NUMBER: _ClassVar[int]
    CLAIM_STARTS_FIELD_NUMBER: _ClassVar[int]
    SET_SESSION_QUEUES_FIELD_NUMBER: _ClassVar[int]
    LEASE_MANY_FIELD_NUMBER: _ClassVar[int]
    PUT_CALENDAR_FIELD_NUMBER: _ClassVar[int]
    DELETE_CALENDAR_FIELD_NUMBER: _ClassVar[int]
    REPLACE_TICKS_FIELD_NUMBER: _ClassVar[int]
    PAUSE_JOB_FIELD_NUMBER: _ClassVar[int]
    RESUME_JOB_FIELD_NUMBER: _ClassVar[int]
    CANCEL_EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TRIGGER_JOB_FIELD_NUMBER: _ClassVar[int]
    UPDATE_JOB_FIELD_NUMBER: _ClassVar[int]
    RESCHEDULE_JOB_FIELD_NUMBER: _ClassVar[int]
    DELETE_JOB_FIELD_NUMBER: _ClassVar[int]
    CREATE_BACKFILL_FIELD_NUMBER: _ClassVar[int]
    CREATE_EACH_FIELD_NUMBER: _ClassVar[int]
    CREATE_MANY_FIELD_NUMBER: _ClassVar[int]
    INTERN_PROFILES_FIELD_NUMBER: _ClassVar[int]
    CANCEL_BACKFILL_FIELD_NUMBER: _ClassVar[int]
    RETRY_NOW_FIELD_NUMBER: _ClassVar[int]
    CANCEL_JOBS_BY_KEY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    RECLAIM_FIELD_NUMBER: _ClassVar[int]
    EVICT_FIELD_NUMBER: _ClassVar[int]
    CLAIM_KEY_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_KEY_FIELD_NUMBER: _ClassVar[int]
    SWEEP_FIELD_NUMBER: _ClassVar[int]
    CHANGE_KEYS_FIELD_NUMBER: _ClassVar[int]
    WRITE_KEYS_FIELD_NUMBER: _ClassVar[int]
    ENSURE_FIELD_NUMBER: _ClassVar[int]
    CHANGE_WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    TRIGGER_WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    SUPPRESS_JOBS_FIELD_NUMBER: _ClassVar[int]
    DECLARE_TASKS_FIELD_NUMBER: _ClassVar[int]
    AMEND_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    SET_CLEANUP_FIELD_NUMBER: _ClassVar[int]
    CONTINUE_AS_NEW_FIELD_NUMBER: _ClassVar[int]
    REPORT_SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    PUT_LIMIT_FIELD_NUMBER: _ClassVar[int]
    DELETE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    CLOSE_CIRCUITS_FIELD_NUMBER: _ClassVar[int]
    RECORD_ANSWER_FIELD_NUMBER: _ClassVar[int]
    PUT_ALERT_RULE_FIELD_NUMBER: _ClassVar[int]
    DELETE_ALERT_RULE_FIELD_NUMBER: _ClassVar[int]
    PUT_ALERT_CHANNEL_FIELD_NUMBER: _ClassVar[int]
    DELETE_ALERT_CHANNEL_FIELD_NUMBER: _ClassVar[int]
    TEST_ALERT_CHANNEL_FIELD_NUMBER: _ClassVar[int]
    REPORT_ALERTS_FIELD_NUMBER: _ClassVar[int]
    RECORD_DELIVERY_FIELD_NUMBER: _ClassVar[int]
    ANNOUNCE_MEMBER_FIELD_NUMBER: _ClassVar[int]
    NOTE_TRANSFER_FIELD_NUMBER: _ClassVar[int]
    CREATE_BULK_ACTION_FIELD_NUMBER: _ClassVar[int]
    CANCEL_BULK_ACTION_FIELD_NUMBER: _ClassVar[int]
    BULK_SLICE_FIELD_NUMBER: _ClassVar[int]
    PAUSE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    RESUME_QUEUE_FIELD_NUMBER: _ClassVar[int]
    RECORD_TIMINGS_FIELD_NUMBER: _ClassVar[int]
    PUT_GRANT_FIELD_NUMBER: _ClassVar[int]
    REVOKE_GRANT_FIELD_NUMBER: _ClassVar[int]
    SET_ACCESS_MODE_FIELD_NUMBER: _ClassVar[int]
    SPAWN_CHILDREN_FIELD_NUMBER: _ClassVar[int]
    CHECK_WAIT_FIELD_NUMBER: _ClassVar[int]
    CANCEL_CHILDREN_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_JOB_FIELD_NUMBER: _ClassVar[int]
    origin: int
    request: int
    once: Once
    clock_epoch: int
    trace: str
    audit: _audit_pb2.AuditRecord
    naming: Naming
    session: int
    call: bytes
    etags: _containers.RepeatedScalarFieldContainer[str]
    create_jobs: CreateJobs
    cancel_job: CancelJob
    replay_dead_letters: ReplayDeadLetters
    discard_dead_letters: DiscardDeadLetters
    fire: Fire
    tick: Tick
    extend_ticks: ExtendTicks
    assign_shards: AssignShards
    leader_started: LeaderStarted
    verify: Verify
    set_level: SetLevel
    open_session: OpenSession
    close_session: CloseSession
    renew: Renew
    lease: Lease
    release: Release
    started: Started
    ack: Ack
    fail: Fail
    name_handlers: NameHandlers
    relay_cancel: RelayCancel
    keep_notes: KeepNotes
    restrict_session: RestrictSession
    set_slots: SetSlots
    claim_starts: ClaimStarts
    set_session_queues: SetSessionQueues
    lease_many: LeaseMany
    put_calendar: PutCalendar
    delete_calendar: DeleteCalendar
    replace_ticks: ReplaceTicks
    pause_job: PauseJob
    resume_job: ResumeJob
    cancel_execution: CancelExecution
    trigger_job: TriggerJob
    update_job: UpdateJob
    reschedule_job: RescheduleJob
    delete_job: DeleteJob
    create_backfill: CreateBackfill
    create_each: CreateEach
    create_many: CreateMany
    intern_profiles: InternProfiles
    cancel_backfill: CancelBackfill
    retry_now: RetryNow
    cancel_jobs_by_key: CancelJobsByKey
    change_schedules: ChangeSchedules
    reclaim: Reclaim
    evict: Evict
    claim_key: ClaimKey
    complete_key: CompleteKey
    sweep: Sweep
    change_keys: ChangeKeys
    write_keys: WriteKeys
    ensure: Ensure
    change_workflow: ChangeWorkflow
    trigger_workflow: TriggerWorkflow
    suppress_jobs: SuppressJobs
    declare_tasks: _task_versions_pb2.DeclareTasks
    amend_journal: _child_pb2.AmendJournalRequest
    set_cleanup: SetCleanup
    continue_as_new: _child_pb2.ContinueAsNewRequest
    report_schedules: _task_versions_pb2.ReportSchedules
    put_limit: PutLimit
    delete_limit: DeleteLimit
    close_circuits: CloseCircuits
    record_answer: RecordAnswer
    put_alert_rule: _alerting_pb2.PutAlertRule
    delete_alert_rule: _alerting_pb2.DeleteAlertRule
    put_alert_channel: _alerting_pb2.PutAlertChannel
    delete_alert_channel: _alerting_pb2.DeleteAlertChannel
    test_alert_channel: _alerting_pb2.TestAlertChannel
    report_alerts: _alerting_pb2.ReportAlerts
    record_delivery: _alerting_pb2.RecordDelivery
    announce_member: AnnounceMember
    note_transfer: NoteTransfer
    create_bulk_action: CreateBulkAction
    cancel_bulk_action: CancelBulkAction
    bulk_slice: BulkSlice
    pause_queue: PauseQueue
    resume_queue: ResumeQueue
    record_timings: RecordTimings
    put_grant: _grants_pb2.PutGrant
    revoke_grant: _grants_pb2.RevokeGrant
    set_access_mode: _grants_pb2.SetAccessMode
    spawn_children: SpawnChildren
    check_wait: CheckWait
    cancel_children: CancelChildren
    signal_job: SignalJob
    def __init__(self, origin: _Optional[int] = ..., request: _Optional[int] = ..., once: _Optional[_Union[Once, _Mapping]] = ..., clock_epoch: _Optional[int] = ..., trace: _Optional[str] = ..., audit: _Optional[_Union[_audit_pb2.AuditRecord, _Mapping]] = ..., naming: _Optional[_Union[Naming, _Mapping]] = ..., session: _Optional[int] = ..., call: _Optional[bytes] = ..., etags: _Optional[_Iterable[str]] = ..., create_jobs: _Optional[_Union[CreateJobs, _Mapping]] = ..., cancel_job: _Optional[_Union[CancelJob, _Mapping]] = ..., replay_dead_letters: _Optional[_Union[ReplayDeadLetters, _Mapping]] = ..., discard_dead_letters: _Optional[_Union[DiscardDeadLetters, _Mapping]] = ..., fire: _Optional[_Union[Fire, _Mapping]] = ..., tick: _Optional[_Union[Tick, _Mapping]] = ..., extend_ticks: _Optional[_Union[ExtendTicks, _Mapping]] = ..., assign_shards: _Optional[_Union[AssignShards, _Mapping]] = ..., leader_started: _Optional[_Union[LeaderStarted, _Mapping]] = ..., verify: _Optional[_Union[Verify, _Mapping]] = ..., set_level: _Optional[_Union[SetLevel, _Mapping]] = ..., open_session: _Optional[_Union[OpenSession, _Mapping]] = ..., close_session: _Optional[_Union[CloseSession, _Mapping]] = ..., renew: _Optional[_Union[Renew, _Mapping]] = ..., lease: _Optional[_Union[Lease, _Mapping]] = ..., release: _Optional[_Union[Release, _Mapping]] = ..., started: _Optional[_Union[Started, _Mapping]] = ..., ack: _Optional[_Union[Ack, _Mapping]] = ..., fail: _Optional[_Union[Fail, _Mapping]] = ..., name_handlers: _Optional[_Union[NameHandlers, _Mapping]] = ..., relay_cancel: _Optional[_Union[RelayCancel, _Mapping]] = ..., keep_notes: _Optional[_Union[KeepNotes, _Mapping]] = ..., restrict_session: _Optional[_Union[RestrictSession, _Mapping]] = ..., set_slots: _Optional[_Union[SetSlots, _Mapping]] = ..., claim_starts: _Optional[_Union[ClaimStarts, _Mapping]] = ..., set_session_queues: _Optional[_Union[SetSessionQueues, _Mapping]] = ..., lease_many: _Optional[_Union[LeaseMany, _Mapping]] = ..., put_calendar: _Optional[_Union[PutCalendar, _Mapping]] = ..., delete_calendar: _Optional[_Union[DeleteCalendar, _Mapping]] = ..., replace_ticks: _Optional[_Union[ReplaceTicks, _Mapping]] = ..., pause_job: _Optional[_Union[PauseJob, _Mapping]] = ..., resume_job: _Optional[_Union[ResumeJob, _Mapping]] = ..., cancel_execution: _Optional[_Union[CancelExecution, _Mapping]] = ..., trigger_job: _Optional[_Union[TriggerJob, _Mapping]] = ..., update_job: _Optional[_Union[UpdateJob, _Mapping]] = ..., reschedule_job: _Optional[_Union[RescheduleJob, _Mapping]] = ..., delete_job: _Optional[_Union[DeleteJob, _Mapping]] = ..., create_backfill: _Optional[_Union[CreateBackfill, _Mapping]] = ..., create_each: _Optional[_Union[CreateEach, _Mapping]] = ..., create_many: _Optional[_Union[CreateMany, _Mapping]] = ..., intern_profiles: _Optional[_Union[InternProfiles, _Mapping]] = ..., cancel_backfill: _Optional[_Union[CancelBackfill, _Mapping]] = ..., retry_now: _Optional[_Union[RetryNow, _Mapping]] = ..., cancel_jobs_by_key: _Optional[_Union[CancelJobsByKey, _Mapping]] = ..., change_schedules: _Optional[_Union[ChangeSchedules, _Mapping]] = ..., reclaim: _Optional[_Union[Reclaim, _Mapping]] = ..., evict: _Optional[_Union[Evict, _Mapping]] = ..., claim_key: _Optional[_Union[ClaimKey, _Mapping]] = ..., complete_key: _Optional[_Union[CompleteKey, _Mapping]] = ..., sweep: _Optional[_Union[Sweep, _Mapping]] = ..., change_keys: _Optional[_Union[ChangeKeys, _Mapping]] = ..., write_keys: _Optional[_Union[WriteKeys, _Mapping]] = ..., ensure: _Optional[_Union[Ensure, _Mapping]] = ..., change_workflow: _Optional[_Union[ChangeWorkflow, _Mapping]] = ..., trigger_workflow: _Optional[_Union[TriggerWorkflow, _Mapping]] = ..., suppress_jobs: _Optional[_Union[SuppressJobs, _Mapping]] = ..., declare_tasks: _Optional[_Union[_task_versions_pb2.DeclareTasks, _Mapping]] = ..., amend_journal: _Optional[_Union[_child_pb2.AmendJournalRequest, _Mapping]] = ..., set_cleanup: _Optional[_Union[SetCleanup, _Mapping]] = ..., continue_as_new: _Optional[_Union[_child_pb2.ContinueAsNewRequest, _Mapping]] = ..., report_schedules: _Optional[_Union[_task_versions_pb2.ReportSchedules, _Mapping]] = ..., put_limit: _Optional[_Union[PutLimit, _Mapping]] = ..., delete_limit: _Optional[_Union[DeleteLimit, _Mapping]] = ..., close_circuits: _Optional[_Union[CloseCircuits, _Mapping]] = ..., record_answer: _Optional[_Union[RecordAnswer, _Mapping]] = ..., put_alert_rule: _Optional[_Union[_alerting_pb2.PutAlertRule, _Mapping]] = ..., delete_alert_rule: _Optional[_Union[_alerting_pb2.DeleteAlertRule, _Mapping]] = ..., put_alert_channel: _Optional[_Union[_alerting_pb2.PutAlertChannel, _Mapping]] = ..., delete_alert_channel: _Optional[_Union[_alerting_pb2.DeleteAlertChannel, _Mapping]] = ..., test_alert_channel: _Optional[_Union[_alerting_pb2.TestAlertChannel, _Mapping]] = ..., report_alerts: _Optional[_Union[_alerting_pb2.ReportAlerts, _Mapping]] = ..., record_delivery: _Optional[_Union[_alerting_pb2.RecordDelivery, _Mapping]] = ..., announce_member: _Optional[_Union[AnnounceMember, _Mapping]] = ..., note_transfer: _Optional[_Union[NoteTransfer, _Mapping]] = ..., create_bulk_action: _Optional[_Union[CreateBulkAction, _Mapping]] = ..., cancel_bulk_action: _Optional[_Union[CancelBulkAction, _Mapping]] = ..., bulk_slice: _Optional[_Union[BulkSlice, _Mapping]] = ..., pause_queue: _Optional[_Union[PauseQueue, _Mapping]] = ..., resume_queue: _Optional[_Union[ResumeQueue, _Mapping]] = ..., record_timings: _Optional[_Union[RecordTimings, _Mapping]] = ..., put_grant: _Optional[_Union[_grants_pb2.PutGrant, _Mapping]] = ..., revoke_grant: _Optional[_Union[_grants_pb2.RevokeGrant, _Mapping]] = ..., set_access_mode: _Optional[_Union[_grants_pb2.SetAccessMode, _Mapping]] = ..., spawn_children: _Optional[_Union[SpawnChildren, _Mapping]] = ..., check_wait: _Optional[_Union[CheckWait, _Mapping]] = ..., cancel_children: _Optional[_Union[CancelChildren, _Mapping]] = ..., signal_job: _Optional[_Union[SignalJob, _Mapping]] = ...) -> None: ...

class RelayCancel(_message.Message):
    __slots__ = ("phase", "session", "execution", "token")
    class Phase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        PHASE_UNSPECIFIED: _ClassVar[RelayCancel.Phase]
        PHASE_ASK_CARRIER: _ClassVar[RelayCancel.Phase]
        PHASE_ASK_ANY: _ClassVar[RelayCancel.Phase]
        PHASE_DROPPED: _ClassVar[RelayCancel.Phase]
        PHASE_BEGUN: _ClassVar[RelayCancel.Phase]
    PHASE_UNSPECIFIED: RelayCancel.Phase
    PHASE_ASK_CARRIER: RelayCancel.Phase
    PHASE_ASK_ANY: RelayCancel.Phase
    PHASE_DROPPED: RelayCancel.Phase
    PHASE_BEGUN: RelayCancel.Phase
    PHASE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    phase: RelayCancel.Phase
    session: int
    execution: int
    token: int
    def __init__(self, phase: _Optional[_Union[RelayCancel.Phase, str]] = ..., session: _Optional[int] = ..., execution: _Optional[int] = ..., token: _Optional[int] = ...) -> None: ...

class SetLevel(_message.Message):
    __slots__ = ("level", "release", "budget_bytes", "budget_percent")
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    BUDGET_PERCENT_FIELD_NUMBER: _ClassVar[int]
    level: int
    release: str
    budget_bytes: int
    budget_percent: int
    def __init__(self, level: _Optional[int] = ..., release: _Optional[str] = ..., budget_bytes: _Optional[int] = ..., budget_percent: _Optional[int] = ...) -> None: ...

class Naming(_message.Message):
    __slots__ = ("request", "jobs")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    request: bytes
    jobs: bytes
    def __init__(self, request: _Optional[bytes] = ..., jobs: _Optional[bytes] = ...) -> None: ...

class Once(_message.Message):
    __slots__ = ("about", "key", "fingerprint")
    ABOUT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    about: str
    key: str
    fingerprint: bytes
    def __init__(self, about: _Optional[str] = ..., key: _Optional[str] = ..., fingerprint: _Optional[bytes] = ...) -> None: ...

class RecordAnswer(_message.Message):
    __slots__ = ("call", "request_id", "refusal")
    CALL_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    call: bytes
    request_id: str
    refusal: CallError
    def __init__(self, call: _Optional[bytes] = ..., request_id: _Optional[str] = ..., refusal: _Optional[_Union[CallError, _Mapping]] = ...) -> None: ...

class CallError(_message.Message):
    __slots__ = ("reason", "message", "field", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    field: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., field: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class Profile(_message.Message):
    __slots__ = ("namespace", "handler", "queue", "content_type", "tenant", "priority", "max_attempts", "initial_backoff_ms", "max_backoff_ms", "multiplier", "backoff_jitter", "run_timeout_ms", "jitter_ms", "overlap", "catch_up", "overlap_limit", "catch_up_window_ms", "catch_up_limit", "catch_up_interval_ms", "max_runs", "start_deadline_ms", "backoff", "max_elapsed_ms", "non_retryable_errors", "retention_age_ms", "retention_executions", "concurrency_key", "concurrency_limit", "pause_after_failures", "dependency_rule", "jitter_around", "concurrency_rate", "has_key", "at_most_once", "at_most_once_grace_ms", "fifo", "counts_runs", "takes_task_limits", "has_default_attempts")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    INITIAL_BACKOFF_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_BACKOFF_MS_FIELD_NUMBER: _ClassVar[int]
    MULTIPLIER_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_JITTER_FIELD_NUMBER: _ClassVar[int]
    RUN_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    JITTER_MS_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_LIMIT_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_WINDOW_MS_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_LIMIT_FIELD_NUMBER: _ClassVar[int]
    CATCH_UP_INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_RUNS_FIELD_NUMBER: _ClassVar[int]
    START_DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_FIELD_NUMBER: _ClassVar[int]
    MAX_ELAPSED_MS_FIELD_NUMBER: _ClassVar[int]
    NON_RETRYABLE_ERRORS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAUSE_AFTER_FAILURES_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCY_RULE_FIELD_NUMBER: _ClassVar[int]
    JITTER_AROUND_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_RATE_FIELD_NUMBER: _ClassVar[int]
    HAS_KEY_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_FIELD_NUMBER: _ClassVar[int]
    AT_MOST_ONCE_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    FIFO_FIELD_NUMBER: _ClassVar[int]
    COUNTS_RUNS_FIELD_NUMBER: _ClassVar[int]
    TAKES_TASK_LIMITS_FIELD_NUMBER: _ClassVar[int]
    HAS_DEFAULT_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    queue: str
    content_type: str
    tenant: str
    priority: int
    max_attempts: int
    initial_backoff_ms: int
    max_backoff_ms: int
    multiplier: float
    backoff_jitter: float
    run_timeout_ms: int
    jitter_ms: int
    overlap: int
    catch_up: int
    overlap_limit: int
    catch_up_window_ms: int
    catch_up_limit: int
    catch_up_interval_ms: int
    max_runs: int
    start_deadline_ms: int
    backoff: int
    max_elapsed_ms: int
    non_retryable_errors: _containers.RepeatedScalarFieldContainer[str]
    retention_age_ms: int
    retention_executions: int
    concurrency_key: str
    concurrency_limit: int
    pause_after_failures: int
    dependency_rule: int
    jitter_around: bool
    concurrency_rate: int
    has_key: bool
    at_most_once: bool
    at_most_once_grace_ms: int
    fifo: bool
    counts_runs: bool
    takes_task_limits: bool
    has_default_attempts: bool
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., queue: _Optional[str] = ..., content_type: _Optional[str] = ..., tenant: _Optional[str] = ..., priority: _Optional[int] = ..., max_attempts: _Optional[int] = ..., initial_backoff_ms: _Optional[int] = ..., max_backoff_ms: _Optional[int] = ..., multiplier: _Optional[float] = ..., backoff_jitter: _Optional[float] = ..., run_timeout_ms: _Optional[int] = ..., jitter_ms: _Optional[int] = ..., overlap: _Optional[int] = ..., catch_up: _Optional[int] = ..., overlap_limit: _Optional[int] = ..., catch_up_window_ms: _Optional[int] = ..., catch_up_limit: _Optional[int] = ..., catch_up_interval_ms: _Optional[int] = ..., max_runs: _Optional[int] = ..., start_deadline_ms: _Optional[int] = ..., backoff: _Optional[int] = ..., max_elapsed_ms: _Optional[int] = ..., non_retryable_errors: _Optional[_Iterable[str]] = ..., retention_age_ms: _Optional[int] = ..., retention_executions: _Optional[int] = ..., concurrency_key: _Optional[str] = ..., concurrency_limit: _Optional[int] = ..., pause_after_failures: _Optional[int] = ..., dependency_rule: _Optional[int] = ..., jitter_around: bool = ..., concurrency_rate: _Optional[int] = ..., has_key: bool = ..., at_most_once: bool = ..., at_most_once_grace_ms: _Optional[int] = ..., fifo: bool = ..., counts_runs: bool = ..., takes_task_limits: bool = ..., has_default_attempts: bool = ...) -> None: ...

class Schedule(_message.Message):
    __slots__ = ("expression", "time_zone", "every_ms", "more_expressions", "exclude", "gap", "fold", "start_ms", "end_ms", "calendars", "start_offset_s")
    EXPRESSION_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    MORE_EXPRESSIONS_FIELD_NUMBER: _ClassVar[int]
    EXCLUDE_FIELD_NUMBER: _ClassVar[int]
    GAP_FIELD_NUMBER: _ClassVar[int]
    FOLD_FIELD_NUMBER: _ClassVar[int]
    START_MS_FIELD_NUMBER: _ClassVar[int]
    END_MS_FIELD_NUMBER: _ClassVar[int]
    CALENDARS_FIELD_NUMBER: _ClassVar[int]
    START_OFFSET_S_FIELD_NUMBER: _ClassVar[int]
    expression: str
    time_zone: str
    every_ms: int
    more_expressions: _containers.RepeatedScalarFieldContainer[str]
    exclude: _containers.RepeatedScalarFieldContainer[str]
    gap: int
    fold: int
    start_ms: int
    end_ms: int
    calendars: _containers.RepeatedCompositeFieldContainer[ScheduleCalendar]
    start_offset_s: int
    def __init__(self, expression: _Optional[str] = ..., time_zone: _Optional[str] = ..., every_ms: _Optional[int] = ..., more_expressions: _Optional[_Iterable[str]] = ..., exclude: _Optional[_Iterable[str]] = ..., gap: _Optional[int] = ..., fold: _Optional[int] = ..., start_ms: _Optional[int] = ..., end_ms: _Optional[int] = ..., calendars: _Optional[_Iterable[_Union[ScheduleCalendar, _Mapping]]] = ..., start_offset_s: _Optional[int] = ...) -> None: ...

class ScheduleCalendar(_message.Message):
    __slots__ = ("namespace", "calendar", "rule")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    CALENDAR_FIELD_NUMBER: _ClassVar[int]
    RULE_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    calendar: str
    rule: int
    def __init__(self, namespace: _Optional[str] = ..., calendar: _Optional[str] = ..., rule: _Optional[int] = ...) -> None: ...

class CreateJobs(_message.Message):
    __slots__ = ("jobs", "profiles", "schedules", "key_namespace", "key", "fingerprint", "nodes", "delayed", "packed", "job_keys", "fire_below")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    PROFILES_FIELD_NUMBER: _ClassVar[int]
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    KEY_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    JOB_KEYS_FIELD_NUMBER: _ClassVar[int]
    FIRE_BELOW_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[NewJob]
    profiles: _containers.RepeatedScalarFieldContainer[bytes]
    schedules: _containers.RepeatedCompositeFieldContainer[NewSchedule]
    key_namespace: str
    key: str
    fingerprint: bytes
    nodes: _containers.RepeatedScalarFieldContainer[str]
    delayed: _containers.RepeatedScalarFieldContainer[int]
    packed: PackedJobs
    job_keys: JobKeys
    fire_below: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[NewJob, _Mapping]]] = ..., profiles: _Optional[_Iterable[bytes]] = ..., schedules: _Optional[_Iterable[_Union[NewSchedule, _Mapping]]] = ..., key_namespace: _Optional[str] = ..., key: _Optional[str] = ..., fingerprint: _Optional[bytes] = ..., nodes: _Optional[_Iterable[str]] = ..., delayed: _Optional[_Iterable[int]] = ..., packed: _Optional[_Union[PackedJobs, _Mapping]] = ..., job_keys: _Optional[_Union[JobKeys, _Mapping]] = ..., fire_below: _Optional[int] = ...) -> None: ...

class JobKeys(_message.Message):
    __slots__ = ("keys", "policies", "positions")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[str]
    policies: _containers.RepeatedCompositeFieldContainer[KeyPolicy]
    positions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keys: _Optional[_Iterable[str]] = ..., policies: _Optional[_Iterable[_Union[KeyPolicy, _Mapping]]] = ..., positions: _Optional[_Iterable[int]] = ...) -> None: ...

class KeyPolicy(_message.Message):
    __slots__ = ("if_waiting", "if_running", "max_delay_ms", "queues")
    IF_WAITING_FIELD_NUMBER: _ClassVar[int]
    IF_RUNNING_FIELD_NUMBER: _ClassVar[int]
    MAX_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    if_waiting: int
    if_running: int
    max_delay_ms: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, if_waiting: _Optional[int] = ..., if_running: _Optional[int] = ..., max_delay_ms: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ...) -> None: ...

class CancelJobsByKey(_message.Message):
    __slots__ = ("namespace", "handler", "key", "queues", "request_id", "tenant")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    key: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    request_id: str
    tenant: str
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., key: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., request_id: _Optional[str] = ..., tenant: _Optional[str] = ...) -> None: ...

class PackedJobs(_message.Message):
    __slots__ = ("profiles", "schedules", "due_ms", "names", "payloads", "labels")
    PROFILES_FIELD_NUMBER: _ClassVar[int]
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    profiles: _containers.RepeatedScalarFieldContainer[int]
    schedules: _containers.RepeatedScalarFieldContainer[int]
    due_ms: _containers.RepeatedScalarFieldContainer[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    payloads: _containers.RepeatedScalarFieldContainer[bytes]
    labels: _containers.RepeatedCompositeFieldContainer[LabelColumn]
    def __init__(self, profiles: _Optional[_Iterable[int]] = ..., schedules: _Optional[_Iterable[int]] = ..., due_ms: _Optional[_Iterable[int]] = ..., names: _Optional[_Iterable[str]] = ..., payloads: _Optional[_Iterable[bytes]] = ..., labels: _Optional[_Iterable[_Union[LabelColumn, _Mapping]]] = ...) -> None: ...

class LabelColumn(_message.Message):
    __slots__ = ("key", "jobs", "values")
    KEY_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    key: str
    jobs: _containers.RepeatedScalarFieldContainer[int]
    values: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, key: _Optional[str] = ..., jobs: _Optional[_Iterable[int]] = ..., values: _Optional[_Iterable[str]] = ...) -> None: ...

class InternProfiles(_message.Message):
    __slots__ = ("profiles",)
    PROFILES_FIELD_NUMBER: _ClassVar[int]
    profiles: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, profiles: _Optional[_Iterable[bytes]] = ...) -> None: ...

class CreateMany(_message.Message):
    __slots__ = ("requests", "fire_below", "follows_reports")
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    FIRE_BELOW_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_REPORTS_FIELD_NUMBER: _ClassVar[int]
    requests: _containers.RepeatedCompositeFieldContainer[CreateRequest]
    fire_below: int
    follows_reports: bool
    def __init__(self, requests: _Optional[_Iterable[_Union[CreateRequest, _Mapping]]] = ..., fire_below: _Optional[int] = ..., follows_reports: bool = ...) -> None: ...

class CreateRequest(_message.Message):
    __slots__ = ("job", "key", "fingerprint", "profile", "schedule", "is_delayed", "job_key", "key_policy", "trace", "audit", "id_tags")
    JOB_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    PROFILE_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    IS_DELAYED_FIELD_NUMBER: _ClassVar[int]
    JOB_KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_POLICY_FIELD_NUMBER: _ClassVar[int]
    TRACE_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    ID_TAGS_FIELD_NUMBER: _ClassVar[int]
    job: NewJob
    key: bytes
    fingerprint: bytes
    profile: bytes
    schedule: bytes
    is_delayed: bool
    job_key: str
    key_policy: bytes
    trace: str
    audit: bytes
    id_tags: bytes
    def __init__(self, job: _Optional[_Union[NewJob, _Mapping]] = ..., key: _Optional[bytes] = ..., fingerprint: _Optional[bytes] = ..., profile: _Optional[bytes] = ..., schedule: _Optional[bytes] = ..., is_delayed: bool = ..., job_key: _Optional[str] = ..., key_policy: _Optional[bytes] = ..., trace: _Optional[str] = ..., audit: _Optional[bytes] = ..., id_tags: _Optional[bytes] = ...) -> None: ...

class ChangeSchedules(_message.Message):
    __slots__ = ("requests", "edits", "jobs", "refuses_new")
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    REFUSES_NEW_FIELD_NUMBER: _ClassVar[int]
    requests: _containers.RepeatedCompositeFieldContainer[ScheduleRequest]
    edits: _containers.RepeatedCompositeFieldContainer[ScheduleEdit]
    jobs: CreateJobs
    refuses_new: bool
    def __init__(self, requests: _Optional[_Iterable[_Union[ScheduleRequest, _Mapping]]] = ..., edits: _Optional[_Iterable[_Union[ScheduleEdit, _Mapping]]] = ..., jobs: _Optional[_Union[CreateJobs, _Mapping]] = ..., refuses_new: bool = ...) -> None: ...

class ScheduleRequest(_message.Message):
    __slots__ = ("namespace", "count", "key", "fingerprint", "id_tags", "caller", "queues")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    ID_TAGS_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    count: int
    key: bytes
    fingerprint: bytes
    id_tags: bytes
    caller: bytes
    queues: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, namespace: _Optional[str] = ..., count: _Optional[int] = ..., key: _Optional[bytes] = ..., fingerprint: _Optional[bytes] = ..., id_tags: _Optional[bytes] = ..., caller: _Optional[bytes] = ..., queues: _Optional[_Iterable[str]] = ...) -> None: ...

class ScheduleEdit(_message.Message):
    __slots__ = ("action", "name", "paused", "record", "age_ms", "after", "expected", "saved_by")
    class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ACTION_UNSPECIFIED: _ClassVar[ScheduleEdit.Action]
        ACTION_SAVE: _ClassVar[ScheduleEdit.Action]
        ACTION_REMOVE: _ClassVar[ScheduleEdit.Action]
        ACTION_REMOVE_ALL: _ClassVar[ScheduleEdit.Action]
        ACTION_REFRESH: _ClassVar[ScheduleEdit.Action]
    ACTION_UNSPECIFIED: ScheduleEdit.Action
    ACTION_SAVE: ScheduleEdit.Action
    ACTION_REMOVE: ScheduleEdit.Action
    ACTION_REMOVE_ALL: ScheduleEdit.Action
    ACTION_REFRESH: ScheduleEdit.Action
    ACTION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    SAVED_BY_FIELD_NUMBER: _ClassVar[int]
    action: ScheduleEdit.Action
    name: str
    paused: bool
    record: bytes
    age_ms: int
    after: bytes
    expected: bytes
    saved_by: int
    def __init__(self, action: _Optional[_Union[ScheduleEdit.Action, str]] = ..., name: _Optional[str] = ..., paused: bool = ..., record: _Optional[bytes] = ..., age_ms: _Optional[int] = ..., after: _Optional[bytes] = ..., expected: _Optional[bytes] = ..., saved_by: _Optional[int] = ...) -> None: ...

class ScheduleRecord(_message.Message):
    __slots__ = ("group", "times", "catches_up", "knows_own_settings", "own_settings", "was_moved")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TIMES_FIELD_NUMBER: _ClassVar[int]
    CATCHES_UP_FIELD_NUMBER: _ClassVar[int]
    KNOWS_OWN_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    OWN_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    WAS_MOVED_FIELD_NUMBER: _ClassVar[int]
    group: bytes
    times: AskedTimes
    catches_up: bool
    knows_own_settings: bool
    own_settings: _containers.RepeatedScalarFieldContainer[str]
    was_moved: bool
    def __init__(self, group: _Optional[bytes] = ..., times: _Optional[_Union[AskedTimes, _Mapping]] = ..., catches_up: bool = ..., knows_own_settings: bool = ..., own_settings: _Optional[_Iterable[str]] = ..., was_moved: bool = ...) -> None: ...

class CreateEach(_message.Message):
    __slots__ = ("create", "keys", "fingerprints")
    CREATE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINTS_FIELD_NUMBER: _ClassVar[int]
    create: CreateJobs
    keys: bytes
    fingerprints: bytes
    def __init__(self, create: _Optional[_Union[CreateJobs, _Mapping]] = ..., keys: _Optional[bytes] = ..., fingerprints: _Optional[bytes] = ...) -> None: ...

class NewSchedule(_message.Message):
    __slots__ = ("schedule", "ticks_ms", "final", "rules", "has_ended")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    TICKS_MS_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    HAS_ENDED_FIELD_NUMBER: _ClassVar[int]
    schedule: bytes
    ticks_ms: _containers.RepeatedScalarFieldContainer[int]
    final: bool
    rules: TickRules
    has_ended: bool
    def __init__(self, schedule: _Optional[bytes] = ..., ticks_ms: _Optional[_Iterable[int]] = ..., final: bool = ..., rules: _Optional[_Union[TickRules, _Mapping]] = ..., has_ended: bool = ...) -> None: ...

class NewJob(_message.Message):
    __slots__ = ("profile", "schedule", "due_ms", "name", "payload", "labels", "upstreams", "upstream_positions")
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    PROFILE_FIELD_NUMBER: _ClassVar[int]
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    UPSTREAMS_FIELD_NUMBER: _ClassVar[int]
    UPSTREAM_POSITIONS_FIELD_NUMBER: _ClassVar[int]
    profile: int
    schedule: int
    due_ms: int
    name: str
    payload: bytes
    labels: _containers.ScalarMap[str, str]
    upstreams: bytes
    upstream_positions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, profile: _Optional[int] = ..., schedule: _Optional[int] = ..., due_ms: _Optional[int] = ..., name: _Optional[str] = ..., payload: _Optional[bytes] = ..., labels: _Optional[_Mapping[str, str]] = ..., upstreams: _Optional[bytes] = ..., upstream_positions: _Optional[_Iterable[int]] = ...) -> None: ...

class CancelJob(_message.Message):
    __slots__ = ("job", "dropped", "by_name")
    JOB_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    BY_NAME_FIELD_NUMBER: _ClassVar[int]
    job: int
    dropped: _containers.RepeatedCompositeFieldContainer[LeasedBlock]
    by_name: bool
    def __init__(self, job: _Optional[int] = ..., dropped: _Optional[_Iterable[_Union[LeasedBlock, _Mapping]]] = ..., by_name: bool = ...) -> None: ...

class ReplayDeadLetters(_message.Message):
    __slots__ = ("executions", "keep_progress", "afresh", "from_entry", "keep_journal")
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    KEEP_PROGRESS_FIELD_NUMBER: _ClassVar[int]
    AFRESH_FIELD_NUMBER: _ClassVar[int]
    FROM_ENTRY_FIELD_NUMBER: _ClassVar[int]
    KEEP_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    executions: bytes
    keep_progress: bool
    afresh: bool
    from_entry: str
    keep_journal: bool
    def __init__(self, executions: _Optional[bytes] = ..., keep_progress: bool = ..., afresh: bool = ..., from_entry: _Optional[str] = ..., keep_journal: bool = ...) -> None: ...

class DiscardDeadLetters(_message.Message):
    __slots__ = ("executions",)
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    executions: bytes
    def __init__(self, executions: _Optional[bytes] = ...) -> None: ...

class CreateBulkAction(_message.Message):
    __slots__ = ("action", "key", "fingerprint", "counted")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELD_NUMBER: _ClassVar[int]
    action: bytes
    key: str
    fingerprint: bytes
    counted: bytes
    def __init__(self, action: _Optional[bytes] = ..., key: _Optional[str] = ..., fingerprint: _Optional[bytes] = ..., counted: _Optional[bytes] = ...) -> None: ...

class CancelBulkAction(_message.Message):
    __slots__ = ("action",)
    ACTION_FIELD_NUMBER: _ClassVar[int]
    action: int
    def __init__(self, action: _Optional[int] = ...) -> None: ...

class BulkSlice(_message.Message):
    __slots__ = ("action", "passed_before", "passed_after", "items")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    PASSED_BEFORE_FIELD_NUMBER: _ClassVar[int]
    PASSED_AFTER_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    action: int
    passed_before: int
    passed_after: int
    items: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, action: _Optional[int] = ..., passed_before: _Optional[int] = ..., passed_after: _Optional[int] = ..., items: _Optional[_Iterable[int]] = ...) -> None: ...

class StoredBulkAction(_message.Message):
    __slots__ = ("asked", "status", "passed", "record", "suppressed_workflow")
    ASKED_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    PASSED_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    SUPPRESSED_WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    asked: bytes
    status: _bulk_pb2.BulkAction
    passed: int
    record: int
    suppressed_workflow: int
    def __init__(self, asked: _Optional[bytes] = ..., status: _Optional[_Union[_bulk_pb2.BulkAction, _Mapping]] = ..., passed: _Optional[int] = ..., record: _Optional[int] = ..., suppressed_workflow: _Optional[int] = ...) -> None: ...

class Fire(_message.Message):
    __slots__ = ("shards", "limit", "ahead")
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    AHEAD_FIELD_NUMBER: _ClassVar[int]
    shards: _containers.RepeatedScalarFieldContainer[int]
    limit: int
    ahead: bytes
    def __init__(self, shards: _Optional[_Iterable[int]] = ..., limit: _Optional[int] = ..., ahead: _Optional[bytes] = ...) -> None: ...

class Tick(_message.Message):
    __slots__ = ("limit", "grace_ms", "defers_backfills", "defers_run_timeouts", "defers_checksums")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    DEFERS_BACKFILLS_FIELD_NUMBER: _ClassVar[int]
    DEFERS_RUN_TIMEOUTS_FIELD_NUMBER: _ClassVar[int]
    DEFERS_CHECKSUMS_FIELD_NUMBER: _ClassVar[int]
    limit: int
    grace_ms: int
    defers_backfills: bool
    defers_run_timeouts: bool
    defers_checksums: bool
    def __init__(self, limit: _Optional[int] = ..., grace_ms: _Optional[int] = ..., defers_backfills: bool = ..., defers_run_timeouts: bool = ..., defers_checksums: bool = ...) -> None: ...

class ExtendTicks(_message.Message):
    __slots__ = ("schedule", "after_ms", "ticks_ms", "final", "rules", "omitted", "before_omitted_ms", "definition")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    TICKS_MS_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELD_NUMBER: _ClassVar[int]
    BEFORE_OMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    schedule: int
    after_ms: int
    ticks_ms: _containers.RepeatedScalarFieldContainer[int]
    final: bool
    rules: TickRules
    omitted: int
    before_omitted_ms: int
    definition: Schedule
    def __init__(self, schedule: _Optional[int] = ..., after_ms: _Optional[int] = ..., ticks_ms: _Optional[_Iterable[int]] = ..., final: bool = ..., rules: _Optional[_Union[TickRules, _Mapping]] = ..., omitted: _Optional[int] = ..., before_omitted_ms: _Optional[int] = ..., definition: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class TickRules(_message.Message):
    __slots__ = ("time_zone_database", "calendars_version", "start_offset_s")
    TIME_ZONE_DATABASE_FIELD_NUMBER: _ClassVar[int]
    CALENDARS_VERSION_FIELD_NUMBER: _ClassVar[int]
    START_OFFSET_S_FIELD_NUMBER: _ClassVar[int]
    time_zone_database: str
    calendars_version: int
    start_offset_s: int
    def __init__(self, time_zone_database: _Optional[str] = ..., calendars_version: _Optional[int] = ..., start_offset_s: _Optional[int] = ...) -> None: ...

class ReplaceTicks(_message.Message):
    __slots__ = ("schedule", "replaced", "after_ms", "ticks_ms", "final", "rules", "definition")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    TICKS_MS_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    schedule: int
    replaced: TickRules
    after_ms: int
    ticks_ms: _containers.RepeatedScalarFieldContainer[int]
    final: bool
    rules: TickRules
    definition: Schedule
    def __init__(self, schedule: _Optional[int] = ..., replaced: _Optional[_Union[TickRules, _Mapping]] = ..., after_ms: _Optional[int] = ..., ticks_ms: _Optional[_Iterable[int]] = ..., final: bool = ..., rules: _Optional[_Union[TickRules, _Mapping]] = ..., definition: _Optional[_Union[Schedule, _Mapping]] = ...) -> None: ...

class PutCalendar(_message.Message):
    __slots__ = ("calendar", "replaced")
    CALENDAR_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    calendar: bytes
    replaced: int
    def __init__(self, calendar: _Optional[bytes] = ..., replaced: _Optional[int] = ...) -> None: ...

class DeleteCalendar(_message.Message):
    __slots__ = ("namespace", "name", "replaced")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    name: str
    replaced: int
    def __init__(self, namespace: _Optional[str] = ..., name: _Optional[str] = ..., replaced: _Optional[int] = ...) -> None: ...

class AnnounceMember(_message.Message):
    __slots__ = ("node", "address", "record", "once", "known", "time_ms")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    ONCE_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    node: int
    address: str
    record: _audit_pb2.AuditRecord
    once: Once
    known: Membership
    time_ms: int
    def __init__(self, node: _Optional[int] = ..., address: _Optional[str] = ..., record: _Optional[_Union[_audit_pb2.AuditRecord, _Mapping]] = ..., once: _Optional[_Union[Once, _Mapping]] = ..., known: _Optional[_Union[Membership, _Mapping]] = ..., time_ms: _Optional[int] = ...) -> None: ...

class NoteTransfer(_message.Message):
    __slots__ = ("record",)
    RECORD_FIELD_NUMBER: _ClassVar[int]
    record: _audit_pb2.AuditRecord
    def __init__(self, record: _Optional[_Union[_audit_pb2.AuditRecord, _Mapping]] = ...) -> None: ...

class AssignShards(_message.Message):
    __slots__ = ("owners",)
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    owners: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, owners: _Optional[_Iterable[int]] = ...) -> None: ...

class LeaderStarted(_message.Message):
    __slots__ = ("node", "term", "session_grace_ms", "circuit_settings")
    NODE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    CIRCUIT_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    node: int
    term: int
    session_grace_ms: int
    circuit_settings: CircuitSettings
    def __init__(self, node: _Optional[int] = ..., term: _Optional[int] = ..., session_grace_ms: _Optional[int] = ..., circuit_settings: _Optional[_Union[CircuitSettings, _Mapping]] = ...) -> None: ...

class CircuitSettings(_message.Message):
    __slots__ = ("handler_streak", "worker_streak", "breaker_jobs", "success_weight", "handler_probe_ms", "breaker_probe_ms", "worker_probe_ms", "broken_worker_probe_ms", "survival_factor", "least_survival_ms", "probes_per_survivor", "proving_probes", "proving_successes", "false_alarm_factor", "false_alarm_ms", "idle_ms", "proven_idle_ms", "sparing_ms")
    HANDLER_STREAK_FIELD_NUMBER: _ClassVar[int]
    WORKER_STREAK_FIELD_NUMBER: _ClassVar[int]
    BREAKER_JOBS_FIELD_NUMBER: _ClassVar[int]
    SUCCESS_WEIGHT_FIELD_NUMBER: _ClassVar[int]
    HANDLER_PROBE_MS_FIELD_NUMBER: _ClassVar[int]
    BREAKER_PROBE_MS_FIELD_NUMBER: _ClassVar[int]
    WORKER_PROBE_MS_FIELD_NUMBER: _ClassVar[int]
    BROKEN_WORKER_PROBE_MS_FIELD_NUMBER: _ClassVar[int]
    SURVIVAL_FACTOR_FIELD_NUMBER: _ClassVar[int]
    LEAST_SURVIVAL_MS_FIELD_NUMBER: _ClassVar[int]
    PROBES_PER_SURVIVOR_FIELD_NUMBER: _ClassVar[int]
    PROVING_PROBES_FIELD_NUMBER: _ClassVar[int]
    PROVING_SUCCESSES_FIELD_NUMBER: _ClassVar[int]
    FALSE_ALARM_FACTOR_FIELD_NUMBER: _ClassVar[int]
    FALSE_ALARM_MS_FIELD_NUMBER: _ClassVar[int]
    IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    PROVEN_IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    SPARING_MS_FIELD_NUMBER: _ClassVar[int]
    handler_streak: int
    worker_streak: int
    breaker_jobs: int
    success_weight: int
    handler_probe_ms: int
    breaker_probe_ms: int
    worker_probe_ms: int
    broken_worker_probe_ms: int
    survival_factor: int
    least_survival_ms: int
    probes_per_survivor: int
    proving_probes: int
    proving_successes: int
    false_alarm_factor: int
    false_alarm_ms: int
    idle_ms: int
    proven_idle_ms: int
    sparing_ms: int
    def __init__(self, handler_streak: _Optional[int] = ..., worker_streak: _Optional[int] = ..., breaker_jobs: _Optional[int] = ..., success_weight: _Optional[int] = ..., handler_probe_ms: _Optional[int] = ..., breaker_probe_ms: _Optional[int] = ..., worker_probe_ms: _Optional[int] = ..., broken_worker_probe_ms: _Optional[int] = ..., survival_factor: _Optional[int] = ..., least_survival_ms: _Optional[int] = ..., probes_per_survivor: _Optional[int] = ..., proving_probes: _Optional[int] = ..., proving_successes: _Optional[int] = ..., false_alarm_factor: _Optional[int] = ..., false_alarm_ms: _Optional[int] = ..., idle_ms: _Optional[int] = ..., proven_idle_ms: _Optional[int] = ..., sparing_ms: _Optional[int] = ...) -> None: ...

class CloseCircuits(_message.Message):
    __slots__ = ("handler", "queue", "tenant", "worker")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    handler: str
    queue: str
    tenant: str
    worker: str
    def __init__(self, handler: _Optional[str] = ..., queue: _Optional[str] = ..., tenant: _Optional[str] = ..., worker: _Optional[str] = ...) -> None: ...

class Verify(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OpenSession(_message.Message):
    __slots__ = ("worker", "queues", "ttl_ms", "namespace", "claims_starts", "run_grace_ms")
    WORKER_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_STARTS_FIELD_NUMBER: _ClassVar[int]
    RUN_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    worker: str
    queues: _containers.RepeatedScalarFieldContainer[str]
    ttl_ms: int
    namespace: str
    claims_starts: bool
    run_grace_ms: int
    def __init__(self, worker: _Optional[str] = ..., queues: _Optional[_Iterable[str]] = ..., ttl_ms: _Optional[int] = ..., namespace: _Optional[str] = ..., claims_starts: bool = ..., run_grace_ms: _Optional[int] = ...) -> None: ...

class NameHandlers(_message.Message):
    __slots__ = ("session", "handlers", "accepts_large_payloads", "slot_pool")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_LARGE_PAYLOADS_FIELD_NUMBER: _ClassVar[int]
    SLOT_POOL_FIELD_NUMBER: _ClassVar[int]
    session: int
    handlers: _containers.RepeatedScalarFieldContainer[str]
    accepts_large_payloads: bool
    slot_pool: _worker_pb2.SlotPool
    def __init__(self, session: _Optional[int] = ..., handlers: _Optional[_Iterable[str]] = ..., accepts_large_payloads: bool = ..., slot_pool: _Optional[_Union[_worker_pb2.SlotPool, _Mapping]] = ...) -> None: ...

class RestrictSession(_message.Message):
    __slots__ = ("session", "namespace")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    session: int
    namespace: str
    def __init__(self, session: _Optional[int] = ..., namespace: _Optional[str] = ...) -> None: ...

class SetSlots(_message.Message):
    __slots__ = ("sessions",)
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    sessions: _containers.RepeatedCompositeFieldContainer[SessionSlots]
    def __init__(self, sessions: _Optional[_Iterable[_Union[SessionSlots, _Mapping]]] = ...) -> None: ...

class SessionSlots(_message.Message):
    __slots__ = ("session", "slots", "is_lower_bound")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    IS_LOWER_BOUND_FIELD_NUMBER: _ClassVar[int]
    session: int
    slots: int
    is_lower_bound: bool
    def __init__(self, session: _Optional[int] = ..., slots: _Optional[int] = ..., is_lower_bound: bool = ...) -> None: ...

class SetSessionQueues(_message.Message):
    __slots__ = ("session", "queues")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    session: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, session: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ...) -> None: ...

class CloseSession(_message.Message):
    __slots__ = ("session", "all_reported")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ALL_REPORTED_FIELD_NUMBER: _ClassVar[int]
    session: int
    all_reported: bool
    def __init__(self, session: _Optional[int] = ..., all_reported: bool = ...) -> None: ...

class Renew(_message.Message):
    __slots__ = ("sessions", "grant_timeout_ms")
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    GRANT_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    sessions: _containers.RepeatedCompositeFieldContainer[RenewSession]
    grant_timeout_ms: int
    def __init__(self, sessions: _Optional[_Iterable[_Union[RenewSession, _Mapping]]] = ..., grant_timeout_ms: _Optional[int] = ...) -> None: ...

class RenewSession(_message.Message):
    __slots__ = ("session", "held_tokens", "sequence", "draining", "claims_starts", "run_grace_ms", "is_stalled", "warning")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    HELD_TOKENS_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_STARTS_FIELD_NUMBER: _ClassVar[int]
    RUN_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_STALLED_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    session: int
    held_tokens: bytes
    sequence: int
    draining: bool
    claims_starts: bool
    run_grace_ms: int
    is_stalled: bool
    warning: str
    def __init__(self, session: _Optional[int] = ..., held_tokens: _Optional[bytes] = ..., sequence: _Optional[int] = ..., draining: bool = ..., claims_starts: bool = ..., run_grace_ms: _Optional[int] = ..., is_stalled: bool = ..., warning: _Optional[str] = ...) -> None: ...

class Lease(_message.Message):
    __slots__ = ("session", "queues", "limit", "payload_bytes_limit")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_BYTES_LIMIT_FIELD_NUMBER: _ClassVar[int]
    session: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    limit: int
    payload_bytes_limit: int
    def __init__(self, session: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ..., limit: _Optional[int] = ..., payload_bytes_limit: _Optional[int] = ...) -> None: ...

class LeaseMany(_message.Message):
    __slots__ = ("queues", "shares", "payload_bytes_limit", "pooling", "moves_retries", "leaves_retries")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_BYTES_LIMIT_FIELD_NUMBER: _ClassVar[int]
    POOLING_FIELD_NUMBER: _ClassVar[int]
    MOVES_RETRIES_FIELD_NUMBER: _ClassVar[int]
    LEAVES_RETRIES_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedScalarFieldContainer[str]
    shares: _containers.RepeatedCompositeFieldContainer[LeaseShare]
    payload_bytes_limit: int
    pooling: Pooling
    moves_retries: bool
    leaves_retries: bool
    def __init__(self, queues: _Optional[_Iterable[str]] = ..., shares: _Optional[_Iterable[_Union[LeaseShare, _Mapping]]] = ..., payload_bytes_limit: _Optional[int] = ..., pooling: _Optional[_Union[Pooling, str]] = ..., moves_retries: bool = ..., leaves_retries: bool = ...) -> None: ...

class LeaseShare(_message.Message):
    __slots__ = ("session", "limit", "prefetch", "bytes_limit", "probe", "spare", "most_leased")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PREFETCH_FIELD_NUMBER: _ClassVar[int]
    BYTES_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PROBE_FIELD_NUMBER: _ClassVar[int]
    SPARE_FIELD_NUMBER: _ClassVar[int]
    MOST_LEASED_FIELD_NUMBER: _ClassVar[int]
    session: int
    limit: int
    prefetch: int
    bytes_limit: int
    probe: str
    spare: int
    most_leased: int
    def __init__(self, session: _Optional[int] = ..., limit: _Optional[int] = ..., prefetch: _Optional[int] = ..., bytes_limit: _Optional[int] = ..., probe: _Optional[str] = ..., spare: _Optional[int] = ..., most_leased: _Optional[int] = ...) -> None: ...

class LeasedBlock(_message.Message):
    __slots__ = ("token", "executions", "started_ms")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    token: int
    executions: bytes
    started_ms: int
    def __init__(self, token: _Optional[int] = ..., executions: _Optional[bytes] = ..., started_ms: _Optional[int] = ...) -> None: ...

class ClaimStarts(_message.Message):
    __slots__ = ("sessions",)
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    sessions: _containers.RepeatedCompositeFieldContainer[SessionClaims]
    def __init__(self, sessions: _Optional[_Iterable[_Union[SessionClaims, _Mapping]]] = ...) -> None: ...

class SessionClaims(_message.Message):
    __slots__ = ("session", "request")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    session: int
    request: _worker_pb2.ClaimStarts
    def __init__(self, session: _Optional[int] = ..., request: _Optional[_Union[_worker_pb2.ClaimStarts, _Mapping]] = ...) -> None: ...

class Release(_message.Message):
    __slots__ = ("blocks",)
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    blocks: _containers.RepeatedCompositeFieldContainer[LeasedBlock]
    def __init__(self, blocks: _Optional[_Iterable[_Union[LeasedBlock, _Mapping]]] = ...) -> None: ...

class Started(_message.Message):
    __slots__ = ("blocks", "started_ms")
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    blocks: _containers.RepeatedCompositeFieldContainer[LeasedBlock]
    started_ms: int
    def __init__(self, blocks: _Optional[_Iterable[_Union[LeasedBlock, _Mapping]]] = ..., started_ms: _Optional[int] = ...) -> None: ...

class Ack(_message.Message):
    __slots__ = ("blocks",)
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    blocks: _containers.RepeatedCompositeFieldContainer[CompletedBlock]
    def __init__(self, blocks: _Optional[_Iterable[_Union[CompletedBlock, _Mapping]]] = ...) -> None: ...

class CompletedBlock(_message.Message):
    __slots__ = ("token", "executions", "started_ms", "ended_ms", "results", "result_encodings")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    RESULT_ENCODINGS_FIELD_NUMBER: _ClassVar[int]
    token: int
    executions: bytes
    started_ms: bytes
    ended_ms: bytes
    results: _containers.RepeatedScalarFieldContainer[bytes]
    result_encodings: bytes
    def __init__(self, token: _Optional[int] = ..., executions: _Optional[bytes] = ..., started_ms: _Optional[bytes] = ..., ended_ms: _Optional[bytes] = ..., results: _Optional[_Iterable[bytes]] = ..., result_encodings: _Optional[bytes] = ...) -> None: ...

class Fail(_message.Message):
    __slots__ = ("failures", "blocks")
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    failures: _containers.RepeatedCompositeFieldContainer[FailedExecution]
    blocks: _containers.RepeatedCompositeFieldContainer[FailedBlock]
    def __init__(self, failures: _Optional[_Iterable[_Union[FailedExecution, _Mapping]]] = ..., blocks: _Optional[_Iterable[_Union[FailedBlock, _Mapping]]] = ...) -> None: ...

class KeepNotes(_message.Message):
    __slots__ = ("notes",)
    NOTES_FIELD_NUMBER: _ClassVar[int]
    notes: _containers.RepeatedCompositeFieldContainer[_worker_pb2.Note]
    def __init__(self, notes: _Optional[_Iterable[_Union[_worker_pb2.Note, _Mapping]]] = ...) -> None: ...

class FailedBlock(_message.Message):
    __slots__ = ("token", "executions", "started_ms", "ended_ms", "errors", "permanent", "error_classes", "retry_after_ms", "still_runs")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    ERRORS_FIELD_NUMBER: _ClassVar[int]
    PERMANENT_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASSES_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    STILL_RUNS_FIELD_NUMBER: _ClassVar[int]
    token: int
    executions: bytes
    started_ms: bytes
    ended_ms: bytes
    errors: bytes
    permanent: bool
    error_classes: _containers.RepeatedScalarFieldContainer[str]
    retry_after_ms: int
    still_runs: bool
    def __init__(self, token: _Optional[int] = ..., executions: _Optional[bytes] = ..., started_ms: _Optional[bytes] = ..., ended_ms: _Optional[bytes] = ..., errors: _Optional[bytes] = ..., permanent: bool = ..., error_classes: _Optional[_Iterable[str]] = ..., retry_after_ms: _Optional[int] = ..., still_runs: bool = ...) -> None: ...

class FailedExecution(_message.Message):
    __slots__ = ("token", "execution", "started_ms", "ended_ms", "error", "permanent", "error_classes", "retry_after_ms", "snooze", "still_runs", "cancels")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PERMANENT_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASSES_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    SNOOZE_FIELD_NUMBER: _ClassVar[int]
    STILL_RUNS_FIELD_NUMBER: _ClassVar[int]
    CANCELS_FIELD_NUMBER: _ClassVar[int]
    token: int
    execution: int
    started_ms: int
    ended_ms: int
    error: str
    permanent: bool
    error_classes: _containers.RepeatedScalarFieldContainer[str]
    retry_after_ms: int
    snooze: bool
    still_runs: bool
    cancels: bool
    def __init__(self, token: _Optional[int] = ..., execution: _Optional[int] = ..., started_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., error: _Optional[str] = ..., permanent: bool = ..., error_classes: _Optional[_Iterable[str]] = ..., retry_after_ms: _Optional[int] = ..., snooze: bool = ..., still_runs: bool = ..., cancels: bool = ...) -> None: ...

class Reclaim(_message.Message):
    __slots__ = ("limit", "age_ms", "executions", "request_id_age_ms", "audit_age_ms", "audit_records", "event_age_ms")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    AUDIT_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    AUDIT_RECORDS_FIELD_NUMBER: _ClassVar[int]
    EVENT_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    limit: int
    age_ms: int
    executions: int
    request_id_age_ms: int
    audit_age_ms: int
    audit_records: int
    event_age_ms: int
    def __init__(self, limit: _Optional[int] = ..., age_ms: _Optional[int] = ..., executions: _Optional[int] = ..., request_id_age_ms: _Optional[int] = ..., audit_age_ms: _Optional[int] = ..., audit_records: _Optional[int] = ..., event_age_ms: _Optional[int] = ...) -> None: ...

class Evict(_message.Message):
    __slots__ = ("limit", "executions", "value_bytes", "min_age_ms", "large_only", "spares_own_retention", "tombstone_pages")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    EXECUTIONS_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    MIN_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    LARGE_ONLY_FIELD_NUMBER: _ClassVar[int]
    SPARES_OWN_RETENTION_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_PAGES_FIELD_NUMBER: _ClassVar[int]
    limit: int
    executions: int
    value_bytes: int
    min_age_ms: int
    large_only: bool
    spares_own_retention: bool
    tombstone_pages: int
    def __init__(self, limit: _Optional[int] = ..., executions: _Optional[int] = ..., value_bytes: _Optional[int] = ..., min_age_ms: _Optional[int] = ..., large_only: bool = ..., spares_own_retention: bool = ..., tombstone_pages: _Optional[int] = ...) -> None: ...

class Sweep(_message.Message):
    __slots__ = ("limit",)
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    limit: int
    def __init__(self, limit: _Optional[int] = ...) -> None: ...

class ChangeKeys(_message.Message):
    __slots__ = ("completions", "claims")
    COMPLETIONS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    completions: _containers.RepeatedCompositeFieldContainer[CompleteKey]
    claims: _containers.RepeatedCompositeFieldContainer[ClaimKey]
    def __init__(self, completions: _Optional[_Iterable[_Union[CompleteKey, _Mapping]]] = ..., claims: _Optional[_Iterable[_Union[ClaimKey, _Mapping]]] = ...) -> None: ...

class WriteKeys(_message.Message):
    __slots__ = ("calls",)
    CALLS_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[_dedup_pb2.WriteKeysRequest]
    def __init__(self, calls: _Optional[_Iterable[_Union[_dedup_pb2.WriteKeysRequest, _Mapping]]] = ...) -> None: ...

class ClaimKey(_message.Message):
    __slots__ = ("namespace", "key", "execution", "token", "keep_ms", "keep_while_unfinished", "step", "records_start", "read_only", "starts_attempt")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    KEEP_MS_FIELD_NUMBER: _ClassVar[int]
    KEEP_WHILE_UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    RECORDS_START_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    STARTS_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    key: str
    execution: int
    token: int
    keep_ms: int
    keep_while_unfinished: bool
    step: _child_pb2.StepCall
    records_start: bool
    read_only: bool
    starts_attempt: bool
    def __init__(self, namespace: _Optional[str] = ..., key: _Optional[str] = ..., execution: _Optional[int] = ..., token: _Optional[int] = ..., keep_ms: _Optional[int] = ..., keep_while_unfinished: bool = ..., step: _Optional[_Union[_child_pb2.StepCall, _Mapping]] = ..., records_start: bool = ..., read_only: bool = ..., starts_attempt: bool = ...) -> None: ...

class CompleteKey(_message.Message):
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
    __slots__ = ("keep_ms", "once")
    KEEP_MS_FIELD_NUMBER: _ClassVar[int]
    ONCE_FIELD_NUMBER: _ClassVar[int]
    keep_ms: int
    once: Once
    def __init__(self, keep_ms: _Optional[int] = ..., once: _Optional[_Union[Once, _Mapping]] = ...) -> None: ...

class PauseQueue(_message.Message):
    __slots__ = ("queue", "note")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    note: str
    def __init__(self, queue: _Optional[str] = ..., note: _Optional[str] = ...) -> None: ...

class ResumeQueue(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    def __init__(self, queue: _Optional[str] = ...) -> None: ...

class PauseJob(_message.Message):
    __slots__ = ("job", "note")
    JOB_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    job: int
    note: str
    def __init__(self, job: _Optional[int] = ..., note: _Optional[str] = ...) -> None: ...

class ResumeJob(_message.Message):
    __slots__ = ("job",)
    JOB_FIELD_NUMBER: _ClassVar[int]
    job: int
    def __init__(self, job: _Optional[int] = ...) -> None: ...

class CancelExecution(_message.Message):
    __slots__ = ("execution", "dropped_token", "begun_token", "abandon")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    DROPPED_TOKEN_FIELD_NUMBER: _ClassVar[int]
    BEGUN_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ABANDON_FIELD_NUMBER: _ClassVar[int]
    execution: int
    dropped_token: int
    begun_token: int
    abandon: bool
    def __init__(self, execution: _Optional[int] = ..., dropped_token: _Optional[int] = ..., begun_token: _Optional[int] = ..., abandon: bool = ...) -> None: ...

class RetryNow(_message.Message):
    __slots__ = ("execution", "job", "key", "by_name")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    JOB_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    BY_NAME_FIELD_NUMBER: _ClassVar[int]
    execution: int
    job: int
    key: str
    by_name: bool
    def __init__(self, execution: _Optional[int] = ..., job: _Optional[int] = ..., key: _Optional[str] = ..., by_name: bool = ...) -> None: ...

class TriggerJob(_message.Message):
    __slots__ = ("job", "payload", "ignore_overlap", "refuse_overlap", "key", "content_type", "is_type_stated")
    JOB_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    IGNORE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    REFUSE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    IS_TYPE_STATED_FIELD_NUMBER: _ClassVar[int]
    job: int
    payload: bytes
    ignore_overlap: bool
    refuse_overlap: bool
    key: str
    content_type: str
    is_type_stated: bool
    def __init__(self, job: _Optional[int] = ..., payload: _Optional[bytes] = ..., ignore_overlap: bool = ..., refuse_overlap: bool = ..., key: _Optional[str] = ..., content_type: _Optional[str] = ..., is_type_stated: bool = ...) -> None: ...

class UpdateJob(_message.Message):
    __slots__ = ("job", "etag", "settings", "changes_name", "changes_payload", "changes_schedule", "begins_course")
    JOB_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CHANGES_NAME_FIELD_NUMBER: _ClassVar[int]
    CHANGES_PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    CHANGES_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    BEGINS_COURSE_FIELD_NUMBER: _ClassVar[int]
    job: int
    etag: str
    settings: CreateJobs
    changes_name: bool
    changes_payload: bool
    changes_schedule: bool
    begins_course: bool
    def __init__(self, job: _Optional[int] = ..., etag: _Optional[str] = ..., settings: _Optional[_Union[CreateJobs, _Mapping]] = ..., changes_name: bool = ..., changes_payload: bool = ..., changes_schedule: bool = ..., begins_course: bool = ...) -> None: ...

class Ensure(_message.Message):
    __slots__ = ("declaration", "guard", "updates", "create", "put_calendar", "delete_calendar", "put_limit", "delete_limit", "pauses", "prunes", "removed_upstreams", "task_revision", "is_dormant")
    class RemovedUpstreamsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    DECLARATION_FIELD_NUMBER: _ClassVar[int]
    GUARD_FIELD_NUMBER: _ClassVar[int]
    UPDATES_FIELD_NUMBER: _ClassVar[int]
    CREATE_FIELD_NUMBER: _ClassVar[int]
    PUT_CALENDAR_FIELD_NUMBER: _ClassVar[int]
    DELETE_CALENDAR_FIELD_NUMBER: _ClassVar[int]
    PUT_LIMIT_FIELD_NUMBER: _ClassVar[int]
    DELETE_LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAUSES_FIELD_NUMBER: _ClassVar[int]
    PRUNES_FIELD_NUMBER: _ClassVar[int]
    REMOVED_UPSTREAMS_FIELD_NUMBER: _ClassVar[int]
    TASK_REVISION_FIELD_NUMBER: _ClassVar[int]
    IS_DORMANT_FIELD_NUMBER: _ClassVar[int]
    declaration: Declaration
    guard: bytes
    updates: _containers.RepeatedCompositeFieldContainer[UpdateJob]
    create: CreateJobs
    put_calendar: PutCalendar
    delete_calendar: DeleteCalendar
    put_limit: PutLimit
    delete_limit: DeleteLimit
    pauses: _containers.RepeatedCompositeFieldContainer[PauseJob]
    prunes: bool
    removed_upstreams: _containers.ScalarMap[int, int]
    task_revision: int
    is_dormant: bool
    def __init__(self, declaration: _Optional[_Union[Declaration, _Mapping]] = ..., guard: _Optional[bytes] = ..., updates: _Optional[_Iterable[_Union[UpdateJob, _Mapping]]] = ..., create: _Optional[_Union[CreateJobs, _Mapping]] = ..., put_calendar: _Optional[_Union[PutCalendar, _Mapping]] = ..., delete_calendar: _Optional[_Union[DeleteCalendar, _Mapping]] = ..., put_limit: _Optional[_Union[PutLimit, _Mapping]] = ..., delete_limit: _Optional[_Union[DeleteLimit, _Mapping]] = ..., pauses: _Optional[_Iterable[_Union[PauseJob, _Mapping]]] = ..., prunes: bool = ..., removed_upstreams: _Optional[_Mapping[int, int]] = ..., task_revision: _Optional[int] = ..., is_dormant: bool = ...) -> None: ...

class SuppressJobs(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, jobs: _Optional[_Iterable[int]] = ...) -> None: ...

class RecordTimings(_message.Message):
    __slots__ = ("batch", "bucket_ms", "queues", "figures", "by_handler")
    BATCH_FIELD_NUMBER: _ClassVar[int]
    BUCKET_MS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    FIGURES_FIELD_NUMBER: _ClassVar[int]
    BY_HANDLER_FIELD_NUMBER: _ClassVar[int]
    batch: int
    bucket_ms: int
    queues: _containers.RepeatedScalarFieldContainer[str]
    figures: _containers.RepeatedScalarFieldContainer[bytes]
    by_handler: _containers.RepeatedCompositeFieldContainer[HandlerCells]
    def __init__(self, batch: _Optional[int] = ..., bucket_ms: _Optional[int] = ..., queues: _Optional[_Iterable[str]] = ..., figures: _Optional[_Iterable[bytes]] = ..., by_handler: _Optional[_Iterable[_Union[HandlerCells, _Mapping]]] = ...) -> None: ...

class HandlerCells(_message.Message):
    __slots__ = ("namespace", "handler", "base_ms", "cells")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    BASE_MS_FIELD_NUMBER: _ClassVar[int]
    CELLS_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    handler: str
    base_ms: int
    cells: bytes
    def __init__(self, namespace: _Optional[str] = ..., handler: _Optional[str] = ..., base_ms: _Optional[int] = ..., cells: _Optional[bytes] = ...) -> None: ...

class Declaration(_message.Message):
    __slots__ = ("kind", "namespace", "name", "owner", "version", "id", "count", "times", "has_run", "remembered", "ended", "upstream_names", "task_definition")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TIMES_FIELD_NUMBER: _ClassVar[int]
    HAS_RUN_FIELD_NUMBER: _ClassVar[int]
    REMEMBERED_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    UPSTREAM_NAMES_FIELD_NUMBER: _ClassVar[int]
    TASK_DEFINITION_FIELD_NUMBER: _ClassVar[int]
    kind: int
    namespace: str
    name: str
    owner: str
    version: int
    id: int
    count: int
    times: _containers.RepeatedCompositeFieldContainer[AskedTimes]
    has_run: bool
    remembered: int
    ended: int
    upstream_names: _containers.RepeatedScalarFieldContainer[str]
    task_definition: bytes
    def __init__(self, kind: _Optional[int] = ..., namespace: _Optional[str] = ..., name: _Optional[str] = ..., owner: _Optional[str] = ..., version: _Optional[int] = ..., id: _Optional[int] = ..., count: _Optional[int] = ..., times: _Optional[_Iterable[_Union[AskedTimes, _Mapping]]] = ..., has_run: bool = ..., remembered: _Optional[int] = ..., ended: _Optional[int] = ..., upstream_names: _Optional[_Iterable[str]] = ..., task_definition: _Optional[bytes] = ...) -> None: ...

class AskedTimes(_message.Message):
    __slots__ = ("run", "start", "end")
    RUN_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    run: str
    start: str
    end: str
    def __init__(self, run: _Optional[str] = ..., start: _Optional[str] = ..., end: _Optional[str] = ...) -> None: ...

class WorkflowKey(_message.Message):
    __slots__ = ("id", "namespace", "name")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    id: int
    namespace: str
    name: str
    def __init__(self, id: _Optional[int] = ..., namespace: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class ChangeWorkflow(_message.Message):
    __slots__ = ("workflow", "action", "note")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    workflow: WorkflowKey
    action: WorkflowAction
    note: str
    def __init__(self, workflow: _Optional[_Union[WorkflowKey, _Mapping]] = ..., action: _Optional[_Union[WorkflowAction, str]] = ..., note: _Optional[str] = ...) -> None: ...

class TriggerWorkflow(_message.Message):
    __slots__ = ("workflow", "ignore_overlap", "key")
    WORKFLOW_FIELD_NUMBER: _ClassVar[int]
    IGNORE_OVERLAP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    workflow: WorkflowKey
    ignore_overlap: bool
    key: str
    def __init__(self, workflow: _Optional[_Union[WorkflowKey, _Mapping]] = ..., ignore_overlap: bool = ..., key: _Optional[str] = ...) -> None: ...

class WorkflowOperation(_message.Message):
    __slots__ = ("action", "first", "count", "note", "token", "position", "has_waited", "declaration", "drops_unbegun", "search_at", "newest_at_pass", "searched_until")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    HAS_WAITED_FIELD_NUMBER: _ClassVar[int]
    DECLARATION_FIELD_NUMBER: _ClassVar[int]
    DROPS_UNBEGUN_FIELD_NUMBER: _ClassVar[int]
    SEARCH_AT_FIELD_NUMBER: _ClassVar[int]
    NEWEST_AT_PASS_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    action: WorkflowAction
    first: int
    count: int
    note: str
    token: int
    position: int
    has_waited: bool
    declaration: bytes
    drops_unbegun: bool
    search_at: int
    newest_at_pass: int
    searched_until: int
    def __init__(self, action: _Optional[_Union[WorkflowAction, str]] = ..., first: _Optional[int] = ..., count: _Optional[int] = ..., note: _Optional[str] = ..., token: _Optional[int] = ..., position: _Optional[int] = ..., has_waited: bool = ..., declaration: _Optional[bytes] = ..., drops_unbegun: bool = ..., search_at: _Optional[int] = ..., newest_at_pass: _Optional[int] = ..., searched_until: _Optional[int] = ...) -> None: ...

class RescheduleJob(_message.Message):
    __slots__ = ("job", "due_ms")
    JOB_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    job: int
    due_ms: int
    def __init__(self, job: _Optional[int] = ..., due_ms: _Optional[int] = ...) -> None: ...

class DeleteJob(_message.Message):
    __slots__ = ("job", "by_name")
    JOB_FIELD_NUMBER: _ClassVar[int]
    BY_NAME_FIELD_NUMBER: _ClassVar[int]
    job: int
    by_name: bool
    def __init__(self, job: _Optional[int] = ..., by_name: bool = ...) -> None: ...

class CreateBackfill(_message.Message):
    __slots__ = ("job", "start_ms", "end_ms", "interval_ms", "profile", "job_profile", "job_schedule", "ticks_ms", "key")
    JOB_FIELD_NUMBER: _ClassVar[int]
    START_MS_FIELD_NUMBER: _ClassVar[int]
    END_MS_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    PROFILE_FIELD_NUMBER: _ClassVar[int]
    JOB_PROFILE_FIELD_NUMBER: _ClassVar[int]
    JOB_SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    TICKS_MS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    job: int
    start_ms: int
    end_ms: int
    interval_ms: int
    profile: bytes
    job_profile: int
    job_schedule: int
    ticks_ms: bytes
    key: str
    def __init__(self, job: _Optional[int] = ..., start_ms: _Optional[int] = ..., end_ms: _Optional[int] = ..., interval_ms: _Optional[int] = ..., profile: _Optional[bytes] = ..., job_profile: _Optional[int] = ..., job_schedule: _Optional[int] = ..., ticks_ms: _Optional[bytes] = ..., key: _Optional[str] = ...) -> None: ...

class CancelBackfill(_message.Message):
    __slots__ = ("backfill",)
    BACKFILL_FIELD_NUMBER: _ClassVar[int]
    backfill: int
    def __init__(self, backfill: _Optional[int] = ...) -> None: ...

class PutLimit(_message.Message):
    __slots__ = ("scope", "name", "concurrency", "rate", "burst", "weight", "circuit_breaker", "ignore_streaks")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    BURST_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    CIRCUIT_BREAKER_FIELD_NUMBER: _ClassVar[int]
    IGNORE_STREAKS_FIELD_NUMBER: _ClassVar[int]
    scope: int
    name: str
    concurrency: int
    rate: int
    burst: int
    weight: int
    circuit_breaker: bool
    ignore_streaks: bool
    def __init__(self, scope: _Optional[int] = ..., name: _Optional[str] = ..., concurrency: _Optional[int] = ..., rate: _Optional[int] = ..., burst: _Optional[int] = ..., weight: _Optional[int] = ..., circuit_breaker: bool = ..., ignore_streaks: bool = ...) -> None: ...

class DeleteLimit(_message.Message):
    __slots__ = ("scope", "name")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    scope: int
    name: str
    def __init__(self, scope: _Optional[int] = ..., name: _Optional[str] = ...) -> None: ...

class SpawnChildren(_message.Message):
    __slots__ = ("execution", "token", "key", "upload", "offset", "create", "last", "concurrent")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CREATE_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    execution: int
    token: int
    key: str
    upload: int
    offset: int
    create: CreateJobs
    last: bool
    concurrent: bool
    def __init__(self, execution: _Optional[int] = ..., token: _Optional[int] = ..., key: _Optional[str] = ..., upload: _Optional[int] = ..., offset: _Optional[int] = ..., create: _Optional[_Union[CreateJobs, _Mapping]] = ..., last: bool = ..., concurrent: bool = ...) -> None: ...

class SetCleanup(_message.Message):
    __slots__ = ("execution", "token", "name", "repeat", "create")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    CREATE_FIELD_NUMBER: _ClassVar[int]
    execution: int
    token: int
    name: str
    repeat: int
    create: CreateJobs
    def __init__(self, execution: _Optional[int] = ..., token: _Optional[int] = ..., name: _Optional[str] = ..., repeat: _Optional[int] = ..., create: _Optional[_Union[CreateJobs, _Mapping]] = ...) -> None: ...

class CheckWait(_message.Message):
    __slots__ = ("execution", "token", "after_spawn", "through_spawn", "fail_fast", "signal", "repeat", "timeout_ms", "other_signals", "strict", "sleep")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    AFTER_SPAWN_FIELD_NUMBER: _ClassVar[int]
    THROUGH_SPAWN_FIELD_NUMBER: _ClassVar[int]
    FAIL_FAST_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    OTHER_SIGNALS_FIELD_NUMBER: _ClassVar[int]
    STRICT_FIELD_NUMBER: _ClassVar[int]
    SLEEP_FIELD_NUMBER: _ClassVar[int]
    execution: int
    token: int
    after_spawn: int
    through_spawn: int
    fail_fast: bool
    signal: str
    repeat: int
    timeout_ms: int
    other_signals: _containers.RepeatedScalarFieldContainer[str]
    strict: bool
    sleep: _child_pb2.Sleep
    def __init__(self, execution: _Optional[int] = ..., token: _Optional[int] = ..., after_spawn: _Optional[int] = ..., through_spawn: _Optional[int] = ..., fail_fast: bool = ..., signal: _Optional[str] = ..., repeat: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., other_signals: _Optional[_Iterable[str]] = ..., strict: bool = ..., sleep: _Optional[_Union[_child_pb2.Sleep, _Mapping]] = ...) -> None: ...

class CancelChildren(_message.Message):
    __slots__ = ("execution", "token", "spawn")
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SPAWN_FIELD_NUMBER: _ClassVar[int]
    execution: int
    token: int
    spawn: int
    def __init__(self, execution: _Optional[int] = ..., token: _Optional[int] = ..., spawn: _Optional[int] = ...) -> None: ...

class SignalJob(_message.Message):
    __slots__ = ("job", "execution", "signal", "value", "encoding", "distinct")
    JOB_FIELD_NUMBER: _ClassVar[int]
    EXECUTION_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ENCODING_FIELD_NUMBER: _ClassVar[int]
    DISTINCT_FIELD_NUMBER: _ClassVar[int]
    job: int
    execution: int
    signal: str
    value: bytes
    encoding: int
    distinct: bool
    def __init__(self, job: _Optional[int] = ..., execution: _Optional[int] = ..., signal: _Optional[str] = ..., value: _Optional[bytes] = ..., encoding: _Optional[int] = ..., distinct: bool = ...) -> None: ...
