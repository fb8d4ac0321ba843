"""Converts a batch of jobs column by column, which is several times cheaper than job by job. Needs level 2.

Most jobs of a batch differ only in name, payload, labels and time. Each schedule and each set of settings is checked
once. The command has the same fingerprint and the same effect as the command from api/jobs/convert.py.
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import lru_cache

from raftsched.api.calls import validate
from raftsched.api.jobs import delays
from raftsched.api.jobs.convert import (
    FINGERPRINT_JOB,
    CommandBuilder,
    Placement,
    Times,
    refuse_output_fields,
    ties_settings_to_schedule,
    with_length,
)
from raftsched.api.jobs.settings import DEFAULT_NAMESPACE, job_settings, profile_bytes
from raftsched.api.schedules.recurrence import is_hashed_cron
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import RaftschedError
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.v1 import job_pb2

# A schedule as asked for: its field and bytes, and the namespace of its calendars.
_Asked = tuple[str, bytes, str]


class _UnfitError(Exception):
    """The batch has to be converted job by job."""


def packed_command(
    request: job_pb2.BatchCreateJobsRequest, request_id: str, now_ms: int, find: FindCalendar
) -> command_pb2.Command | None:
    """None for a batch with dependencies, an H or any mistake: the conversion job by job names the first mistake."""
    builder = _PackedBuilder(now_ms, find)
    try:
        validate.check_request_id(request_id)
        builder.add_all(request)
    except (_UnfitError, RaftschedError):
        return None
    return builder.finish(request.jobs[0].namespace or DEFAULT_NAMESPACE, request_id)


class _PackedBuilder(CommandBuilder):
    def add_all(self, request: job_pb2.BatchCreateJobsRequest) -> None:
        jobs, packed = request.jobs[:], self._create.packed
        label_counts, label_prints = self._add_label_columns(jobs)
        names, payloads = [job.name for job in jobs], [job.payload for job in jobs]
        _check_texts(names, limits.NAME_MAX_LENGTH)
        if max(map(len, payloads)) > limits.PAYLOAD_MAX_BYTES:
            raise _UnfitError
        profiles, schedules, asked_ms, due_ms = zip(*self._place_all(_known_copy(request).jobs[:]), strict=True)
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

    def _add_label_columns(self, jobs: Sequence[job_pb2.Job]) -> tuple[list[int], list[bytes]]:
        """Returns each job's number of labels, and their part of its fingerprint."""
        counts, prints = [0] * len(jobs), [b""] * len(jobs)
        by_key: defaultdict[str, dict[int, str]] = defaultdict(dict)
        for number, job in enumerate(jobs):
            if labels := job.labels:
                counts[number] = count = len(labels)
                if count > limits.LABELS_MAX_COUNT:
                    raise _UnfitError
                for key in labels:
                    by_key[key][number] = labels[key]
        for key, values in sorted(by_key.items()):
            distinct = [*set(values.values())]
            validate.check_label(key, "")
            _check_texts(distinct, limits.LABEL_VALUE_MAX_LENGTH)
            self._create.packed.labels.add(key=key, jobs=[*values], values=[*values.values()])
            key_print = with_length(key.encode())
            print_of = {value: key_print + with_length(value.encode()) for value in distinct}
            for number, value in values.items():
                prints[number] += print_of[value]
        return counts, prints

    def _place_all(self, jobs: Sequence[job_pb2.Job]) -> list[Placement]:
        """Clears the fields of the jobs that are their own."""
        placements = []
        by_rest: dict[bytes, tuple[Placement, bool]] = {}
        by_schedule: dict[_Asked, Times] = {}
        for number, job in enumerate(jobs):
            clear = job.ClearField
            clear("labels")
            clear("payload")
            if job.name:
                clear("name")
            rest = job.SerializeToString()
            if (known := by_rest.get(rest)) is None:
                known = by_rest[rest] = self._place_new(job, by_schedule), job.HasField("delay")
            placement, is_delayed = known
            placements.append(placement)
            if is_delayed:
                self._create.delayed.append(number)
        return placements

    def _place_new(self, job: job_pb2.Job, by_schedule: dict[_Asked, Times]) -> Placement:
        """Places schedule and settings apart, since a batch has far fewer of each than of their pairs."""
        kind = job.WhichOneof("schedule")
        if kind is None or kind == "dependencies":
            raise _UnfitError
        part = getattr(job, kind)
        asked = kind, part.SerializeToString(), job.namespace
        part.Clear()
        profile = _profile_alone(job.SerializeToString())
        if profile is None or (times := by_schedule.get(asked)) is None:
            part.MergeFromString(asked[1])
            if is_hashed_cron(job.cron):
                # An H goes by the job's name.
                raise _UnfitError
            if profile is None:
                return self._place(job)
            times = by_schedule[asked] = self._times(job, delays.NO_BOUNDS)
        return self._profile_indexes.setdefault(profile, len(self._profile_indexes)), *times


@lru_cache(maxsize=32_768)
def _profile_alone(serialized: bytes) -> bytes | None:
    """The profile of a job with an empty schedule; None if its settings must be checked together with the schedule."""
    job = job_pb2.Job.FromString(serialized)
    # A name that is still there is empty.
    if job.HasField("name"):
        raise _UnfitError
    if ties_settings_to_schedule(job):
        return None
    refuse_output_fields(job)
    return profile_bytes(job_settings(job, recurring=job.WhichOneof("schedule") in ("cron", "interval")))


def _known_copy(request: job_pb2.BatchCreateJobsRequest) -> job_pb2.BatchCreateJobsRequest:
    """A copy of a request that has no unknown fields. Parsing is quicker than CopyFrom."""
    serialized = request.SerializeToString()
    if len(serialized) > limits.BATCH_MAX_BYTES:
        # Columns hold each label's key once, so the command's size would not bound the rows.
        raise _UnfitError
    copy = request.FromString(serialized)
    copy.DiscardUnknownFields()
    if copy.ByteSize() != len(serialized):
        raise _UnfitError
    return copy


def _check_texts(texts: Sequence[str], max_length: int) -> None:
    if max(map(len, texts)) > max_length:
        raise _UnfitError
    if not "".join(texts).isprintable():
        for text in texts:
            validate.check_text(text, max_length, "")
