"""Computes a job's etag, for conditional updates.

It changes whenever the job's settings change, and at no other time.
"""

import hashlib
from collections.abc import Sequence

from raftsched.store import keys, rows
from raftsched.store.meta.id_gaps import Gap

# Copying a hash is faster than creating one.
_EMPTY_HASH = hashlib.blake2b(digest_size=8)


def etag_of(gaps: Sequence[Gap], job_row: bytes, payload: bytes, every_ms: int) -> str:
    """Returns the job's etag. `gaps` come from `id_gaps.read`.

    For a large payload, `payload` is its stored digest (payloads.py). `every_ms` is the job's interval, or 0 if it has
    no interval schedule.
    """
    hashed = _EMPTY_HASH.copy()
    settings, tail = job_row[rows.JOB_PAYLOAD_TO_SCHEDULE], job_row[rows.JOB_NAME_AND_LABELS]
    time, size = _time(job_row, every_ms), keys.pack_small_id
    parts = size(len(settings)), settings, size(len(tail)), tail, size(len(time)), time, size(len(payload)), payload
    hashed.update(b"".join(parts))
    # The row refers to its settings by ids. One that a backup lacks may have meant other settings in the old cluster.
    for gap in gaps:
        profile, schedule = int.from_bytes(job_row[rows.JOB_PROFILE]), int.from_bytes(job_row[rows.JOB_SCHEDULE])
        if profile > gap.profiles or schedule > gap.schedules:
            hashed.update(keys.pack_id(gap.end))
    return hashed.hexdigest()


def _time(job_row: bytes, every_ms: int) -> bytes:
    """Returns the part of the scheduled time that is a setting, and so stays the same when the job fires.

    That is a one-off's time, an interval job's time modulo its interval, and nothing for a cron job.
    """
    scheduled_for = job_row[rows.JOB_SCHEDULED_FOR]
    if every_ms:
        return keys.pack_id(keys.unpack_id(scheduled_for) % every_ms)
    return scheduled_for if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE else b""
