"""Validates requested jobs, and converts them to the CreateJobs command that registers them.

The command stores each distinct schedule and each distinct *profile* (the settings that similar jobs share) once, and
jobs refer to them by index. It also has a *fingerprint*, a hash of the request, by which the state machine recognizes a
retry with the same request id. If the fingerprints differ, `job_difference` names the fields that differ, for the error
message.
"""

import struct
from collections.abc import Sequence
from hashlib import blake2b

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.calls import validate
from raftsched.api.calls.abandonment import stop_if_abandoned
from raftsched.api.calls.canonical import canonical_bytes
from raftsched.api.jobs import delays, job_keys
from raftsched.api.jobs.dependencies import WaitsFor, checked_upstreams
from raftsched.api.jobs.settings import (
    DEFAULT_NAMESPACE,
    ProfileTemplate,
    job_settings,
    profile_bytes,
    profile_template,
)
from raftsched.api.schedules.jitter import AROUND, check_window
from raftsched.api.schedules.recurrence import (
    CronKey,
    check_catch_up_interval,
    cron_difference,
    cron_key,
    interval_end_ms,
    new_schedule,
    no_calendar,
    schedule_of_cron,
)
from raftsched.internal.v1 import command_pb2
from raftsched.model import cron_input, limits
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.model.job_settings import SETTINGS
from raftsched.model.schedule import first_interval_tick
from raftsched.state.rules.job_keys.checks import set_keys
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.store import id_columns
from raftsched.v1 import job_pb2

# A retried request must have the same fingerprint in every release. Change this byte if the fingerprint's input ever
# changes.
_FINGERPRINT_VERSION = b"\x02"
# One job's header in the fingerprint: profile index, schedule index, requested time, name length, payload length,
# number of labels. The *requested time* is a one-off's run time or an interval's start, as the request gave it. Unlike
# the due time, it does not depend on when the request arrives.
FINGERPRINT_JOB = struct.Struct(">IIqIII")
_LENGTH = struct.Struct(">I")
# The requested time of an interval without a start. No valid Timestamp is this early.
_UNSET_MS = -(1 << 63)

# The most ticks in one command, since each is a row to write. More than 625 schedules get shorter tick tables than
# usual, which the leader extends sooner.
COMMAND_MAX_TICKS = 40_000

# The settings that apply only to jobs that run more than once.
_RECURRING_SETTINGS = ("overlap", "overlap_limit", "catch_up")

# A job's profile index, schedule index (0 for none), requested time and due time.
Placement = tuple[int, int, int, int]
# A Placement without the profile index.
Times = tuple[int, int, int]


def create_jobs_command(
    jobs: Sequence[job_pb2.Job],
    request_id: str,
    now_ms: int,
    *,
    batch: bool,
    find_calendar: FindCalendar = no_calendar,
    takes_over: bool = False,
) -> command_pb2.Command:
    """Returns the command that atomically registers `jobs` (at least one), under the idempotency key `request_id`.

    The key is scoped to the first job's namespace. `now_ms` is this node's clock: it replaces a `run_at` in the past,
    and cron ticks are computed from it. `find_calendar` looks up the calendars that schedules name. For `takes_over`,
    see CommandBuilder.

    Raises InvalidField, whose field path starts with "jobs[i]." if `batch` is set, and with "job." otherwise.
    """
    validate.check_request_id(request_id)
    builder = CommandBuilder(now_ms, find_calendar, takes_over=takes_over, allows_keys=True)
    index = 0
    try:
        for job in jobs:
            builder.add(job)
            index += 1
    except RaftschedError as error:
        error.field = f"jobs[{index}].{error.field}" if batch else f"job.{error.field}"
        raise
    return builder.finish(jobs[0].namespace or DEFAULT_NAMESPACE, request_id)


