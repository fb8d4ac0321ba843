"""Applies CreateJobs, which validates a whole batch of jobs and then creates either all of them or none."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, NameTaken
from raftsched.state.commands.fire import fire_created
from raftsched.state.commands.job_keys import end_jobs, write_sends
from raftsched.state.context import ApplyContext
from raftsched.state.memory.schedule_interning import InternedSchedule
from raftsched.state.memory.ticks import SHORTEST_LOOKBACK
from raftsched.state.results import Done, JobsCreated, KeyConflict
from raftsched.state.rules.creation.checks import (
    Profiles,
    check_jobs,
    check_profiles,
    check_schedule,
)
from raftsched.state.rules.creation.columns import JobColumns, columns, packed_columns
from raftsched.state.rules.creation.new_jobs import (
    intern_profiles,
    intern_schedules,
    write_jobs,
)
from raftsched.state.rules.dependencies import new_edges, workflows
from raftsched.state.rules.job_keys.checks import checked_sends
from raftsched.state.rules.job_keys.decision import Decision
from raftsched.state.rules.occurrences import outages
from raftsched.state.rules.replacement import overlap_links
from raftsched.state.rules.requests import answers, idempotency_keys
from raftsched.state.rules.requests.generated_ids import tags_of
from raftsched.store import arrays, id_columns, keys
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs import names as job_names


class CheckedJobs(NamedTuple):
    command: command_pb2.CreateJobs
    jobs: JobColumns
    profiles: Profiles
    # The position of each named job, by its namespace and name.
    names: Mapping[tuple[str, str], int]
    # None if no job has upstreams, and if none has a job key.
    plan: new_edges.Plan | None
    decision: Decision | None


def apply_create_jobs(
    context: ApplyContext,
    command: command_pb2.CreateJobs,
    replaced: Container[int] = (),
    removed: Mapping[int, int] | None = None,
) -> JobsCreated | KeyConflict:
    """Creates the jobs, unless the idempotency key has been used before. A job with a job key may be merged instead.

    Raises InvalidField, NameTaken, JobKeyTaken or PermissionDenied.

    Only the Ensure command, which implements `raftsched apply`, passes the last two arguments. `replaced` has the ids
    of the jobs whose names the new jobs may take. `removed` has the final state, by job id, of upstreams that retention
    has already removed.
    """
    if not command.key:
        return write_create(context, check_create(context, command, replaced, removed))
    checksum = idempotency_keys.checksum_of(command.packed.payloads or [job.payload for job in command.jobs])
    if known := idempotency_keys.find(context, command.key_namespace, command.key):
        return known.result_for(command.fingerprint, checksum)
    # A caller who has chosen the id may repeat the create once the name is free.
    key, is_generated = keys.idempotency(command.key_namespace, command.key), bool(tags_of(command.key))
    if is_generated and (refusal := answers.earlier_refusal(context, key, command.fingerprint)):
        raise refusal
    try:
        checked = check_create(context, command, replaced, removed)
    except NameTaken as error:
        if is_generated:
            answers.record_taken_name(context, key, command.fingerprint, error)
        raise
    created = write_create(context, checked)
    known = idempotency_keys.Known(command.fingerprint, created.job_ids, created.merged, checksum)
    idempotency_keys.remember(context, command.key_namespace, command.key, known, checked.jobs)
    return created


def check_create(
    context: ApplyContext,
    command: command_pb2.CreateJobs,
    replaced: Container[int] = (),
    removed: Mapping[int, int] | None = None,
    traces: Sequence[str] = (),
    listed: Sequence[command_pb2.NewJob] = (),
) -> CheckedJobs:
    """Raises the errors of `apply_create_jobs`, and writes nothing. For `traces`, see JobColumns.

    `listed` replaces `command.jobs`, so that jobs without `upstream_positions` need not be copied into a command.
    """
    listed = listed or command.jobs[:]
    profiles = check_profiles(command)
    for number, new in enumerate(command.schedules):
        check_schedule(context, number, new)
    if command.key and len(command.fingerprint) != idempotency_keys.FINGERPRINT_BYTES:
        raise InvalidField("is not 16 bytes", field="fingerprint")
    jobs = columns(context.writer, command, listed) if listed else _packed_jobs(context, command, profiles)
    count = len(jobs.profiles)
    if not 1 <= count <= limits.BATCH_MAX_JOBS:
        raise InvalidField(f"has {count} jobs; one call takes 1–{limits.BATCH_MAX_JOBS:,}", field="jobs")
    names = check_jobs(context, jobs, command, profiles, replaced)
    plan = new_edges.check(context, listed, profiles, command.nodes, removed)
    workflows.check(command)
    sends = checked_sends(command, jobs, profiles)
    if sends and removed is not None:
        raise InvalidField("cannot be part of an apply", field="job_keys")
    decision = Decision(context, jobs, profiles, command.profiles, sends) if sends else None
    return CheckedJobs(command, replace(jobs, traces=traces) if any(traces) else jobs, profiles, names, plan, decision)


def write_create(context: ApplyContext, checked: CheckedJobs) -> JobsCreated:
    """Creates the jobs. The state must not have changed since they were checked."""
    command, jobs, profiles, names, plan, decision = checked
    interned = [] if decision else intern_profiles(context, jobs, command)
    schedules = intern_schedules(context, command, jobs)
    if schedules and any(pending is not None and not pending.schedule.every_ms for pending in schedules):
        _note_needed_ticks(context, jobs, profiles, schedules)
    if decision:
        created = write_sends(context, command, jobs, decision, schedules)
    else:
        created = write_jobs(context, jobs, interned, schedules)
    job_ids = created.job_ids
    if plan is not None:
        new_edges.write(context, plan, job_ids)
        outages.note_joins(context, [keys.pack_id(job_ids[number]) for number in plan.recurring_joins()])
    if command.nodes:
        workflows.write(context, command.nodes, job_ids[0])
    if names:
        packed_jobs = id_columns.split_ids(id_columns.pack_ids(job_ids))
        job_names.put_many(context.writer, [*names], [packed_jobs[number] for number in names.values()])
        if context.writer.has_rows(context.tables.declared, declared_keys.RETIRING):
            for name, number in names.items():
                overlap_links.link_by_name(context, *name, packed_jobs[number])
    if decision:
        end_jobs(context, decision)
    if command.fire_below:
        fire_created(context, jobs, profiles, command.fire_below)
    return created


def apply_intern_profiles(context: ApplyContext, command: command_pb2.InternProfiles) -> Done:
    """Interns and caches the profiles of a batch of jobs that a later command will create. Raises InvalidField.

    If that command never arrives, a sweep removes the unused profiles.
    """
    if not 1 <= len(command.profiles) <= limits.INTERNED_AT_ONCE:
        raise InvalidField(f"must have 1–{limits.INTERNED_AT_ONCE:,} profiles", field="profiles")
    check_profiles(command)
    catalog = context.catalog
    catalog.check_capacity(command.profiles)
    catalog.columns(arrays.ints(catalog.intern_profiles([*dict.fromkeys(command.profiles)])))
    catalog.marks.note_reference_dropped()
    context.interned_ahead_index = context.index
    return Done()


def _packed_jobs(context: ApplyContext, command: command_pb2.CreateJobs, profiles: Profiles) -> JobColumns:
    if any(profile.dependency_rule for profile in profiles):
        raise InvalidField("cannot contain jobs with upstreams; list those in the field `jobs`", field="packed")
    return packed_columns(context.writer, command)


def _note_needed_ticks(
    context: ApplyContext,
    jobs: JobColumns,
    profiles: Profiles,
    schedules: Sequence[InternedSchedule | None],
) -> None:
    """Records which ticks the new jobs need, so that the leader computes them in time and does not omit them."""
    for pending in schedules:
        if pending is not None and pending.first_tick_ms is None:
            outages.pin(context, pending.schedule, context.now_ms)
    # Profiles that differ only in tenant or concurrency key share one message.
    distinct = {id(profile): profile for profile in profiles}.values()
    if all(outages.lookback_of(profile) == SHORTEST_LOOKBACK for profile in distinct):
        return
    for at, number in sorted(set(zip(jobs.profiles, jobs.schedules, strict=True))):
        pending = schedules[number - 1] if number else None
        if pending is None:
            continue
        outages.note_settings(context, pending.schedule, profiles[at])
        if profiles[at].jitter_around:
            context.ticks.note_early(pending.schedule, profiles[at].jitter_ms)
