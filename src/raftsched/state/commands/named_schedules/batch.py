"""Applies the edits of a ChangeSchedules command in order, until its budget is spent.

Most edits of a large command create a job or change nothing, and are cheap: their rows are read together beforehand,
and new jobs are written together. Any other edit is applied by itself. Each request is remembered with the edits that
were applied, and the proposer sends the others again as a new request.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, groupby, islice
from typing import NamedTuple

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import ScheduleEdit, ScheduleRequest
from raftsched.model import levels, limits
from raftsched.model.errors import (
    FATAL,
    DisksNearlyFull,
    IdempotencyConflict,
    InvalidField,
    NameTaken,
    PermissionDenied,
    RaftschedError,
)
from raftsched.model.schedule import next_interval_tick
from raftsched.state.commands import update
from raftsched.state.commands.create import CheckedJobs, check_create, write_create
from raftsched.state.commands.ensure import early_tick_of_pruned
from raftsched.state.commands.named_schedules import saving, stopping
from raftsched.state.commands.named_schedules.revivals import Revivals
from raftsched.state.context import ApplyContext
from raftsched.state.results import ScheduleOutcome, SchedulesChanged
from raftsched.state.rules import audit
from raftsched.state.rules.creation.checks import current_job_of_name
from raftsched.state.rules.creation.new_jobs import intern_profiles
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.job_keys.decision import require_downstream_queues
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.row_budget import Budget
from raftsched.state.rules.stopping import schedule_end
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.names import Name
from raftsched.v1 import audit_pb2

# With this budget, the other edits take about as long as the largest batch of new jobs.
_BUDGET_ROWS = 10_000
# The cost of an edit's reads, and that of pausing a new job later.
_EDIT_ROWS, _PAUSE_ROWS = 25, 4
# A removal by prefix reads at most this many names. Its count must fit into a byte.
_PREFIX_PAGE = 250
# The tokens of one edit's audit records.
_EDIT_TOKENS = 2
_KEY_BYTES = 32
_GROUP_MAX_BYTES = 200
_WITH_JOB = (ScheduleEdit.ACTION_SAVE, ScheduleEdit.ACTION_REFRESH)


class _Edit(NamedTuple):
    request: ScheduleRequest
    asked: ScheduleEdit
    name: Name
    # The position of its job in the command, if it has one.
    job: int


def apply_change_schedules(context: ApplyContext, command: command_pb2.ChangeSchedules) -> SchedulesChanged:
    """Raises InvalidField only if the command is malformed, or names a missing calendar."""
    requests = command.requests[:]
    edits = _checked_edits(context, requests, command.edits[:])
    checked = check_create(context, command.jobs) if command.HasField("jobs") else None
    _check_jobs(edits, checked)
    batch, remaining = _Batch(context, command, edits, checked), iter(edits)
    outcomes = [batch.apply(request, [*islice(remaining, request.count)]) for request in requests]
    batch.finish()
    if context.level >= levels.UNDONE_POSTPONEMENTS:
        for outcome in outcomes:
            outcome.leased[:] = [one for one in outcome.leased if not stopping.is_restored(context, one)]
    return SchedulesChanged(outcomes)


def _checked_edits(
    context: ApplyContext, requests: Sequence[ScheduleRequest], asked: list[ScheduleEdit]
) -> list[_Edit]:
    if sum(one.count for one in requests) != len(asked) or len(asked) > limits.BATCH_MAX_JOBS:
        raise InvalidField(
            f"must be as many as the requests count, and at most {limits.BATCH_MAX_JOBS:,}", field="edits"
        )
    if len(requests) + _EDIT_TOKENS > context.spare_tokens:
        raise InvalidField("are too many for this entry", field="requests")
    for one in requests:
        has_id = (len(one.key), len(one.fingerprint)) == (_KEY_BYTES, idempotency_keys.FINGERPRINT_BYTES)
        if not one.count or (one.key and not has_id):
            raise InvalidField("must each have edits, and a valid request id or none", field="requests")
    owners = [one for one in requests for _ in range(one.count)]
    names = [(request.namespace, one.name) for request, one in zip(owners, asked, strict=True)]
    if not all(0 < len(name) <= limits.NAME_MAX_LENGTH for _, name in names):
        raise InvalidField(f"must each have a name of up to {limits.NAME_MAX_LENGTH} characters", field="edits")
    positions = accumulate([one.action in _WITH_JOB for one in asked], initial=0)
    return [*map(_Edit, owners, asked, names, positions)]


def _check_jobs(edits: Sequence[_Edit], checked: CheckedJobs | None) -> None:
    with_jobs = [one for one in edits if one.asked.action in _WITH_JOB]
    try:
        for caller in {one.request.caller for one in edits}:
            audit_pb2.Caller.FromString(caller)
        groups = [command_pb2.ScheduleRecord.FromString(one).group for one in {one.asked.record for one in with_jobs}]
    except DecodeError:
        raise InvalidField("has a malformed caller or record", field="edits") from None
    if not all(0 < len(group) <= _GROUP_MAX_BYTES for group in groups):
        raise InvalidField("has a record without a valid group", field="edits")
    if checked and (checked.command.jobs or checked.command.nodes or checked.command.fire_below or checked.decision):
        raise InvalidField("must be packed, without job keys", field="jobs")
    namespaces = [profile.namespace for profile in checked.profiles] if checked else []
    given = [namespaces[at] for at in checked.jobs.profiles] if checked else []
    if given != [one.name[0] for one in with_jobs]:
        raise InvalidField("must have a job for each save and refresh, in the namespace of its request", field="jobs")


class _Batch:
    """One ChangeSchedules while it is applied.

    Invariants:

    * `_new` has the saves whose jobs are yet to be written. They are written before any edit that could find them.
    * `_jobs` and `_unchanged` describe the state before the command, so they count only for a name that is not
      in `_touched`. A removal by prefix touches all names.
    """

    def __init__(
        self,
        context: ApplyContext,
        command: command_pb2.ChangeSchedules,
        edits: list[_Edit],
        saves: CheckedJobs | None,
    ) -> None:
        self._context, self._saves, self._refuses_new = context, saves, command.refuses_new
        self._budget, self._reserved_tokens = Budget(context.writer, _BUDGET_ROWS), len(command.requests) + _EDIT_TOKENS
        self._is_spent = False
        self._revivals = Revivals(context)
        self._new: dict[Name, _Edit] = {}
        names = [one.name for one in edits]
        self._touched: set[Name] = set()
        self._jobs = dict(zip(names, job_names.current_jobs(context.writer, names), strict=True))
        self._profile_ids = intern_profiles(context, saves.jobs, saves.command) if saves else []
        # The row and the tags of each request that is to be remembered, by its key.
        self._remembered: dict[bytes, tuple[bytes, bytes]] = {}
        self._unchanged = self._find_unchanged(edits) if saves and len(edits) > 1 else set()

    def apply(self, request: ScheduleRequest, edits: Sequence[_Edit]) -> ScheduleOutcome:
        if request.key and (known := self._find_repeat(request)):
            return known
        outcome = ScheduleOutcome()
        try:
            for edit in edits:
                if self._is_spent:
                    break
                outcome.found.append(self._apply_edit(edit, outcome))
        except FATAL:
            raise
        except RaftschedError as error:
            outcome.error = error.with_traceback(None)
        if request.key and outcome.found:
            row = rows.SCHEDULES_CHANGED.pack(request.fingerprint, len(outcome.found)) + outcome.found + outcome.after
            self._remembered[request.key] = row, request.id_tags
        if len(outcome.found) < len(edits):
            self._context.catalog.marks.note_reference_dropped()
        return outcome

    def finish(self) -> None:
        self._write_new()
        if self._remembered:
            values, tags = zip(*self._remembered.values(), strict=True)
            idempotency_keys.put_each(self._context, [*self._remembered], values, tags)

    def _find_repeat(self, request: ScheduleRequest) -> ScheduleOutcome | None:
        row, _ = self._remembered.get(request.key, (None, b""))
        if not (row := row or self._context.writer.get(self._context.tables.idempotency, request.key)):
            return None
        self._context.catalog.marks.note_reference_dropped()
        if len(row) < rows.SCHEDULES_CHANGED.size:
            # Earlier releases made such a change with an Ensure, whose shorter row has no comparable fingerprint.
            return ScheduleOutcome(bytearray((True,)))
        fingerprint, count = rows.SCHEDULES_CHANGED.unpack_from(row)
        if fingerprint != request.fingerprint:
            return ScheduleOutcome(error=IdempotencyConflict(field="request_id"))
        tail = row[rows.SCHEDULES_CHANGED.size :]
        return ScheduleOutcome(bytearray(tail[:count]), tail[count:])

    def _find_unchanged(self, edits: Sequence[_Edit]) -> set[int]:
        """Returns the positions of the jobs that are stored exactly as their saves ask."""
        assert self._saves is not None
        writer, tables, jobs = self._context.writer, self._context.tables, self._saves.jobs
        if not (saved := [one for one in edits if self._jobs[one.name] and one.asked.action == one.asked.ACTION_SAVE]):
            return set()
        packed_jobs = [self._jobs[one.name] or b"" for one in saved]
        contents = [keys.content(one.schedule) for one in self._saves.command.schedules]
        schedule_ids = [rows.NO_SCHEDULE, *writer.get_each(tables.schedule_ids, contents)]
        job_rows = job_table.get_all(writer, packed_jobs)
        records = writer.get_each(tables.extras, map(schedule_records.key_of, packed_jobs))
        same = {
            at: packed_job
            for (_, asked, _, at), packed_job, job_row, record in zip(
                saved, packed_jobs, job_rows, records, strict=True
            )
            if record == asked.record
            and job_row[rows.JOB_SCHEDULE] == schedule_ids[jobs.schedules[at]]
            and int.from_bytes(job_row[rows.JOB_PROFILE]) == self._profile_ids[at]
            and int.from_bytes(job_row[rows.JOB_PAYLOAD_BYTES]) == len(jobs.payloads[at])
            and rows.job_labels(job_row) == jobs.labels[at]
            and not (asked.HasField("paused") and asked.paused != saving.is_paused(self._context, packed_job, job_row))
        }
        payloads = writer.get_each(tables.payloads, same.values())
        return {at for at, payload in zip(same, payloads, strict=True) if (payload or b"") == jobs.payloads[at]}

    def _apply_edit(self, edit: _Edit, outcome: ScheduleOutcome) -> int:
        """Returns the edit's item of `ScheduleOutcome.found`. An error comes before any write."""
        name, action = edit.name, edit.asked.action
        author = edit.asked.saved_by
        if author and action == ScheduleEdit.ACTION_SAVE and self._revivals.is_revival(name, author):
            self._context.catalog.marks.note_reference_dropped()
            self._charge(_EDIT_ROWS)
            return False
        is_first = name not in self._touched
        self._touched.add(name)
        if is_first and action == ScheduleEdit.ACTION_SAVE:
            if edit.job in self._unchanged:
                return True
            if self._jobs[name] is None:
                return self._add_new(edit)
        if name in self._new or action == ScheduleEdit.ACTION_REMOVE_ALL:
            self._write_new()
        if action == ScheduleEdit.ACTION_REMOVE_ALL:
            self._touched.update(self._jobs)
            return self._remove_all(edit, outcome)
        try:
            return self._edit_stored(edit, outcome)
        finally:
            self._charge(_EDIT_ROWS)

    def _charge(self, cost_rows: int) -> None:
        self._context.writer.written_rows += cost_rows
        self._is_spent = self._budget.is_spent or self._context.spare_tokens < self._reserved_tokens

    def _find(self, name: Name) -> tuple[bytes, bytes] | None:
        """Returns the schedule's job and its row. Raises NameTaken if a step of a workflow has the name."""
        context = self._context
        if (packed_job := job_names.current_job(context.writer, *name)) is None:
            return None
        if workflow := workflows.workflow_of(context, packed_job):
            if job := current_job_of_name(context, *name):
                message = f"Job {job}, a step of workflow {workflow}, has the name {name[1]!r}."
                raise NameTaken(message, field="name", job_id=str(job))
            return None
        job_row = job_table.get_existing(context.writer, packed_job)
        is_present = schedule_records.is_present(context.writer, packed_job, job_row[rows.JOB_STATE])
        return (packed_job, job_row) if is_present else None

    def _edit_stored(self, edit: _Edit, outcome: ScheduleOutcome) -> bool:
        context, asked = self._context, edit.asked
        if asked.action == ScheduleEdit.ACTION_REFRESH:
            context.catalog.marks.note_reference_dropped()
        if (found := self._find(edit.name)) is None:
            if asked.action != ScheduleEdit.ACTION_SAVE:
                return False
            if self._wanted(edit).schedule is None:
                self._revivals.check_date(edit.name, asked)
            return self._add_new(edit)
        packed_job, job_row = found
        if asked.action == ScheduleEdit.ACTION_REMOVE:
            self._remove(edit, packed_job, job_row, outcome)
            return True
        if asked.action == ScheduleEdit.ACTION_REFRESH and (
            asked.expected != schedule_records.version_of(context.writer, packed_job, job_row)
        ):
            return False
        wanted = self._wanted(edit) if asked.action in _WITH_JOB else None
        if wanted and wanted.profile.id != rows.number_at(job_row, rows.JOB_PROFILE):
            context.catalog.marks.note_reference_dropped()
        self._check(edit, packed_job, job_row, wanted)
        if wanted and asked.action == ScheduleEdit.ACTION_SAVE and saving.is_outdated(context, *found, wanted):
            context.catalog.marks.note_reference_dropped()
            return True
        before = saving.put_record(context, packed_job, job_row, wanted.record if wanted else b"")
        if wanted and asked.action == ScheduleEdit.ACTION_REFRESH:
            return saving.refresh(context, packed_job, job_row, wanted) and self._record(edit, "job.update", packed_job)
        # The pause changes first. So no due tick fires for a save that pauses, and a resume skips only old ticks.
        if asked.HasField("paused") and asked.paused != saving.is_paused(context, packed_job, job_row):
            if asked.paused:
                saving.pause(context, packed_job, job_row)
            else:
                saving.resume(context, packed_job, asked.age_ms)
            self._record(edit, "job.pause" if asked.paused else "job.resume", packed_job)
        # An operator's PauseJob has left the runs alone, so they end even if the job was paused already.
        if asked.paused:
            outcome.leased += saving.stop_paused(context, packed_job)
        if wanted:
            save = saving.Save(packed_job, job_table.get_existing(context.writer, packed_job), before, wanted)
            if saving.save(context, save, outcome):
                self._record(edit, "job.update", packed_job)
        return True

    def _check(self, edit: _Edit, packed_job: bytes, job_row: bytes, wanted: saving.Wanted | None) -> None:
        context = self._context
        if not schedule_records.get(context.writer, packed_job):
            saving.check_adoptable(context, packed_job, job_row)
        if (allowed := frozenset(edit.request.queues)) and (wanted or not edit.asked.paused):
            if (queue := context.catalog.profile(job_row[rows.JOB_PROFILE]).message.queue) not in allowed:
                raise PermissionDenied(f"The schedule is in the queue {queue}, which the caller may not use.")
            require_downstream_queues(context, {(allowed, edit.name[0]): {packed_job}})
        if wanted and edit.asked.action == ScheduleEdit.ACTION_SAVE:
            saving.check_save(context, packed_job, job_row, wanted)

    def _wanted(self, edit: _Edit) -> saving.Wanted:
        assert self._saves is not None
        jobs, at = self._saves.jobs, edit.job
        (profile,) = self._context.catalog.by_id([self._profile_ids[at]])
        schedule = self._saves.command.schedules[jobs.schedules[at] - 1] if jobs.schedules[at] else None
        serialized = self._saves.command.profiles[jobs.profiles[at]]
        asked, job = edit.asked, (jobs.due_ms[at], jobs.payloads[at], jobs.labels[at])
        saved_by = asked.saved_by if asked.HasField("saved_by") else None
        return saving.Wanted(profile, serialized, schedule, *job, asked.record, asked.age_ms, saved_by)

    def _record(self, edit: _Edit, action: str, packed_job: bytes) -> bool:
        job = keys.unpack_id(packed_job)
        audit.record_schedules(self._context, edit.request.caller, action, edit.name, range(job, job + 1))
        return True

    def _remove(self, edit: _Edit, packed_job: bytes, job_row: bytes, outcome: ScheduleOutcome) -> None:
        outcome.leased += stopping.remove(self._context, edit.name, packed_job, job_row, edit.asked.saved_by)
        self._record(edit, "job.cancel", packed_job)

    def _remove_all(self, edit: _Edit, outcome: ScheduleOutcome) -> int:
        (namespace, prefix), removed = edit.name, 0
        page = [*islice(job_names.scan(self._context.writer, namespace, prefix, edit.asked.after), _PREFIX_PAGE)]
        for position, name, packed_job in page:
            is_schedule = name.startswith(prefix) and not workflows.workflow_of(self._context, packed_job)
            if is_schedule and (found := self._find((namespace, name))):
                self._remove(edit._replace(name=(namespace, name)), *found, outcome)
                removed += 1
            self._charge(_EDIT_ROWS)
            outcome.after = position
            if self._is_spent:
                return removed
        if len(page) < _PREFIX_PAGE:
            outcome.after = b""
        return removed

    def _add_new(self, edit: _Edit) -> bool:
        if self._refuses_new:
            raise DisksNearlyFull()
        self._new[edit.name] = edit
        if edit.asked.paused:
            self._charge(_PAUSE_ROWS)
        return False

    def _write_new(self) -> None:
        if not self._new:
            return
        assert self._saves is not None
        context, edits, self._new = self._context, [*self._new.values()], {}
        early_ms = [*self._early_ticks(edits)]
        jobs = replace(self._saves.jobs.some([one.job for one in edits]), names=[one.name[1] for one in edits])
        ended = self._start_intervals(jobs.schedules, jobs.due_ms)
        names = {one.name: at for at, one in enumerate(edits)}
        first = write_create(context, self._saves._replace(jobs=jobs, names=names)).job_ids[0]
        packed_jobs = id_columns.pack_id_range(first, len(edits))
        schedule_records.add_many(context.writer, packed_jobs, [one.asked.record for one in edits])
        for packed_job, job_row in job_table.get_many(context.writer, [packed_jobs[at] for at in ended]):
            is_interval = context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms
            if is_interval or job_row[rows.JOB_STATE] == rows.JOB_AWAITING_TICKS:
                schedule_end.complete_now(context, packed_job, job_row)
        for at, processed_ms in early_ms:
            if jobs.schedules[at] and at not in ended:
                schedule = self._saves.command.schedules[jobs.schedules[at] - 1]
                update.begin_after(context, packed_jobs[at], schedule, processed_ms)
        paused = [packed_job for packed_job, one in zip(packed_jobs, edits, strict=True) if one.asked.paused]
        for packed_job, job_row in job_table.get_many(context.writer, paused):
            saving.pause(context, packed_job, job_row)
        for (caller, _), alike in groupby(edits, lambda one: (one.request.caller, one.name[0])):
            run = [*alike]
            audit.record_schedules(context, caller, "job.create", run[0].name, range(first, first := first + len(run)))

    def _early_ticks(self, edits: Sequence[_Edit]) -> Iterator[tuple[int, int]]:
        """Yields the position of each new job whose name has run a future tick because of jitter, and that tick."""
        for at, edit in enumerate(edits):
            if (packed_job := self._jobs[edit.name]) and (tick_ms := early_tick_of_pruned(self._context, packed_job)):
                yield at, tick_ms

    def _start_intervals(self, schedules: Sequence[int], due_ms: list[int]) -> dict[int, None]:
        """Moves each start in the past to the next tick. Returns the positions of the jobs that have ended."""
        assert self._saves is not None
        now_ms, ended, of_command = self._context.now_ms, dict[int, None](), self._saves.command.schedules
        parsed = {
            number: command_pb2.Schedule.FromString(of_command[number - 1].schedule) for number in {*schedules} - {0}
        }
        special = {number for number, one in parsed.items() if one.every_ms or of_command[number - 1].has_ended}
        for at, number in enumerate(schedules if special else ()):
            if number in special:
                schedule = parsed[number]
                is_past = schedule.every_ms and due_ms[at] < now_ms
                tick_ms = next_interval_tick(schedule.every_ms, due_ms[at], now_ms) if is_past else due_ms[at]
                if of_command[number - 1].has_ended or 0 < schedule.end_ms <= tick_ms:
                    ended[at] = None
                else:
                    due_ms[at] = tick_ms
        return ended
