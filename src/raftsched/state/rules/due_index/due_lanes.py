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
from raftsched.store.due import reading, spans
from raftsched.store.jobs import job_heads


@dataclass(frozen=True, slots=True)
class DueLanes:
    """Entries of the due index in firing order, with their lanes."""

    entries: spans.Entries
    # The distinct lanes, and for each entry the index of its lane.
    lanes: list[bytes]
    lane_indexes: Ints
    # The position from which the scan continues; None if it has reached its end.
    following: bytes | None

    def counts(self) -> dict[bytes, int]:
        return dict(zip(self.lanes, np.bincount(self.lane_indexes).tolist(), strict=True))

    def keys_except(self, skipped: Collection[bytes]) -> list[bytes]:
        """Returns the keys of the entries that are in none of the `skipped` lanes."""
        is_wanted = np.array([lane not in skipped for lane in self.lanes], np.bool_)
        return self.entries.at(is_wanted[self.lane_indexes]).due_keys()


def scan(context: ApplyContext, shards: Sequence[int], start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Reads up to `limit` entries of these shards, from the position `start` up to the time `until_ms`."""
    found = reading.oldest(context.writer, shards, start, until_ms, limit + 1)
    following = next((key[spans.POSITION] for key in found.at(slice(limit, None)).due_keys()), None)
    profiles = job_heads.profiles_of(context.writer, found.jobs[:limit])
    # A retry can stay in the index after its job was deleted. Such entries are omitted.
    (present,) = profiles.nonzero()
    distinct = arrays.distinct(profiles[present])
    index_of: dict[bytes, int] = {}
    indexes = [index_of.setdefault(one.lane, len(index_of)) for one in context.catalog.by_id(distinct.tolist())]
    lane_indexes = arrays.ints(indexes)[distinct.searchsorted(profiles[present])]
    return DueLanes(found.at(present), list(index_of), lane_indexes, following)
