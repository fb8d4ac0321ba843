"""Unpacks the jobs of a create command into parallel lists.

Reading a protobuf field costs more than processing its value, so each field is read only once.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import add, attrgetter

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.store import rows
from raftsched.store.writer import Writer

# A job's row stores the length of a label's key in one byte, and the length of its value in two.
_LABEL_MAX_BYTES, _VALUE_MAX_BYTES = 0xFF, 0xFFFF


@dataclass(frozen=True, slots=True)
class JobColumns:
    """The jobs of a create command, as lists with one item per job.

    `profiles` has zero-based positions in the command's profiles. `schedules` has one-based positions in the command's
    schedules, and 0 for a job without a schedule.
    """

    profiles: list[int]
    schedules: list[int]
    due_ms: list[int]
    names: list[str]
    payloads: list[bytes]
    # Each job's labels, packed as in the job's row.
    labels: list[bytes]
    # The positions of the one-offs whose due time was given as a delay instead of an absolute time.
    delayed: frozenset[int]
    # Each job's trace context. If this is empty, all jobs have that of the command.
    traces: Sequence[str] = ()

    def one_off_due_ms(self) -> list[int]:
        """Returns each job's due time, or 0 for a job with a schedule."""
        return [0 if schedule else due_ms for schedule, due_ms in zip(self.schedules, self.due_ms, strict=True)]

    def some(self, numbers: Sequence[int]) -> "JobColumns":
        """Returns the jobs at these zero-based positions."""
        return JobColumns(
            profiles=[self.profiles[number] for number in numbers],
            schedules=[self.schedules[number] for number in numbers],
            due_ms=[self.due_ms[number] for number in numbers],
            names=[self.names[number] for number in numbers],
            payloads=[self.payloads[number] for number in numbers],
            labels=[self.labels[number] for number in numbers],
            delayed=frozenset(at for at, number in enumerate(numbers) if number in self.delayed),
            traces=self.traces and [self.traces[number] for number in numbers],
        )


def columns(writer: Writer, command: command_pb2.CreateJobs, jobs: Sequence[command_pb2.NewJob] = ()) -> JobColumns:
    """Returns the command's `jobs`, by default those of `command.jobs`. Raises InvalidField."""
    jobs = jobs or command.jobs[:]
    return JobColumns(
        [*map(attrgetter("profile"), jobs)],
        [*map(attrgetter("schedule"), jobs)],
        [*map(attrgetter("due_ms"), jobs)],
        [*map(attrgetter("name"), jobs)],
        [*map(attrgetter("payload"), jobs)],
        [_labels_of_job(writer, number, job.labels) if job.labels else b"" for number, job in enumerate(jobs)],
        frozenset(filter(len(jobs).__gt__, command.delayed[:])),
    )


def packed_columns(writer: Writer, command: command_pb2.CreateJobs) -> JobColumns:
    """Returns the jobs of `command.packed`, the compact form of a batch with one list per field.

    Raises InvalidField.
    """
    packed = command.packed
    count = len(packed.profiles)
    if {len(packed.schedules), len(packed.due_ms), len(packed.names), len(packed.payloads)} != {count}:
        raise InvalidField(
            "must have one value for each job in each of profiles, schedules, due_ms, names and payloads",
            field="packed",
        )
    return JobColumns(
        packed.profiles[:],
        packed.schedules[:],
        packed.due_ms[:],
        packed.names[:],
        packed.payloads[:],
        _labels_of_columns(writer, packed.labels, count),
        frozenset(filter(count.__gt__, command.delayed[:])),
    )


def _labels_of_job(writer: Writer, number: int, labels: Mapping[str, str]) -> bytes:
    writer.allow_preemption()
    try:
        return rows.pack_job_tail("", [(key, labels[key]) for key in labels])
    except (OverflowError, struct.error):
        raise InvalidField(
            f"a label's key may have at most {_LABEL_MAX_BYTES} bytes, and its value {_VALUE_MAX_BYTES}",
            field=f"jobs[{number}].labels",
        ) from None


def _labels_of_columns(writer: Writer, label_columns: Sequence[command_pb2.LabelColumn], count: int) -> list[bytes]:
    if any(one.key >= following.key for one, following in pairwise(label_columns)):
        raise InvalidField("must be sorted by key, without duplicates", field="packed.labels")
    labels, every_job = [b""] * count, list(range(count))
    for column in label_columns:
        writer.allow_preemption()
        key, numbers, texts = column.key.encode(), column.jobs[:], column.values[:]
        is_for_all = numbers == every_job
        if not 0 < len(texts) == len(numbers) or not (is_for_all or _are_jobs(numbers, count)):
            raise InvalidField(
                "each label must list one or more jobs of this request, and one value for each of them",
                field="packed.labels",
            )
        # A label often has the same value for all of its jobs. That value is then encoded only once.
        values = [*map(str.encode, texts[:1] if texts.count(texts[0]) == len(texts) else texts)]
        if len(key) > _LABEL_MAX_BYTES or max(map(len, values)) > _VALUE_MAX_BYTES:
            raise InvalidField(
                f"a label's key may have at most {_LABEL_MAX_BYTES} bytes, and its value {_VALUE_MAX_BYTES}",
                field="packed.labels",
            )
        packed = rows.pack_labels(key, values) * (len(texts) // len(values))
        if is_for_all:
            labels = list(map(add, labels, packed))
            continue
        for number, label in zip(numbers, packed, strict=True):
            labels[number] += label
    return labels


def _are_jobs(numbers: Sequence[int], count: int) -> bool:
    return len(set(numbers)) == len(numbers) and max(numbers) < count
