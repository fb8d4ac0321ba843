"""Validates requested jobs, and converts them to the command that registers them.

Jobs are converted column by column, and a single job is a batch of one. The fields that typically differ between jobs
(those of JobParts) are moved into columns. The remaining bytes of a job, its *rest*, are usually the same for many
jobs, so each distinct rest is decoded and validated only once.

The command stores each distinct schedule and each distinct *profile* (the settings that similar jobs share) once, and
jobs refer to them by index. It also has a *fingerprint*, a hash of the request, by which the state machine recognizes a
retry with the same request id.
"""

import struct
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from functools import lru_cache, partial
from hashlib import blake2b
from itertools import compress, count, repeat
from typing import NamedTuple

from raftsched.api.calls.abandonment import stop_if_abandoned
from raftsched.api.jobs.dependencies import WaitsFor, checked_upstreams
from raftsched.api.jobs.new_schedules import NewSchedules, Times
from raftsched.api.schedules.jitter import AROUND, check_window
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs import delays, job_keys, validate
from raftsched.inputs.default_retry import ticks_often
from raftsched.inputs.settings import (
    DEFAULT_NAMESPACE,
    ProfileTemplate,
    job_settings,
    profile_template,
)
from raftsched.inputs.shell_payloads import refuse_hidden_form
from raftsched.inputs.timing import check_catch_up_interval, is_hashed_cron
from raftsched.inputs.weekdays import check_weekdays
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.batch_parts_pb2 import BatchParts, JobParts
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.model.wire_format import repeated
from raftsched.state.rules.job_keys.checks import set_keys
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.store import id_columns
from raftsched.v1 import job_pb2

# A retried request must have the same fingerprint in every release. Change this byte if the fingerprint's input ever
# changes.
_FINGERPRINT_VERSION = b"\x02"
# Copying a hash is faster than creating one.
_EMPTY_FINGERPRINT = blake2b(_FINGERPRINT_VERSION, digest_size=16)
# One job's header in the fingerprint: profile index, schedule index, requested time, name length, payload length,
# number of labels.
_FINGERPRINT_JOB = struct.Struct(">IIqIII")
_LENGTH = struct.Struct(">I")
# Stands for a job key or a concurrency key, whose presence decides which other settings are valid.
_ANY_KEY = "any"
# A longer rest is not cached, which bounds the memory that requests can occupy.
_MOST_CACHED_BYTES = 1_024
_RECURRING = "cron", "interval"
_TIED_TO_SCHEDULE = "start_delay", "end_delay", "max_delay", "catch_up_interval"


class _Shared(NamedTuple):
    """What follows from a job's rest and schedule. `key_policy` is serialized, and `upstreams` has packed ids."""

    schedule: int
    asked_ms: int
    due_ms: int
    template: ProfileTemplate
    key_policy: bytes
    is_delayed: bool
    upstreams: bytes = b""
    upstream_positions: Sequence[int] = ()


def create_jobs_command(
    jobs: Sequence[job_pb2.Job],
    request_id: str,
    now_ms: int,
    *,
    batch: bool,
    find_calendar: FindCalendar = no_calendar,
    takes_over: bool = False,
    packed_from: bytes = b"",
    checks_weekdays: bool = True,
    level: int = levels.HIGHEST,
    is_frequent: bool | None = None,
) -> command_pb2.Command:
    """Returns the command that atomically registers `jobs` (at least one), under the idempotency key `request_id`.

    The key is scoped to the first job's namespace. `now_ms` is this node's clock: it replaces a `run_at` in the past,
    and cron ticks are computed from it. `find_calendar` looks up the calendars that schedules name. `packed_from` is
    the serialized BatchCreateJobsRequest, if the command may have the packed form. For the rest, see CommandBuilder.

    Raises InvalidField, whose field path starts with "jobs[i]." if `batch` is set, and with "job." otherwise.
    """
    validate.check_request_id(request_id)
    new_builder = partial(
        CommandBuilder,
        now_ms,
        find_calendar,
        {},
        takes_over=takes_over,
        checks_weekdays=checks_weekdays,
        allows_keys=True,
        level=level,
        is_frequent=is_frequent,
    )
    builder = new_builder()
    try:
        builder.add_all(BatchParts.FromString(packed_from).jobs[:] if packed_from else parts_of(jobs))
    except RaftschedError:
        # A column's error does not say which job is the first invalid one.
        builder = new_builder()
        for index, job in enumerate(jobs):
            try:
                builder.add(job)
            except RaftschedError as error:
                error.field = f"jobs[{index}].{error.field}" if batch else f"job.{error.field}"
                raise error from None
    return builder.finish(jobs[0].namespace or DEFAULT_NAMESPACE, request_id, packs=bool(packed_from))


