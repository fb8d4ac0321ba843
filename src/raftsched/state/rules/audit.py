"""Writes the audit trail, in the same log entry as each change, and deletes its oldest records.

The node that proposes a command describes the API call in Command.audit. The command is recorded only if it writes a
row, so rejected and duplicate calls leave no record. A create costs one record, however many jobs it has.

A record is indexed under its *subjects*: the jobs, namespaces and names by which it can be searched. Each record also
has a list of its subjects, stored in chunks called *sections*. Retention reads that list to find the index rows that it
must delete with the record.
"""

from collections.abc import Callable, Iterable, Sequence, Set
from itertools import compress
from typing import Any

from raftsched.internal.v1 import command_pb2, grants_pb2
from raftsched.model.errors import WorkflowNotFound
from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import BulkActionCreated, CreatedEach, JobsCreated, Result
from raftsched.state.rules import search_texts
from raftsched.state.rules.jobs import bulk_actions
from raftsched.state.rules.replacement import retirement
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.environment import Table
from raftsched.store.jobs import declared_keys, job_table, key_holders, predecessors
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key
from raftsched.store.jobs.declarations import find_workflow, get_declaration, with_prefix, workflow_size
from raftsched.store.records import audit_rows
from raftsched.v1 import audit_pb2

_SECTION_SUBJECTS = 200
_MAX_MERGED_IDS = 10
# These actions give a name to a job or free it. Their records are indexed by name, to show the name's history.
_ACTIONS_INDEXED_BY_NAME = ("job.create", "job.replace", "job.prune", "job.cancel", "job.delete")
_ON_WORKFLOWS = (command_pb2.ChangeWorkflow, command_pb2.TriggerWorkflow)
# These actions also affect a job's or workflow's retiring predecessors (earlier versions that an `apply` has replaced,
# and that are finishing their work), even if the call identifies its target by id instead of by name.
_VERBS_FOR_PREDECESSORS = (".pause", ".resume", ".prune")


def apply_recorded(
    command: command_pb2.Command, apply: Callable[[ApplyContext, Any], Result], context: ApplyContext, operation: Any
) -> Result:
    """Applies the command's operation, and records it.

    The record's id is `context.token`, a number unique to the command.
    """
    record = command.audit
    is_create = isinstance(operation, command_pb2.CreateJobs | command_pb2.CreateEach)
    jobs = () if is_create else _jobs_of(context, operation)
    namespaces = namespaces_of(context, jobs) | _namespaces_of_ended_grant(context, operation)
    earlier = _affected_predecessors(context, record.action, operation, jobs)
    _fill_in_name(context, record, operation, jobs)
    written, newest_job = context.writer.written_rows, context.state.jobs
    result = apply(context, operation)
    if context.writer.written_rows == written:
        return result
    if isinstance(result, BulkActionCreated):
        record.name = str(result.action)
    created = context.state.jobs - newest_job
    if jobs or created:
        record.job_id, record.job_count = jobs[0] if jobs else newest_job + 1, len(jobs) + created
    absorbing = _note_merges(record, result.results if isinstance(result, CreatedEach) else [result])
    if not (is_create and record.namespace):
        namespaces |= namespaces_of(context, [*absorbing, *range(newest_job + 1, context.state.jobs + 1)])
    shared = _assign_namespace(context, record, operation, namespaces)
    if is_create and not command.create_jobs.schedules:
        _put(context, context.tables.audit_creates, context.token, record, created)
        _link(context, keys.pack_id(context.token), shared)
        return result
    subjects = [audit_rows.job_subject(job) for job in (*jobs, *earlier)]
    if command.request and not created and not command.HasField("once"):
        # A node may propose a command again, and both copies may be committed. Without a request_id the second copy may
        # write rows too, so the node's number for the proposal is indexed to keep it from being recorded twice.
        subjects.append(audit_rows.proposal_subject(command.request))
        if _first_link(context, subjects[-1]) is not None:
            return result
    search_texts.hide_in_record(record)
    _put(context, context.tables.audit, context.token, record, created)
    _link(context, keys.pack_id(context.token), subjects)
    _link(context, keys.pack_id(context.token), shared)
    if record.name and record.action in _ACTIONS_INDEXED_BY_NAME:
        _link(context, keys.pack_id(context.token), [audit_rows.name_subject(record.namespace, record.name)])
    return result


