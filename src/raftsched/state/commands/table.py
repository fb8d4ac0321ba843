"""Maps each command to the function that applies it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import (
    alerts,
    announce,
    bulk,
    deadlines,
    dedup,
    ensure,
    evict,
    grants,
    retention,
    sweep,
    workflows,
)
from raftsched.state.commands.acknowledge import apply_ack, apply_release, apply_started
from raftsched.state.commands.backfill import apply_cancel_backfill, apply_create_backfill
from raftsched.state.commands.calendars import apply_delete_calendar, apply_put_calendar
from raftsched.state.commands.cancel import apply_cancel_job
from raftsched.state.commands.cancel_execution import apply_cancel_execution, apply_relay_cancel
from raftsched.state.commands.claim_starts import apply_claim_starts
from raftsched.state.commands.close_circuits import apply_close_circuits
from raftsched.state.commands.create import apply_create_jobs, apply_intern_profiles
from raftsched.state.commands.create_each import apply_create_each
from raftsched.state.commands.create_many import apply_create_many
from raftsched.state.commands.dead_letters import apply_discard_dead_letters, apply_replay_dead_letters
from raftsched.state.commands.declare_tasks import apply_declare_tasks, apply_report_schedules
from raftsched.state.commands.delete import apply_delete_job
from raftsched.state.commands.fail import apply_fail
from raftsched.state.commands.fire import apply_fire
from raftsched.state.commands.job_keys import apply_cancel_jobs_by_key
from raftsched.state.commands.keep_notes import apply_keep_notes
from raftsched.state.commands.leadership import apply_assign_shards, apply_leader_started
from raftsched.state.commands.lease import apply_lease, apply_lease_many
from raftsched.state.commands.named_schedules.batch import apply_change_schedules
from raftsched.state.commands.pause import apply_pause_job, apply_resume_job, pause_on_failures
from raftsched.state.commands.pause_queue import apply_pause_queue, apply_resume_queue
from raftsched.state.commands.put_limit import apply_delete_limit, apply_put_limit
from raftsched.state.commands.record_timings import apply_record_timings
from raftsched.state.commands.restamp import apply_replace_ticks
from raftsched.state.commands.retry_now import apply_retry_now
from raftsched.state.commands.schedules import apply_extend_ticks
from raftsched.state.commands.sessions import (
    apply_close_session,
    apply_name_handlers,
    apply_open_session,
    apply_renew,
    apply_restrict_session,
    apply_set_session_queues,
    apply_set_slots,
)
from raftsched.state.commands.set_cleanup import apply_set_cleanup
from raftsched.state.commands.set_level import apply_set_level
from raftsched.state.commands.trigger import apply_trigger_job
from raftsched.state.commands.update import apply_reschedule_job, apply_update_job
from raftsched.state.commands.verify import apply_verify
from raftsched.state.commands.write_keys import apply_write_keys
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.results import Result
from raftsched.state.rules import expiry
from raftsched.state.rules.children import cancelling, counting, journal, rounds, signals, spawning, unjournaled_waits
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.executions import standings
from raftsched.state.rules.job_keys import holders, outdating, places
from raftsched.state.rules.metrics import event_counters
from raftsched.state.rules.occurrences import deferral, overlap
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.requests.answers import apply_record_answer

Apply = Callable[[ApplyContext, Any], Result]

# The function of each command, by the name of its field in Command.op.
APPLY: dict[str, Apply] = {
    "create_jobs": apply_create_jobs,
    "cancel_job": apply_cancel_job,
    "cancel_execution": apply_cancel_execution,
    "trigger_job": apply_trigger_job,
    "update_job": apply_update_job,
    "reschedule_job": apply_reschedule_job,
    "delete_job": apply_delete_job,
    "create_backfill": apply_create_backfill,
    "cancel_backfill": apply_cancel_backfill,
    "pause_job": apply_pause_job,
    "resume_job": apply_resume_job,
    "replay_dead_letters": apply_replay_dead_letters,
    "discard_dead_letters": apply_discard_dead_letters,
    "fire": apply_fire,
    "tick": deadlines.apply_tick,
    "extend_ticks": apply_extend_ticks,
    "replace_ticks": apply_replace_ticks,
    "put_calendar": apply_put_calendar,
    "delete_calendar": apply_delete_calendar,
    "assign_shards": apply_assign_shards,
    "leader_started": apply_leader_started,
    "verify": apply_verify,
    "set_level": apply_set_level,
    "open_session": apply_open_session,
    "close_session": apply_close_session,
    "renew": apply_renew,
    "lease": apply_lease,
    "release": apply_release,
    "started": apply_started,
    "ack": apply_ack,
    "fail": apply_fail,
    "reclaim": retention.apply_reclaim,
    "claim_key": dedup.apply_claim_key,
    "complete_key": dedup.apply_complete_key,
    "put_limit": apply_put_limit,
    "delete_limit": apply_delete_limit,
    "close_circuits": apply_close_circuits,
    "record_answer": apply_record_answer,
    "announce_member": announce.apply_announce_member,
    "create_bulk_action": bulk.apply_create_bulk_action,
    "cancel_bulk_action": bulk.apply_cancel_bulk_action,
    "bulk_slice": bulk.apply_bulk_slice,
    "note_transfer": announce.apply_note_transfer,
    "change_workflow": workflows.apply_change_workflow,
    "trigger_workflow": workflows.apply_trigger_workflow,
    "ensure": ensure.apply_ensure,
    "change_keys": dedup.apply_change_keys,
    "write_keys": apply_write_keys,
    "name_handlers": apply_name_handlers,
    "pause_queue": apply_pause_queue,
    "resume_queue": apply_resume_queue,
    "put_alert_rule": alerts.apply_put_rule,
    "delete_alert_rule": alerts.apply_delete_rule,
    "put_alert_channel": alerts.apply_put_channel,
    "delete_alert_channel": alerts.apply_delete_channel,
    "test_alert_channel": alerts.apply_test_channel,
    "report_alerts": alerts.apply_report,
    "record_delivery": alerts.apply_record_delivery,
    "relay_cancel": apply_relay_cancel,
    "evict": evict.apply_evict,
    "sweep": sweep.apply_sweep,
    "retry_now": apply_retry_now,
    "keep_notes": apply_keep_notes,
    "suppress_jobs": ensure.apply_suppress_jobs,
    "record_timings": apply_record_timings,
    "put_grant": grants.apply_put_grant,
    "revoke_grant": grants.apply_revoke_grant,
    "set_access_mode": grants.apply_set_access_mode,
    "intern_profiles": apply_intern_profiles,
    "spawn_children": spawning.apply_spawn_children,
    "check_wait": unjournaled_waits.apply_check_wait,
    "cancel_children": cancelling.apply_cancel_children,
    "cancel_jobs_by_key": apply_cancel_jobs_by_key,
    "signal_job": signals.apply_signal_job,
    "restrict_session": apply_restrict_session,
    "set_slots": apply_set_slots,
    "claim_starts": apply_claim_starts,
    "set_session_queues": apply_set_session_queues,
    "lease_many": apply_lease_many,
    "create_each": apply_create_each,
    "create_many": apply_create_many,
    "change_schedules": apply_change_schedules,
    "declare_tasks": apply_declare_tasks,
    "report_schedules": apply_report_schedules,
    "amend_journal": journal.apply_amend_journal,
    "set_cleanup": apply_set_cleanup,
    "continue_as_new": rounds.apply_continue_as_new,
}
# The commands that the lowest level lacks, each with the level from which it is applied.
FIRST_LEVELS = {"set_cleanup": levels.CLEANUPS, "continue_as_new": levels.ROUNDS}
# The callbacks that are notified when executions finish, in this order.
COMPLETION_LISTENERS: tuple[Callable[[ApplyContext, EndedExecutions, ExecutionState], None], ...] = (
    counting.on_executions_ended,
    standings.on_executions_ended,
    pause_on_failures,
    work_queue.on_executions_ended,
    holders.on_executions_ended,
    outdating.on_executions_ended,
    places.on_executions_ended,
    deferral.on_executions_ended,
    overlap.on_executions_ended,
    event_counters.on_executions_ended,
    retirement.on_executions_ended,
    expiry.on_executions_ended,
)
# Commands that contain times from their proposer's clock. They are rejected if the clock was rewound in the meantime.
TIMESTAMPED = frozenset(
    {
        "create_jobs",
        "create_each",
        "create_many",
        "change_schedules",
        "spawn_children",
        "update_job",
        "ensure",
        "reschedule_job",
        "create_backfill",
        "extend_ticks",
        "replace_ticks",
    }
)