def parts_of(jobs: Iterable[job_pb2.Job]) -> list[JobParts]:
    return parts_of_serialized([job.SerializeToString() for job in jobs])


def parts_of_serialized(jobs: Sequence[bytes]) -> list[JobParts]:
    return BatchParts.FromString(repeated(BatchParts.JOBS_FIELD_NUMBER, jobs)).jobs[:]


class CommandBuilder:
    """Collects valid jobs in columns, and builds their command. It is unusable after an error."""

    def __init__(
        self,
        now_ms: int,
        find_calendar: FindCalendar = no_calendar,
        known: dict[bytes, command_pb2.NewSchedule] | None = None,
        *,
        takes_over: bool = False,
        may_have_ended: bool = False,
        allows_keys: bool = False,
        caches_crons: bool = False,
        checks_weekdays: bool = True,
        level: int = levels.HIGHEST,
        is_frequent: bool | None = None,
    ) -> None:
        """Starts an empty command.

        `known` is a cache of computed ticks by schedule, which builders with the same clock and calendars can share.

        `takes_over` says that the new schedules replace earlier ones, as in an update. An interval then keeps a start
        that is before `now_ms`, and the state machine advances each job past the ticks that the earlier schedule has
        already covered.

        `may_have_ended` accepts a schedule that has no tick left before its absolute end time, and flags it as ended.

        `caches_crons` says that later commands are likely to repeat the cron schedules, as those of a batch are.

        Without `checks_weekdays`, the caller must call `check_weekdays` itself, with each job's stored schedule.

        The cluster's `level` selects the default retry policy, together with whether a job `ticks_often`. `is_frequent`
        answers that for all jobs, in place of their schedules.
        """
        self._level, self._is_frequent = level, is_frequent
        self._caches_crons = caches_crons
        self._checks_weekdays = checks_weekdays
        self._now_ms = now_ms
        self._allows_keys = allows_keys
        self._schedules = NewSchedules(
            now_ms, find_calendar, {} if known is None else known, takes_over=takes_over, may_have_ended=may_have_ended
        )
        # By a schedule's field name, its serialized value, and the namespace of its calendars.
        self._times: dict[tuple[str, bytes, str], Times] = {}
        # The columns, with an item for each job. The `_hashed` ones have the form that the fingerprint covers.
        self._shared: list[_Shared] = []
        self.profiles: list[bytes] = []
        self._hashed_profiles: list[bytes] = []
        self.names: list[str] = []
        self.payloads: list[bytes] = []
        self.job_keys: list[str] = []
        self._label_counts: list[int] = []
        self._hashed_labels: list[bytes] = []
        # For each label key, the values by the position of their job.
        self._labels: defaultdict[str, dict[int, str]] = defaultdict(dict)
        self._payload_bytes = 0

    def add(self, job: job_pb2.Job, waits_for: WaitsFor | None = None) -> None:
        """Validates a job, and adds it. Raises InvalidField, with field paths relative to the job.

        `waits_for` is set for a workflow step that has no schedule, and names its upstreams within the same command.
        """
        self.add_all(parts_of([job]), waits_for)

    def add_all(self, jobs: Sequence[JobParts], waits_for: WaitsFor | None = None) -> None:
        """Like `add` for each job, but raises the error of any invalid one. It consumes the messages."""
        counts = self._add_labels(jobs)
        names, payloads, keys = [job.name for job in jobs], [job.payload for job in jobs], [job.key for job in jobs]
        tenants, concurrency_keys = [job.tenant for job in jobs], [job.concurrency_key for job in jobs]
        kinds = [job.WhichOneof("schedule") or "" for job in jobs]
        schedules = [getattr(job, kind) if kind else b"" for job, kind in zip(jobs, kinds, strict=True)]
        _clear(jobs, labels=counts, name=names, payload=payloads, tenant=tenants, schedule=kinds)
        _hide(jobs, key=keys, concurrency_key=concurrency_keys)
        self._check_keys(keys, names)
        seeds = _seeds(kinds, schedules, names) if "cron" in kinds else [None] * len(jobs)
        rests = [*zip(map(JobParts.SerializeToString, jobs), kinds, schedules, seeds, strict=True)]
        distinct = {
            rest: self._add_rest(*rest, waits_for, self._caches_crons or len(jobs) > 1) for rest in dict.fromkeys(rests)
        }
        self._shared += (shared := [*map(distinct.__getitem__, rests)])
        filled = [*map(ProfileTemplate.filled, [one.template for one in shared], tenants, concurrency_keys)]
        self.profiles += [profile for profile, _ in filled]
        self._hashed_profiles += [hashed for _, hashed in filled]
        _check_texts(names, limits.NAME_MAX_LENGTH, "name")
        self._count_payloads(payloads)
        for one in distinct.values():
            if one.template.is_shell:
                _check_shell_payloads(shared, payloads)
                break
        self.names += names
        self.payloads += payloads
        self.job_keys += keys

    def finish(
        self, key_namespace: str, key: str, *, nodes: Sequence[str] = (), packs: bool = False
    ) -> command_pb2.Command:
        """Returns the command that creates all jobs atomically, with `key` in `key_namespace` as its idempotency key.

        `nodes` makes the jobs the steps of one workflow, with these step names. `packs` allows the packed form.
        """
        command = command_pb2.Command()
        create = command.create_jobs
        indexes = dict(zip(dict.fromkeys(self.profiles), count()))
        profiles = [*map(indexes.__getitem__, self.profiles)]
        schedules, _, due_ms, _, policies, delayed, upstreams, positions = zip(*self._shared, strict=True)
        # The default retry policy may part or join jobs' profiles, so the fingerprint has indexes of its own.
        settings = dict(zip(dict.fromkeys(self._hashed_profiles), count()))
        hashed = self._hashed_jobs(map(settings.__getitem__, self._hashed_profiles))
        if packs and not any(upstreams):
            create.packed.profiles.extend(profiles)
            create.packed.schedules.extend(schedules)
            create.packed.due_ms.extend(due_ms)
            create.packed.names.extend(self.names)
            create.packed.payloads.extend(self.payloads)
            for label, values in sorted(self._labels.items()):
                create.packed.labels.add(key=label, jobs=[*values], values=[*values.values()])
        else:
            rows = [create.jobs.add(profile=at, schedule=one) for at, one in zip(profiles, schedules, strict=True)]
            self._fill(rows)
            for at, row in enumerate(rows):
                if upstreams[at] or positions[at]:
                    row.upstreams = upstreams[at]
                    row.upstream_positions.extend(positions[at])
                    hashed[at] += _length_prefixed(upstreams[at] or id_columns.pack_ids(positions[at]))
        create.delayed.extend(compress(range(len(delayed)), delayed))
        create.nodes.extend(nodes)
        create.profiles.extend(indexes)
        self._schedules.copy_to(create)
        if any(self.job_keys):
            set_keys(create, self.job_keys, policies)
        # So far the fingerprint covers only each job's indexes into the lists of profiles and schedules.
        hashed += map(_length_prefixed, (*map(str.encode, nodes), *settings, *self._schedules.indexes))
        create.key_namespace, create.key = key_namespace, key
        create.fingerprint = _fingerprint(b"".join(hashed), self.job_keys, policies)
        return command

    def finish_each(self, many: command_pb2.CreateMany) -> list[command_pb2.CreateRequest]:
        """Adds a request for each job, which must be a one-off, with the fingerprint that it would have alone.

        Returns the requests, which still lack their request id, trace and audit record.
        """
        columns = self._hashed_jobs(repeat(0)), self.profiles, self._hashed_profiles, self.job_keys, self._shared
        add = many.requests.add
        requests = [add() for _ in self._shared]
        for request, hashed, profile, settings, key, shared in zip(requests, *columns, strict=True):
            request.fingerprint = _fingerprint(hashed + _length_prefixed(settings), (key,), (shared.key_policy,))
            request.profile = profile
            if shared.is_delayed:
                request.is_delayed = True
            if key or shared.key_policy:
                request.job_key, request.key_policy = key, shared.key_policy
        self._fill([one.job for one in requests])
        return requests

    def _fill(self, rows: Sequence[command_pb2.NewJob]) -> None:
        for row, shared, name, payload in zip(rows, self._shared, self.names, self.payloads, strict=True):
            row.due_ms, row.payload = shared.due_ms, payload
            if name:
                row.name = name
        for label, values in self._labels.items():
            for at, value in values.items():
                rows[at].labels[label] = value

    def _hashed_jobs(self, profiles: Iterable[int]) -> list[bytes]:
        """Returns each job's input to the fingerprint, without its upstreams."""
        columns = self._shared, map(str.encode, self.names), self.payloads, self._label_counts, self._hashed_labels
        return [
            _FINGERPRINT_JOB.pack(at, one.schedule, one.asked_ms, len(name), len(payload), label_count)
            + name
            + payload
            + labels
            for at, one, name, payload, label_count, labels in zip(profiles, *columns, strict=False)
        ]

    def _add_rest(
        self, rest: bytes, kind: str, schedule: bytes, seed: str | None, waits_for: WaitsFor | None, is_batch: bool
    ) -> _Shared:
        """Validates a rest together with a schedule, which is given as its field's name and its serialized value.

        The settings and the schedule are cached separately, since a batch has far fewer of each than of combinations.
        """
        stop_if_abandoned()
        if kind == "cron" and self._checks_weekdays and b"?" in schedule:
            check_weekdays(job_pb2.Cron.FromString(schedule))
        is_shared = kind not in ("", "dependencies") and seed is None and len(rest) <= _MOST_CACHED_BYTES
        is_frequent = kind in _RECURRING and self._is_frequent
        if is_frequent is None:
            is_frequent = (_ticks_often if len(schedule) <= _MOST_CACHED_BYTES else _ticks_often.__wrapped__)(
                kind, schedule
            )
        if not is_shared or not (settings := _independent_settings(rest, kind, self._level, is_frequent)):
            return self._add_whole(_whole_job(rest, kind, schedule, seed), waits_for)
        template, policy, namespace = settings
        if (times := self._times.get(asked := (kind, schedule, namespace))) is None:
            cached = self._schedules.add_cached(schedule) if is_batch and kind == "cron" else None
            times = cached or self._schedules.add(_whole_job(rest, kind, schedule), delays.NO_BOUNDS)
            self._times[asked] = times
        return _Shared(*times, template, policy, kind == "delay")

    def _add_whole(self, job: job_pb2.Job, waits_for: WaitsFor | None) -> _Shared:
        """Like `_add_rest`, for settings that can be validated only together with the schedule."""
        policy, bounds, is_delayed = _checked_policy(job), delays.NO_BOUNDS, job.HasField("delay")
        if job.HasField("start_delay") or job.HasField("end_delay"):
            bounds, job = delays.bounds_of(job), delays.with_times(job, self._now_ms)
        schedule, *_ = times = self._schedules.add(job, bounds, waits_for)
        rule, positions = (0, ()) if waits_for is None else (waits_for.rule, waits_for.positions)
        common = job_settings(job, recurring=schedule != 0, dependency_rule=rule).common
        is_frequent = ticks_often(job) if self._is_frequent is None else self._is_frequent
        template = profile_template(common, self._level, is_frequent)
        if schedule and job.HasField("catch_up_interval"):
            check_catch_up_interval(job)
        if schedule and job.jitter_mode == AROUND:
            check_window(job, self._schedules.schedules[schedule - 1], self._now_ms)
        upstreams = id_columns.pack_ids(checked_upstreams(job.dependencies)) if job.HasField("dependencies") else b""
        return _Shared(*times, template, policy, is_delayed, upstreams, positions)

    def _check_keys(self, keys: Sequence[str], names: Sequence[str]) -> None:
        if any(keys):
            check = job_keys.checked_policy if self._allows_keys else job_keys.refuse_key
            check(job_pb2.Job(key=_ANY_KEY, name=max(compress(names, keys))))
            _check_texts(keys, limits.JOB_KEY_MAX_LENGTH, "key")

    def _count_payloads(self, payloads: Sequence[bytes]) -> None:
        validate.check_payload(max(payloads, key=len))
        self._payload_bytes += sum(map(len, payloads))
        if self._payload_bytes > limits.BATCH_MAX_BYTES:
            raise InvalidField(
                f"this job takes the request's payloads past {limits.BATCH_MAX_BYTES:,} bytes; {validate.SEND_LESS}",
                field="payload",
                limit=str(limits.BATCH_MAX_BYTES),
            )

    def _add_labels(self, jobs: Sequence[JobParts]) -> list[int]:
        """Returns each job's number of labels."""
        by_key: defaultdict[str, dict[int, str]] = defaultdict(dict)
        first, maps = len(self._label_counts), [job.labels for job in jobs]
        self._label_counts += (counts := [*map(len, maps)])
        self._hashed_labels += [b""] * len(jobs)
        if (given := max(counts)) > (most := limits.LABELS_MAX_COUNT):
            raise InvalidField(f"{given} are too many; at most {most} are allowed", field="labels", limit=str(most))
        for at, labels in compress(enumerate(maps, first), counts):
            for key in labels:
                by_key[key][at] = labels[key]
        for key, values in sorted(by_key.items()):
            validate.check_label(key, "")
            _check_texts(distinct := [*set(values.values())], limits.LABEL_VALUE_MAX_LENGTH, f"labels[{key}]")
            self._labels[key].update(values)
            hashed_key = _length_prefixed(key.encode())
            hashed = {value: hashed_key + _length_prefixed(value.encode()) for value in distinct}
            for at, value in values.items():
                self._hashed_labels[at] += hashed[value]
        return counts


