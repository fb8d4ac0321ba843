"""Builds and shortens stored leases (rows.LeaseRow), with one set of array operations for any number of them."""

from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints

_PROFILE_COUNT = np.dtype([("profile", ">u4"), ("count", ">u4")])
# A lease's position and a profile's id are combined into one number, with the id in these low bits.
_PROFILE_BITS = 32


def pack_each(
    leased_ms: int, timeouts_ms: Sequence[Sequence[int]], owners: Ints, ids: Ints, profiles: Ints
) -> list[bytes]:
    """Returns the rows of new leases, given the distinct run timeouts of each.

    For each execution in `ids`, `owners` has the position of its lease in `timeouts_ms`. These positions ascend.
    """
    heads = [(leased_ms, id_columns.pack_ids(of_lease)) for of_lease in timeouts_ms]
    return _rows(heads, owners, ids, *arrays.value_counts(owners << _PROFILE_BITS | profiles))


def without(stored: Sequence[bytes], owners: Ints, ids: Ints, profiles: Ints) -> list[bytes]:
    """Returns the rows without these executions, and b"" for a row that has none left. The rest keeps its order.

    For each execution in `ids`, `owners` has the position of its lease in `stored`. Raises ImpossibleState if an
    execution is not in that lease.
    """
    heads, pair_columns, held_columns = zip(*map(_split, stored), strict=True)
    if (held_column := b"".join(held_columns)) == arrays.pack(ids):
        return [b""] * len(stored)
    held = arrays.unpack(held_column)
    (left,) = (~arrays.is_among(held, ids)).nonzero()
    if left.size + ids.size != held.size:
        raise ImpossibleState("an execution is leased but not in its lease block")
    pairs = np.frombuffer(b"".join(pair_columns), _PROFILE_COUNT)
    combined = _positions(pair_columns, _PROFILE_COUNT.itemsize) << _PROFILE_BITS | arrays.ints(pairs["profile"])
    # Rows that earlier releases wrote may list their profiles in any order.
    order = combined.argsort(kind="stable")
    gone = order.take(combined[order].searchsorted(ended := owners << _PROFILE_BITS | profiles), mode="clip")
    if combined[gone].tobytes() != ended.tobytes():
        raise ImpossibleState("a leased execution's profile is not in its lease block")
    counts = arrays.ints(pairs["count"]) - np.bincount(gone, minlength=order.size)
    kept = counts.nonzero()[0]
    return _rows(heads, _positions(held_columns, keys.ID_BYTES)[left], held[left], combined[kept], counts[kept])


def deadlines_ms(row: bytes) -> list[int]:
    """Returns the time at which each of a lease's run timeouts ends."""
    (leased_ms, timeouts), _, _ = _split(row)
    return [leased_ms + timeout_ms for timeout_ms in id_columns.unpack_ids(timeouts)] if timeouts else []


def _split(row: bytes) -> tuple[tuple[int, bytes], bytes, bytes]:
    """Returns a row's time and packed run timeouts, its counts by profile, and its ids."""
    leased_ms, timeouts, profiles = rows.LEASE_HEAD.unpack_from(row)
    counts_at = rows.LEASE_HEAD.size + keys.ID_BYTES * timeouts
    ids_at = counts_at + _PROFILE_COUNT.itemsize * profiles
    return (leased_ms, row[rows.LEASE_HEAD.size : counts_at]), row[counts_at:ids_at], row[ids_at:]


def _positions(columns: Sequence[bytes], item_bytes: int) -> Ints:
    """Returns, for each item of the joined columns, the position of its column."""
    return arrays.id_range(0, len(columns)).repeat([len(column) // item_bytes for column in columns])


def _rows(heads: Sequence[tuple[int, bytes]], owners: Ints, ids: Ints, combined: Ints, counts: Ints) -> list[bytes]:
    pairs = np.empty(len(counts), _PROFILE_COUNT)
    pairs["profile"], pairs["count"] = combined & (1 << _PROFILE_BITS) - 1, counts
    pair_columns = _divide(pairs.tobytes(), _PROFILE_COUNT.itemsize, combined >> _PROFILE_BITS, len(heads))
    held_columns = _divide(arrays.pack(ids), keys.ID_BYTES, owners, len(heads))
    found = []
    for (leased_ms, timeouts), counted, held in zip(heads, pair_columns, held_columns, strict=True):
        if not held:
            found.append(b"")
            continue
        head = rows.LEASE_HEAD.pack(leased_ms, len(timeouts) // keys.ID_BYTES, len(counted) // _PROFILE_COUNT.itemsize)
        found.append(head + timeouts + counted + held)
    return found


def _divide(column: bytes, item_bytes: int, positions: Ints, count: int) -> list[bytes]:
    """The reverse of `_positions`: returns `count` columns."""
    if count == 1:
        return [column]
    bounds = positions.searchsorted(arrays.id_range(0, count + 1)) * item_bytes
    return [column[start:stop] for start, stop in pairwise(bounds.tolist())]
