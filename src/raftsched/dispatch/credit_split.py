"""Splits a worker's credit between the handlers of its slot pool and its other handlers.

The scheduler's fair shares (state/scheduler/shares/) decide which executions fill a lease. This module decides how
large the leases of these two *parts* may be. The scheduler treats the parts as two worker pools, but a pooled handler
also occupies one of the worker's ordinary slots. Without a split, the part with the longer jobs would come to hold them
all. Reservations do not prevent that, because they divide limits and keys, and not slots.

While both parts have work, each gets a fraction of the worker's slots, by queue and priority, and at least one slot.
Prefetch is split by their recent completions. By Little's law, that leaves the running executions at those fractions,
however long each takes.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache, partial
from statistics import fmean
from typing import NamedTuple

from raftsched.dispatch.ports import MachineViews
from raftsched.dispatch.stream_groups import Group, Stream
from raftsched.internal.v1.command_pb2 import POOLING_UNPOOLED
from raftsched.state.scheduler.shares.tiers import HIGHEST_WEIGHT

# The time constant with which completions are forgotten.
_RECENT_S = 1.0
# After an empty lease, no slots are kept for a group for this long.
_EMPTY_S = 0.1


@dataclass(slots=True)
class _Demand:
    # The group's highest leasable priority, for each queue that has one.
    priorities: Mapping[str, int]
    # Whether it has ready executions, even if a limit throttles them.
    has_ready: bool
    # Its leasable executions for which no worker keeps a slot yet.
    unplaced: int = 0


class _Held(NamedTuple):
    unfinished: int
    # The executions whose slots the credit shows as free, but whose results the state does not have yet.
    ending: int


def lease_caps(machine: MachineViews, groups: Iterable[Group], now_s: float) -> dict[Stream, int]:
    """Returns the most that the next round may lease for each stream that must leave credit to its other part."""
    caps: dict[Stream, int] = {}
    if not (unpooled := [group for group in groups if group.pooling == POOLING_UNPOOLED]):
        return caps
    demand_of = cache(partial(_demand, machine, now_s))
    for group in unpooled:
        for whole in group.available if demand_of(group).has_ready else ():
            pool, row = whole.pooled, machine.occupancy.slot_pools.get(whole.session)
            if pool and pool.group and row and demand_of(pool.group).has_ready:
                demands = {whole: demand_of(group), pool: demand_of(pool.group)}
                caps |= {} if whole.session in machine.ejections else _divide(machine, demands, row.slots, now_s)
    return caps


def _demand(machine: MachineViews, now_s: float, group: Group) -> _Demand:
    if group.emptied_s > max(group.served_s, now_s - _EMPTY_S):
        return _Demand({}, has_ready=False)
    queues, handlers = [*filter(machine.ready_by_queue.get, group.queues)], group.handlers
    priorities = {one: found for one in queues if (found := machine.highest_priority(one, handlers)) is not None}
    names = (name for queue in queues for name in machine.ready_handlers(queue, handlers.namespace))
    leasable = sum(machine.leasable(queue, handlers) for queue in priorities)
    return _Demand(priorities, leasable > 0 or any(name in handlers for name in names), leasable)


def _divide(
    machine: MachineViews, demands: Mapping[Stream, _Demand], pool_slots: int, now_s: float
) -> dict[Stream, int]:
    whole, pool = demands
    held, pairs = _held(machine, whole, pool, pool_slots), ((whole, pool), (pool, whole))
    if not all(demand.priorities for demand in demands.values()):
        # A throttled part keeps its slots until its results are applied, since those may free its limit.
        return {
            one: max(0, whole.free_slots - held[other].ending)
            for one, other in pairs
            if demands[one].priorities and held[other].ending
        }
    _note_finished(pool, pool.granted - held[pool].unfinished, now_s)
    _note_finished(whole, whole.granted - pool.granted - held[whole].unfinished, now_s)
    fraction = _fraction(demands[pool].priorities, demands[whole].priorities)
    share = max(1, min(round(whole.slots * fraction), pool_slots, whole.slots - 1))
    shares = {pool: share, whole: whole.slots - share}
    prefetch = max(0, held[whole].unfinished + held[pool].unfinished + whole.credit_total - whole.granted - whole.slots)
    # Long jobs can end together too, so one completion for each slot earns no prefetch.
    rates = {one: max(0, one.recently_finished - whole.slots) for one in shares}
    total_rate = sum(rates.values()) or 1
    owed = {one: max(0, shares[one] + round(prefetch * rates[one] / total_rate) - held[one].unfinished) for one in held}
    caps = {}
    for one, other in pairs:
        # No slot stays idle for a part that has no credit or no execution for it.
        kept = min(owed[other], other.free_slots, demands[other].unplaced)
        demands[other].unplaced -= kept
        caps[one] = max(owed[one], whole.free_slots - kept)
    return caps


def _held(machine: MachineViews, whole: Stream, pool: Stream, pool_slots: int) -> dict[Stream, _Held]:
    leased = machine.occupancy.leased.get(whole.session, 0)
    pooled = sum(machine.occupancy.pooled.get(whole.session, {}).values())
    in_pool = _unfinished(pool, pool_slots, pooled)
    outside = max(0, min(leased - pooled, _unfinished(whole, whole.slots, leased) - in_pool))
    return {pool: _Held(in_pool, pooled - in_pool), whole: _Held(outside, leased - pooled - outside)}


def _unfinished(stream: Stream, slots: int, leased: int) -> int:
    """Credit arrives together with results, so it shows a free slot before the state does."""
    free = stream.credit_total - stream.granted - stream.prefetch
    return max(0, min(leased, slots - free)) if free > 0 else leased


def _note_finished(part: Stream, total: int, now_s: float) -> None:
    decay = math.exp((part.counted_s - now_s) / _RECENT_S)
    part.recently_finished = max(0, part.recently_finished + total - part.finished) * decay
    part.finished, part.counted_s = total, now_s


def _fraction(own: Mapping[str, int], other: Mapping[str, int]) -> float:
    """Returns a part's fraction of the slots, given both parts' priorities by queue."""

    def within(queue: str) -> float:
        if queue not in own or queue not in other:
            return float(queue in own)
        if own[queue] == other[queue]:
            return 0.5
        return (HIGHEST_WEIGHT if own[queue] > other[queue] else 1) / (HIGHEST_WEIGHT + 1)

    return fmean(map(within, {*own, *other}))
