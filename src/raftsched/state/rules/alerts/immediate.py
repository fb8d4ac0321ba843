"""Raises and resolves the alerts that follow from a log entry's events: late starts, failures, dead letters and skips.

The machine calls `raise_and_resolve` at the end of each entry. The events come from the change feed, the log of events
that clients can watch. There, a Change is one type of event for many jobs or executions. Alert rules are matched once
per Change, so events that no rule matches cost only a few lookups. A later command of the same entry may already have
deleted the job, the execution or the profile that a Change refers to, so this module tolerates missing rows.
"""

from enum import Enum, auto
from itertools import takewhile
from typing import cast

from raftsched.model import alerts, failure_groups
from raftsched.model.handler_sets import CRONTAB_SOURCE_LABEL, SHELL_HANDLER
from raftsched.model.limits import REPLAY_MAX_EXECUTIONS
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory import job_history
from raftsched.state.memory.alerts import Rule, RuleGroup, rules_of_job
from raftsched.state.memory.feed import Change
from raftsched.state.rules.alerts import lifecycle, repeats, slow_lines, standard_error
from raftsched.store import keys, rows
from raftsched.store.environment import Reads
from raftsched.store.executions import journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.failures import error_of
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.shell_commands import command_of_job
from raftsched.v1 import alert_pb2, event_pb2, execution_pb2
from raftsched.v1.alert_pb2 import (
    ALERT_END_JOB_ENDED,
    ALERT_END_JOB_SUCCEEDED,
    ALERT_END_UNWATCHED,
    ALERT_KIND_DEAD_LETTER,
    ALERT_KIND_REPEATED_FAILURES,
    ALERT_KIND_SKIPPED,
    ALERT_KIND_STARTS_LATE,
    Alert,
)

_LEASED = event_pb2.EVENT_TYPE_EXECUTION_LEASED
_SUCCEEDED = event_pb2.EVENT_TYPE_EXECUTION_SUCCEEDED
_MAY_RAISE: dict[int, tuple[int, ...]] = {
    _LEASED: (ALERT_KIND_STARTS_LATE,),
    event_pb2.EVENT_TYPE_EXECUTION_FAILED: (ALERT_KIND_REPEATED_FAILURES,),
    event_pb2.EVENT_TYPE_EXECUTION_DEAD_LETTER: (ALERT_KIND_REPEATED_FAILURES, ALERT_KIND_DEAD_LETTER),
    event_pb2.EVENT_TYPE_JOB_SKIPPED: (ALERT_KIND_SKIPPED,),
}
_JOB_ENDS = (event_pb2.EVENT_TYPE_JOB_CANCELLED, event_pb2.EVENT_TYPE_JOB_DELETED)
_RUN_ENDS = (_SUCCEEDED, event_pb2.EVENT_TYPE_EXECUTION_DEAD_LETTER, event_pb2.EVENT_TYPE_EXECUTION_CANCELLED)
_REPLAYED_OR_DISCARDED = (event_pb2.EVENT_TYPE_EXECUTION_REPLAYED, event_pb2.EVENT_TYPE_EXECUTION_DISCARDED)
_MAY_RESOLVE = frozenset({_LEASED, event_pb2.EVENT_TYPE_JOB_UPDATED, *_JOB_ENDS, *_RUN_ENDS, *_REPLAYED_OR_DISCARDED})
_FINAL_JOB_STATES = (rows.JOB_FIRED, rows.JOB_COMPLETED)
# MAX_EXAMINED is the most executions that each of the two scans of `_find_unresolved_failure` reads. A scan must reach
# past all the dead letters that one command has just replayed or discarded, and past their replays: hence twice that
# command's limit. The search also ends once it has passed MAX_SUCCESSES successes in total, not counting replays. It
# does not end at the first, because runs may overlap: an older run can fail after newer ones have succeeded.
MAX_EXAMINED = 2 * REPLAY_MAX_EXECUTIONS
MAX_SUCCESSES = 16


def raise_and_resolve(context: ApplyContext) -> None:
    """Evaluates the alert rules against the entry's events. Call once, at the end of the entry."""
    book = context.alerts
    if book.warnings:
        standard_error.resolve_cleared(context)
    if not book.rules:
        return
    watched = [whole for whole in context.feed.changes if whole.type in _MAY_RAISE or whole.type in _MAY_RESOLVE]
    for change in [part for whole in watched for part in whole.by_source()]:
        if book.by_job and change.type in _MAY_RESOLVE:
            _resolve_cleared_alerts(context, change)
        if groups := book.groups(_MAY_RAISE.get(change.type, ()), change.source):
            _raise_breaches(context, change, groups)