def record_creates(
    context: ApplyContext,
    record: audit_pb2.AuditRecord,
    new_jobs: range,
    results: Sequence[JobsCreated],
    *,
    has_schedule: bool,
) -> None:
    """Records requests of a CreateMany under the id `context.token`, as `apply_recorded` records a CreateJobs."""
    if new_jobs:
        record.job_id, record.job_count = new_jobs.start, len(new_jobs)
    if len(new_jobs) < len(results):
        _note_merges(record, results)
    table = context.tables.audit if has_schedule else context.tables.audit_creates
    head = audit_rows.Head(context.rewind.epoch, context.now_ms, new_jobs.stop - 1, len(new_jobs))
    context.writer.put(table, record_key := keys.pack_id(context.token), audit_rows.pack(head, record))
    if has_schedule and record.name:
        _link(context, record_key, [audit_rows.name_subject(record.namespace, record.name)])


def record_schedules(context: ApplyContext, caller: bytes, action: str, name: tuple[str, str], jobs: range) -> None:
    """Records a change of one named schedule, or the creation of several, under a token of its own.

    `name` is the namespace and the name of the first job.
    """
    record = audit_pb2.AuditRecord(action=action, namespace=name[0], job_id=jobs.start, job_count=len(jobs))
    record.caller.MergeFromString(caller)
    is_create = action == "job.create"
    subjects = [] if is_create else [audit_rows.job_subject(jobs.start)]
    if len(jobs) == 1:
        record.name = name[1]
        subjects += [audit_rows.name_subject(*name)] if action in _ACTIONS_INDEXED_BY_NAME else []
    context.use_tokens(1)
    newest_job, created = (jobs[-1], len(jobs)) if is_create else (context.state.jobs, 0)
    row = audit_rows.pack(audit_rows.Head(context.rewind.epoch, context.now_ms, newest_job, created), record)
    context.writer.put(context.tables.audit_creates, record_key := keys.pack_id(context.token), row)
    _link(context, record_key, subjects)


def add(context: ApplyContext, record_id: int, record: audit_pb2.AuditRecord) -> None:
    """Records an action of the Raft layer, such as a membership change, which is not applied as an audited command."""
    _put(context, context.tables.audit, record_id, record, 0)


def link_jobs(context: ApplyContext, record_id: int, jobs: Iterable[int], namespaces: Set[str]) -> None:
    """Indexes an existing record under further jobs and namespaces, unless retention has deleted it."""
    record_key, table = keys.pack_id(record_id), context.tables.audit_links
    if (row := context.writer.get(context.tables.audit, record_key)) is None:
        return
    others = sorted(namespaces - {audit_rows.unpack(record_key, row).namespace})
    for subjects in (map(audit_rows.job_subject, sorted(set(jobs))), map(audit_rows.namespace_subject, others)):
        _link(context, record_key, [one for one in subjects if context.writer.get(table, one + record_key) is None])


def namespaces_of(context: ApplyContext, jobs: Iterable[int]) -> set[str]:
    """Returns the namespaces of those jobs that exist."""
    found = job_table.get_many(context.writer, [keys.pack_id(job) for job in jobs])
    profile_ids = arrays.ints([int.from_bytes(job_row[rows.JOB_PROFILE]) for _, job_row in found])
    return {traits.source.namespace for traits in context.catalog.columns(profile_ids).counts}


def jobs_of_executions(context: ApplyContext, execution_keys: Sequence[bytes]) -> list[int]:
    """Returns the ascending job ids of those executions that exist."""
    found = context.executions.get_many(execution_keys)
    return sorted({keys.unpack_id(execution_row[rows.EXECUTION_JOB]) for _, execution_row in found})