def _check_shell_payloads(shared: Sequence[_Shared], payloads: Sequence[bytes]) -> None:
    for payload in set(compress(payloads, (one.template.is_shell for one in shared))):
        stop_if_abandoned()
        refuse_hidden_form(payload)


def _fingerprint(hashed: bytes, keys: Sequence[str], policies: Sequence[bytes]) -> bytes:
    if any(keys):
        # No key contains a line break.
        hashed += _length_prefixed("\n".join(keys).encode()) + bytes(map(len, policies)) + b"".join(policies)
    fingerprint = _EMPTY_FINGERPRINT.copy()
    fingerprint.update(hashed)
    return fingerprint.digest()


def _seeds(kinds: Sequence[str], schedules: Sequence[bytes], names: Sequence[str]) -> Sequence[str | None]:
    """Returns each job's name if its schedule has a hashed field (`H`), whose value depends on that name. Else None."""
    crons = {schedule for kind, schedule in zip(kinds, schedules, strict=True) if kind == "cron"}
    hashed = {cron for cron in crons if is_hashed_cron(job_pb2.Cron.FromString(cron))}
    return [name if schedule in hashed else None for name, schedule in zip(names, schedules, strict=True)]


@lru_cache(maxsize=16_384)
def _ticks_often(kind: str, schedule: bytes) -> bool:
    return ticks_often(_whole_job(b"", kind, schedule))


