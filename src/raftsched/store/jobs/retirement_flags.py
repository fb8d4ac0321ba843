"""The marks of jobs that a deployment replaces or prunes. They exist from level 3 on.

A mark is the extra EXTRA_RETIREMENT: one of the bytes below. The key of a replaced job's successor follows it. The
successor's EXTRA_PREDECESSOR is the key of that job.
"""

from raftsched.store import keys
from raftsched.store.environment import Reader

# An apply is about to replace or prune the job. The key of the newest job at that time follows.
SUPPRESSED = b"h"
REPLACED = b"r"
PRUNED = b"p"


def flag_of(reader: Reader, job_key: bytes) -> bytes:
    """Empty for a job that stays."""
    return _row(reader, job_key)[: len(SUPPRESSED)]


def is_retired(reader: Reader, job_key: bytes) -> bool:
    """Whether the job was replaced or pruned. Its name is then free, but finds it until another job takes the name."""
    return flag_of(reader, job_key) in (REPLACED, PRUNED)


def successor_of(reader: Reader, job_key: bytes) -> bytes:
    """Empty unless the job was replaced. A workflow's step has a successor only if its job has a name."""
    row = _row(reader, job_key)
    return b"" if row.startswith(SUPPRESSED) else row[len(REPLACED) :]


def newest_job_at_suppression(reader: Reader, job_key: bytes) -> bytes:
    """Empty unless the job is held."""
    row = _row(reader, job_key)
    return row[len(SUPPRESSED) :] if row.startswith(SUPPRESSED) else b""


def _row(reader: Reader, job_key: bytes) -> bytes:
    return reader.get(reader.tables.extras, keys.extra(job_key, keys.EXTRA_RETIREMENT)) or b""
