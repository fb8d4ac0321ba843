"""The executions that one lease takes: the front of each lane, as far as the lane was dealt (turns.py)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import compress, groupby
from operator import gt, itemgetter
from typing import NamedTuple

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.memory.lanes import Lanes
from raftsched.state.memory.mixed_lanes import MixedLanes
from raftsched.state.memory.turns import Deal
from raftsched.store.executions import columns
from raftsched.store.executions.table import Run
from raftsched.store.id_runs import adjoining
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_rows import RUN_COUNT, RUN_READY_MS

# The front of a stored run: the first execution, how many are taken, how many stay, the lane, the key and ready_ms.
Portion = tuple[int, int, int, bytes, bytes, bytes]

level_of = itemgetter(slice(lane_keys.PRIORITY_PREFIX_BYTES))


class Front(NamedTuple):
    """The executions of one queue and priority: `portions` of the lanes' own runs, and the rest from mixed runs."""

    level: bytes
    amounts: Mapping[bytes, int]
    portions: list[Portion]
    mixed_amounts: Mapping[bytes, int]
    mixed_ids: list[int]


@dataclass(frozen=True, slots=True)
class FrontReader:
    """Finds the oldest executions of lanes. The keys under `cursor` start with `head`."""

    cursor: "lmdb.Cursor[bytes]"
    head: bytes
    lanes: Lanes
    mixed: MixedLanes

    def fronts(self, amounts: Mapping[bytes, int]) -> list[Front]:
        if amounts and (level := level_of(min(amounts))) == level_of(max(amounts)):
            return [self._front(level, amounts)]
        return [
            self._front(level, {lane: amounts[lane] for lane in lanes}) for level, lanes in groupby(amounts, level_of)
        ]

    def _front(self, level: bytes, amounts: Mapping[bytes, int]) -> Front:
        if not self.mixed:
            return Front(level, amounts, self._portions(amounts), {}, [])
        mixed, own = amounts, {}
        if self.cursor.set_range(level) and self.cursor.key().startswith(level):
            with_own = compress(amounts, map(gt, self.lanes.counts(amounts), self.mixed.counts(amounts)))
            own = {lane: count for lane in with_own if (count := self._own_among(lane, amounts[lane]))}
        if own:
            mixed = {lane: rest for lane, amount in amounts.items() if (rest := amount - own.get(lane, 0))}
        return Front(level, amounts, self._portions(own), mixed, sorted(self.mixed.oldest(mixed)))

    def _own_among(self, lane: bytes, amount: int) -> int:
        """The number of executions in the lane's own runs, among its `amount` oldest."""
        mixed = self.mixed.of(lane)
        most = min(amount, self.lanes.count(lane) - len(mixed))
        if not mixed or not most:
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
                first, count = number(key[lane_keys.RUN_FIRST]), number(value[RUN_COUNT])
                if count >= left:
                    portions.append((first, left, count - left, lane, key, value[RUN_READY_MS]))
                    break
                portions.append((first, count, 0, lane, key, value[RUN_READY_MS]))
                left -= count
                cursor.next()
        return portions


class Selection:
    """Valid until the ready queue changes. `turns` holds the rows meta_keys.meta_turn as they are once it is taken."""

    def __init__(self, reader: FrontReader, deal: Deal, partial: dict[bytes, HandlerSet]) -> None:
        self._reader = reader
        self.amounts, self.turns = deal
        self.fronts = reader.fronts(self.amounts)
        # The queues that the worker can run only a part of, with its handlers: their turns are its crew's own.
        self.partial = partial

    def runs(self) -> list[Run]:
        """The executions in the order of the block: within a priority the oldest first. Neighbours make one run."""
        found: list[Run] = []
        for front in self.fronts:
            runs = columns.runs(front.mixed_ids)
            if front.portions:
                runs = _joined(sorted([(first, taken) for first, taken, _, _, _, _ in front.portions] + runs))
            found[-1:] = _joined(found[-1:] + runs[:1]) + runs[1:]
        return found

    def in_turn(self) -> list[Run]:
        """The same executions lane by lane, in the order of turns."""
        by_lane: dict[bytes, list[int]] = {lane: [] for lane in self.amounts}
        for front in self.fronts:
            for first, taken, _, lane, _, _ in front.portions:
                by_lane[lane] += range(first, first + taken)
            for lane, amount in front.mixed_amounts.items():
                by_lane[lane] += self._reader.mixed.of(lane)[:amount]
        return columns.runs([execution for ids in by_lane.values() for execution in sorted(ids)])

    def cut(self, amount: int) -> None:
        """Keeps only the first `amount` executions in the order of turns. The stored turns stay near enough."""
        kept = {}
        for lane, dealt in self.amounts.items():
            if amount <= 0:
                break
            kept[lane] = min(dealt, amount)
            amount -= dealt
        self.amounts, self.fronts = kept, self._reader.fronts(kept)


def _joined(runs: Iterable[Run]) -> list[Run]:
    return [(first, end - first) for first, end in adjoining([(first, first + count) for first, count in runs])]


def _ids(portions: Iterable[Portion]) -> list[int]:
    return [execution for first, taken, _, _, _, _ in portions for execution in range(first, first + taken)]
