"""The fast path for converting a BatchCreateJobs request: column by column instead of job by job.

It is several times faster than `convert.py`, and must produce a command with the same effect and the same fingerprint,
the hash by which a retry is recognized. It needs cluster level 2. The fields that typically differ between jobs (name,
payload, labels, tenant, concurrency key, job key and cron schedule) are extracted into columns. The remaining bytes of
a job, its *rest*, are usually the same for many jobs, so each distinct rest is decoded and validated only once. A
rest's settings give a *profile template*: the job's profile without its tenant and concurrency key.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from functools import lru_cache
from itertools import compress, repeat

from raftsched.api.calls import validate
from raftsched.api.calls.abandonment import stop_if_abandoned
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.jobs import delays, job_keys
from raftsched.api.jobs.convert import (
    FINGERPRINT_JOB,
    CommandBuilder,
    Times,
    length_prefixed,
    refuse_output_fields,
    ties_settings_to_schedule,
)
from raftsched.api.jobs.settings import DEFAULT_NAMESPACE, ProfileTemplate, job_settings, profile_template
from raftsched.api.schedules.cached_crons import simple_cron
from raftsched.api.schedules.recurrence import is_hashed_cron
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.batch_parts_pb2 import BatchParts, JobParts
from raftsched.model import limits
from raftsched.model.errors import RaftschedError
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.v1 import job_pb2

# A schedule as requested: the name of its field, its serialized value, and the namespace of its calendars.
_Asked = tuple[str, bytes, str]
_EMPTY_CRON = JobParts(cron=b"").SerializeToString()


class _NeedsPlainPathError(Exception):
    """The fast path cannot handle this batch, which must be converted job by job instead."""


def packed_command(
    request: job_pb2.BatchCreateJobsRequest, request_id: str, now_ms: int, find: FindCalendar
) -> command_pb2.Command | None:
    """Returns the command for a batch, or None if the caller must fall back to `create_jobs_command`.

    That is the case if a job has dependencies, or if the batch is invalid. The job-by-job conversion then reports the
    first error.
    """
    builder = _PackedBuilder(now_ms, find)
    try:
        validate.check_request_id(request_id)
        builder.add_all(request)
    except (_NeedsPlainPathError, RaftschedError):
        return None
    return builder.finish(request.jobs[0].namespace or DEFAULT_NAMESPACE, request_id)


class _PackedBuilder(CommandBuilder):
    """A CommandBuilder that adds a whole batch at once, into the command's `packed` columns."""

    def __init__(self, now_ms: int, find: FindCalendar) -> None:
        super().__init__(now_ms, find)
        self._by_schedule: dict[_Asked, Times] = {}

    def add_all(self, request: job_pb2.BatchCreateJobsRequest) -> None:
        refuse_own_unknown_fields(request)
        serialized = request.SerializeToString()
        if len(serialized) > limits.BATCH_MAX_BYTES:
            # Bound the request's size, not only the command's. The command has each label key only once, but every
            # job's row stores it again, so a small command could expand to very large rows.
            raise _NeedsPlainPathError
        jobs, packed = BatchParts.FromString(serialized).jobs[:], self._create.packed
        label_counts, label_prints = self._add_label_columns(jobs)
        names, payloads = [job.name for job in jobs], [job.payload for job in jobs]
        _check_texts(names, limits.NAME_MAX_LENGTH)
        if max(map(len, payloads)) > limits.PAYLOAD_MAX_BYTES:
            raise _NeedsPlainPathError
        tenants, keys = [job.tenant for job in jobs], [job.concurrency_key for job in jobs]
        crons = [job.cron for job in jobs]
        self._take_job_keys(jobs, names)
        _clear(
            jobs, labels=label_counts, name=names, payload=payloads, tenant=tenants, concurrency_key=keys, cron=crons
        )
        hashed = {cron for cron in set(crons) if is_hashed_cron(job_pb2.Cron.FromString(cron))}
        seeds = [name if cron in hashed else None for name, cron in zip(names, crons, strict=True)]
        rests = [*zip(map(JobParts.SerializeToString, jobs), map(bool, keys), crons, seeds, strict=True)]
        placed = {rest: self._place_rest(*rest) for rest in dict.fromkeys(rests)}
        if self._job_keys:
            policies = {rest: job_keys.checked_policy(_whole_job(*rest)) for rest in placed}
            self._key_policies = [*map(policies.__getitem__, rests)]
        templates, schedules, asked_ms, due_ms, delayed = zip(*map(placed.__getitem__, rests), strict=True)
        profiles = [*map(self._add_profile, map(ProfileTemplate.filled, templates, tenants, keys))]
        self._create.delayed.extend(compress(range(len(jobs)), delayed))
        packed.profiles.extend(profiles)
        packed.schedules.extend(schedules)
        packed.due_ms.extend(due_ms)
        packed.names.extend(names)
        packed.payloads.extend(payloads)
        encoded = [name.encode() for name in names]
        sizes = map(len, encoded), map(len, payloads), label_counts
        heads = map(FINGERPRINT_JOB.pack, profiles, schedules, asked_ms, *sizes)
        prints = [b"".join(parts) for parts in zip(heads, encoded, payloads, label_prints, strict=True)]
        self._fingerprint.update(b"".join(prints))

    def _take_job_keys(self, jobs: Sequence[JobParts], names: Sequence[str]) -> None:
        """Moves the job keys into their column. Each leaves a placeholder, so that a rest shows that it has a key."""
        if any(keys := [job.key for job in jobs]):
            if any(compress(names, keys)):
                raise _NeedsPlainPathError
            _check_texts(keys, limits.JOB_KEY_MAX_LENGTH)
            self._job_keys = keys
            for job in compress(jobs, keys):
                job.key = "any"

    def _add_label_columns(self, jobs: Sequence[JobParts]) -> tuple[list[int], list[bytes]]:
        """Adds one column for each label key.

        Returns two lists with an item for each job: its number of labels, and the bytes that they add to the
        fingerprint.
        """
        counts, prints = [0] * len(jobs), [b""] * len(jobs)
        by_key: defaultdict[str, dict[int, str]] = defaultdict(dict)
        for number, job in enumerate(jobs):
            if labels := job.labels:
                counts[number] = count = len(labels)
                if count > limits.LABELS_MAX_COUNT:
                    raise _NeedsPlainPathError
                for key in labels:
                    by_key[key][number] = labels[key]
        for key, values in sorted(by_key.items()):
            distinct = [*set(values.values())]
            validate.check_label(key, "")
            _check_texts(distinct, limits.LABEL_VALUE_MAX_LENGTH)
            self._create.packed.labels.add(key=key, jobs=[*values], values=[*values.values()])
            key_print = length_prefixed(key.encode())
            print_of = {value: key_print + length_prefixed(value.encode()) for value in distinct}
            for number, value in values.items():
                prints[number] += print_of[value]
        return counts, prints

    def _place_rest(
        self, rest: bytes, has_concurrency_key: bool, cron: bytes, seed: str | None
    ) -> tuple[ProfileTemplate, int, int, int, bool]:
        """Validates a job's rest, and its serialized cron schedule if it has one.

        `seed` is the job's name if the schedule has a hashed field (`H`), whose value depends on it, and else None.

        Returns its profile template, its schedule's index in the command, the run or start time as requested (for the
        fingerprint), its due time, and whether it has a `delay`.

        The settings and the schedule are cached separately, since a batch has far fewer of each than combinations of
        both.
        """
        stop_if_abandoned()
        kind, schedule, emptied = ("cron", cron, rest + _EMPTY_CRON) if cron else _split_schedule(rest)
        template, namespace = _template_without_schedule(emptied, has_concurrency_key)
        if template is None or seed is not None:
            template, times = self._template_and_times(_whole_job(rest, has_concurrency_key, cron, seed))
        elif (asked := (kind, schedule, namespace)) in self._by_schedule:
            times = self._by_schedule[asked]
        else:
            times = self._add_simple_cron(cron) or self._times(
                _whole_job(rest, has_concurrency_key, cron, seed), delays.NO_BOUNDS
            )
            self._by_schedule[asked] = times
        return template, *times, kind == "delay"

    def _add_simple_cron(self, cron: bytes) -> Times | None:
        """Like `_times`, from a cache that requests share. Returns None for any other kind of schedule."""
        simple = simple_cron(cron, self._now_ms) if cron else None
        if simple is None:
            return None
        if simple.canonical not in self._schedule_indexes:
            simple.fill(self._create.schedules.add(), self._now_ms)
            self._schedule_indexes[simple.canonical] = len(self._create.schedules)
        return self._schedule_indexes[simple.canonical], 0, 0


