"""Raises the alert STANDARD_ERROR for a shell job whose command has succeeded, but has written to standard error.

Cron mails such a run, because the first half of a pipe can fail without changing the exit status. The worker reports
the text as a note's `warning`. The alert needs no rule, so it goes to the channels that take cluster alarms.

Invariant: a job has at most one such alert, and that names the latest execution with a warning.
"""

from raftsched.model import alerts
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import lifecycle, repeats
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import alert_pb2, event_pb2, worker_pb2

_JOB_ENDS = (event_pb2.EVENT_TYPE_JOB_CANCELLED, event_pb2.EVENT_TYPE_JOB_DELETED)


def note_warning(context: ApplyContext, execution_row: bytes, note: worker_pb2.Note) -> None:
    """Ignores the warning of an attempt that has lost its lease, and a late copy that a newer run has overtaken."""
    packed_job, book = execution_row[rows.EXECUTION_JOB], context.alerts
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return
    is_newest = rows.number_at(job_row, rows.JOB_LAST_EXECUTION) == note.execution_id
    is_current = rows.number_at(execution_row, rows.EXECUTION_TOKEN) == note.token
    has_ended = any(execution_row[rows.EXECUTION_ENDED_MS])
    source = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).source
    if not is_current or (has_ended and not is_newest) or source.handler != SHELL_HANDLER:
        return
    if alert := book.warnings.get(packed_job):
        if alert.execution_id >= note.execution_id:
            return
        text = note.warning[: alerts.ERROR_MAX_LENGTH]
        repeats.note_run(context, alert, note.execution_id, text, previous_text=alert.error)
    elif len(book.warnings) < alerts.WARNINGS_MAX:
        alert = alert_pb2.Alert(kind=alert_pb2.ALERT_KIND_STANDARD_ERROR, execution_id=note.execution_id)
        alert.namespace, alert.queue, alert.handler = source
        lifecycle.name_job(context, alert, keys.unpack_id(packed_job), job_row)
        alert.error = note.warning[: alerts.ERROR_MAX_LENGTH]
        lifecycle.raise_alarm(context, alert)


def resolve_cleared(context: ApplyContext) -> None:
    """Resolves the alerts of the jobs that have ended in this entry, or that a later run has passed without warning."""
    warnings = context.alerts.warnings
    for change in context.feed.changes:
        if change.type in _JOB_ENDS:
            for packed_job in filter(warnings.__contains__, change.packed_jobs):
                lifecycle.resolve(context, warnings[packed_job], alert_pb2.ALERT_END_JOB_ENDED)
        elif change.type == event_pb2.EVENT_TYPE_EXECUTION_SUCCEEDED:
            packed_jobs = change.executions.packed_jobs()
            for at, packed_job in () if warnings.keys().isdisjoint(packed_jobs) else enumerate(packed_jobs):
                if (alert := warnings.get(packed_job)) and alert.execution_id < change.executions.ids.item(at):
                    lifecycle.resolve(context, alert)