@lru_cache(maxsize=16_384)
def _independent_settings(
    rest: bytes, kind: str, level: int, is_frequent: bool
) -> tuple[ProfileTemplate, bytes, str] | None:
    """Returns a rest's profile template, key policy and namespace, or None if its checks need the schedule."""
    job = _whole_job(rest, kind, b"")
    policy = _checked_policy(job)
    template = profile_template(job_settings(job, recurring=kind in _RECURRING).common, level, is_frequent)
    is_tied = job.jitter_mode == AROUND or any(map(job.HasField, _TIED_TO_SCHEDULE))
    return None if is_tied else (template, policy, job.namespace)


def _whole_job(rest: bytes, kind: str, schedule: bytes, name: str | None = None) -> job_pb2.Job:
    """Parses a rest and a schedule. Raises InvalidField for unknown fields, which `refuse_unknown_fields` can name."""
    job = job_pb2.Job.FromString(rest)
    if kind:
        getattr(job, kind).SetInParent()
        getattr(job, kind).MergeFromString(schedule)
    size = job.ByteSize()
    job.DiscardUnknownFields()
    if job.ByteSize() != size:
        raise InvalidField("has a field that is not known to this version of the server", field="unknown")
    if job.HasField("name"):
        # Any other name was moved into its column.
        raise InvalidField("empty; leave it out for a job without a name", field="name")
    if name:
        job.name = name
    return job