def on_failed_try(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Evaluates the rules for repeated failures. A step's failed try is no event, since its execution goes on."""
    source = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).source
    if context.alerts.rules and (groups := context.alerts.groups([ALERT_KIND_REPEATED_FAILURES], source)):
        change = Change(event_pb2.EVENT_TYPE_EXECUTION_FAILED, source)
        change.execution_keys, change.execution_rows = [execution_key], [execution_row]
        _raise_breaches(context, change, groups)


def _executions_and_jobs(change: Change) -> tuple[ExecutionBatch | None, list[bytes]]:
    """Returns the change's executions, or None for a change of jobs, and the key of each job."""
    if change.packed_jobs:
        return None, change.packed_jobs
    batch = change.executions
    return batch, batch.packed_jobs()


def _execution(batch: ExecutionBatch, offset: int) -> rows.ExecutionRow:
    return rows.ExecutionRow.unpack(batch.row(offset))


class _Response(Enum):
    """What an event of a job means for a rule that watches the job."""

    IGNORE = auto()
    # The job has no open alert. It gets one if the event breaches the rule.
    OPEN = auto()
    # The open alert is about a minor failure. A breach that is not minor notifies its channels again.
    ESCALATE = auto()
    # A crontab line with an open alert has failed again (repeats.py), or has skipped another tick (slow_lines.py).
    NOTE_FAILURE = auto()
    NOTE_SKIP = auto()


def _raise_breaches(context: ApplyContext, change: Change, groups: list[RuleGroup]) -> None:
    if not _may_matter(context, change, groups):
        return
    batch, packed_jobs = _executions_and_jobs(change)
    job_rows = dict(job_table.get_many(context.writer, packed_jobs))
    for offset, packed_job in enumerate(packed_jobs):
        job, job_row = int.from_bytes(packed_job), job_rows.get(packed_job)
        if job_row is None:
            continue
        for rule in rules_of_job(groups, job, job_row):
            match _response_to(context, change, rule, job, job_row):
                case _Response.OPEN:
                    if facts := _breach(context, rule, job_row, change, batch, offset):
                        most_open = _most_open(context, job, job_row, facts.error)
                        lifecycle.raise_breach(context, rule, job, job_row, facts, most_open=most_open)
                case _Response.ESCALATE:
                    facts = _breach(context, rule, job_row, change, batch, offset)
                    if facts and not _is_minor(context, job, job_row, facts.error):
                        lifecycle.escalate(context, rule.open[job], facts.execution_id, facts.error)
                case _Response.NOTE_FAILURE:
                    assert batch is not None
                    error = _execution(batch, offset).error
                    _note_failure(context, rule.open[job], job_row, batch.ids.item(offset), error)
                case _Response.NOTE_SKIP:
                    slow_lines.note_skip(context, rule.open[job])


def _may_matter(context: ApplyContext, change: Change, groups: list[RuleGroup]) -> bool:
    """Whether any event of the change may raise or repeat an alert. Reads no job."""
    now_ms = context.now_ms
    if change.type == _LEASED and now_ms - change.fired_or_due_ms() <= min(one.least_threshold_ms for one in groups):
        return False
    # A muted rule opens no further alerts, but it still repeats the open alerts of crontab lines.
    may_repeat = change.source.handler == SHELL_HANDLER
    return may_repeat or not all(context.alerts.is_muted(rule, now_ms) for group in groups for rule in group)


def _response_to(context: ApplyContext, change: Change, rule: Rule, job: int, job_row: bytes) -> _Response:
    if (alert := rule.open.get(job)) is None:
        return _Response.IGNORE if context.alerts.is_muted(rule, context.now_ms) else _Response.OPEN
    if change.source.handler != SHELL_HANDLER:
        # Only a job that is also a crontab line, as after a change of its handler, can have a minor failure.
        return _Response.ESCALATE if _is_minor(context, job, job_row, alert.error) else _Response.IGNORE
    is_about_executions = not change.packed_jobs
    if is_about_executions and alert.kind in alerts.FAILURE_KINDS and _is_line(job_row):
        return _Response.NOTE_FAILURE
    if _is_about_slow_line(alert, job_row) and change.skip_reason in rule.message.skip_reasons:
        return _Response.NOTE_SKIP
    return _Response.IGNORE


def _most_open(context: ApplyContext, job: int, job_row: bytes, error: str) -> int | None:
    """Returns the lower limit on a rule's open alerts that applies if this failure may be harmless."""
    if _is_minor(context, job, job_row, error):
        return alerts.OPEN_FOR_MINOR
    return alerts.OPEN_FOR_SILENT if _is_silent(context, job, job_row, error) else None


