"""Orders the jobs of one Fire so that executions that will be leased together get neighbouring ids.

Neighbours in one state are stored, leased and ended as one segment. Within a lane, the jobs keep their order.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from operator import itemgetter

from raftsched.state.context import ApplyContext, grouped
from raftsched.state.scheduler.selection import priority_of
from raftsched.store.queues import lane_keys

# A lease takes a long stretch of each of so few lanes, so they stay whole.
FEW_LANES = 8
# A place is a number with three parts: the region, the round, and the lane's rank within a round.
_REGION, _ROUND = 1 << 48, 1 << 14
_tenant_queue_of = itemgetter(slice(lane_keys.TENANT_QUEUE_BYTES))


def is_predictable(lanes: Collection[bytes]) -> bool:
    """Whether `as_leased` keeps the executions of these different lanes together."""
    return len(lanes) <= FEW_LANES or len(set(map(_tenant_queue_of, lanes))) == len(lanes)


def by_priority(lanes: Sequence[bytes]) -> Sequence[int]:
    """Orders by queue and priority alone, so that each of these makes one range of the ready queue."""
    return _label_by_label(list(map(priority_of, lanes)))


def as_leased(context: ApplyContext, lanes: Sequence[bytes]) -> Sequence[int]:
    """The positions of the jobs in their new order, given the lane of each.

    Tenants take turns, so an execution with n others before it in its lane is leased in the n-th round from now. In the
    order of rounds, a lease of any size takes one stretch of each region. A wrong forecast only costs time.
    """
    positions, distinct = range(len(lanes)), sorted(dict.fromkeys(lanes))
    if len(distinct) <= FEW_LANES:
        return positions if len(distinct) == 1 else _label_by_label(lanes)
    next_places: dict[bytes, int] = {}
    for number, region in enumerate(_regions(context, distinct)):
        waiting = enumerate(context.ready.counts(region), number * _REGION)
        next_places.update(zip(region, [rank + count * _ROUND for rank, count in waiting], strict=True))
    places = []
    for lane in lanes:
        places.append(place := next_places[lane])
        next_places[lane] = place + _ROUND
    return sorted(positions, key=places.__getitem__)


def _label_by_label(labels: Sequence[bytes]) -> list[int]:
    return sorted(range(len(labels)), key=labels.__getitem__)


def _regions(context: ApplyContext, lanes: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Groups sorted lanes that advance at one pace, with the next in turn first.

    They share queue, priority and handler. A tenant with a weight or a limit has a pace of its own.
    """
    if apart := {lane for lane in lanes if lane[lane_keys.LANE_TENANT] in context.limits.tenants}:
        yield from ([lane] for lane in lanes if lane in apart)
        lanes = [lane for lane in lanes if lane not in apart]
    for label, region in grouped(
        [lane[: lane_keys.PRIORITY_PREFIX_BYTES] + lane[lane_keys.LANE_HANDLER] for lane in lanes], lanes
    ):
        last = context.ready.last_tenant(label[: lane_keys.PRIORITY_PREFIX_BYTES]) if len(region) > 1 else b""
        served = bisect_right(region, last, key=itemgetter(lane_keys.LANE_TENANT))
        yield [*region[served:], *region[:served]]
