"""Which lanes of the ready queue what is due will be in: for whoever chooses what to fire ahead of older rows."""

from dataclasses import dataclass

from raftsched.state.context import ApplyContext
from raftsched.state.rules import due
from raftsched.store import keys, rows


@dataclass(frozen=True, slots=True)
class DueLanes:
    """Keys in the due index that follow each other, the lane of each, and the shard's key after them."""

    keys: list[bytes]
    lanes: list[bytes]
    following: bytes | None


def look(context: ApplyContext, start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Up to `limit` keys of the shard of the key `start`, from there up to that time. Changes nothing."""
    found, following = due.look(context, start, until_ms, limit)
    jobs = context.writer.get_many(context.tables.jobs, [key[keys.DUE_JOB] for key in found])
    if len(jobs) < len(found):
        # A job that is deleted may have left behind what waits for another attempt.
        known = {job_key for job_key, _ in jobs}
        found = [key for key in found if key[keys.DUE_JOB] in known]
    profiles = [job_row[rows.JOB_PROFILE] for _, job_row in jobs]
    lane_of = {profile: context.catalog.profile(profile).lane for profile in set(profiles)}
    if len(lane_of) == 1:
        return DueLanes(found, list(lane_of.values()) * len(found), following)
    return DueLanes(found, [lane_of[profile] for profile in profiles], following)
