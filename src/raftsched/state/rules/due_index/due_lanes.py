"""Finds the lanes that due jobs will enter, for the pump that fires some jobs ahead of older rows."""

from dataclasses import dataclass
from itertools import compress

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index import due
from raftsched.store import keys, rows


@dataclass(frozen=True, slots=True)
class DueLanes:
    """Keys in the due index that follow each other, the lane of each, and the shard's key after them."""

    keys: list[bytes]
    lanes: list[bytes]
    following: bytes | None


def scan(context: ApplyContext, start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Up to `limit` keys of the shard of the key `start`, from there up to that time. Changes nothing."""
    found, following = due.scan(context, start, until_ms, limit)
    job_rows = context.writer.get_each(context.tables.jobs, [key[keys.DUE_JOB] for key in found])
    # A deleted job may have left a retry behind.
    found = list(compress(found, job_rows))
    profiles = [job_row[rows.JOB_PROFILE] for job_row in job_rows if job_row]
    lane_of = {profile: context.catalog.profile(profile).lane for profile in set(profiles)}
    if len(lane_of) == 1:
        return DueLanes(found, list(lane_of.values()) * len(found), following)
    return DueLanes(found, [lane_of[profile] for profile in profiles], following)
