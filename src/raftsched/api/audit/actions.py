"""Lists the commands that are audited, each with its action name and the function that builds its audit record.

The node that submits a command builds the record, and puts it into the command. All nodes therefore store the same
text, whatever their release, and the wording can change without a new cluster level. The state machine adds the time,
the affected jobs and their names when it stores the record.
"""

from collections.abc import Callable
from typing import Any

from raftsched.api.alerts.checks import without_secrets
from raftsched.api.audit.changes import (
    PAYLOAD_FIELD,
    arguments,
    differences,
    fields_of,
    job_differences,
    size_text,
    without_payloads,
)
from raftsched.api.jobs.messages import timestamp
from raftsched.internal.v1 import alerting_pb2, command_pb2, grants_pb2
from raftsched.model.durations import format_duration
from raftsched.state.queries.jobs import get_whole_job
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import Store, View
from raftsched.store.jobs import job_table, profile_rows
from raftsched.store.jobs.calendar_rows import unpack_calendar
from raftsched.v1 import access_pb2, alert_pb2, apply_pb2, bulk_pb2, calendar_pb2, limit_pb2
from raftsched.v1.audit_pb2 import AuditChange, AuditRecord, Caller

Describe = Callable[[Any, Store], AuditRecord]


def attach_audit(command: command_pb2.Command, caller: Caller, store: Store) -> None:
    """Attaches the caller to a command and, if the command is audited, its audit record."""
    name = command.WhichOneof("op")
    if name is not None and name in ACTIONS:
        action, describe = ACTIONS[name]
        record = command.audit
        record.CopyFrom(describe(getattr(command, name), store))
        record.action = record.action or action
    command.audit.caller.CopyFrom(caller)


def _record_fields(*fields: str, name: str = "") -> Describe:
    """Returns a function that records `fields` of a command. `name` is the field that names the changed resource."""
    return lambda operation, _store: AuditRecord(
        namespace=getattr(operation, "namespace", ""),
        name=str(getattr(operation, name)) if name else "",
        changes=arguments(**{field: getattr(operation, field) for field in fields}),
    )


def _create(create: command_pb2.CreateJobs, _store: Store) -> AuditRecord:
    distinct = {settings for settings, _, _ in map(profile_rows.split, create.profiles[:])}
    namespaces = {command_pb2.Profile.FromString(settings).namespace for settings in distinct}
    return AuditRecord(
        action="workflow.create" if create.nodes else "",
        namespace=namespaces.pop() if len(namespaces) == 1 else "",
        name=create.jobs[0].name if len(create.jobs) == 1 else "",
    )


def _update(update: command_pb2.UpdateJob, store: Store) -> AuditRecord:
    with store.read() as view:
        stored = get_whole_job(view, update.job)
    return AuditRecord(changes=job_differences(stored, update) if stored is not None else ())


def _reschedule(reschedule: command_pb2.RescheduleJob, _store: Store) -> AuditRecord:
    return AuditRecord(changes=arguments(run_at=timestamp(reschedule.due_ms)))


def _dead_letters(named: command_pb2.ReplayDeadLetters | command_pb2.DiscardDeadLetters, _store: Store) -> AuditRecord:
    how = named if isinstance(named, command_pb2.ReplayDeadLetters) else command_pb2.ReplayDeadLetters()
    executions = list(id_columns.unpack_ids(named.executions))
    choice = arguments(afresh=how.afresh, from_entry=how.from_entry, keep_journal=how.keep_journal)
    return AuditRecord(changes=arguments(executions=executions) + choice)


def _retry(retry: command_pb2.RetryNow, _store: Store) -> AuditRecord:
    return AuditRecord(action="job.retry" if retry.job else "", changes=arguments(execution=retry.execution))


def _backfill(backfill: command_pb2.CreateBackfill, _store: Store) -> AuditRecord:
    return AuditRecord(changes=arguments(start=timestamp(backfill.start_ms), end=timestamp(backfill.end_ms)))


def _bulk(create: command_pb2.CreateBulkAction, _store: Store) -> AuditRecord:
    action = bulk_pb2.BulkAction.FromString(create.action)
    namespace = action.jobs.namespace or action.executions.namespace
    changes = fields_of(action, "kind", "newest_id")
    return AuditRecord(action=_bulk_name(action.kind), namespace=namespace, changes=changes)


