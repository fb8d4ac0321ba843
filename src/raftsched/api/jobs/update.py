"""Builds the command for UpdateJob.

The fields in the update mask are copied into the stored job, and the result is validated like a new job. The command
carries the stored job's etag, a version that changes with its settings, so it is rejected if the job changes in the
meantime.
"""

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from raftsched.api.calls.field_paths import within
from raftsched.api.jobs.convert import create_jobs_command
from raftsched.api.jobs.partial_updates import with_whole_fields
from raftsched.api.schedules.jitter import AROUND, check_new_window
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.common.descriptors import is_list
from raftsched.inputs import default_retry
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.delays import with_times
from raftsched.inputs.job_keys import POLICY_FIELDS
from raftsched.inputs.occurrence_settings import overlap_policy
from raftsched.inputs.timing import resolve_hashed
from raftsched.inputs.weekdays import check_weekdays
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField
from raftsched.model.job_settings import SETTINGS, JobKind
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.schedule_records import is_saved_by_name
from raftsched.v1 import job_pb2

_SCHEDULES = ("run_at", "cron", "interval")
_FIXED = ("namespace", "dependencies", "schedule", "key")
OUTPUT_ONLY = (
    "id",
    "state",
    "create_time",
    "next_run_time",
    "last_execution_id",
    "cancel_time",
    "etag",
    "pause_note",
    "wait_reason",
    "awaits_replay",
    "earlier_ids",
    "last_run",
    "recent_runs",
    "unsuccessful_run",
    "pause_time",
    "workflow_id",
    "workflow_name",
    "step",
    "cron_words",
    "payload_preview",
    "parent",
    "children",
    "sends",
    "omitted_payload_bytes",
)
# The settings that do not apply to a one-off. They are cleared when an update turns a recurring job into a one-off.
_RECURRING_SETTINGS = [setting.name for setting in SETTINGS if JobKind.ONE_OFF in setting.not_for]
_UNUSED_KEY = "update"


