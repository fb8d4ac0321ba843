"""Validates the changes of a ChangeSchedulesRequest, and converts each to an Edit. Their jobs are validated later."""

from collections.abc import Sequence
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from google.protobuf.unknown_fields import UnknownFieldSet

from raftsched.api.apply.comparison import asked_times, with_stored_bounds
from raftsched.api.calls.field_paths import within
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.named_schedules.listing import position_of
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE, DEFAULT_QUEUE
from raftsched.inputs.timing import schedule_of_cron
from raftsched.inputs.weekdays import ambiguous_expressions, check_weekdays
from raftsched.internal.v1.batch_parts_pb2 import JobParts
from raftsched.internal.v1.command_pb2 import AskedTimes, ScheduleEdit, ScheduleRecord
from raftsched.model import limits
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.model.recurrence import CronSchedule, days_of_interval
from raftsched.model.zones import zone
from raftsched.state.queries.jobs import find_job_by_name
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import schedule_records
from raftsched.v1 import job_pb2

TASK_VERSION_MAX_LENGTH = 64
_OWN_SETTINGS_MAX_BYTES = 8_192
_RUNS_MISSED_TICKS = (job_pb2.CATCH_UP_POLICY_LATEST, job_pb2.CATCH_UP_POLICY_ALL)
_TIMINGS = ("cron", "interval", "run_at")


class Edit(NamedTuple):
    """The fields of a ScheduleEdit, and its job."""

    action: ScheduleEdit.Action
    name: str
    paused: bool | None = None
    # Serialized, with its namespace, handler and name. Empty for an action without a job.
    job: bytes = b""
    record: bytes = b""
    age_ms: int = 0
    # The date of a one-off. Unlike that of a create, it is kept if it is in the past.
    run_ms: int | None = None
    after: bytes = b""
    expected: bytes = b""
    saved_by: int | None = None

    @property
    def removes(self) -> bool:
        return self.action in (ScheduleEdit.ACTION_REMOVE, ScheduleEdit.ACTION_REMOVE_ALL)


class Changes:
    """A valid request. The constructor raises InvalidField."""

    def __init__(self, request: job_pb2.ChangeSchedulesRequest) -> None:
        self.namespace = request.namespace or DEFAULT_NAMESPACE
        self.omits_jobs = request.omit_jobs
        self.edits: list[Edit] = []
        self.uses_calendars = False
        # Whether the ticks of some job may take long to compute.
        self.has_exclusions = False
        # The positions of the saves with a `start_delay` or an `end_delay`.
        self.relative: list[int] = []
        # The positions of the saves with ambiguous weekdays, which only a schedule that has them already may keep.
        self.ambiguous: list[int] = []
        self._hashed: list[bytes] = []
        refuse_own_unknown_fields(request)
        validate.check_namespace(self.namespace)
        if not 0 < len(changes := request.changes[:]) <= limits.BATCH_MAX_JOBS:
            most = limits.BATCH_MAX_JOBS
            raise InvalidField(f"Give 1 to {most:,} changes at once.", field="changes", limit=str(most))
        for at, change in enumerate(changes):
            if len(UnknownFieldSet(change)):
                refuse_own_unknown_fields(change, f"changes[{at}]")
            try:
                self.edits.append(self._edit_of(change, is_alone=len(changes) == 1))
            except RaftschedError as error:
                error.field = f"changes[{at}].{error.field}"
                raise
        # The fingerprint only detects a reused request id. It leaves out `age`, the saving execution and the task's
        # version, in which a retry by a relay or by the next deployment differs.
        actions = "".join([f"{one.action} {one.paused} {one.name}\n" for one in self.edits])
        self.fingerprint = keys.digest_key((actions.encode(), b"".join(self._hashed)))[:FINGERPRINT_BYTES]

    def keep_stored_bounds(self, view: View, now_ms: int) -> None:
        """Makes each relative start and end count from the first save that gave that value."""
        for at in self.relative:
            edit = self.edits[at]
            stored = find_job_by_name(view, self.namespace, edit.name)
            if stored is None or not schedule_records.is_present(view, keys.pack_id(stored.id), stored.row.state):
                continue
            record = schedule_records.stored_or_implied(view, keys.pack_id(stored.id), edit.name, stored.profile)
            before, job = record.times if record.HasField("times") else None, job_pb2.Job.FromString(edit.job)
            try:
                self.edits[at] = edit._replace(job=with_stored_bounds(job, stored, before, now_ms).SerializeToString())
            except RaftschedError as error:
                error.field = f"changes[{at}].save.{error.field}"
                raise

    def check_weekdays(self, view: View) -> None:
        for at in self.ambiguous:
            stored = find_job_by_name(view, self.namespace, self.edits[at].name)
            with within(f"changes[{at}].save"):
                check_weekdays(job_pb2.Job.FromString(self.edits[at].job).cron, stored.schedule if stored else None)

    def _edit_of(self, change: job_pb2.ScheduleChange, *, is_alone: bool) -> Edit:
        name, action = job_name(change.handler, change.name), change.WhichOneof("action")
        paused = change.paused if change.HasField("paused") else None
        if change.page_token and action != "remove_all":
            raise InvalidField("applies only to remove_all; leave it unset", field="page_token")
        if action == "save":
            return self._save(change, name, paused)
        if change.task_version or change.own_settings:
            field = "task_version" if change.task_version else "own_settings"
            raise InvalidField("applies only to a save; leave it unset", field=field)
        if change.HasField("age") and (action or paused):
            raise InvalidField("applies only to a save or a resume; leave it unset", field="age")
        if action is None and paused is not None:
            return Edit(ScheduleEdit.ACTION_UNSPECIFIED, name, paused, age_ms=max(0, change.age.ToMilliseconds()))
        if action is None or not getattr(change, action):
            raise InvalidField("unset; give save, paused, or true for remove or remove_all", field=action or "save")
        if paused is not None:
            raise InvalidField("does not apply to a removal; leave it unset", field="paused")
        author = change.saved_by_execution_id or None
        if action == "remove":
            return Edit(ScheduleEdit.ACTION_REMOVE, name, saved_by=author)
        if not name.endswith("/"):
            raise InvalidField('a prefix must end in "/", so that "user-7/" does not match "user-70/"', field="name")
        if not is_alone:
            raise InvalidField("must be the only change of its request", field="remove_all")
        return Edit(ScheduleEdit.ACTION_REMOVE_ALL, name, after=position_of(change.page_token), saved_by=author)

    def _save(self, change: job_pb2.ScheduleChange, name: str, paused: bool | None) -> Edit:
        job, handler, run_ms, times = change.save, change.handler, None, b""
        catches_up = job.catch_up in _RUNS_MISSED_TICKS
        try:
            if (job.namespace, job.handler, job.name) != (self.namespace, handler, name):
                _fill_in(job, namespace=self.namespace, handler=handler, name=name)
            if (timing := job.WhichOneof("schedule")) not in _TIMINGS:
                raise InvalidField("a named schedule needs cron, interval or run_at", field=timing or "cron")
            if is_relative := job.HasField("start_delay") or job.HasField("end_delay"):
                self.relative.append(len(self.edits))
            if timing != "cron" or is_relative:
                times = asked_times(job).SerializeToString()
            elif job.cron.HasField("start"):
                times = _local_start(job).SerializeToString()
            if (label_count := len(job.labels)) > limits.LABELS_MAX_COUNT:
                raise InvalidField(f"at most {limits.LABELS_MAX_COUNT} are allowed", field="labels")
        except RaftschedError as error:
            error.field = f"save.{error.field}"
            raise
        if timing == "run_at":
            run_ms, job.catch_up = max(0, job.run_at.ToMilliseconds()), job_pb2.CATCH_UP_POLICY_UNSPECIFIED
        elif (cron := job.cron).calendars or cron.exclude:
            self.has_exclusions = True
            self.uses_calendars |= bool(cron.calendars)
        if timing == "cron" and ambiguous_expressions(job.cron):
            self.ambiguous.append(len(self.edits))
        task = self.namespace, handler, change.task_version, job.queue or DEFAULT_QUEUE
        record = record_of(task, tuple(change.own_settings[:]), times, catches_up)
        age_ms = max(0, change.age.ToMilliseconds()) if change.HasField("age") else 0
        serialized = job.SerializeToString()
        self._hashed.append(_with_sorted_labels(serialized) if label_count > 1 else serialized)
        saved_by = change.saved_by_execution_id if change.HasField("saved_by_execution_id") else None
        return Edit(ScheduleEdit.ACTION_SAVE, name, paused, serialized, record, age_ms, run_ms, saved_by=saved_by)