def _bulk_name(kind: int) -> str:
    return "bulk." + bulk_pb2.BulkKind.Name(kind).removeprefix("BULK_KIND_").lower()


def _calendar(put: command_pb2.PutCalendar, store: Store) -> AuditRecord:
    new = calendar_pb2.Calendar.FromString(put.calendar)
    with store.read() as view:
        _, stored = unpack_calendar(view.get(view.tables.calendars, keys.calendar(new.namespace, new.name)))
    old = calendar_pb2.Calendar.FromString(stored)
    before, after = set(old.dates), set(new.dates)
    dates = arguments(dates_added=sorted(after - before), dates_removed=sorted(before - after))
    others = differences(old, new, "namespace", "name", "dates")
    return AuditRecord(namespace=new.namespace, name=new.name, changes=[*dates, *others])


def _limit(limit: command_pb2.PutLimit | command_pb2.DeleteLimit, _store: Store) -> AuditRecord:
    scope = limit_pb2.LimitScope.Name(limit.scope).removeprefix("LIMIT_SCOPE_")
    given = arguments(scope=scope, rate_per_second=getattr(limit, "rate", 0) / 1000)
    return AuditRecord(name=limit.name, changes=[*given, *fields_of(limit, "scope", "name", "rate")])


def _circuits(close: command_pb2.CloseCircuits, _store: Store) -> AuditRecord:
    scope = close.WhichOneof("subject") or "handler"
    return AuditRecord(name=getattr(close, scope), changes=arguments(scope=scope.upper()))


def _workflow(change: command_pb2.ChangeWorkflow | command_pb2.TriggerWorkflow, _store: Store) -> AuditRecord:
    key = change.workflow
    record = AuditRecord(namespace=key.namespace, name=key.name, changes=arguments(note=getattr(change, "note", "")))
    if isinstance(change, command_pb2.ChangeWorkflow):
        record.action = command_pb2.WorkflowAction.Name(change.action).replace("WORKFLOW_ACTION_", "workflow.").lower()
    return record


def ensured_record(result: apply_pb2.Ensured, change: command_pb2.Ensure, view: View) -> AuditRecord:
    """Builds the audit record for one resource that an Apply request changes.

    `change` is the command, and `result` is the outcome that the caller is shown. The record is empty if the command
    changes nothing that users can see.
    """
    kind = apply_pb2.ResourceKind.Name(result.kind).removeprefix("RESOURCE_KIND_").lower()
    if result.outcome == apply_pb2.ENSURE_OUTCOME_PRUNED:
        verb = "prune"
    elif kind in ("calendar", "limit"):
        verb = "put"
    elif not result.id:
        verb = "replace" if result.outcome == apply_pb2.ENSURE_OUTCOME_REPLACED else "create"
    elif result.differences:
        verb = "update"
    else:
        return AuditRecord()
    changes = [AuditChange(field=one.field, before=one.before, after=one.after) for one in result.differences]
    if payloads := [(one, found["step"] or "") for one in changes if (found := PAYLOAD_FIELD.fullmatch(one.field))]:
        sizes = _payload_sizes(change, view)
        for one, step in payloads:
            if step in sizes:
                one.before, one.after = map(size_text, sizes[step])
    record = AuditRecord(namespace=change.declaration.namespace, name=result.name, changes=changes)
    record.action = f"{kind}.{verb}"
    return without_payloads(record)


def _payload_sizes(change: command_pb2.Ensure, view: View) -> dict[str, tuple[int, int]]:
    """Returns the payload sizes before and after a change, by workflow step name. A standalone job has the name ""."""
    first = change.declaration.id
    updated = {one.job: one.settings.jobs[0] for one in change.updates if one.changes_payload}
    created = dict(zip(change.create.nodes or [""], change.create.jobs, strict=False))
    sizes = {}
    for packed_job, job_row in job_table.get_many(view, id_columns.pack_id_range(first, change.declaration.count)):
        job = keys.unpack_id(packed_job)
        step = (view.get(view.tables.workflows, keys.workflow_node(first, job - first)) or b"").decode()
        if (new := updated.get(job, created.get(step))) is not None:
            sizes[step] = rows.number_at(job_row, rows.JOB_PAYLOAD_BYTES), len(new.payload)
    return sizes


