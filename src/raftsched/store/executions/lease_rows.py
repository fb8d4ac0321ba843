"""Builds and shortens stored leases (rows.LeaseRow) by array operations."""

from collections.abc import Sequence

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch

_PROFILE_COUNT = np.dtype([("profile", ">u4"), ("count", ">u4")])


def pack(leased_ms: int, run_timeouts_ms: Sequence[int], ids: Ints, profiles: Ints, counts: Ints) -> bytes:
    """Returns the row of a lease that has `counts[i]` executions with the profile `profiles[i]`."""
    pairs = np.empty(len(profiles), _PROFILE_COUNT)
    pairs["profile"], pairs["count"] = profiles, counts
    head = rows.LEASE_HEAD.pack(leased_ms, len(run_timeouts_ms), len(pairs))
    return b"".join((head, id_columns.pack_ids(run_timeouts_ms), pairs.tobytes(), arrays.pack(ids)))


class PackedLease:
    def __init__(self, value: bytes) -> None:
        self.leased_ms: int
        self.leased_ms, timeouts, profiles = rows.LEASE_HEAD.unpack_from(value)
        counts_at = rows.LEASE_HEAD.size + keys.ID_BYTES * timeouts
        ids_at = counts_at + _PROFILE_COUNT.itemsize * profiles
        self.run_timeouts_ms = id_columns.unpack_ids(value[rows.LEASE_HEAD.size : counts_at])
        self._counts, self._ids = value[counts_at:ids_at], value[ids_at:]

    def without(self, ended: ExecutionBatch) -> bytes | None:
        """Returns the row without these executions, or None if none is left. What is left keeps its order.

        Raises ImpossibleState if one of them is not in the lease.
        """
        if self._ids == arrays.pack(ended.ids):
            return None
        ids = arrays.unpack(self._ids)
        left = ids[~arrays.is_among(ids, ended.ids)]
        if len(left) + len(ended) != len(ids):
            raise ImpossibleState("an execution is leased but not in its lease block")
        if not len(left):
            return None
        pairs, gone = np.frombuffer(self._counts, _PROFILE_COUNT), np.sort(ended["profile"])
        profiles = arrays.ints(pairs["profile"])
        counts = arrays.ints(pairs["count"]) - (gone.searchsorted(profiles, "right") - gone.searchsorted(profiles))
        kept = counts.nonzero()[0]
        return pack(self.leased_ms, self.run_timeouts_ms, left, profiles[kept], counts[kept])
