"""Reads whether a job's state lets its dead letters be replayed. Rules and queries share this."""

from raftsched.model import levels
from raftsched.store import rows
from raftsched.store.environment import Reader
from raftsched.store.jobs import retirement_flags, schedule_records
from raftsched.store.meta import meta_keys


def takes_replays(reader: Reader, level: int, packed_job: bytes, job_row: bytes) -> bool:
    return job_row[rows.JOB_STATE] != rows.JOB_CANCELLED or keeps_dead_letters(reader, level, packed_job)


def keeps_dead_letters(reader: Reader, level: int, packed_job: bytes) -> bool:
    """Whether a deployment has retired the job, whose dead letters then outlast its cancel.

    The removal of a named schedule is no deployment. A job whose backlog is being cancelled would lose the replay too.
    """
    return (
        level >= levels.REPLAYS_AFTER_RETIREMENT
        and retirement_flags.is_retired(reader, packed_job)
        and not schedule_records.was_removed(reader, packed_job)
        and reader.get(reader.tables.meta, meta_keys.META_CANCELLING + packed_job) is None
    )