def _alert_rule(put: alerting_pb2.PutAlertRule, _store: Store) -> AuditRecord:
    rule = alert_pb2.AlertRule.FromString(put.rule)
    return AuditRecord(namespace=rule.namespace, name=rule.name, changes=fields_of(rule, "namespace", "name"))


def _alert_channel(put: alerting_pb2.PutAlertChannel, _store: Store) -> AuditRecord:
    return AuditRecord(name=put.channel.name, changes=fields_of(without_secrets(put.channel), "name"))


def _grant(put: grants_pb2.PutGrant, _store: Store) -> AuditRecord:
    grant = put.grant
    overlap = format_duration(put.overlap_ms) if put.overlap_ms else ""
    options = arguments(replace=put.replace, overlap=overlap, reinstate=put.reinstate)
    changes = [*fields_of(grant, "namespace", "name"), *options]
    return AuditRecord(namespace=grant.namespace, name=grant.name, changes=changes)


def _access_mode(change: grants_pb2.SetAccessMode, _store: Store) -> AuditRecord:
    return AuditRecord(changes=arguments(mode=access_pb2.AccessMode.Name(change.mode).removeprefix("ACCESS_MODE_")))


# The keys are the field names in `Command.op`. Membership and leadership changes are recorded by
# api/cluster/service.py.
ACTIONS: dict[str, tuple[str, Describe]] = {
    "create_jobs": ("job.create", _create),
    "update_job": ("job.update", _update),
    "reschedule_job": ("job.reschedule", _reschedule),
    "pause_job": ("job.pause", _record_fields("note")),
    "resume_job": ("job.resume", _record_fields()),
    "trigger_job": ("job.trigger", _record_fields("payload", "ignore_overlap")),
    "signal_job": ("job.signal", _record_fields("signal", "execution", "value")),
    "cancel_job": ("job.cancel", _record_fields()),
    "cancel_jobs_by_key": ("job.cancel", _record_fields("handler", "key")),
    "delete_job": ("job.delete", _record_fields()),
    "change_workflow": ("workflow.pause", _workflow),
    "trigger_workflow": ("workflow.trigger", _workflow),
    "cancel_execution": ("execution.cancel", _record_fields("execution", "abandon")),
    "retry_now": ("execution.retry", _retry),
    "replay_dead_letters": ("dead_letter.replay", _dead_letters),
    "discard_dead_letters": ("dead_letter.discard", _dead_letters),
    "create_backfill": ("backfill.create", _backfill),
    "cancel_backfill": ("backfill.cancel", _record_fields("backfill")),
    "create_bulk_action": ("bulk", _bulk),
    "cancel_bulk_action": ("bulk.cancel", _record_fields(name="action")),
    "put_calendar": ("calendar.put", _calendar),
    "delete_calendar": ("calendar.delete", _record_fields(name="name")),
    "pause_queue": ("queue.pause", _record_fields("note", name="queue")),
    "resume_queue": ("queue.resume", _record_fields(name="queue")),
    "put_alert_rule": ("alert_rule.put", _alert_rule),
    "delete_alert_rule": ("alert_rule.delete", _record_fields(name="name")),
    "put_alert_channel": ("alert_channel.put", _alert_channel),
    "delete_alert_channel": ("alert_channel.delete", _record_fields(name="name")),
    "test_alert_channel": ("alert_channel.test", _record_fields(name="name")),
    "put_limit": ("limit.put", _limit),
    "delete_limit": ("limit.delete", _limit),
    "close_circuits": ("circuit.close", _circuits),
    "put_grant": ("grant.create", _grant),
    "revoke_grant": ("grant.revoke", _record_fields(name="name")),
    "set_access_mode": ("access.set", _access_mode),
}
ACTION_NAMES = {
    *(action for action, _ in ACTIONS.values()),
    *(_bulk_name(kind) for kind in bulk_pb2.BulkKind.values() if kind),
    "workflow.create",
    *(f"workflow.{verb}" for verb in ("resume", "cancel", "delete", "update", "replace")),
    *(f"{kind}.prune" for kind in ("job", "workflow", "calendar", "limit")),
    "job.replace",
    "job.retry",
    "node.add",
    "node.remove",
    "node.lead",
}
