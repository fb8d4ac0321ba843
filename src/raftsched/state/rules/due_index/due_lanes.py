"""Reports the lane (the FIFO subqueue of the ready queue) that each due job will enter when it fires.

Jobs normally fire oldest first. `dispatch/fire_ahead.py` uses this module to fire the jobs of nearly empty lanes out of
that order, so that they do not wait behind another lane's backlog.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.due import ranges, reading
from raftsched.store.jobs import job_heads
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_blocks import LOWEST_RANK


@dataclass(frozen=True, slots=True)
class DueLanes:
    """Entries of the due index in firing order, with their lanes."""

    entries: ranges.Entries
    lanes: list[bytes]
    # The position from which the scan continues; None if it has reached its end.
    following: bytes | None

    def keys_except(self, skipped: Collection[bytes]) -> list[bytes]:
        """Returns the keys of the entries that are in none of the `skipped` lanes."""
        return self.entries.at(~np.fromiter(map(skipped.__contains__, self.lanes), np.bool_)).due_keys()


def scan(context: ApplyContext, shards: Sequence[int], start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Reads up to `limit` entries of these shards, from the position `start` up to the time `until_ms`."""
    found = reading.oldest(context.writer, shards, start, until_ms, limit + 1)
    following = next((key[ranges.POSITION] for key in found.at(slice(limit, None)).due_keys()), None)
    profiles = job_heads.profiles_of(context.writer, found.jobs[:limit])
    # A retry can stay in the index after its job was deleted. Such entries are omitted.
    (present,) = profiles.nonzero()
    return DueLanes(found.at(present), _lanes_of(context, profiles[present]) if len(present) else [], following)


def _lanes_of(context: ApplyContext, profiles: Ints) -> list[bytes]:
    """Returns `Profile.lane` for each profile id, without decoding the profiles."""
    distinct = arrays.distinct(profiles)
    columns, found = context.catalog.columns(distinct), np.empty(len(distinct), lane_keys.LANE_FIELDS)
    for field in ("queue", "tenant", "handler", "concurrency_key"):
        found[field] = columns[field]
    found["rank"] = LOWEST_RANK - columns["priority"]
    namespaces = columns["namespace"] if context.catalog.by_namespace else 0
    found["limit_or_namespace"] = np.where(columns["concurrency_key"] != 0, columns["concurrency_limit"], namespaces)
    # The jobs of one profile share a bytes object, which is then hashed only once.
    shared = found.view(f"V{lane_keys.LANE_BYTES}").astype(object)
    lanes: list[bytes] = shared[distinct.searchsorted(profiles)].tolist()
    return lanes
