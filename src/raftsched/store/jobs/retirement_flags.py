"""Defines and reads the retirement flag of a job that an apply replaces or prunes. From level 3 on.

The flag is the job's EXTRA_RETIREMENT row in the `extras` table. Its value is one of the bytes below. After REPLACED or
PRUNED follows the key of the job's successor, if it has one, and the successor's EXTRA_PREDECESSOR row points back.
state/rules/replacement/ writes the flags, and has their state diagram.
"""

from raftsched.store import keys
from raftsched.store.environment import Reader

# An apply is about to replace or prune the job. This byte is followed by the key of the newest job at that time.
SUPPRESSED = b"h"
REPLACED = b"r"
PRUNED = b"p"


def flag_of(reader: Reader, job_key: bytes) -> bytes:
    """Returns SUPPRESSED, REPLACED or PRUNED, or b"" if the job has no flag."""
    return _row(reader, job_key)[: len(SUPPRESSED)]


def is_retired(reader: Reader, job_key: bytes) -> bool:
    """Whether the job was replaced or pruned.

    Another job may take a retired job's name. Until one does, a lookup by that name still finds the retired job.
    """
    return flag_of(reader, job_key) in (REPLACED, PRUNED)


def successor_of(reader: Reader, job_key: bytes) -> bytes:
    """Returns the key of the job's successor, or b"". A workflow's step has a successor only if its job has a name."""
    row = _row(reader, job_key)
    return b"" if row.startswith(SUPPRESSED) else row[len(REPLACED) :]


def newest_job_at_suppression(reader: Reader, job_key: bytes) -> bytes:
    """Returns the key of the newest job at the time when this job was suppressed, or b"" if it is not suppressed."""
    row = _row(reader, job_key)
    return row[len(SUPPRESSED) :] if row.startswith(SUPPRESSED) else b""


def _row(reader: Reader, job_key: bytes) -> bytes:
    return reader.get(reader.tables.extras, keys.extra(job_key, keys.EXTRA_RETIREMENT)) or b""