def update_command(
    stored: job_pb2.Job,
    request: job_pb2.UpdateJobRequest,
    now_ms: int,
    find_calendar: FindCalendar = no_calendar,
    *,
    tick_ms: int = 0,
    level: int = levels.HIGHEST,
    is_named_schedule: bool = False,
    has_default_attempts: bool = False,
) -> command_pb2.UpdateJob | None:
    """Returns the command that applies the update to `stored`, or None if nothing would change.

    `tick_ms` is the stored job's next tick. It is passed separately because a paused job's message has no
    `next_run_time`. The cluster's `level` and `is_named_schedule` select the default retry policy.
    `has_default_attempts` is that of the stored profile. Raises InvalidField, with a field path that starts with "job."
    or "update_mask".
    """
    with within("job"):
        timed = job_pb2.UpdateJobRequest(job=with_times(request.job, now_ms), update_mask=request.update_mask)
    resets_attempts = "retry.max_attempts" in request.update_mask.paths and not request.job.retry.max_attempts
    keeps_attempts = {"retry", "retry.max_attempts"}.isdisjoint(request.update_mask.paths)
    request = with_whole_fields(stored, timed, tick_ms, now_ms)
    names = _checked_names(request)
    if "payload" in names and request.job.omitted_payload_bytes and not request.job.payload:
        raise InvalidField("was omitted from the response that this job is from; use GetJob", field="job.payload")
    wanted = _settings_of(stored)
    for name in names:
        _copy(request.job, wanted, name)
    if stored.key and wanted.handler != stored.handler:
        raise InvalidField("cannot be changed in a job with a key; register another job", field="job.handler")
    if "overlap_limit" not in names and overlap_policy(wanted) != overlap_policy(stored):
        # Do not carry `overlap_limit` over to another overlap policy. It limits waiting occurrences under QUEUE and
        # unfinished executions under ALLOW, and the two have different defaults.
        wanted.ClearField("overlap_limit")
    for name in ("concurrency_limit", "concurrency_rate_per_s"):
        if name not in names and not wanted.concurrency_key:
            wanted.ClearField(name)
    if "at_most_once_grace" not in names and not wanted.at_most_once:
        wanted.ClearField("at_most_once_grace")
    with within("job"):
        check_weekdays(wanted.cron, stored.cron)
        resolve_hashed(wanted)
    was_frequent, is_frequent = (not is_named_schedule and default_retry.ticks_often(job) for job in (stored, wanted))
    if level >= levels.LONG_RETRIES:
        attempts = default_retry.default_attempts(wanted, is_frequent=is_frequent).max_attempts
        keeps_default = "retry" not in names and default_retry.has_default(stored, is_frequent=was_frequent)
        if resets_attempts:
            default_retry.reset_attempts(wanted.retry, attempts)
        elif keeps_default and attempts < stored.retry.max_attempts:
            # A job that now starts at most once, for example, must not keep ten attempts that nobody has asked for.
            default_retry.reset_to_default(wanted.retry)
        elif keeps_attempts and has_default_attempts and attempts == 1:
            # As in a create, the single attempt also holds beside a backoff of the job's own.
            wanted.retry.max_attempts = 1
    names_schedule = any(name in _SCHEDULES for name in names)
    # Giving a COMPLETED job a schedule restarts it, even if the schedule is the same as before.
    restarts = names_schedule and stored.state == job_pb2.JOB_STATE_COMPLETED
    changes_schedule = restarts or (names_schedule and not _is_same_interval(stored, wanted))
    if changes_schedule and wanted.WhichOneof("schedule") == "run_at":
        for name in _RECURRING_SETTINGS:
            if name not in names:
                wanted.ClearField(name)
    if wanted == _settings_of(stored) and not restarts:
        return None
    if not changes_schedule:
        if wanted.HasField("cron") and wanted.jitter_mode == AROUND and {"jitter", "jitter_mode"}.intersection(names):
            with within("job"):
                check_new_window(wanted, wanted.namespace, now_ms, find_calendar)
        _set_placeholder_schedule(wanted, now_ms)
    changes_name, changes_payload = wanted.name != stored.name, wanted.payload != stored.payload
    if not changes_name:
        wanted.ClearField("name")
    if not changes_payload:
        wanted.ClearField("payload")
    command = create_jobs_command(
        [wanted],
        _UNUSED_KEY,
        now_ms,
        batch=False,
        find_calendar=find_calendar,
        takes_over=changes_schedule,
        checks_weekdays=False,
        level=level,
        is_frequent=is_frequent,
    )
    settings = command.create_jobs
    if (keeps_attempts and has_default_attempts) or (resets_attempts and level >= levels.LONG_RETRIES):
        # `wanted` spells out attempts that nobody has named, so they must not replace the limit of the worker's task.
        profile = command_pb2.Profile.FromString(settings.profiles[0])
        profile.has_default_attempts = True
        settings.profiles[0] = canonical_bytes(profile)
    for unused in ("key", "key_namespace", "fingerprint", "job_keys"):
        settings.ClearField(unused)
    if not changes_schedule:
        settings.ClearField("schedules")
        settings.jobs[0].schedule = 0
    return command_pb2.UpdateJob(
        job=stored.id,
        etag=stored.etag,
        settings=settings,
        changes_name=changes_name,
        changes_payload=changes_payload,
        changes_schedule=changes_schedule,
        begins_course=restarts and _has_new_start(stored, timed.job, now_ms),
    )


def _has_new_start(stored: job_pb2.Job, given: job_pb2.Job, now_ms: int) -> bool:
    """Whether an update gives a start that lies in the future, and differs from the stored one."""
    start = (given.cron if given.HasField("cron") else given.interval).start
    return start.ToMilliseconds() > now_ms and start != stored.cron.start