def _jobs_of(context: ApplyContext, operation: Any) -> Sequence[int]:
    """Returns the ids of the jobs that the operation refers to, not counting jobs that it creates."""
    match operation:
        case command_pb2.CancelExecution() | command_pb2.RetryNow(job=0) | command_pb2.SignalJob(job=0):
            return jobs_of_executions(context, [keys.pack_id(operation.execution)])
        case command_pb2.ReplayDeadLetters() | command_pb2.DiscardDeadLetters():
            check_column(operation.executions, "execution_ids")
            return jobs_of_executions(context, id_columns.split_ids(operation.executions))
        case command_pb2.ChangeWorkflow() | command_pb2.TriggerWorkflow():
            try:
                first = find_workflow(context.writer, operation.workflow)
            except WorkflowNotFound:
                # The workflow does not exist, so there are no jobs to record. The operation itself then decides whether
                # this is a repeated request or an error.
                return []
            return range(first, first + (workflow_size(context.writer, first) or 0))
        case command_pb2.Ensure():
            first, count = operation.declaration.id, operation.declaration.count
            return [one.job for one in operation.updates] or range(first, min(first + count, context.state.jobs + 1))
        case command_pb2.CancelJobsByKey():
            return key_holders.cancellable_jobs(context.writer, operation.namespace, operation.handler, operation.key)
        case command_pb2.CancelBackfill():
            value = context.writer.get(context.tables.backfills, backfill_key(operation.backfill))
            return [BackfillRow.unpack(value).job] if value is not None else []
    job = getattr(operation, "job", None)
    return [job] if job and isinstance(job, int) else []


def _note_merges(record: audit_pb2.AuditRecord, results: Sequence[Result]) -> list[int]:
    """Notes and returns the jobs into which sends were merged. They are not subjects, since sends can be very many."""
    merging = [one for one in results if isinstance(one, JobsCreated) and one.merged and not one.existed]
    if absorbing := sorted({job for one in merging for job in compress(one.job_ids, one.merged)}):
        record.changes.add(field="merged_into", after=", ".join(map(str, absorbing[:_MAX_MERGED_IDS])))
        record.changes[-1].after += ", …" if len(absorbing) > _MAX_MERGED_IDS else ""
    return absorbing


def _affected_predecessors(context: ApplyContext, action: str, operation: Any, jobs: Sequence[int]) -> list[int]:
    """Returns the ids of the retiring jobs that the operation also affects, because they had the name of its target."""
    if not jobs:
        return []
    writer, is_change = context.writer, isinstance(operation, command_pb2.ChangeWorkflow)
    by_name = operation.workflow.name if is_change else getattr(operation, "by_name", False)
    if not (by_name or action.endswith(_VERBS_FOR_PREDECESSORS)):
        return []
    if is_change or action == "workflow.prune":
        workflows = predecessors.of_workflow(writer, jobs[0])
        return [job for first in workflows for job in range(first, first + (workflow_size(writer, first) or 0))]
    packed_job = keys.pack_id(jobs[0])
    job_row = job_table.get(writer, packed_job)
    named = retirement.retiring_predecessors(context, packed_job, job_row) if job_row is not None else {}
    return sorted({*map(keys.unpack_id, named), *predecessors.of_step(writer, jobs[0])})


def _namespaces_of_ended_grant(context: ApplyContext, operation: Any) -> set[str]:
    """Returns the namespace, if any, of the grant that the operation revokes or replaces."""
    if not isinstance(operation, grants_pb2.PutGrant | grants_pb2.RevokeGrant):
        return set()
    name = operation.grant.name if isinstance(operation, grants_pb2.PutGrant) else operation.name
    stored = context.access.by_name.get(name)
    return {stored.grant.namespace} if stored is not None and stored.grant.namespace else set()


def _fill_in_name(context: ApplyContext, record: audit_pb2.AuditRecord, operation: Any, jobs: Sequence[int]) -> None:
    """Fills in the record's name and namespace, if the call identified its job or workflow by id."""
    if record.name or not jobs:
        return
    is_workflow = isinstance(operation, _ON_WORKFLOWS)
    if is_workflow and (named := get_declaration(context.writer, declared_keys.workflow_name(jobs[0]))):
        record.name, record.namespace = named.name, named.namespace
    elif len(jobs) == 1 and (job_row := job_table.get(context.writer, keys.pack_id(jobs[0]))):
        record.name = rows.JobRow.unpack(job_row).name
        record.namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace


def _assign_namespace(
    context: ApplyContext, record: audit_pb2.AuditRecord, operation: Any, namespaces: Set[str]
) -> list[bytes]:
    """Sets the record's namespace, if it has none and the operation concerns exactly one.

    Returns the index subjects of the namespaces that the operation concerns, except the record's namespace.
    """
    if isinstance(operation, command_pb2.CancelBulkAction):
        stored = bulk_actions.get_action(context.writer, operation.action)
        action = bulk_actions.with_progress(stored)
        record.namespace = action.jobs.namespace or action.executions.namespace
        prefix = audit_rows.sections_of(keys.pack_id(stored.record)) + audit_rows.NAMESPACE_SUBJECTS
        sections = b"".join(section for _, section in with_prefix(context.writer, context.tables.audit_links, prefix))
        return list(id_columns.split(sections, audit_rows.SUBJECT_BYTES))
    # The record of a new grant has that grant's namespace, where empty means all of them.
    if len(namespaces) == 1 and not record.namespace and not isinstance(operation, grants_pb2.PutGrant):
        (record.namespace,) = namespaces
    return [audit_rows.namespace_subject(one) for one in sorted(namespaces - {record.namespace})]


def _put(context: ApplyContext, table: Table, record_id: int, record: audit_pb2.AuditRecord, created: int) -> None:
    head = audit_rows.Head(context.rewind.epoch, context.now_ms, context.state.jobs, created)
    context.writer.put(table, keys.pack_id(record_id), audit_rows.pack(head, record))


def _link(context: ApplyContext, record_key: bytes, subjects: Sequence[bytes]) -> None:
    table = context.tables.audit_links
    for start in range(0, len(subjects), _SECTION_SUBJECTS):
        section = subjects[start : start + _SECTION_SUBJECTS]
        context.writer.put_same(table, [subject + record_key for subject in section], b"")
        context.writer.put(table, audit_rows.sections_of(record_key) + section[0], b"".join(section))


def _first_link(context: ApplyContext, prefix: bytes) -> tuple[bytes, bytes] | None:
    cursor = context.writer.cursor(context.tables.audit_links)
    return cursor.item() if cursor.set_range(prefix) and cursor.key().startswith(prefix) else None


# --- retention ---


def has_old(context: ApplyContext, age_ms: int, most: int, now_ms: int) -> bool:
    """Whether `forget_old` would delete something, given the same `age_ms` and `most`."""
    return any(
        _expired(context, table, age_ms, most, now_ms) for table in (context.tables.audit, context.tables.audit_creates)
    )


def forget_old(context: ApplyContext, age_ms: int, most: int, limit: int) -> int:
    """Deletes about `limit` rows of expired records, and returns their number.

    A record expires if it is older than `age_ms`, or its table has more than `most` records. A value of 0 disables that
    limit.
    """
    removed = 0
    for table in (context.tables.audit, context.tables.audit_creates):
        while removed < limit and (record_key := _expired(context, table, age_ms, most, context.now_ms)):
            if section := _first_link(context, audit_rows.sections_of(record_key)):
                section_key, subjects = section
                links = [subject + record_key for subject in id_columns.split(subjects, audit_rows.SUBJECT_BYTES)]
                context.writer.delete_many(context.tables.audit_links, [*links, section_key])
                removed += len(links)
            else:
                context.writer.delete(table, record_key)
                removed += 1
    return removed


def _expired(context: ApplyContext, table: Table, age_ms: int, most: int, now_ms: int) -> bytes | None:
    """Returns the key of the table's oldest record if that record has expired, or else None."""
    cursor = context.writer.cursor(table)
    if not cursor.first():
        return None
    head = audit_rows.head_of(cursor.value())
    # A record from before a rewind may have a future timestamp. Its age counts from the rewind at the latest.
    time_ms = head.time_ms if head.epoch == context.rewind.epoch else min(head.time_ms, context.rewind.to_ms)
    is_over = 0 < age_ms <= now_ms - time_ms or 0 < most < context.writer.entries(table)
    return cursor.key() if is_over else None
