"""Builds the ChangeSchedules command for the edits of one or more requests, and reads its results."""

from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from raftsched.api.calls.unknown_fields import refuse_unknown_fields
from raftsched.api.jobs.convert import CommandBuilder
from raftsched.api.jobs.creation import check_entry_size
from raftsched.api.named_schedules.edits import Edit
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.batch_parts_pb2 import JobParts
from raftsched.internal.v1.command_pb2 import ScheduleEdit
from raftsched.model import levels
from raftsched.model.errors import RaftschedError
from raftsched.state.results import Result, ScheduleOutcome, SchedulesChanged
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.jobs import names as job_names
from raftsched.v1 import job_pb2

_NO_JOB = 0, None


class Portion(NamedTuple):
    """Consecutive edits of one call, which become one request of a command. The first is the call's edit `offset`."""

    request: command_pb2.ScheduleRequest
    edits: Sequence[Edit]
    offset: int
    omits_jobs: bool = False


class Applied(NamedTuple):
    outcome: ScheduleOutcome
    # For each applied edit: the schedule's job or 0, and its next run or None.
    jobs: Sequence[tuple[int, int | None]]


def command_of(
    portions: Sequence[Portion], now_ms: int, find: FindCalendar, level: int = levels.HIGHEST
) -> command_pb2.Command:
    """Validates the jobs of the edits, and returns the command. Raises InvalidField."""
    command = command_pb2.Command()
    change, edits = command.change_schedules, [edit for one in portions for edit in one.edits]
    change.requests.extend(one.request for one in portions)
    for action, name, paused, _, record, age_ms, _, after, expected, saved_by in edits:
        if paused is None and saved_by is None and not (age_ms or after or expected):
            change.edits.add(action=action, name=name, record=record)
        else:
            change.edits.add(
                action=action,
                name=name,
                paused=paused,
                record=record,
                age_ms=age_ms,
                after=after,
                expected=expected,
                saved_by=saved_by,
            )
    if with_jobs := [one for one in edits if one.job]:
        try:
            builder = _builder_with(with_jobs, now_ms, find, level)
        except RaftschedError:
            for portion in portions:
                _raise_first_error(portion.edits, portion.offset, now_ms, find)
            raise
        change.jobs.CopyFrom(builder.finish("", "", packs=True).create_jobs)
        change.jobs.packed.names[:] = [""] * len(with_jobs)
        for at, edit in enumerate(with_jobs):
            if edit.run_ms is not None:
                change.jobs.packed.due_ms[at] = edit.run_ms
    check_entry_size(command, "changes")
    return command


def _builder_with(
    edits: Sequence[Edit], now_ms: int, find: FindCalendar, level: int = levels.HIGHEST
) -> CommandBuilder:
    # A named schedule has its task's retry policy, however often it ticks.
    builder = CommandBuilder(
        now_ms,
        find,
        takes_over=True,
        may_have_ended=True,
        caches_crons=True,
        checks_weekdays=False,
        level=level,
        is_frequent=False,
    )
    if jobs := [JobParts.FromString(one.job) for one in edits if one.job]:
        builder.add_all(jobs)
    return builder


def _raise_first_error(edits: Sequence[Edit], offset: int, now_ms: int, find: FindCalendar) -> None:
    """Finds the first invalid job by bisection, because a builder's error does not say which one that is."""
    try:
        _builder_with(edits, now_ms, find)
    except RaftschedError as error:
        if half := len(edits) // 2:
            _raise_first_error(edits[:half], offset, now_ms, find)
            _raise_first_error(edits[half:], offset + half, now_ms, find)
        else:
            _refuse_unknown_fields(edits[0], f"changes[{offset}].save")
        # If both halves are valid, they are too large together.
        error.field = "changes" if half else f"changes[{offset}].save.{error.field}"
        raise error from None


def _refuse_unknown_fields(edit: Edit, path: str) -> None:
    """A builder's error does not have the field's number, by which a client tells what the node lacks."""
    try:
        refuse_unknown_fields(job_pb2.Job.FromString(edit.job))
    except RaftschedError as error:
        error.field = path if error.field == "request" else f"{path}.{error.field}"
        raise


def read_applied(portions: Sequence[Portion], view: View, result: Result) -> list[Applied]:
    assert isinstance(result, SchedulesChanged)
    if all(one.omits_jobs for one in portions):
        return [Applied(outcome, [_NO_JOB] * len(outcome.found)) for outcome in result.outcomes]
    each = [*zip(portions, result.outcomes, strict=True)]
    applied = [
        (one.request.namespace, *both) for one, outcome in each for both in zip(one.edits, outcome.found, strict=False)
    ]
    names = {
        at: (namespace, edit.name)
        for at, (namespace, edit, found) in enumerate(applied)
        if edit.action == ScheduleEdit.ACTION_SAVE or (found and not edit.removes)
    }
    current = {at: job for at, job in zip(names, job_names.current_jobs(view, [*names.values()]), strict=True) if job}
    jobs: list[tuple[int, int | None]] = [_NO_JOB] * len(applied)
    for (at, packed_job), job_row in zip(current.items(), job_table.get_each(view, [*current.values()]), strict=True):
        if job_row is None:
            continue
        if (state := job_row[rows.JOB_STATE]) == rows.JOB_WAITING or schedule_records.is_present(
            view, packed_job, state
        ):
            next_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) if state == rows.JOB_WAITING else None
            jobs[at] = keys.unpack_id(packed_job), next_ms
    remaining = iter(jobs)
    return [Applied(outcome, [*islice(remaining, len(outcome.found))]) for _, outcome in each]