def _checked_policy(job: job_pb2.Job) -> bytes:
    refuse_output_fields(job)
    return job_keys.checked_policy(job)


def refuse_output_fields(job: job_pb2.Job) -> None:
    for field in ("id", "state", "last_execution_id", "etag", "pause_note", "workflow_id", "omitted_payload_bytes"):
        if getattr(job, field):
            raise InvalidField("set by the server only; leave it unset", field=field)
    for field in ("create_time", "next_run_time", "cancel_time", "pause_time"):
        if job.HasField(field):
            raise InvalidField("set by the server only; leave it unset", field=field)


def _clear(jobs: Sequence[JobParts], **columns: Sequence[object]) -> None:
    """Clears each named field in those jobs whose value in the field's column is not empty."""
    for field, column in columns.items():
        deque(map(JobParts.ClearField, compress(jobs, column), repeat(field)), maxlen=0)


def _hide(jobs: Sequence[JobParts], **columns: Sequence[str]) -> None:
    """Like `_clear`, but leaves a placeholder."""
    for field, column in columns.items():
        for job in compress(jobs, column):
            setattr(job, field, _ANY_KEY)


def _check_texts(texts: Sequence[str], max_length: int, field: str) -> None:
    if max(map(len, texts)) > max_length or not "".join(texts).isprintable():
        for text in texts:
            validate.check_text(text, max_length, field)


def _length_prefixed(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data
