"""Orders the jobs of one Fire so that executions that will be leased together get neighbouring ids.

Neighbours in one state are stored, leased and ended as one segment. Within a lane, the jobs keep their order.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import chain
from operator import itemgetter

from raftsched.state.context import ApplyContext, grouped
from raftsched.store import keys

# A lease takes a long stretch of each of so few lanes, so they stay whole.
FEW_LANES = 8
# Level 1 takes this for the size of a busy worker's lease.
_LEASED_TOGETHER = 1_000
# A place is a number with three parts: the region, the round, and the lane's rank within a round.
_REGION, _ROUND = 1 << 48, 1 << 14


def as_leased(context: ApplyContext, lanes: Sequence[bytes]) -> Sequence[int]:
    """The positions of the jobs in their new order, given the lane of each.

    Tenants take turns, so an execution with n others before it in its lane is leased in the n-th round from now. In the
    order of rounds, a lease of any size takes one stretch of each region. A wrong forecast only costs time.
    """
    positions, distinct = range(len(lanes)), sorted(dict.fromkeys(lanes))
    if len(distinct) <= FEW_LANES:
        return positions if len(distinct) == 1 else _lane_by_lane(lanes)
    next_places: dict[bytes, int] = {}
    for number, region in enumerate(_regions(context, distinct)):
        waiting = enumerate(context.ready.counts(region), number * _REGION)
        next_places.update(zip(region, [rank + count * _ROUND for rank, count in waiting], strict=True))
    places = []
    for lane in lanes:
        places.append(place := next_places[lane])
        next_places[lane] = place + _ROUND
    return sorted(positions, key=places.__getitem__)


def _lane_by_lane(lanes: Sequence[bytes]) -> list[int]:
    return list(chain.from_iterable(same for _, same in sorted(grouped(lanes, range(len(lanes))))))


def _regions(context: ApplyContext, lanes: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Groups sorted lanes that advance at one pace, with the next in turn first.

    They share queue, priority and handler. A tenant with a weight or a limit has a pace of its own.
    """
    if apart := context.limits.of_limited_tenants(lanes):
        yield from ([lane] for lane in lanes if lane in apart)
        lanes = [lane for lane in lanes if lane not in apart]
    for label, region in grouped([lane[: keys.LEVEL_BYTES] + lane[keys.LANE_HANDLER] for lane in lanes], lanes):
        last = context.ready.last_tenant(label[: keys.LEVEL_BYTES]) if len(region) > 1 else b""
        served = bisect_right(region, last, key=itemgetter(keys.LANE_TENANT))
        yield [*region[served:], *region[:served]]


def of_level_1(groups: Sequence[tuple[bytes, Sequence[int]]]) -> Sequence[int]:
    """Like `as_leased`, given each lane with its positions. Lanes take turns of their share of one lease."""
    if len(groups) == 1:
        ((_, jobs),) = groups
        return jobs
    each = max(1, _LEASED_TOGETHER // len(groups))
    parts = [(at, lane, jobs[at : at + each]) for lane, jobs in groups for at in range(0, len(jobs), each)]
    parts.sort(key=itemgetter(0, 1))
    return list(chain.from_iterable([jobs for _, _, jobs in parts]))
