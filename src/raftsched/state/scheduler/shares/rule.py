"""The rule of fair shares (see the package's docstring), for the members of many parents at once."""

from typing import NamedTuple

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask

# Fractions of a slot are counted in these parts.
WHOLE = 1 << 10
_KEY_BITS = 62


class Members(NamedTuple):
    """The members of a tier, as columns. Siblings are adjacent, and the earlier one wins a tie."""

    # The position of the parent. It ascends from 0, without gaps.
    parent: Ints
    weight: Ints
    # A bound on the share, in parts of a slot. It stands in for siblings that are not among the members.
    most_share: Ints
    # The most executions that the member can take.
    supply: Ints
    # Its leased executions, and those among them that are known to have a slot.
    held: Ints
    running: Ints
    # The slot time that it has used and that one more execution would add, each divided by its weight.
    used: Ints
    step: Ints
    # Whether `step` is a mere guess, which its executions may far exceed.
    may_be_long: Mask

    def take(self, positions: Ints) -> "Members":
        return Members._make([column[positions] for column in self])


def divide(members: Members, wanted: Ints, slots_per_lease: int) -> Ints:
    """Divides the `wanted` executions of each parent, and returns each member's number.

    `slots_per_lease` is the part of a slot that a leased execution has on average, unless it is `running`. It is WHOLE
    without prefetch.

    Each execution that a member could take is a *bid*, and the best bids of each parent win. Listing them all would
    cost members × wanted. So a member first makes a few bids, and makes more only if all of them have won.
    """
    most = np.minimum(members.supply, wanted[members.parent])
    starts = arrays.run_starts(members.parent)
    if not np.count_nonzero(np.add.reduceat(most, starts) > wanted):
        return most
    shares = _shares(members, starts, wanted, slots_per_lease)
    may_prefetch = ~members.may_be_long & (members.running * WHOLE < shares) & (slots_per_lease < WHOLE)
    weights = np.add.reduceat(members.weight, starts)[members.parent]
    bids = np.minimum(most, 2 * wanted[members.parent] * members.weight // weights + 2)
    counts = _winners(members, shares, may_prefetch, bids, wanted)
    while np.count_nonzero(wants_more := (counts == bids) & (bids < most)):
        # A bid that has lost cannot win against more bids, and parents without new bids are settled.
        is_open = np.logical_or.reduceat(wants_more, starts)[members.parent]
        bids = np.where(wants_more, np.minimum(most, 8 * bids), bids)
        again = _winners(members, shares, may_prefetch, np.where(wants_more, bids, counts) * is_open, wanted)
        counts = np.where(is_open, again, counts)
    return counts


def _shares(members: Members, starts: Ints, wanted: Ints, slots_per_lease: int) -> Ints:
    """Returns each member's share in parts of a slot. A member with too little work leaves the rest to the others."""
    parent, weight = members.parent, members.weight * (members.supply > 0)
    slots = members.running * WHOLE + (members.held - members.running) * slots_per_lease
    total = np.add.reduceat(slots * (weight > 0), starts) + wanted * slots_per_lease
    demand = (members.held + members.supply) * WHOLE
    is_content = demand * np.add.reduceat(weight, starts)[parent] < total[parent] * weight
    rest = total - np.add.reduceat(demand * is_content, starts)
    rest_weight = np.maximum(np.add.reduceat(weight * ~is_content, starts), 1)
    found: Ints = np.maximum(np.minimum(rest[parent] * weight // rest_weight[parent], members.most_share), 1)
    return found


def _winners(members: Members, shares: Ints, may_prefetch: Mask, bids: Ints, wanted: Ints) -> Ints:
    """Returns how many of each member's first `bids` are among the best of its parent."""
    owner = arrays.id_range(0, len(bids)).repeat(bids)
    positions = arrays.id_range(0, len(owner))
    number = positions - (bids.cumsum() - bids)[owner]
    parent, weight, share = members.parent[owner], members.weight[owner], shares[owner]
    # Bids are ordered by *stage*, and then by time. The stage grows with the slots that a member would hold for its
    # weight. It also grows where the whole slots of the share end, and where the fraction ends. Prefetched executions
    # all stay in the stage of the fraction.
    held = members.held[owner] + number
    is_prefetched = may_prefetch[owner]
    held = np.where(is_prefetched, np.minimum(held, share // WHOLE), held)
    stage = held // weight + (held * WHOLE + WHOLE > share) + ((held * WHOLE >= share) & ~is_prefetched)
    time = members.used[owner] + number * members.step[owner]
    order = ordered(parent * (stage.max() + 1) + stage, time)
    has_won = positions < (parent.searchsorted(arrays.id_range(0, len(wanted))) + wanted)[parent]
    return arrays.ints(np.bincount(owner[order[has_won]], minlength=len(bids)))


def ordered(major: Ints, minor: Ints) -> Ints:
    """Returns the stable order by two non-negative keys. One combined key sorts many times faster, if it fits."""
    minor_bits = int(minor.max()).bit_length()
    if int(major.max()).bit_length() + minor_bits > _KEY_BITS:
        return arrays.ints(np.lexsort((minor, major)))
    return (major << minor_bits | minor).argsort(kind="stable")