def job_name(handler: str, name: str) -> str:
    """Returns the name of a schedule's job. Raises InvalidField."""
    longest = _longest_name(handler)
    if not (0 < len(name) <= longest and name.isprintable()):
        raise InvalidField(f"must be 1 to {longest} printable characters for this handler", field="name")
    return f"{handler}@{name}"


@lru_cache(maxsize=1_024)
def _longest_name(handler: str) -> int:
    validate.check_handler(handler)
    if "@" in handler:
        raise InvalidField('the handler of a named schedule has no "@"', field="handler")
    return limits.NAME_MAX_LENGTH - len(handler) - 1


@lru_cache(maxsize=1_024)
def record_of(
    task: tuple[str, str, str, str], own_settings: Sequence[str], times: bytes | None, catches_up: bool
) -> bytes:
    """Returns a serialized ScheduleRecord. `task` has the arguments of `group_of`. Raises InvalidField."""
    _, _, version, _ = task
    validate.check_text(version, TASK_VERSION_MAX_LENGTH, "task_version")
    validate.check_text(" ".join(own_settings), _OWN_SETTINGS_MAX_BYTES, "own_settings")
    if own_settings and not version:
        raise InvalidField("applies only together with task_version; give both or neither", field="own_settings")
    return ScheduleRecord(
        group=schedule_records.group_of(*task),
        times=None if times is None else AskedTimes.FromString(times),
        catches_up=catches_up,
        knows_own_settings=bool(version),
        own_settings=sorted({*own_settings}),
    ).SerializeToString()


def _local_start(job: job_pb2.Job) -> AskedTimes:
    """Returns the start of a cron schedule in local time, since the state machine knows no zones."""
    schedule = CronSchedule.of(stored := schedule_of_cron(job, job.namespace, limits.HORIZON_MS))
    if days_of_interval(stored.expression):
        return AskedTimes(start=f"{schedule.first_day} {schedule.expressions[0]}")
    start = datetime.fromtimestamp(stored.start_ms // 1000, zone(stored.time_zone))
    return AskedTimes(start=start.replace(tzinfo=None).isoformat())


def _fill_in(job: job_pb2.Job, **fields: str) -> None:
    for field, value in fields.items():
        if (given := getattr(job, field)) != value:
            if given:
                raise InvalidField(f"must be {value!r}, or unset", field=field)
            setattr(job, field, value)


def _with_sorted_labels(serialized_job: bytes) -> bytes:
    """Returns bytes for a fingerprint. Protobuf serializes a map in an order that differs between processes."""
    parts = JobParts.FromString(serialized_job)
    labels = repr(sorted(parts.labels.items())).encode()
    parts.ClearField("labels")
    return parts.SerializeToString() + labels
