"""The records of named schedules, and their counts by group.

A *named schedule* is a job with the name "HANDLER@NAME", which an application saves and removes by that name. Its
*record* has what the job's row cannot show: the times as they were asked, and which settings are the schedule's own.
A *group* is the schedules that have their settings from one version of one task, and that are in one queue.

    extras: (job, EXTRA_SCHEDULE_RECORD) -> a serialized internal.v1.ScheduleRecord
    extras: (job, EXTRA_REMOVED_SCHEDULE) -> empty, or the execution u64 that has removed the job as a named schedule
    meta: (META_SCHEDULE_GROUP, digest of the task, digest of its version, queue) -> the number of records u64

Invariants: a job that is cancelled or retired has no record, and each count is that of the stored records.

A schedule that an `apply` has made, as earlier releases did, has a declaration instead of a record, and one from a
create has neither. Each gets its record with its first change.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from raftsched.common.schedule_owners import is_named_schedule
from raftsched.internal.v1.command_pb2 import Declaration, Profile, ScheduleRecord
from raftsched.store import keys, rows
from raftsched.store.environment import Reader, View
from raftsched.store.jobs import declared_keys, retirement_flags
from raftsched.store.jobs.declarations import get_declaration, with_prefix
from raftsched.store.meta.meta_keys import META_SCHEDULE_GROUP
from raftsched.store.writer import Writer
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB

_DIGEST_BYTES = 8


def digest(*texts: str) -> bytes:
    return keys.digest_key(map(str.encode, texts))[:_DIGEST_BYTES]


def group_of(namespace: str, handler: str, task_version: str, queue: str) -> bytes:
    return digest(namespace, handler) + digest(task_version) + queue.encode()


def groups(view: View, namespace: str, handler: str) -> Iterator[tuple[bytes, str]]:
    """Yields the digest of the version, and the queue, of each of the task's groups."""
    prefix = META_SCHEDULE_GROUP + digest(namespace, handler)
    for key, _ in with_prefix(view, view.tables.meta, prefix):
        rest = key.removeprefix(prefix)
        yield rest[:_DIGEST_BYTES], rest[_DIGEST_BYTES:].decode()


def has_version(record: ScheduleRecord, task_version: str) -> bool:
    return record.group[_DIGEST_BYTES:].startswith(digest(task_version))


def key_of(packed_job: bytes) -> bytes:
    return keys.extra(packed_job, keys.EXTRA_SCHEDULE_RECORD)


def get(reader: Reader, packed_job: bytes) -> bytes:
    """Returns the serialized record, or b"" if the job has none."""
    return reader.get(reader.tables.extras, key_of(packed_job)) or b""


def is_present(reader: Reader, packed_job: bytes, job_state: int) -> bool:
    """Whether the job that has a schedule's name counts as that schedule. A finished one does, until it is removed."""
    return job_state != rows.JOB_CANCELLED and not retirement_flags.is_retired(reader, packed_job)


def is_saved_by_name(reader: Reader, packed_job: bytes, namespace: str, name: str) -> bool:
    """Whether the job has a record, or the declaration of a named schedule."""
    if get(reader, packed_job):
        return True
    declared = declaration_of(reader, packed_job, namespace, name)
    return declared is not None and is_named_schedule(name, declared.owner)


def declaration_of(reader: Reader, packed_job: bytes, namespace: str, name: str) -> Declaration | None:
    declared = get_declaration(reader, declared_keys.declaration(RESOURCE_KIND_JOB, namespace, name))
    return declared if declared is not None and declared.id == keys.unpack_id(packed_job) else None


def stored_or_implied(reader: Reader, packed_job: bytes, name: str, profile: Profile) -> ScheduleRecord:
    """Returns the job's record. For a job without one, builds a record from what is known."""
    if stored := get(reader, packed_job):
        return ScheduleRecord.FromString(stored)
    declared = declaration_of(reader, packed_job, profile.namespace, name)
    return ScheduleRecord(
        group=group_of(profile.namespace, name.partition("@")[0], "", profile.queue),
        times=declared.times[0] if declared and declared.times else None,
    )


def version_of(reader: Reader, packed_job: bytes, job_row: bytes) -> bytes:
    """Returns a hash that changes with the job, its settings, its labels and its record."""
    parts = packed_job, job_row[rows.JOB_PROFILE], job_row[rows.JOB_NAME_AND_LABELS], get(reader, packed_job)
    return keys.digest_key(parts)


def add_many(writer: Writer, packed_jobs: Sequence[bytes], records: Sequence[bytes]) -> None:
    """Stores the records of jobs that have none."""
    writer.put_many(writer.tables.extras, [*map(key_of, packed_jobs)], records)
    counts = Counter[bytes]()
    for record, count in Counter(records).items():
        counts[ScheduleRecord.FromString(record).group] += count
    for group, count in counts.items():
        _count(writer, group, count)


def forget(writer: Writer, packed_job: bytes) -> None:
    """Removes the job's record, if it has one."""
    if stored := get(writer, packed_job):
        writer.delete(writer.tables.extras, key_of(packed_job))
        _count(writer, ScheduleRecord.FromString(stored).group, -1)


def mark_removed(writer: Writer, packed_job: bytes, by_execution: int) -> None:
    """`by_execution` is 0 unless a handler has removed the schedule."""
    value = keys.pack_id(by_execution) if by_execution else b""
    writer.put(writer.tables.extras, keys.extra(packed_job, keys.EXTRA_REMOVED_SCHEDULE), value)


def remover(reader: Reader, packed_job: bytes) -> int:
    """Returns the execution whose handler has removed the schedule, or 0."""
    return int.from_bytes(reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_REMOVED_SCHEDULE)) or b"")


def was_removed(reader: Reader, packed_job: bytes) -> bool:
    return reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_REMOVED_SCHEDULE)) is not None


def mark_moved(writer: Writer, packed_job: bytes) -> None:
    """Call it when anything but a save moves a job. The next save then compares its times with the job itself."""
    if stored := get(writer, packed_job):
        (record := ScheduleRecord.FromString(stored)).was_moved = True
        writer.put(writer.tables.extras, key_of(packed_job), record.SerializeToString())


def _count(writer: Writer, group: bytes, change: int) -> None:
    table, key = writer.tables.meta, META_SCHEDULE_GROUP + group
    if count := int.from_bytes(writer.get(table, key) or b"") + change:
        writer.put(table, key, keys.pack_id(count))
    else:
        writer.delete(table, key)
