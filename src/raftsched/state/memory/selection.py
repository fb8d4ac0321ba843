"""The ready runs that one lease takes: the front of each lane, as far as the lane was dealt (turns.py)."""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import groupby

import lmdb

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.store import execution_columns as columns
from raftsched.store import keys
from raftsched.store.executions import Range, Run
from raftsched.store.id_runs import adjoining
from raftsched.store.ready_runs import RUN_COUNT, RUN_IDS, ids_of

# The front of a stored run: the first execution, how many are taken, how many stay, the lane, the key and the value.
Portion = tuple[int, int, int, bytes, bytes, bytes]


@dataclass(slots=True)
class Selection:
    """Portions in the order of turns, and the rows keys.meta_turn as they are once it is taken."""

    portions: list[Portion]
    turns: dict[bytes, bytes]
    # The queues that the worker can run only a part of, with its handlers: their turns are its crew's own.
    partial: dict[bytes, HandlerSet]

    def runs(self) -> list[Run]:
        """The executions in the order of the block: within a priority the oldest first. Neighbours make one run."""
        spans: list[Range] = []
        for _, portions in groupby(self.portions, _level_of):
            ids: list[int] = []
            runs: list[Run] = []
            for first, taken, _, _, _, value in portions:
                if taken == 1:
                    ids.append(first)
                elif listed := value[RUN_IDS]:
                    ids += keys.unpack_ids(listed[: taken * keys.ID_BYTES])
                else:
                    runs.append((first, taken))
            spans += [(first, first + count) for first, count in sorted(runs + columns.runs(sorted(ids)))]
        return [(first, end - first) for first, end in adjoining(spans)]

    def in_turn(self) -> list[Run]:
        """The same executions lane by lane, in the order of turns."""
        return columns.runs(
            [number for _, taken, _, _, key, value in self.portions for number in ids_of(key, value)[:taken]]
        )

    def cut(self, amount: int) -> None:
        """Keeps only the first `amount` executions in the order of turns. The stored turns stay near enough."""
        kept: list[Portion] = []
        for first, taken, staying, lane, key, value in self.portions:
            if amount <= 0:
                break
            surplus = max(0, taken - amount)
            kept.append((first, taken - surplus, staying + surplus, lane, key, value))
            amount -= taken
        self.portions = kept


def _level_of(portion: Portion) -> bytes:
    _, _, _, lane, _, _ = portion
    return lane[: keys.LEVEL_BYTES]


def read_portions(cursor: "lmdb.Cursor[bytes]", head: bytes, amounts: Mapping[bytes, int]) -> list[Portion]:
    """The oldest executions of each lane. Keys start with `head`. Raises ImpossibleState when a lane has too few."""
    portions: list[Portion] = []
    number = int.from_bytes
    for lane, amount in amounts.items():
        prefix, left = head + lane, amount
        cursor.set_range(prefix)
        while True:
            key, value = cursor.item()
            if not key.startswith(prefix):
                raise ImpossibleState("a lane of the ready queue has fewer executions than were counted")
            first, count = number(key[keys.RUN_FIRST]), number(value[RUN_COUNT])
            if count >= left:
                portions.append((first, left, count - left, lane, key, value))
                break
            portions.append((first, count, 0, lane, key, value))
            left -= count
            cursor.next()
    return portions
