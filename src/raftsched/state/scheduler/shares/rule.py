"""The rule of fair shares (see the package's docstring), for the members of many parents at once."""

from typing import NamedTuple

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import ONE, Ints, Mask

# Fractions of a slot are counted in these parts.
WHOLE = 1 << 10
_WHOLE = arrays.constant(WHOLE)
# The members together make this many further bids at first, which costs less than ranking all bids a second time.
_SPARE_BIDS = 512
# If no more bids than this are possible, all are made at once.
_FEW_BIDS = 2 * _SPARE_BIDS
_KEY_BITS = 62
_NEVER = 1 << _KEY_BITS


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
    # Whether `step` is a mere guess, which its executions may far exceed. It matters only with prefetch.
    may_be_long: Mask

    def take(self, positions: Ints) -> "Members":
        return Members._make([column[positions] for column in self])


def divide(members: Members, starts: Ints, wanted: Ints, slots_per_lease: int) -> Ints:
    """Divides the `wanted` executions of each parent, whose members begin at `starts`. Returns each member's number.

    `slots_per_lease` is the part of a slot that a leased execution has on average, unless it is `running`. It is WHOLE
    without prefetch.

    Each execution that a member could take is a *bid*, and the best bids of each parent win. Listing them all would
    cost members × wanted. So a member first makes a few bids, and makes more only if all of them have won.
    """
    most = np.minimum(members.supply, wanted[members.parent])
    is_open = (np.add.reduceat(most, starts) > wanted)[members.parent]
    if True not in is_open.tobytes():
        return most
    stages = _stages(members, _shares(members, starts, wanted, slots_per_lease), slots_per_lease)
    if np.add.reduce(all_bids := most * is_open) <= _FEW_BIDS:
        return np.where(is_open, _winners(members, stages, all_bids, wanted), most)
    per_weight = 2 * WHOLE * wanted // np.add.reduceat(members.weight, starts)
    bids = np.minimum(most, per_weight[members.parent] * members.weight // WHOLE + 2 + _SPARE_BIDS // len(most))
    counts = np.where(is_open, bids, most)
    while True in is_open.tobytes():
        counts = np.where(is_open, _winners(members, stages, counts * is_open, wanted), counts)
        # A bid that has lost cannot win against more bids, and parents without new bids are settled.
        wants_more = (counts == bids) & (bids < most)
        is_open = np.logical_or.reduceat(wants_more, starts)[members.parent]
        counts[wants_more] = bids[wants_more] = np.minimum(most, 8 * bids)[wants_more]
    return counts


def _shares(members: Members, starts: Ints, wanted: Ints, slots_per_lease: int) -> Ints:
    """Returns each member's share in parts of a slot. A member with too little work leaves the rest to the others."""
    has_work = np.sign(members.supply)
    parent, weight, per_lease = members.parent, members.weight * has_work, arrays.constant(slots_per_lease)
    slots = members.running * _WHOLE + (members.held - members.running) * per_lease
    total = np.add.reduceat(slots * np.sign(weight), starts) + wanted * per_lease
    demand = (members.held + members.supply) * _WHOLE
    is_content = arrays.ints(demand * np.add.reduceat(weight, starts)[parent] < total[parent] * weight)
    rest = total - np.add.reduceat(demand * is_content, starts)
    rest_weight = np.maximum(np.add.reduceat(weight - weight * is_content, starts), ONE)
    found: Ints = np.maximum(np.minimum(rest[parent] * weight // rest_weight[parent], members.most_share), ONE)
    return found


class _Stages(NamedTuple):
    """Bids are ordered by *stage*, and then by time. The stage grows with the slots that a member would hold for its
    weight. It grows again where the `whole` slots of its share end, and where the `fraction` ends.

    Prefetched executions all stay in the stage of the fraction. So for a member that may prefetch, no more than
    `most_held` slots count.
    """

    whole: Ints
    fraction: Ints
    most_held: Ints | None


def _stages(members: Members, shares: Ints, slots_per_lease: int) -> _Stages:
    whole, fraction = shares // _WHOLE, -(-shares // _WHOLE)
    if slots_per_lease >= WHOLE:
        return _Stages(whole, fraction, None)
    may_prefetch = ~members.may_be_long & (members.running * _WHOLE < shares)
    return _Stages(whole, np.where(may_prefetch, _NEVER, fraction), np.where(may_prefetch, whole, _NEVER))


def _winners(members: Members, stages: _Stages, bids: Ints, wanted: Ints) -> Ints:
    """Returns how many of each member's first `bids` are among the best of its parent."""
    owner = arrays.id_range(0, len(bids)).repeat(bids)
    number = arrays.id_range(0, len(owner)) - (np.add.accumulate(bids) - bids)[owner]
    parent, held = members.parent[owner], members.held[owner] + number
    if stages.most_held is not None:
        held = np.minimum(held, stages.most_held[owner])
    stage = held // members.weight[owner] if arrays.largest(members.weight) > 1 else held
    stage = stage + arrays.ints(held >= stages.whole[owner]) + arrays.ints(held >= stages.fraction[owner])
    keys = _combined(parent * (arrays.largest(stage) + 1) + stage, members.used[owner] + number * members.step[owner])
    return arrays.ints(np.bincount(owner[_is_among_lowest(keys, parent, wanted)], minlength=len(bids)))


def _is_among_lowest(keys: Ints, parent: Ints, wanted: Ints) -> Mask:
    """Flags the `wanted` lowest keys of each parent, and the earlier ones in a tie. A later parent has higher keys."""
    bounds, ascending = parent.searchsorted(arrays.id_range(0, len(wanted) + 1)), arrays.ascending(keys)
    stops = np.minimum(bounds[:-1] + wanted, bounds[1:])
    highest = ascending[stops - ONE]
    found: Mask = keys < (threshold := highest[parent])
    (tied,) = (keys == threshold).nonzero()
    places = stops - ascending.searchsorted(highest) + tied.searchsorted(bounds[:-1])
    found[tied] = arrays.id_range(0, len(tied)) < places[parent[tied]]
    return found


def ordered(major: Ints, minor: Ints) -> Ints:
    """Returns the stable order by two non-negative keys."""
    return arrays.stable_order(_combined(major, minor) if major.size > 1 else major)


def _combined(major: Ints, minor: Ints) -> Ints:
    """Returns one key that sorts like two non-negative keys."""
    minor_bits = arrays.largest(minor).bit_length()
    if arrays.largest(major).bit_length() + minor_bits > _KEY_BITS:
        minor, minor_bits = np.sort(minor).searchsorted(minor), len(minor).bit_length()
    return major << minor_bits | minor
