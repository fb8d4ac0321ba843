"""Converts a batch of jobs column by column, which is several times cheaper than job by job. Needs level 2.

Most jobs of a batch differ only in name, payload, labels and time. The rest of a job is its kind, and is checked once.
The command has the same fingerprint and the same effect as the command from api/jobs/convert.py.
"""

from collections import defaultdict
from collections.abc import Sequence

from raftsched.api.calls import validate
from raftsched.api.jobs.convert import FINGERPRINT_JOB, CommandBuilder, Placement, with_length
from raftsched.api.jobs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import RaftschedError
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.v1 import job_pb2


class _UnfitError(Exception):
    """The batch has to be converted job by job."""


def packed_command(
    request: job_pb2.BatchCreateJobsRequest, request_id: str, now_ms: int, find: FindCalendar
) -> command_pb2.Command | None:
    """None for a batch with dependencies or with any mistake: the conversion job by job names the first mistake."""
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
        """Clears the fields of the jobs that are not part of their kind."""
        placements = []
        by_kind: dict[bytes, Placement] = {}
        by_kind_and_time: dict[bytes, tuple[Placement, bool]] = {}
        for number, job in enumerate(jobs):
            clear = job.ClearField
            clear("labels")
            clear("payload")
            if job.name:
                clear("name")
            rest = job.SerializeToString()
            if (known := by_kind_and_time.get(rest)) is None:
                known = by_kind_and_time[rest] = self._place_new(job, by_kind), job.HasField("delay")
            placement, is_delayed = known
            placements.append(placement)
            if is_delayed:
                self._create.delayed.append(number)
        return placements

    def _place_new(self, job: job_pb2.Job, by_kind: dict[bytes, Placement]) -> Placement:
        schedule = job.WhichOneof("schedule")
        # A name that is still there is empty.
        if schedule == "dependencies" or job.HasField("name"):
            raise _UnfitError
        if schedule not in ("run_at", "delay"):
            return self._place(job)
        times_ms = self._one_off(job, schedule)
        getattr(job, schedule).Clear()
        kind = job.SerializeToString()
        if kind not in by_kind:
            by_kind[kind] = self._place(job)
        return by_kind[kind][:2] + times_ms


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
