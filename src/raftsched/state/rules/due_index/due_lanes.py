"""Reports the lane (the FIFO subqueue of the ready queue) that each due job will enter when it fires.

Jobs normally fire oldest first. `dispatch/fire_ahead.py` uses this module to fire the jobs of nearly empty lanes out of
that order, so that they do not wait behind another lane's backlog.
"""

from dataclasses import dataclass
from itertools import compress

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index import due
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table


@dataclass(frozen=True, slots=True)
class DueLanes:
    """Consecutive keys of the due index, the lane of each, and the shard's next key (None at the end of the shard)."""

    keys: list[bytes]
    lanes: list[bytes]
    following: bytes | None


def scan(context: ApplyContext, start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Reads up to `limit` keys of one shard, from the key `start` up to the time `until_ms`. Writes nothing."""
    found, following = due.scan(context, start, until_ms, limit)
    job_rows = job_table.get_each(context.writer, [key[keys.DUE_JOB] for key in found])
    # A retry can stay in the index after its job was deleted. Such keys are omitted.
    found = list(compress(found, job_rows))
    profiles = [job_row[rows.JOB_PROFILE] for job_row in job_rows if job_row]
    lane_of = {profile: context.catalog.profile(profile).lane for profile in set(profiles)}
    if len(lane_of) == 1:
        return DueLanes(found, list(lane_of.values()) * len(found), following)
    return DueLanes(found, [lane_of[profile] for profile in profiles], following)