def _note_failure(context: ApplyContext, alert: Alert, job_row: bytes, execution: int, error: str) -> None:
    """Updates the open alert of a crontab line that has failed again. A minor failure leaves it as it is."""
    if _is_minor(context, alert.job_id, job_row, error):
        return
    if _is_minor(context, alert.job_id, job_row, alert.error):
        repeats.note_run(context, alert, execution, error, previous_text="", must_repeat=True)
        return
    # The alert has only the beginning of the previous error. Its execution has all of it, unless it was retried.
    previous = alert.execution_id != execution and ExecutionReader(context.writer).get(keys.pack_id(alert.execution_id))
    if previous and (whole := error_of(previous)).startswith(alert.error):
        repeats.note_run(context, alert, execution, error, previous_text=whole)
    else:
        repeats.note_run(context, alert, execution, error[: alerts.ERROR_MAX_LENGTH], previous_text=alert.error)


def _is_line(job_row: bytes) -> bool:
    return CRONTAB_SOURCE_LABEL in rows.JobRow.unpack(job_row).labels


def _is_about_slow_line(alert: Alert, job_row: bytes) -> bool:
    is_overlap = alert.skip_reason == execution_pb2.SKIP_REASON_OVERLAP and alert.handler == SHELL_HANDLER
    return is_overlap and _is_line(job_row)


def _is_minor(context: ApplyContext, job: int, job_row: bytes, error: str) -> bool:
    """Whether the job is a crontab line, and the error may mean only that it had nothing to do."""
    if not _is_silent(context, job, job_row, error):
        return False
    return failure_groups.is_minor(command_of_job(context.writer, job), error)


def _is_silent(context: ApplyContext, job: int, job_row: bytes, error: str) -> bool:
    """Whether the job is a crontab line that has exited with 1 in silence."""
    if error != failure_groups.SILENT_EXIT or not _is_line(job_row):
        return False
    return failure_groups.is_silent_exit(command_of_job(context.writer, job), error)


def _breach(
    context: ApplyContext, rule: Rule, job_row: bytes, change: Change, batch: ExecutionBatch | None, offset: int
) -> Alert | None:
    """Returns the details for an alert if a skipped tick, or an execution's new state, breaches the rule."""
    if batch is None:
        reason = cast("execution_pb2.SkipReason", change.skip_reason)
        return Alert(skip_reason=reason) if reason in rule.message.skip_reasons else None
    execution = _execution(batch, offset)
    facts = Alert(execution_id=batch.ids.item(offset), error=execution.error[: alerts.ERROR_MAX_LENGTH])
    if rule.message.kind == ALERT_KIND_STARTS_LATE:
        delay_ms = _start_delay_ms(context, job_row, batch, offset)
        if delay_ms is None or delay_ms <= rule.threshold_ms:
            return None
        facts.since_time.CopyFrom(alerts.to_timestamp(context.now_ms - delay_ms))
    elif rule.message.kind == ALERT_KIND_REPEATED_FAILURES:
        packed_job, needed = keys.pack_id(execution.job), rule.message.failures
        own = journals.failures_of(context.writer, facts.execution_id, execution)
        earlier = job_history.newest_first(context.writer, packed_job, execution.previous, needed - own)
        unsuccessful = takewhile(lambda found: found[1].status != ExecutionState.SUCCEEDED, earlier)
        facts.failures = own + sum(journals.failures_of(context.writer, *other) for other in unsuccessful)
        if facts.failures < needed:
            return None
    return facts


def _start_delay_ms(context: ApplyContext, job_row: bytes, batch: ExecutionBatch, offset: int) -> int | None:
    """Returns how long a leased execution waited for its first attempt.

    Returns None if this is not the first lease: after a failure, a snooze or a lost lease.
    """
    execution = _execution(batch, offset)
    if (
        batch.had_earlier_attempt(offset)
        or execution.lost_leases
        or not context.catalog.has_profile(keys.pack_small_id(execution.profile))
    ):
        return None
    created_ms = rows.number_at(job_row, rows.JOB_CREATED_MS)
    return context.now_ms - max(job_history.due_ms(context.catalog, execution), created_ms)


def _resolve_cleared_alerts(context: ApplyContext, change: Change) -> None:
    by_job = context.alerts.by_job
    batch, packed_jobs = _executions_and_jobs(change)
    for offset, packed_job in () if by_job.keys().isdisjoint(packed_jobs) else enumerate(packed_jobs):
        for alert in list(by_job.get(packed_job, {}).values()):
            _resolve_if_cleared(context, alert, change, batch, offset)


