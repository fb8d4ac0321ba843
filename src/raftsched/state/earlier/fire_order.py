"""Orders the jobs of one Fire command so that executions that will be leased together get consecutive ids.

Consecutive executions in the same state are stored, leased and acknowledged as one segment, which is much cheaper than
handling separate rows. Jobs keep their order within each lane (a FIFO subqueue of the ready queue).
"""

from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from operator import itemgetter

from raftsched.state.context import ApplyContext, grouped
from raftsched.state.earlier.scheduler.migration import lanes_of
from raftsched.state.earlier.scheduler.selection import priority_of
from raftsched.store.queues import lane_keys

# With at most this many lanes, a lease takes a long run from each lane, so the lanes are not interleaved.
FEW_LANES = 8
# A sort key packs three numbers: the region (see `_regions`), the round-robin round, and the lane's rank in the round.
_REGION, _ROUND = 1 << 48, 1 << 14
_tenant_queue_of = itemgetter(slice(lane_keys.TENANT_QUEUE_BYTES))


def is_predictable(lanes: Collection[bytes]) -> bool:
    """Whether the order in which these distinct lanes will be leased can be predicted.

    That is so if they are few, or each is the only lane of its tenant queue, so that only the round-robin between
    tenants matters.
    """
    return len(lanes) <= FEW_LANES or len(set(map(_tenant_queue_of, lanes))) == len(lanes)


def by_priority(lanes: Sequence[bytes]) -> Sequence[int]:
    """Returns the jobs' positions sorted by queue and priority only, so that each such pair gets one range of ids."""
    return _positions_sorted_by(list(map(priority_of, lanes)))


def as_leased(context: ApplyContext, lanes: Sequence[bytes]) -> Sequence[int]:
    """Returns the jobs' positions in the predicted lease order, given the lane of each job.

    Tenants are served round-robin, so an execution with n others ahead of it in its lane is leased in round n. If ids
    follow the rounds, a lease of any size takes one range of consecutive ids from each region (see `_regions`). A wrong
    prediction costs time but does not affect correctness.
    """
    positions, distinct = range(len(lanes)), sorted(dict.fromkeys(lanes))
    if len(distinct) <= FEW_LANES:
        return positions if len(distinct) == 1 else _positions_sorted_by(lanes)
    next_places: dict[bytes, int] = {}
    for number, region in enumerate(_regions(context, distinct)):
        waiting = enumerate(lanes_of(context.ready).counts(region), number * _REGION)
        next_places.update(zip(region, [rank + count * _ROUND for rank, count in waiting], strict=True))
    places = []
    for lane in lanes:
        places.append(place := next_places[lane])
        next_places[lane] = place + _ROUND
    return sorted(positions, key=places.__getitem__)


def _positions_sorted_by(labels: Sequence[bytes]) -> list[int]:
    return sorted(range(len(labels)), key=labels.__getitem__)


def _regions(context: ApplyContext, lanes: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Groups sorted lanes into regions: lanes that are served at the same rate.

    The lanes of a region share queue, priority and handler, and start with the lane that the round-robin will serve
    next. A lane whose tenant has a weight or a limit forms a separate region.
    """
    if apart := {lane for lane in lanes if lane[lane_keys.LANE_TENANT] in context.limits.tenants}:
        yield from ([lane] for lane in lanes if lane in apart)
        lanes = [lane for lane in lanes if lane not in apart]
    for label, region in grouped(
        [lane[: lane_keys.PRIORITY_PREFIX_BYTES] + lane[lane_keys.LANE_HANDLER] for lane in lanes], lanes
    ):
        last = lanes_of(context.ready).last_tenant(label[: lane_keys.PRIORITY_PREFIX_BYTES]) if len(region) > 1 else b""
        served = bisect_right(region, last, key=itemgetter(lane_keys.LANE_TENANT))
        yield [*region[served:], *region[:served]]