def job_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    """Returns the names of the fields in which a requested job differs from a stored job. `requested` must be valid.

    A default equals its explicit value: no queue is the same as the queue "default". The result can be empty although
    the original request differed, because two values are not stored. An interval's start is not kept, and a `run_at` in
    the past is stored as the creation time.
    """
    if stored.key or requested.key:
        # The other fields of a job with a key may come from another create.
        return [name for name in ("handler", "key") if getattr(stored, name) != getattr(requested, name)]
    schedule = _schedule_difference(stored, _as_first_asked(requested, stored))
    before, after = _profile(stored), _profile(requested)
    names = [one.name for one in SETTINGS if getattr(before, one.stored) != getattr(after, one.stored)]
    if schedule == ["schedule"]:
        # The kinds of schedule differ, such as one-off and cron. The overlap and catch-up policies have different
        # defaults for each kind, so do not list them as further differences.
        names = [name for name in names if name not in _RECURRING_SETTINGS]
    names += [name for name in ("name", "payload") if getattr(stored, name) != getattr(requested, name)]
    if dict(stored.labels) != dict(requested.labels):
        names.append("labels")
    return names + schedule


class CommandBuilder:
    """Builds a CreateJobs command and its fingerprint, one job at a time.

    `add` is a hot path: it runs for each job in batches of 10,000. Rare cases are therefore in separate methods.
    """

    def __init__(
        self,
        now_ms: int,
        find_calendar: FindCalendar = no_calendar,
        known: dict[bytes, command_pb2.NewSchedule] | None = None,
        *,
        takes_over: bool = False,
        may_have_ended: bool = False,
        allows_keys: bool = False,
    ) -> None:
        """Starts an empty command.

        `known` is a cache of computed ticks by schedule, which builders with the same clock and calendars can share.

        `takes_over` says that the new schedules replace earlier ones, as in an update. An interval then keeps a start
        that is before `now_ms`, and the state machine advances each job past the ticks that the earlier schedule has
        already covered.

        `may_have_ended` accepts a schedule that has no tick left before its absolute end time, and flags it as ended.
        """
        self._may_have_ended = may_have_ended
        self._takes_over = takes_over
        self._allows_keys = allows_keys
        self._known = {} if known is None else known
        self._now_ms = now_ms
        self._find_calendar = find_calendar
        self._command = command_pb2.Command()
        self._create = self._command.create_jobs
        self._profile_indexes: dict[bytes, int] = {}
        # Maps each requested schedule to its 1-based index and its interval in milliseconds (0 for cron). An interval
        # is keyed by its length and end.
        self._schedules: dict[tuple[CronKey | tuple[int, int], delays.Bounds], tuple[int, int]] = {}
        self._schedule_indexes: dict[bytes, int] = {}
        self._fingerprint = blake2b(_FINGERPRINT_VERSION, digest_size=16)
        self._payload_bytes = 0
        # Each job's job key and serialized KeyPolicy. Both lists may be empty if no job has a key.
        self._job_keys: list[str] = []
        self._key_policies: list[bytes] = []

    def add(self, job: job_pb2.Job, waits_for: WaitsFor | None = None) -> None:
        """Validates a job, and adds it to the command. Raises InvalidField, with field paths relative to the job.

        `waits_for` is set for a workflow step that has no schedule, and names its upstreams within the same command.
        """
        stop_if_abandoned()
        if self._allows_keys:
            self._job_keys.append(job.key)
            self._key_policies.append(job_keys.checked_policy(job))
        else:
            job_keys.refuse_key(job)
        kind = job.WhichOneof("schedule")
        profile, schedule, asked_ms, due_ms = self._place(job, waits_for)
        if kind == "delay":
            self._create.delayed.append(len(self._create.jobs))
        name, payload, labels = job.name, job.payload, job.labels
        if name:
            validate.check_text(name, limits.NAME_MAX_LENGTH, "name")
        elif job.HasField("name"):
            raise InvalidField("empty; leave it out for a job without a name", field="name")
        if payload:
            self._count_payload(payload)
        new = self._create.jobs.add(profile=profile, schedule=schedule, due_ms=due_ms, name=name, payload=payload)
        encoded_name = name.encode()
        self._fingerprint.update(
            FINGERPRINT_JOB.pack(profile, schedule, asked_ms, len(encoded_name), len(payload), len(labels))
            + encoded_name
            + payload
        )
        if labels:
            self._add_labels(new, dict(labels))
        if kind == "dependencies":
            new.upstreams = id_columns.pack_ids(checked_upstreams(job.dependencies))
            self._fingerprint.update(length_prefixed(new.upstreams))
        elif waits_for is not None:
            new.upstream_positions.extend(waits_for.positions)
            self._fingerprint.update(length_prefixed(id_columns.pack_ids(waits_for.positions)))

    def add_nodes(self, names: Sequence[str]) -> None:
        """Makes the added jobs the steps of one workflow, with these step names."""
        self._create.nodes.extend(names)
        for name in names:
            self._fingerprint.update(length_prefixed(name.encode()))

    def finish(self, key_namespace: str, key: str) -> command_pb2.Command:
        """Returns the finished command, with `key` in `key_namespace` as its idempotency key."""
        create = self._create
        create.profiles.extend(self._profile_indexes)
        # The fingerprint is the request's hash, by which a retry is recognized. So far it covers only each job's
        # indexes into the command's lists of profiles and schedules. Now add the contents of those lists.
        for shared in (*self._profile_indexes, *self._schedule_indexes):
            self._fingerprint.update(length_prefixed(shared))
        if any(self._job_keys):
            set_keys(create, self._job_keys, self._key_policies)
            # No key contains a line break.
            self._fingerprint.update(length_prefixed("\n".join(self._job_keys).encode()))
            self._fingerprint.update(bytes(map(len, self._key_policies)) + b"".join(self._key_policies))
        _shorten_tick_tables(create.schedules)
        create.key_namespace = key_namespace
        create.key = key
        create.fingerprint = self._fingerprint.digest()
        return self._command

    def _place(self, job: job_pb2.Job, waits_for: WaitsFor | None = None) -> Placement:
        """Validates the job's settings and schedule, adds both to the command, and returns the job's Placement."""
        template, times = self._template_and_times(job, waits_for)
        return self._add_profile(template.filled(job.tenant, job.concurrency_key)), *times

    def _template_and_times(self, job: job_pb2.Job, waits_for: WaitsFor | None = None) -> tuple[ProfileTemplate, Times]:
        """Validates the job's schedule and common settings, and adds the schedule.

        Returns the profile template and Times.
        """
        refuse_output_fields(job)
        bounds, is_tied = delays.NO_BOUNDS, ties_settings_to_schedule(job)
        if is_tied and (job.HasField("start_delay") or job.HasField("end_delay")):
            bounds, job = delays.bounds_of(job), delays.with_times(job, self._now_ms)
        schedule, *_ = times = self._times(job, bounds, waits_for)
        rule = 0 if waits_for is None else waits_for.rule
        template = profile_template(job_settings(job, recurring=schedule != 0, dependency_rule=rule).common)
        if is_tied and schedule:
            if job.HasField("catch_up_interval"):
                check_catch_up_interval(job)
            if job.jitter_mode == AROUND:
                check_window(job, self._create.schedules[schedule - 1], self._now_ms)
        return template, times

    def _times(self, job: job_pb2.Job, bounds: delays.Bounds, waits_for: WaitsFor | None = None) -> Times:
        """Validates the job's schedule, adds it to the command, and returns the job's Times."""
        kind = job.WhichOneof("schedule")
        if kind in ("run_at", "delay"):
            return 0, *self._one_off(job, kind)
        if kind == "cron":
            return self._cron(job, bounds)
        if kind == "interval":
            return self._interval(job.interval, bounds)
        if kind == "dependencies" or waits_for is not None:
            return 0, 0, 0
        raise InvalidField(
            "unset; set run_at or delay for one occurrence, cron or interval for a series, or dependencies",
            field="schedule",
        )

    def _one_off(self, job: job_pb2.Job, kind: str) -> tuple[int, int]:
        """Returns the requested time, for the fingerprint, and the due time, which is never in the past."""
        if kind == "delay":
            delay_ms = delays.delay_ms(job, "delay")
            return delays.ORIGIN_MS + delay_ms, self._now_ms + delay_ms
        asked_ms = validate.timestamp_ms(job.run_at, "run_at")
        _refuse_far_future(asked_ms, self._now_ms, "run_at")
        return asked_ms, max(asked_ms, self._now_ms)

    def _count_payload(self, payload: bytes) -> None:
        validate.check_payload(payload)
        self._payload_bytes += len(payload)
        if self._payload_bytes > limits.BATCH_MAX_BYTES:
            raise InvalidField(
                f"this job takes the batch's payloads past {limits.BATCH_MAX_BYTES:,} bytes; send the batch in "
                "several parts",
                field="payload",
                limit=str(limits.BATCH_MAX_BYTES),
            )

    def _add_labels(self, new: command_pb2.NewJob, labels: dict[str, str]) -> None:
        if len(labels) > limits.LABELS_MAX_COUNT:
            raise InvalidField(
                f"{len(labels)} are too many; at most {limits.LABELS_MAX_COUNT} are allowed",
                field="labels",
                limit=str(limits.LABELS_MAX_COUNT),
            )
        for label, value in sorted(labels.items()):
            validate.check_label(label, value)
            self._fingerprint.update(length_prefixed(label.encode()) + length_prefixed(value.encode()))
        new.labels.update(labels)

    def _add_profile(self, serialized: bytes) -> int:
        return self._profile_indexes.setdefault(serialized, len(self._profile_indexes))

    def _cron(self, job: job_pb2.Job, bounds: delays.Bounds) -> tuple[int, int, int]:
        """Validates and adds a cron schedule. Returns its index, 0 and 0, since the state machine picks the first tick.

        An `@every` expression is stored as an interval without a start, and gets the result that `_interval` would
        give.
        """
        namespace = job.namespace or DEFAULT_NAMESPACE
        asked = cron_key(job, namespace), bounds
        known = self._schedules.get(asked)
        if known is None:
            schedule = schedule_of_cron(job, namespace, self._now_ms)
            known = self._schedules[asked] = self._add_schedule(schedule, bounds), schedule.every_ms
        index, every_ms = known
        if every_ms:
            return index, _UNSET_MS, first_interval_tick(every_ms, None, self._now_ms)
        return index, 0, 0

    def _interval(self, interval: job_pb2.Interval, bounds: delays.Bounds) -> tuple[int, int, int]:
        """Validates and adds an interval schedule. Returns its index, the requested start, and the first tick."""
        every_ms = validate.duration_ms(
            interval.every, "interval.every", low_ms=limits.INTERVAL_MIN_MS, high_ms=limits.INTERVAL_MAX_MS
        )
        start_ms, asked_ms = None, _UNSET_MS
        if interval.HasField("start"):
            start_ms = asked_ms = validate.timestamp_ms(interval.start, "interval.start")
            _refuse_far_future(start_ms, self._now_ms, "interval.start")
        if bounds.start_ms:
            asked_ms = delays.ORIGIN_MS + bounds.start_ms
        first_ms = first_interval_tick(every_ms, start_ms, self._now_ms)
        may_have_ended = self._may_have_ended and not bounds.end_ms
        end_ms = interval_end_ms(interval, 0 if may_have_ended else first_ms, self._now_ms)
        has_ended = 0 < end_ms <= first_ms
        if self._takes_over and start_ms is not None:
            # A due time must not be negative, so move a start before the epoch to its first tick after the epoch.
            first_ms = max(start_ms, start_ms % every_ms)
        asked = (every_ms, end_ms), bounds
        known = self._schedules.get(asked)
        if known is None:
            schedule = command_pb2.Schedule(every_ms=every_ms, end_ms=end_ms)
            known = self._schedules[asked] = self._add_schedule(schedule, bounds), every_ms
        if has_ended:
            self._create.schedules[known[0] - 1].has_ended = True
            # The schedule has ended. Store its last tick before the end, so that an update which extends the schedule
            # can continue with the same spacing and offset.
            first_ms = max(0, end_ms - 1 - (end_ms - 1 - first_ms) % every_ms)
        return known[0], asked_ms, first_ms

    def _add_schedule(self, schedule: command_pb2.Schedule, bounds: delays.Bounds) -> int:
        serialized = canonical_bytes(bounds.as_asked(schedule))
        index = self._schedule_indexes.get(serialized)
        if index is None:
            if serialized not in self._known:
                self._known[serialized] = new_schedule(
                    schedule,
                    self._now_ms,
                    self._find_calendar,
                    may_have_ended=self._may_have_ended and not bounds.end_ms,
                )
            self._create.schedules.append(self._known[serialized])
            index = self._schedule_indexes[serialized] = len(self._create.schedules)
        return index


