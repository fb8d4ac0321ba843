"""The executions that one lease takes: the front of each lane, as far as the lane was dealt (state/scheduler/round_robin.py)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import chain, groupby
from operator import itemgetter
from typing import NamedTuple

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import add_count
from raftsched.state.scheduler.mixed_lanes import MixedLanes
from raftsched.state.scheduler.round_robin import Allocation
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_rows import RANGE_COUNT, RANGE_READY_MS

# The front of a stored range: the first execution, how many are taken, how many stay, the lane, the key and ready_ms.
Portion = tuple[int, int, int, bytes, bytes, bytes]

priority_of = itemgetter(slice(lane_keys.PRIORITY_PREFIX_BYTES))


class Front(NamedTuple):
    """The executions of one queue and priority: `portions` of the lanes' own ranges, and the rest from mixed ranges."""

    priority: bytes
    amounts: Mapping[bytes, int]
    portions: list[Portion]
    mixed_amounts: Mapping[bytes, int]
    mixed_ids: list[int]


@dataclass(frozen=True, slots=True)
class FrontReader:
    """Finds the oldest executions of lanes. The keys under `cursor` start with `head`."""

    cursor: "lmdb.Cursor[bytes]"
    head: bytes
    # The number of executions in each lane's own ranges; no zeros.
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
        """The number of executions in the lane's own ranges, among its `amount` oldest."""
        mixed = self.mixed.of(lane)
        most = min(amount, self.in_ranges[lane])
        if not mixed:
            return most
        own = _ids(self._portions({lane: most}))
        newest = sorted([*own, *mixed[:amount]])[amount - 1]
        return sum(execution <= newest for execution in own)

    def _portions(self, amounts: Mapping[bytes, int]) -> list[Portion]:
        """Raises ImpossibleState when a lane has too few."""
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
    """Valid until the ready queue changes. `cursors` holds the rows meta_keys.meta_cursor as they are once it is taken."""

    def __init__(self, reader: FrontReader, deal: Allocation, partial: dict[bytes, HandlerSet]) -> None:
        self._reader = reader
        self.amounts, self.cursors = deal
        self.fronts = reader.fronts(self.amounts)
        # The queues that the worker can run only a part of, with its handlers: their turns are its crew's own.
        self.partial = partial

    def ids(self) -> list[int]:
        """The executions in the order of the block: within a priority the oldest first."""
        found: list[int] = []
        for front in self.fronts:
            found += sorted(_ids(front.portions) + front.mixed_ids) if front.portions else front.mixed_ids
        return found

    def in_turn(self) -> list[int]:
        """The same executions lane by lane, in the order of turns."""
        by_lane: dict[bytes, list[int]] = {lane: [] for lane in self.amounts}
        for front in self.fronts:
            for first, taken, _, lane, _, _ in front.portions:
                by_lane[lane] += range(first, first + taken)
            for lane, amount in front.mixed_amounts.items():
                by_lane[lane] += self._reader.mixed.of(lane)[:amount]
        return [execution for ids in by_lane.values() for execution in sorted(ids)]

    def cut(self, amount: int) -> None:
        """Keeps only the first `amount` executions in the order of turns. The stored turns stay near enough."""
        kept = {}
        for lane, allocated in self.amounts.items():
            if amount <= 0:
                break
            kept[lane] = min(allocated, amount)
            amount -= allocated
        self.amounts, self.fronts = kept, self._reader.fronts(kept)


def _ids(portions: Iterable[Portion]) -> list[int]:
    return list(chain.from_iterable([range(first, first + taken) for first, taken, _, _, _, _ in portions]))
