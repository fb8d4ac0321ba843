"""Compares a task's named schedules with the settings that the task has now.

A schedule's record says which settings are its own. A schedule whose record does not know that gets only the settings
that the caller names, and keeps all its labels.
"""

from collections.abc import Collection, Iterable
from itertools import islice

from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.api.calls.field_paths import within
from raftsched.api.jobs.convert import CommandBuilder
from raftsched.api.jobs.messages import job_without_payload
from raftsched.api.named_schedules.edits import TASK_VERSION_MAX_LENGTH, Edit, job_name, record_of
from raftsched.api.named_schedules.listing import Walk
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_QUEUE, job_settings, profile_bytes
from raftsched.internal.v1.command_pb2 import Profile, ScheduleEdit, ScheduleRecord
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.job_settings import SETTINGS
from raftsched.state.queries.jobs import get_profile, job_record
from raftsched.state.queries.wait_reasons import WorkerGroupsOf
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import schedule_records
from raftsched.v1 import job_pb2

# One command can change about this many schedules.
_PAGE_SIZE = 250
# CheckSchedules judges this many schedules of each task, if some do not record their version.
_SAMPLE_SIZE = 1_000
_MAX_QUEUES = 20
_STORED = {one.name.partition(".")[0] for one in SETTINGS} - {"dependencies", "key"} | {"labels"}
# The settings that a task gives to its schedules. The others belong to a schedule's timing.
TASK_SETTINGS = frozenset((
    *("queue", "priority", "tenant", "labels", "retry", "run_timeout", "fifo", "at_most_once", "at_most_once_grace"),
    *("start_deadline", "concurrency_key", "concurrency_limit", "concurrency_rate_per_s", "retention"),
))  # fmt: skip
# The fields of a profile that come from the task, and that are rarely a schedule's own.
_USUALLY_SHARED = [
    one.stored
    for one in SETTINGS
    if one.name.partition(".")[0] in TASK_SETTINGS and not one.name.startswith(("tenant", "concurrency"))
]


def check_task(task: job_pb2.TaskSettings, namespace: str, field: str, level: int) -> Profile:
    """Returns the profile of a job with only the task's settings. Raises InvalidField."""
    with within(field):
        validate.check_text(task.version, TASK_VERSION_MAX_LENGTH, "version")
        if not task.version:
            raise InvalidField("empty; give a text that changes with the task's settings", field="version")
        if not TASK_SETTINGS.issuperset(task.derived_settings):
            raise InvalidField(f"may name only {', '.join(sorted(TASK_SETTINGS))}", field="derived_settings")
    with within(f"{field}.job"):
        job_name(task.job.handler, "any")
        if others := {one.name for one, _ in task.job.ListFields()} - TASK_SETTINGS - {"namespace", "handler"}:
            raise InvalidField("is not a setting that a task gives to its schedules", field=min(others))
        task.job.namespace = namespace
        return Profile.FromString(profile_bytes(job_settings(task.job, recurring=True), level))


def plan_page(
    request: job_pb2.RefreshSchedulesRequest, response: job_pb2.RefreshSchedulesResponse, now_ms: int, view: View
) -> list[Edit]:
    """Returns the edits for one page, and fills in the response's conflicts and token."""
    task, edits = request.task, []
    walk = Walk(view, request.namespace, f"{task.job.handler}@", request.page_token)
    for packed_job, job_row in walk:
        name, profile = rows.job_name(job_row), get_profile(view, job_row[rows.JOB_PROFILE])
        record = schedule_records.stored_or_implied(view, packed_job, name, profile)
        is_current = (
            schedule_records.has_version(record, task.version) if record.knows_own_settings else not request.settings
        )
        if is_current or profile.dependency_rule:
            continue
        stored = job_without_payload(job_record(view, keys.unpack_id(packed_job), job_row))
        job = _refreshed(stored, task, record, request.settings)
        try:
            CommandBuilder(now_ms, checks_weekdays=False).add(job)
        except InvalidField as error:
            response.conflicts[name.partition("@")[2]] = f"{error.field}: {error.message}"
        else:
            version = task.version if record.knows_own_settings else ""
            group = request.namespace, task.job.handler, version, job.queue or DEFAULT_QUEUE
            times = record.times.SerializeToString() if record.HasField("times") else None
            new_record = record_of(group, tuple(record.own_settings), times, record.catches_up)
            expected = schedule_records.version_of(view, packed_job, job_row)
            edits.append(
                Edit(ScheduleEdit.ACTION_REFRESH, name, None, job.SerializeToString(), new_record, expected=expected)
            )
        if len(edits) + len(response.conflicts) == _PAGE_SIZE:
            break
    response.next_page_token = walk.finish()
    return edits


def _refreshed(
    stored: job_pb2.Job, settings: job_pb2.TaskSettings, record: ScheduleRecord, named: Collection[str]
) -> job_pb2.Job:
    """Returns a job with the schedule's new settings. Its timing is a placeholder that suits any settings."""
    task, own = settings.job, {*record.own_settings}
    taken = TASK_SETTINGS - own | {"labels"} if record.knows_own_settings else {*named}
    taken -= {*settings.derived_settings}
    job = job_pb2.Job()
    _copy(_STORED - taken, stored, job)
    _copy(taken - {"labels"}, task, job)
    if "labels" in taken:
        labels = {**stored.labels}
        if record.knows_own_settings:
            job.labels.update({**task.labels, **{key: labels[key] for key in labels if f"labels.{key}" in own}})
        else:
            job.labels.update({**labels, **task.labels})
    if "retry" in taken and job.at_most_once and not task.at_most_once:
        # The task's attempts were not chosen for a job that starts at most once, so they can only lower the schedule's.
        job.retry.max_attempts = min(task.retry.max_attempts or 1, stored.retry.max_attempts)
    if not job.concurrency_key and job.concurrency_limit == 1 and "concurrency_limit" not in own:
        # The limit is only the default that the former key had brought with it.
        job.concurrency_limit = 0
    if stored.HasField("run_at"):
        job.run_at.SetInParent()
    else:
        job.interval.every.FromMilliseconds(limits.INTERVAL_MAX_MS)
    return job


def _copy(fields: Iterable[str], source: job_pb2.Job, target: job_pb2.Job) -> None:
    FieldMask(paths={*fields} & {one.name for one, _ in source.ListFields()}).MergeMessage(source, target)


def needs_of(view: View, groups_of: WorkerGroupsOf, version: str, wanted: Profile) -> job_pb2.ScheduleNeeds:
    """Returns what the schedules of a task need, given its version and the profile that it gives to them."""
    needs, queues = job_pb2.ScheduleNeeds(handler=wanted.handler), set()
    for digest, queue in schedule_records.groups(view, wanted.namespace, wanted.handler):
        is_stale = digest not in map(schedule_records.digest, (version, ""))
        needs.refresh |= is_stale
        if is_stale or not groups_of(queue):
            queues.add(queue)
    sample = islice(Walk(view, wanted.namespace, f"{wanted.handler}@"), _SAMPLE_SIZE)
    unknown = {
        job_row[rows.JOB_PROFILE]
        for packed_job, job_row in sample
        if not ScheduleRecord.FromString(schedule_records.get(view, packed_job)).knows_own_settings
    }
    for profile in (get_profile(view, one) for one in unknown):
        needs.refresh |= any(getattr(profile, field) != getattr(wanted, field) for field in _USUALLY_SHARED)
        queues.add(profile.queue)
    needs.queues.extend(sorted(queues - {wanted.queue})[:_MAX_QUEUES])
    return needs