def _split_schedule(rest: bytes) -> tuple[str, bytes, bytes]:
    """Returns the name of the schedule's field, its serialized value, and the rest with that field emptied."""
    parts = JobParts.FromString(rest)
    kind = parts.WhichOneof("schedule")
    if kind is None or kind == "dependencies":
        raise _NeedsPlainPathError
    schedule = getattr(parts, kind)
    setattr(parts, kind, b"")
    return kind, schedule, parts.SerializeToString()


def _whole_job(rest: bytes, has_concurrency_key: bool, cron: bytes, name: str | None) -> job_pb2.Job:
    """Returns a job with the settings and the schedule."""
    job = _parse_strictly(rest + JobParts(cron=cron).SerializeToString() if cron else rest, has_concurrency_key)
    if name:
        job.name = name
    return job


@lru_cache(maxsize=16_384)
def _template_without_schedule(serialized: bytes, has_concurrency_key: bool) -> tuple[ProfileTemplate | None, str]:
    """Returns the profile template and the namespace of a serialized job whose schedule has been emptied.

    The template is None if some setting can be validated only together with the schedule.
    """
    job = _parse_strictly(serialized, has_concurrency_key)
    if job.HasField("name"):
        # Non-empty names were moved into their column, so this one is empty, which is invalid.
        raise _NeedsPlainPathError
    job_keys.checked_policy(job)
    if ties_settings_to_schedule(job):
        return None, job.namespace
    refuse_output_fields(job)
    recurring = job.WhichOneof("schedule") in ("cron", "interval")
    return profile_template(job_settings(job, recurring=recurring).common), job.namespace


def _parse_strictly(serialized: bytes, has_concurrency_key: bool) -> job_pb2.Job:
    """Parses a job, and raises _NeedsPlainPathError if it has unknown fields.

    The real concurrency key was moved into its column. With `has_concurrency_key`, a placeholder is set instead,
    because `concurrency_limit` is valid only with a key.
    """
    job = job_pb2.Job.FromString(serialized)
    job.DiscardUnknownFields()
    if job.ByteSize() != len(serialized):
        raise _NeedsPlainPathError
    if has_concurrency_key:
        job.concurrency_key = "any"
    return job


def _clear(jobs: Sequence[JobParts], **columns: Sequence[object]) -> None:
    """Clears each named field in those jobs whose value in the field's column is not empty."""
    for field, column in columns.items():
        deque(map(JobParts.ClearField, compress(jobs, column), repeat(field)), maxlen=0)


def _check_texts(texts: Sequence[str], max_length: int) -> None:
    if max(map(len, texts)) > max_length:
        raise _NeedsPlainPathError
    if not "".join(texts).isprintable():
        for text in texts:
            validate.check_text(text, max_length, "")
