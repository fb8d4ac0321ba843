"""Says how each earlier level decodes and applies commands, as its differences from the level above it.

An old release ignores the fields that it does not know. Such fields are therefore cleared when a command is decoded, so
that today's function can apply the command without checking the level.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raftsched.internal.v1.command_pb2 import Command, CreateJobs
from raftsched.model import levels
from raftsched.model.retention import RetentionSettings
from raftsched.state.commands import retention
from raftsched.state.commands.named_schedules.batch import apply_change_schedules
from raftsched.state.commands.retry_now import apply_retry_now
from raftsched.state.commands.table import APPLY, Apply
from raftsched.state.context import ApplyContext, CircuitRules
from raftsched.state.earlier import acknowledge as earlier_acknowledge
from raftsched.state.earlier import fail as earlier_fail
from raftsched.state.earlier import lease as earlier_lease
from raftsched.state.earlier import retention as earlier_retention
from raftsched.state.earlier import retries as earlier_retries
from raftsched.state.earlier import schedule_saves
from raftsched.state.earlier.create_each import apply_create_each
from raftsched.state.earlier.ensure import apply_ensure_at_level_2
from raftsched.state.earlier.fire import apply_fire_at_level_3
from raftsched.state.earlier.firing import apply_fire_at_level_1, apply_fire_at_level_2
from raftsched.state.earlier.paces import events as pace_events
from raftsched.state.earlier.waiting import apply_check_wait
from raftsched.state.rules.circuits import events as circuit_events


class Commands(NamedTuple):
    """The commands of one level."""

    decode: Callable[[bytes], Command]
    functions: dict[str, Apply]
    reclaim_is_due: Callable[[ApplyContext, RetentionSettings, int], bool]
    # Whether the like commands of an entry are applied as one.
    merges: bool
    circuit_rules: CircuitRules


# Each of these holds at its level and at all lower ones, unless a lower level names the command again. The levels
# must descend. None means that the command does not exist.
UP_TO_LEVEL: dict[int, dict[str, Apply | None]] = {
    levels.LEVEL_8: {},
    levels.LEVEL_7: {
        "change_schedules": partial(apply_change_schedules, rules=schedule_saves.RULES),
    },
    levels.LEVEL_6: {
        "close_circuits": None,
        "change_schedules": None,
        "record_answer": None,
    },
    levels.LEVEL_5: {
        "set_slots": None,
        "write_keys": None,
        "claim_starts": None,
    },
    levels.LEVEL_4: {
        "lease_many": None,
        "evict": None,
        "create_many": None,
        "declare_tasks": None,
        "report_schedules": None,
        "amend_journal": None,
        "set_session_queues": None,
    },
    levels.LEVEL_3: {
        "fire": apply_fire_at_level_3,
        "lease": earlier_lease.apply_lease,
        "release": earlier_acknowledge.apply_release,
        "started": earlier_acknowledge.apply_started,
        "ack": earlier_acknowledge.apply_ack,
        "fail": earlier_fail.apply_fail,
        "retry_now": partial(apply_retry_now, make_ready=earlier_retries.make_retries_ready),
        "reclaim": earlier_retention.apply_reclaim,
        "intern_profiles": None,
        "spawn_children": None,
        "check_wait": None,
        "cancel_children": None,
        "cancel_jobs_by_key": None,
        "signal_job": None,
        "restrict_session": None,
    },
    levels.LEVEL_2: {
        "fire": apply_fire_at_level_2,
        "ensure": apply_ensure_at_level_2,
        "retry_now": None,
        "keep_notes": None,
        "suppress_jobs": None,
        "record_timings": None,
        "put_grant": None,
        "revoke_grant": None,
        "set_access_mode": None,
    },
    levels.LEVEL_1: {
        "fire": apply_fire_at_level_1,
        "announce_member": None,
        "create_bulk_action": None,
        "cancel_bulk_action": None,
        "bulk_slice": None,
        "note_transfer": None,
        "change_workflow": None,
        "trigger_workflow": None,
        "ensure": None,
        "change_keys": None,
        "name_handlers": None,
        "pause_queue": None,
        "resume_queue": None,
        "put_alert_rule": None,
        "delete_alert_rule": None,
        "put_alert_channel": None,
        "delete_alert_channel": None,
        "test_alert_channel": None,
        "report_alerts": None,
        "record_delivery": None,
        "relay_cancel": None,
        "sweep": None,
    },
}


def commands_at(level: int) -> Commands:
    # Every level has CreateEach, because the command of an old node may be applied after the level has risen.
    functions: dict[str, Apply | None] = {**APPLY, "create_each": apply_create_each}
    # Likewise, a lease from level 4 may still be running.
    functions["check_wait"] = apply_check_wait
    for last, differences in UP_TO_LEVEL.items():
        if level <= last:
            functions |= differences
    return Commands(
        Command.FromString if level == levels.HIGHEST else partial(_decode, level),
        {name: function for name, function in functions.items() if function is not None},
        retention.is_due if level >= levels.EXPIRY_INDEX else earlier_retention.is_due,
        level >= levels.MERGED_COMMANDS,
        circuit_events if level >= levels.STREAKS else pace_events,
    )


def _decode(level: int, data: bytes) -> Command:
    command = Command.FromString(data)
    if level < levels.STREAKS:
        _clear_streaks(command)
    if level < levels.RECORDED_ANSWERS:
        command.call = b""
    for renewal in command.renew.sessions if level < levels.STALLED_WORKERS else ():
        renewal.is_stalled, renewal.warning = False, ""
    for note in command.keep_notes.notes if level < levels.WARNINGS else ():
        note.warning = ""
    for call in command.write_keys.calls if level < levels.CONDITIONAL_PUTS else ():
        for write in call.writes:
            write.ClearField("if_version")
    if level < levels.PLACEMENT:
        _clear_placement(command)
    for put in (command.put_limit, command.ensure.put_limit) if level < levels.CIRCUITS else ():
        if put.circuit_breaker:
            put.circuit_breaker = False
    if level < levels.STAGED_EVICTION and command.HasField("evict"):
        command.evict.large_only = command.evict.spares_own_retention = False
    if level < levels.AT_MOST_ONCE:
        _clear_start_claims(command)
    if level < levels.START_CLAIMS:
        _clear_run_graces_and_cancels(command)
    for note in command.keep_notes.notes if level < levels.LIVE_OUTPUT else ():
        for field in ("output_head", "omitted_bytes", "output_kind"):
            note.ClearField(field)
    if level < levels.HANDLER_HISTORY and command.record_timings.by_handler:
        command.record_timings.ClearField("by_handler")
    if level < levels.FIRING_CREATES:
        _clear_fire_below(command)
    if level < levels.STOPPING_HANDLERS:
        _clear_still_runs(command)
    for request in command.create_many.requests if level < levels.RELEASED_REQUEST_IDS else ():
        request.id_tags = b""
    if level < levels.DEFERRED_TIMERS and command.HasField("tick"):
        command.tick.defers_backfills = command.tick.defers_run_timeouts = False
    if level < levels.OVERLOAD_GRACE and command.HasField("tick"):
        command.tick.grace_ms = 0
    if level < levels.JOURNALS and command.check_wait.other_signals:
        del command.check_wait.other_signals[:]
    if level < levels.JOURNALS and command.replay_dead_letters.afresh:
        command.replay_dead_letters.afresh = False
    if level < levels.REPLAYS_FROM_ENTRY and command.replay_dead_letters.from_entry:
        command.replay_dead_letters.from_entry = ""
    for claim in (command.claim_key, *command.change_keys.claims) if level < levels.START_RECORDS else ():
        if claim.records_start:
            claim.records_start = False
    if level < levels.KEY_PUTS_AND_READS:
        _clear_puts_and_reads(command)
    for ticks in (command.extend_ticks, command.replace_ticks) if level < levels.REUSED_IDS else ():
        if ticks.HasField("definition"):
            ticks.ClearField("definition")
    for started in command.started.blocks if level < levels.START_TIME_PER_LEASE else ():
        started.started_ms = 0
    for completed in command.ack.blocks if level < levels.RESULT_ENCODINGS else ():
        completed.result_encodings = b""
    if level < levels.NAMESPACE_SESSIONS:
        command.session = 0
    if level < levels.AUDIT_TRAIL:
        command.audit.action = ""
    if level < levels.PINNED_NAMES:
        command.ClearField("naming")
    if level < levels.TRACES:
        command.trace = ""
    if level < levels.ENDED_SCHEDULES:
        updates = command.update_job, *command.ensure.updates
        for create in (
            command.create_jobs,
            command.create_each.create,
            command.ensure.create,
            *(one.settings for one in updates),
        ):
            _clear_later_fields(level, create)
    return command


def _clear_streaks(command: Command) -> None:
    for put in (command.put_limit, command.ensure.put_limit):
        if put.ignore_streaks:
            put.ignore_streaks = False
    if command.leader_started.HasField("circuit_settings"):
        command.leader_started.ClearField("circuit_settings")


def _clear_placement(command: Command) -> None:
    for field in ("pooling", "moves_retries", "leaves_retries") if command.HasField("lease_many") else ():
        command.lease_many.ClearField(field)
    for share in command.lease_many.shares:
        share.ClearField("most_leased")
    if command.name_handlers.HasField("slot_pool"):
        command.name_handlers.ClearField("slot_pool")


def _clear_fire_below(command: Command) -> None:
    for create in (command.create_jobs, command.create_many, command.spawn_children.create, command.ensure.create):
        if create.fire_below:
            create.fire_below = 0


def _clear_start_claims(command: Command) -> None:
    if command.cancel_execution.abandon:
        command.cancel_execution.abandon = False
    if command.open_session.claims_starts:
        command.open_session.claims_starts = False
    for renewal in command.renew.sessions:
        renewal.claims_starts = False
    for claim in (command.claim_key, *command.change_keys.claims):
        if claim.starts_attempt:
            claim.starts_attempt = False


def _clear_run_graces_and_cancels(command: Command) -> None:
    if command.open_session.run_grace_ms:
        command.open_session.run_grace_ms = 0
    for renewal in command.renew.sessions:
        renewal.run_grace_ms = 0
    for failure in command.fail.failures:
        failure.ClearField("cancels")


def _clear_still_runs(command: Command) -> None:
    for failed in (*command.fail.blocks, *command.fail.failures):
        failed.ClearField("still_runs")


def _clear_puts_and_reads(command: Command) -> None:
    for claim in (command.claim_key, *command.change_keys.claims):
        if claim.read_only:
            claim.read_only = False
    for completion in (command.complete_key, *command.change_keys.completions):
        if completion.HasField("put"):
            completion.ClearField("put")


def _clear_later_fields(level: int, create: CreateJobs) -> None:
    """Writes only to fields that are set, because a write to an absent message would change the command's operation."""
    for schedule in create.schedules:
        schedule.has_ended = False
    if level < levels.DELAYS and create.delayed:
        create.ClearField("delayed")
    if level < levels.PACKED_CREATES and create.HasField("packed"):
        create.ClearField("packed")