def _shorten_tick_tables(schedules: Sequence[command_pb2.NewSchedule]) -> None:
    crons = [new for new in schedules if new.ticks_ms]
    for new in crons:
        if len(new.ticks_ms) > (share := COMMAND_MAX_TICKS // len(crons)):
            del new.ticks_ms[share:]
            new.final = False


def future_or_now_ms(time: Timestamp, field: str, now_ms: int) -> int:
    """Converts a requested time to milliseconds, replacing a past time by `now_ms`. Raises InvalidField."""
    asked_ms = validate.timestamp_ms(time, field)
    _refuse_far_future(asked_ms, now_ms, field)
    return max(asked_ms, now_ms)


def ties_settings_to_schedule(job: job_pb2.Job) -> bool:
    """Whether the job has a setting that can be validated only together with its schedule."""
    has = job.HasField
    return has("start_delay") or has("end_delay") or has("catch_up_interval") or job.jitter_mode == AROUND


def refuse_output_fields(job: job_pb2.Job) -> None:
    for field in ("id", "state", "last_execution_id", "etag", "pause_note", "workflow_id"):
        if getattr(job, field):
            raise InvalidField("set by the server only; leave it unset", field=field)
    for field in ("create_time", "next_run_time", "cancel_time", "pause_time"):
        if job.HasField(field):
            raise InvalidField("set by the server only; leave it unset", field=field)


def _refuse_far_future(time_ms: int, now_ms: int, field: str) -> None:
    if time_ms > now_ms + limits.HORIZON_MS:
        raise InvalidField(f"more than {validate.span_text(limits.HORIZON_MS)} from now", field=field)


def length_prefixed(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data


def _profile(job: job_pb2.Job) -> command_pb2.Profile:
    settings = job_settings(job, recurring=job.WhichOneof("schedule") in ("cron", "interval"))
    return command_pb2.Profile.FromString(profile_bytes(settings))


def _as_first_asked(requested: job_pb2.Job, stored: job_pb2.Job) -> job_pb2.Job:
    """Returns the requested job with its delays resolved as they were when the stored job was created."""
    asked_ms, created_ms = delays.counted_from_ms(requested, stored), stored.create_time.ToMilliseconds()
    return delays.with_times(requested, asked_ms if abs(asked_ms - created_ms) < limits.SECOND_MS else created_ms)


def _schedule_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    requested = _every_as_interval(requested)
    kind = requested.WhichOneof("schedule")
    if stored.WhichOneof("schedule") != kind:
        return ["schedule"]
    if kind == "run_at":
        return [] if _same_run_at(stored, requested) else ["run_at"]
    if kind == "dependencies":
        return [] if list(stored.dependencies.job_ids) == list(requested.dependencies.job_ids) else ["dependencies"]
    if kind == "cron":
        return cron_difference(stored, requested, stored.namespace)
    return _interval_difference(stored, requested)


def _same_run_at(stored: job_pb2.Job, requested: job_pb2.Job) -> bool:
    before_ms = validate.timestamp_ms(stored.run_at, "run_at")
    after_ms = validate.timestamp_ms(requested.run_at, "run_at")
    created_ms = validate.timestamp_ms(stored.create_time, "create_time")
    # A `run_at` in the past is stored as the current time of the node that receives the request. So if the stored
    # `run_at` is about the job's creation time, any earlier requested time matches it too.
    was_past = abs(before_ms - created_ms) <= limits.CLOCK_SKEW_MS and after_ms <= before_ms
    return before_ms == after_ms or was_past


def _every_as_interval(job: job_pb2.Job) -> job_pb2.Job:
    every = cron_input.every_ms(job.cron.expression) if job.WhichOneof("schedule") == "cron" else None
    if every is None:
        return job
    interval = job_pb2.Job(interval=job_pb2.Interval())
    interval.interval.every.FromMilliseconds(every)
    return interval


def _interval_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    every = requested.interval.every
    if stored.interval.every != every:
        return ["interval.every"]
    if stored.interval.end != requested.interval.end:
        return ["interval.end"]
    if requested.interval.HasField("start") and stored.HasField("next_run_time"):
        every_ms = every.seconds * 1000 + every.nanos // 1_000_000
        start_ms = validate.timestamp_ms(requested.interval.start, "interval.start")
        next_ms = validate.timestamp_ms(stored.next_run_time, "next_run_time")
        if (next_ms - start_ms) % every_ms:
            return ["interval.start"]
    return []
