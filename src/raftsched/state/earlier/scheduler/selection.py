"""Finds the ids of the executions that a lease takes: the oldest of each lane.

round_robin.py decides how many executions each lane gives. This module reads them from the front of each lane, merging
the lane's single-lane ranges with its part of the mixed ranges (mixed_lanes.py).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import chain, groupby
from operator import itemgetter
from typing import NamedTuple

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import add_count
from raftsched.state.earlier.scheduler.mixed_lanes import MixedLanes
from raftsched.state.earlier.scheduler.round_robin import Allocation
from raftsched.store.earlier.ready_rows import RANGE_COUNT, RANGE_READY_MS
from raftsched.store.queues import lane_keys

# The part taken from one stored range: (first id, number taken, number left, lane, row key, packed ready time).
Portion = tuple[int, int, int, bytes, bytes, bytes]

priority_of = itemgetter(slice(lane_keys.PRIORITY_PREFIX_BYTES))


class Front(NamedTuple):
    """The selected executions of one queue and priority.

    `amounts` has their number by lane. `portions` are those in single-lane ranges. The rest are in mixed ranges:
    `mixed_amounts` has their number by lane, and `mixed_ids` their ids in ascending order.
    """

    priority: bytes
    amounts: Mapping[bytes, int]
    portions: list[Portion]
    mixed_amounts: Mapping[bytes, int]
    mixed_ids: list[int]


@dataclass(frozen=True, slots=True)
class FrontReader:
    """Finds the oldest executions of lanes. `cursor` is an LMDB cursor on the ranges, whose keys begin with `head`."""

    cursor: "lmdb.Cursor[bytes]"
    head: bytes
    # By lane: the number of its executions that are not in mixed ranges. Holds no zeros.
    in_ranges: Mapping[bytes, int]
    mixed: MixedLanes

    def fronts(self, amounts: Mapping[bytes, int]) -> list[Front]:
        if amounts and (priority := priority_of(min(amounts))) == priority_of(max(amounts)):
            return [self._front(priority, amounts)]
        return [
            self._front(priority, {lane: amounts[lane] for lane in lanes})
            for priority, lanes in groupby(amounts, priority_of)
        ]

    def _front(self, priority: bytes, amounts: Mapping[bytes, int]) -> Front:
        if not self.mixed:
            return Front(priority, amounts, self._portions(amounts), {}, [])
        mixed, with_own = amounts, filter(self.in_ranges.__contains__, amounts)
        own = {lane: count for lane in with_own if (count := self._count_in_lane_ranges(lane, amounts[lane]))}
        if own:
            mixed = dict(amounts)
            for lane, count in own.items():
                add_count(mixed, lane, -count)
        return Front(priority, amounts, self._portions(own), mixed, sorted(self.mixed.oldest(mixed)))

    def _count_in_lane_ranges(self, lane: bytes, amount: int) -> int:
        """Returns how many of the lane's oldest `amount` executions are in single-lane ranges."""
        mixed = self.mixed.of(lane)
        most = min(amount, self.in_ranges[lane])
        if not mixed:
            return most
        own = _ids(self._portions({lane: most}))
        newest = sorted([*own, *mixed[:amount]])[amount - 1]
        return sum(execution <= newest for execution in own)

    def _portions(self, amounts: Mapping[bytes, int]) -> list[Portion]:
        """Reads the given number of executions from each lane's ranges.

        Raises ImpossibleState if a lane has too few.
        """
        portions: list[Portion] = []
        cursor, number = self.cursor, int.from_bytes
        for lane, amount in amounts.items():
            prefix, left = self.head + lane, amount
            cursor.set_range(prefix)
            while True:
                key, value = cursor.item()
                if not key.startswith(prefix):
                    raise ImpossibleState("a lane of the ready queue has fewer executions than were counted")
                first, count = number(key[lane_keys.RANGE_FIRST]), number(value[RANGE_COUNT])
                if count >= left:
                    portions.append((first, left, count - left, lane, key, value[RANGE_READY_MS]))
                    break
                portions.append((first, count, 0, lane, key, value[RANGE_READY_MS]))
                left -= count
                cursor.next()
        return portions


class Selection:
    """The executions that one lease would take. It is valid until the ready queue changes.

    `amounts` has their number by lane, in round-robin order, and `fronts` locates them. `cursors` has the cursors to
    store when the selection is taken, by queue and prefix.
    """

    def __init__(self, reader: FrontReader, allocation: Allocation, partial: dict[bytes, HandlerSet]) -> None:
        self._reader = reader
        self.amounts, self.cursors = allocation
        self.fronts = reader.fronts(self.amounts)
        # The queues for which the worker lacks some handlers, each with the handlers that it has. The round-robin
        # cursors of these queues are stored separately for the worker's group.
        self.partial = partial

    def ids(self) -> list[int]:
        """Returns the execution ids in lease order: grouped by priority, and oldest first within each."""
        found: list[int] = []
        for front in self.fronts:
            found += sorted(_ids(front.portions) + front.mixed_ids) if front.portions else front.mixed_ids
        return found

    def ids_by_lane(self) -> list[int]:
        """Returns the same ids lane by lane, in round-robin order."""
        by_lane: dict[bytes, list[int]] = {lane: [] for lane in self.amounts}
        for front in self.fronts:
            for first, taken, _, lane, _, _ in front.portions:
                by_lane[lane] += range(first, first + taken)
            for lane, amount in front.mixed_amounts.items():
                by_lane[lane] += self._reader.mixed.of(lane)[:amount]
        return [execution for ids in by_lane.values() for execution in sorted(ids)]

    def cut(self, amount: int) -> None:
        """Keeps only the first `amount` executions in round-robin order, to fit a limit on the lease's payload bytes.

        The cursors stay as if all had been taken, so the lanes that were cut off wait for the next round.
        """
        kept = {}
        for lane, allocated in self.amounts.items():
            if amount <= 0:
                break
            kept[lane] = min(allocated, amount)
            amount -= allocated
        self.amounts, self.fronts = kept, self._reader.fronts(kept)


def _ids(portions: Iterable[Portion]) -> list[int]:
    return list(chain.from_iterable([range(first, first + taken) for first, taken, _, _, _, _ in portions]))