def check_identity_kept(view: View, stored: job_pb2.Job, request: job_pb2.UpdateJobRequest) -> None:
    """Raises InvalidField if the update gives a task's named schedule another handler or name.

    The task would no longer find the job: `schedule` would add a second one, and `unschedule` would leave it running.
    """
    for name in ("handler", "name"):
        is_changed = name in request.update_mask.paths and getattr(request.job, name) != getattr(stored, name)
        if is_changed and is_saved_by_name(view, keys.pack_id(stored.id), stored.namespace, stored.name):
            message = "cannot be changed in a task's named schedule; schedule another one, and cancel this job"
            raise InvalidField(message, field=f"job.{name}")


def _checked_names(request: job_pb2.UpdateJobRequest) -> list[str]:
    """Validates the update mask, and returns its field names without duplicates."""
    names = list(dict.fromkeys(request.update_mask.paths))
    if not names:
        raise InvalidField("empty; name the fields of the job that should change", field="update_mask")
    for name in names:
        if name in OUTPUT_ONLY:
            raise InvalidField(f"{name} is set by the server only", field="update_mask")
        if name in ("delay", "start_delay", "end_delay"):
            raise InvalidField(f"{name} is input only; name the time that it sets, such as run_at", field="update_mask")
        if name in POLICY_FIELDS:
            raise InvalidField(f"{name} is input only, and applies only to a create", field="update_mask")
        if name in _FIXED:
            raise InvalidField(f"{name} cannot be changed; register another job", field="update_mask")
        if name not in job_pb2.Job.DESCRIPTOR.fields_by_name:
            whole = name.split(".")[0]
            hint = f"; name the whole field, {whole}" if whole in job_pb2.Job.DESCRIPTOR.fields_by_name else ""
            raise InvalidField(f"{name[:64]} is not a field of a job{hint}", field="update_mask")
    schedules = [name for name in names if name in _SCHEDULES]
    if len(schedules) > 1:
        raise InvalidField(f"{' and '.join(schedules)} exclude each other", field="update_mask")
    if schedules and request.job.WhichOneof("schedule") != schedules[0]:
        raise InvalidField("unset, though the mask names it", field=f"job.{schedules[0]}")
    return names


def _is_same_interval(stored: job_pb2.Job, wanted: job_pb2.Job) -> bool:
    """Whether both jobs have the same interval and the update gives no start, so that the job's ticks must not move.

    Cron schedules need no such check, because the state machine detects an unchanged one.
    """
    if stored.WhichOneof("schedule") != "interval" or wanted.WhichOneof("schedule") != "interval":
        return False
    return not wanted.interval.HasField("start") and stored.interval == wanted.interval


def _settings_of(stored: job_pb2.Job) -> job_pb2.Job:
    settings = job_pb2.Job()
    settings.CopyFrom(stored)
    for name in OUTPUT_ONLY:
        settings.ClearField(name)
    return settings


def _copy(source: job_pb2.Job, target: job_pb2.Job, name: str) -> None:
    """Copies one top-level field. If it is unset in `source`, clears it in `target`."""
    field = job_pb2.Job.DESCRIPTOR.fields_by_name[name]
    target.ClearField(name)
    value = getattr(source, name)
    if is_list(field):
        getattr(target, name).MergeFrom(value)
    elif isinstance(value, Message):
        if source.HasField(name):
            getattr(target, name).CopyFrom(value)
    elif not field.has_presence or source.HasField(name):
        setattr(target, name, value)


def _set_placeholder_schedule(job: job_pb2.Job, now_ms: int) -> None:
    """Replaces the job's schedule by a valid placeholder, for an update that does not change the schedule.

    The real schedule might fail validation by now, for example because its end has passed.
    """
    kind = job.WhichOneof("schedule")
    if kind == "run_at":
        job.run_at.FromMilliseconds(now_ms)
    elif kind in ("cron", "interval"):
        # Keep an interval's length, because `catch_up_interval`, the time between the runs of missed ticks, must be
        # shorter.
        every = job.interval.every if kind == "interval" else Duration(seconds=limits.INTERVAL_MAX_MS // 1000)
        job.interval.CopyFrom(job_pb2.Interval(every=every))
