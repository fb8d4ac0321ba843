"""Allocates the executions of one selection to several sessions.

Each session's *share* says how many executions it accepts, and how many of those it would only prefetch. The shares get
one execution each in turn, first for their free slots and then for their prefetch. So no execution waits in one worker
while another has a free slot, and the first executions of the selection, which have the highest priority, start first.
"""

from collections.abc import Sequence

import numpy as np

from raftsched.internal.v1.command_pb2 import LeaseShare
from raftsched.store import arrays
from raftsched.store.arrays import Ints


def allocate(shares: Sequence[LeaseShare], sizes: Ints) -> Ints:
    """Returns the position in `shares` that gets each execution, given the executions' sizes in bytes.

    The shares' limits must add up to at least the number of executions. The result is shorter than `sizes` if their
    limits in bytes leave no room for the rest, but it is never empty.
    """
    turns = _turns(shares, sizes.size)
    owners, total_bytes = turns[: sizes.size], int(np.add.reduce(sizes))
    limits_bytes = [share.bytes_limit or total_bytes for share in shares]
    if total_bytes <= min(limits_bytes):
        return owners
    used_bytes = np.zeros(len(shares), np.int64)
    np.add.at(used_bytes, owners, sizes)
    if not np.count_nonzero(used_bytes > arrays.ints(limits_bytes)):
        return owners
    return arrays.ints(_skipping_full(turns.tolist(), sizes.tolist(), limits_bytes))


def _turns(shares: Sequence[LeaseShare], most: int) -> Ints:
    """Returns the share whose turn it is, for each turn. No share has more than `most` turns."""
    if len(shares) == 1:
        return np.zeros(most, np.int64)
    counts = arrays.ints([min(share.limit, most) for share in shares])
    free_slots = arrays.ints([share.limit - share.prefetch for share in shares])
    owners = arrays.id_range(0, len(shares)).repeat(counts)
    places = arrays.id_range(0, len(owners)) - (counts.cumsum() - counts)[owners]
    queued = places - free_slots[owners]
    return owners[np.where(queued < 0, places, most + queued).argsort(kind="stable")]


def _skipping_full(turns: list[int], sizes: list[int], limits_bytes: list[int]) -> list[int]:
    """Allocates one execution at a time. A share loses its turn if that one does not fit.

    An execution that alone exceeds a share's limit would fit nowhere, and would hold up all that follow it. So each
    share takes one of those as its last.
    """
    owners: list[int] = []
    used_bytes = [0] * len(limits_bytes)
    for owner in turns:
        size, limit = sizes[len(owners)], limits_bytes[owner]
        if used_bytes[owner] + (size if size <= limit else 0) <= limit:
            used_bytes[owner] += size
            owners.append(owner)
            if len(owners) == len(sizes):
                break
    return owners
