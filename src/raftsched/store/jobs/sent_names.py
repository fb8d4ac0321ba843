"""Reads what has become of the name of a one-off job that was *sent*: created by a plain request, under that name.

Such a job's name is free once it has ended, even as a dead letter, so it may run again after another job took the name.
The jobs of deployments and named schedules are left out, because their names pass to successors by rules of their own.
"""

from typing import NamedTuple

from raftsched.internal.v1.command_pb2 import Profile
from raftsched.model import levels
from raftsched.store import keys, rows
from raftsched.store.environment import Reads, level_of
from raftsched.store.jobs import job_table, names, payloads, profile_rows, retirement_flags, schedule_records


class LostName(NamedTuple):
    namespace: str
    name: str
    # The key of the job that has the name now; None if that job has been deleted.
    holder: bytes | None


def lost_by(reads: Reads, packed_job: bytes) -> LostName | None:
    """Returns the name of a sent job that has fired, if the name has passed to another sent job."""
    job_row = job_table.get(reads, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] != rows.JOB_FIRED or not (name := rows.job_name(job_row)):
        return None
    namespace = _profile(reads, job_row).namespace
    holder = names.current_job(reads, namespace, name)
    if holder == packed_job or level_of(reads) < levels.RETAKEN_NAMES:
        return None
    are_sent = all(_is_sent(reads, one, namespace, name) for one in (packed_job, holder) if one)
    return LostName(namespace, name, holder) if are_sent else None


def are_same_call(reads: Reads, packed_job: bytes, other: bytes) -> bool:
    """Whether the two jobs have the same handler and the same payload."""
    return _call(reads, packed_job) == _call(reads, other)


def _call(reads: Reads, packed_job: bytes) -> tuple[str, bytes]:
    table = reads.tables.payloads
    digest = payloads.stored_digest(reads, table, packed_job) or keys.digest_key([reads.get(table, packed_job) or b""])
    return _profile(reads, job_table.get_existing(reads, packed_job)).handler, digest


def _is_sent(reads: Reads, packed_job: bytes, namespace: str, name: str) -> bool:
    return job_table.get_existing(reads, packed_job)[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE and not (
        retirement_flags.is_retired(reads, packed_job)
        or schedule_records.get(reads, packed_job)
        or schedule_records.declaration_of(reads, packed_job, namespace, name)
    )


def _profile(reads: Reads, job_row: bytes) -> Profile:
    return Profile.FromString(profile_rows.read(reads, job_row[rows.JOB_PROFILE]).serialized)
