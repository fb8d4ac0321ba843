"""Reports the lane (the FIFO subqueue of the ready queue) that each due job will enter when it fires.

Jobs normally fire oldest first. `dispatch/fire_ahead.py` uses this module to fire the jobs of nearly empty lanes out of
that order, so that they do not wait behind another lane's backlog.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index.due import shards_to_fire
from raftsched.state.scheduler.shares.ledgers import hashed
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask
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
    # Each row names something within which an entry must not overtake older ones, or has 0: the id of its concurrency
    # key, and a hash that is equal for the FIFO lanes of one tenant queue.
    order_keys: Ints

    def keys_except(self, skipped: Collection[bytes], passed_keys: Mask | None = None) -> list[bytes]:
        """Returns the keys of the entries that are in none of the `skipped` lanes.

        The `order_keys` of the others are flagged in `passed_keys`, modulo its length. Entries with a flagged key are
        left out too, because they would overtake an older job.
        """
        is_skipped = np.fromiter(map(skipped.__contains__, self.lanes), np.bool_)
        count = -1
        # An entry that one of its keys holds back flags the other one too.
        while passed_keys is not None and count < (count := int(np.count_nonzero(is_skipped))):
            for order_keys in self.order_keys:
                flags = order_keys % len(passed_keys)
                passed_keys[flags[is_skipped]] = True
                is_skipped |= passed_keys[flags] & (order_keys != 0)
        return self.entries.at(~is_skipped).due_keys()


def scan(context: ApplyContext, shards: Sequence[int], start: bytes, until_ms: int, limit: int) -> DueLanes:
    """Reads up to `limit` entries of the `shards_to_fire`, from the position `start` up to the time `until_ms`."""
    found = reading.oldest(context.writer, shards_to_fire(context, [*shards]), start, until_ms, limit + 1)
    following = next((key[ranges.POSITION] for key in found.at(slice(limit, None)).due_keys()), None)
    profiles = job_heads.profiles_of(context.writer, found.jobs[:limit])
    # A retry can stay in the index after its job was deleted. Such entries are omitted.
    (present,) = profiles.nonzero()
    lanes, order_keys = _lanes_of(context, profiles[present]) if len(present) else ([], present)
    return DueLanes(found.at(present), lanes, following, order_keys)


def _lanes_of(context: ApplyContext, profiles: Ints) -> tuple[list[bytes], Ints]:
    """Returns `Profile.lane` and `DueLanes.order_keys` for each profile id, without decoding the profiles.

    An execution that its key admits joins the lane without a key. If that lane is full, it is returned instead.
    """
    distinct = arrays.distinct(profiles)
    columns, found = context.catalog.columns(distinct), np.empty(len(distinct), lane_keys.LANE_FIELDS)
    for field in ("queue", "tenant", "handler"):
        found[field] = columns[field]
    found["rank"] = LOWEST_RANK - columns["priority"]
    namespaces = columns["namespace"] if context.catalog.by_namespace else 0
    found["concurrency_key"], found["limit_or_namespace"] = 0, namespaces
    is_keyed = columns["concurrency_key"] != 0
    if context.ready.key_queues and (full := context.ready.full_lanes()):
        is_keyed &= [lane not in full for lane in found.view(f"V{lane_keys.LANE_BYTES}").tolist()]
    found["concurrency_key"] = columns["concurrency_key"] * is_keyed
    found["limit_or_namespace"] = np.where(is_keyed, columns["concurrency_limit"], namespaces)
    # The jobs of one profile share a bytes object, which is then hashed only once.
    shared = found.view(f"V{lane_keys.LANE_BYTES}").astype(object)
    positions = distinct.searchsorted(profiles)
    order_keys = [columns["concurrency_key"]]
    if np.count_nonzero(fifo := columns["fifo"]):
        place = hashed(columns["queue"] << 8 | columns["priority"]) + (columns["namespace"] << 32 | columns["tenant"])
        order_keys.append(hashed(place) * fifo)
    return shared[positions].tolist(), np.stack(order_keys).take(positions, axis=1)