def _resolve_if_cleared(
    context: ApplyContext, alert: Alert, change: Change, batch: ExecutionBatch | None, offset: int
) -> None:
    rule = context.alerts.rule_of(alert)
    job_row = job_table.get(context.writer, keys.pack_id(alert.job_id))
    if rule is None or job_row is None or change.type in _JOB_ENDS:
        lifecycle.resolve(context, alert, ALERT_END_JOB_ENDED)
    elif batch is None:
        # After an update, the job may no longer match the rule.
        if rule not in rules_of_job(context.alerts.groups([alert.kind], change.source), alert.job_id, job_row):
            lifecycle.resolve(context, alert, ALERT_END_UNWATCHED)
    elif not _may_have_cleared(context, rule, alert, job_row, change, batch, offset):
        return
    elif change.type == _LEASED and _is_about_slow_line(alert, job_row):
        slow_lines.note_start(context, alert)
    elif alert.kind in alerts.FAILURE_KINDS:
        _resolve_failures(context, alert, job_row, _execution(batch, offset))
    else:
        lifecycle.resolve(context, alert)


def _resolve_failures(context: ApplyContext, alert: Alert, job_row: bytes, ended: rows.ExecutionRow) -> None:
    """Updates a dead-letter or repeated-failures alert after a success, a replay, a discard or a cancellation.

    A success resolves the alert, except that a successful replay leaves a dead-letter alert as it is. After the other
    events, the alert stays open if the job has another unresolved failure, and then refers to that execution.
    """
    if ended.status == ExecutionState.SUCCEEDED and alert.kind == ALERT_KIND_REPEATED_FAILURES:
        lifecycle.resolve(context, alert)
    elif job_history.is_fresh_success(ended):
        lifecycle.resolve(context, alert, ALERT_END_JOB_SUCCEEDED)
    elif ended.status == ExecutionState.SUCCEEDED:
        return
    elif found := _find_unresolved_failure(context.writer, alert, job_row):
        lifecycle.set_execution(context, alert, found[0], found[1].error)
    else:
        lifecycle.resolve(context, alert)


def _may_have_cleared(
    context: ApplyContext, rule: Rule, alert: Alert, job_row: bytes, change: Change, batch: ExecutionBatch, offset: int
) -> bool:
    was_last = job_row[rows.JOB_STATE] in _FINAL_JOB_STATES
    if alert.kind == ALERT_KIND_STARTS_LATE and change.type == _LEASED:
        delay_ms = _start_delay_ms(context, job_row, batch, offset)
        return delay_ms is not None and delay_ms <= rule.threshold_ms
    if alert.kind in (ALERT_KIND_STARTS_LATE, ALERT_KIND_SKIPPED):
        is_first_lease = change.type == _LEASED and not batch.had_earlier_attempt(offset)
        return is_first_lease or (was_last and change.type in _RUN_ENDS)
    if alert.kind == ALERT_KIND_DEAD_LETTER:
        return change.type == _SUCCEEDED or (
            change.type in _REPLAYED_OR_DISCARDED and batch.ids.item(offset) == alert.execution_id
        )
    if alert.kind == ALERT_KIND_REPEATED_FAILURES:
        abandoned = (event_pb2.EVENT_TYPE_EXECUTION_DISCARDED, event_pb2.EVENT_TYPE_EXECUTION_CANCELLED)
        return change.type == _SUCCEEDED or (was_last and change.type in abandoned)
    return False


def _find_unresolved_failure(reads: Reads, alert: Alert, job_row: bytes) -> tuple[int, rows.ExecutionRow] | None:
    """Returns the id and row of a failed execution that keeps the alert open, or None.

    That is a dead letter that has not been replayed or, for a repeated-failures alert, also an execution that is being
    retried. The job's history is scanned backwards from its newest execution. That scan is bounded and may not reach
    the execution that the alert refers to, so a second scan starts there, or where the first stopped if that is older.
    """
    raised_ms, successes = alerts.ms_of(alert.raise_time), 0
    below = keys.MAX_ID
    for newest in (rows.number_at(job_row, rows.JOB_LAST_EXECUTION), alert.execution_id):
        start = min(newest, below)
        for below, execution in job_history.newest_first(reads, keys.pack_id(alert.job_id), start, MAX_EXAMINED):
            # A newer success normally shows that the job has recovered. The failure still counts if it became a dead
            # letter, or its retry is due, after the alert was raised.
            if _is_unresolved(alert, execution) and (not successes or execution.changed_ms >= raised_ms):
                return below, execution
            successes += job_history.is_fresh_success(execution)
            if successes == MAX_SUCCESSES:
                return None
    return None


def _is_unresolved(alert: Alert, execution: rows.ExecutionRow) -> bool:
    if execution.status == ExecutionState.DEAD_LETTER:
        return not execution.replayed_as
    is_retried = bool(execution.failures or execution.flags & rows.FAILING_STEP) and execution.status not in TERMINAL
    return is_retried and alert.kind == alert_pb2.ALERT_KIND_REPEATED_FAILURES
