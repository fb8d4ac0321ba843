"""Computes a job's etag, for conditional updates.

It changes whenever the job's settings change, and at no other time.
"""

import hashlib

from raftsched.store import keys, rows

_BYTES = 8


def etag_of(job_row: bytes, payload: bytes, every_ms: int) -> str:
    """Returns the job's etag.

    For a large payload, `payload` is its stored digest (payloads.py). `every_ms` is the job's interval, or 0 if it has
    no interval schedule.
    """
    hashed = hashlib.blake2b(digest_size=_BYTES)
    settings = job_row[rows.JOB_PAYLOAD_TO_SCHEDULE], job_row[rows.JOB_NAME_AND_LABELS]
    for part in (*settings, _time(job_row, every_ms), payload):
        hashed.update(keys.pack_small_id(len(part)))
        hashed.update(part)
    return hashed.hexdigest()


def _time(job_row: bytes, every_ms: int) -> bytes:
    """Returns the part of the scheduled time that is a setting, and so stays the same when the job fires.

    That is a one-off's time, an interval job's time modulo its interval, and nothing for a cron job.
    """
    scheduled_for = job_row[rows.JOB_SCHEDULED_FOR]
    if every_ms:
        return keys.pack_id(keys.unpack_id(scheduled_for) % every_ms)
    return scheduled_for if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE else b""
