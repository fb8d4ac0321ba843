"""Defines and reads the retirement flag of a job that an `apply` replaces or prunes.

The flag is the job's EXTRA_RETIREMENT row in the `extras` table. Its value begins with one of the bytes below. After
REPLACED or PRUNED follows the key of the job's *successor*, the job that replaced it, if there is one. The successor's
EXTRA_PREDECESSOR row points back. state/rules/replacement/ writes the flags, and has their state diagram.
"""

from raftsched.store import keys, rows
from raftsched.store.environment import Reader

# An `apply` is about to replace or prune this downstream job. This byte is followed by the highest packed job id that
# existed in the cluster when the flag was set; see `newest_job_at_suppression`.
SUPPRESSED = b"h"
REPLACED = b"r"
PRUNED = b"p"


def flag_of(reader: Reader, packed_job: bytes) -> bytes:
    """Returns SUPPRESSED, REPLACED or PRUNED, or b"" if the job has no flag."""
    return _row(reader, packed_job)[: len(SUPPRESSED)]


def is_retired(reader: Reader, packed_job: bytes) -> bool:
    """Whether the job was replaced or pruned.

    Another job may take a retired job's name. Until one does, a lookup by that name still finds the retired job.
    """
    return flag_of(reader, packed_job) in (REPLACED, PRUNED)


def successor_of(reader: Reader, packed_job: bytes) -> bytes:
    """Returns the key of the job that replaced this job, or b"" if none is recorded.

    The link serves to pass outcomes on to downstreams. In rows that earlier releases wrote, a step without a job name
    may lack it.
    """
    row = _row(reader, packed_job)
    return b"" if row.startswith(SUPPRESSED) else row[len(REPLACED) :]


def may_forward_outcomes(job_row: bytes) -> bool:
    """Whether a predecessor's outcomes may pass through this job. Most jobs are fired one-offs without a name."""
    return job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME or job_row[rows.JOB_STATE] != rows.JOB_FIRED


def newest_job_at_suppression(reader: Reader, packed_job: bytes) -> bytes:
    """Returns the highest packed job id that existed when this job was suppressed, or b"" if it is not suppressed.

    Every job that the `apply` has created since has a higher key, which identifies the upstreams that it has already
    replaced.
    """
    row = _row(reader, packed_job)
    return row[len(SUPPRESSED) :] if row.startswith(SUPPRESSED) else b""


def _row(reader: Reader, packed_job: bytes) -> bytes:
    return reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_RETIREMENT)) or b""
