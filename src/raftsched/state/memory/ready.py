"""The execution queue: PENDING executions as runs (store/ready_runs.py), in lanes of like executions (see keys.lane).

A lease takes from the front of lanes; which lanes, and how much of each, is dealt out in turns.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import add, ne
from typing import TypeVar

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import sums
from raftsched.state.memory.catalog import Catalog
from raftsched.state.memory.crew_lanes import CrewLanes
from raftsched.state.memory.crew_turns import CrewTurns
from raftsched.state.memory.lanes import Lanes
from raftsched.state.memory.limits import Limits
from raftsched.state.memory.queues import Queues
from raftsched.state.memory.selection import Portion, Selection, read_portions
from raftsched.state.memory.turns import Selector, deal_in_order
from raftsched.store import keys, limit_rows, ready_runs, rows
from raftsched.store.executions import ExecutionReader, Run
from raftsched.store.ready_runs import RUN_COUNT, RUN_READY_MS
from raftsched.store.writer import Writer

T = TypeVar("T")
# Turns kept in memory; when there are more, all are forgotten and read anew.
CACHED_TURNS = 100_000


class ReadyLanes:
    """`by_queue` counts what is ready; other threads copy it before they walk through it.

    With a `suspicion` it is the queue of such suspects. They have had their turn, so no turns are kept for them.
    """

    def __init__(self, writer: Writer, catalog: Catalog, queues: Queues, suspicion: int = 0) -> None:
        self._writer = writer
        self.suspicion = suspicion
        self._table = writer.tables.suspects if suspicion else writer.tables.ready
        # The start of each key.
        self._head = bytes((suspicion,)) if suspicion else b""
        self._meta = writer.tables.meta
        self._catalog = catalog
        self._board = queues
        self._crews = queues.crews
        self._lanes = Lanes()
        self._crew_lanes = CrewLanes(self._lanes, catalog, queues.crews)
        self._crew_turns = None if suspicion else CrewTurns(writer)
        # The rows keys.meta_turn that were read or written, by prefix.
        self._turns: dict[bytes, bytes | None] = {}
        self.by_queue: dict[str, int] = {}
        # By name.
        self._queues: dict[str, bytes] = {}
        counts = self._load()
        self._count(list(counts), list(counts.values()))

    def _load(self) -> dict[bytes, int]:
        """Counts the executions of each stored lane, and notes their ages."""
        counts: dict[bytes, int] = {}
        undated_lane, fired_ms = b"", 0
        for key, value in self._writer.cursor(self._table):
            if not key.startswith(self._head):
                continue
            lane, count = key[len(self._head) : -keys.ID_BYTES], keys.unpack_small_id(value[RUN_COUNT])
            ready_ms = int.from_bytes(value[RUN_READY_MS])
            if not ready_ms and lane != undated_lane:
                # Runs of level 1 store no time. The firing of the lane's first execution stands in for it.
                (execution_row,) = ExecutionReader(self._writer).get_all([key[keys.RUN_FIRST]])
                undated_lane, fired_ms = lane, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
            self._board.add_ready(keys.lane_queue(lane), ready_ms or fired_ms, count)
            counts[lane] = counts.get(lane, 0) + count
        return counts

    def add_runs(self, runs: Sequence[tuple[bytes, int, int]]) -> None:
        """(lane, first id, count) each."""
        stamp = self._board.stamp()
        self._writer.put_many(
            self._table,
            [self._head + lane + keys.pack_id(first) for lane, first, _ in runs],
            [keys.pack_small_id(count) + stamp for _, _, count in runs],
        )
        self._became_ready([lane for lane, _, _ in runs], [count for _, _, count in runs])

    def add_new(self, first: int, lanes: Sequence[bytes]) -> None:
        """Adds the executions of one Fire, given the first id and the lane of each. None is a suspect."""
        if lanes[0] == lanes[-1] and lanes.count(lanes[0]) == len(lanes):
            self.add_runs([(lanes[0], first, len(lanes))])
            return
        stamp, distinct = self._board.stamp(), dict.fromkeys(lanes)
        if len(distinct) == len(lanes):
            run_keys = list(map(add, lanes, keys.pack_id_range(first, len(lanes))))
            self._writer.put_many(self._table, run_keys, [keys.pack_small_id(1) + stamp] * len(lanes))
            self._became_ready(lanes, [1] * len(lanes))
        elif not stamp or sum(map(ne, lanes, lanes[1:])) < len(distinct):
            # Level 1 has no lists, and lanes that come one after the other need none.
            self.add_runs(list(_stretches(first, lanes)))
        else:
            by_lane: dict[bytes, list[int]] = {lane: [] for lane in distinct}
            for number, lane in enumerate(lanes, first):
                by_lane[lane].append(number)
            runs = [run for lane, ids in by_lane.items() for run in ready_runs.pack(self._head + lane, ids, stamp)]
            self._writer.put_many(self._table, *zip(*runs, strict=True))
            self._became_ready(list(by_lane), list(map(len, by_lane.values())))

    def _became_ready(self, lanes: Sequence[bytes], counts: Sequence[int]) -> None:
        for queue, count in self._count(lanes, counts).items():
            self._board.became_ready(keys.lane_queue(queue), count)

    def add(self, by_lane: dict[bytes, list[int]]) -> None:
        """Executions of any order in each lane."""
        runs = [(lane, first, count) for lane, ids in by_lane.items() for first, count in _runs(sorted(ids))]
        if runs:
            self.add_runs(runs)

    def select(self, queues: Iterable[int], limit: int, limits: Limits, now_ms: int, handlers: HandlerSet) -> Selection:
        """Up to `limit` executions of these handlers, taken from the queues in this order. Changes nothing."""
        cursor = self._writer.cursor(self._table)
        seen = {queue: self._crew_lanes.seen_by(queue, handlers) for queue in map(keys.pack_small_id, queues)}
        partial = {queue: handlers for queue, lanes in seen.items() if lanes is not self._lanes}
        for lanes in seen.values():
            lanes.unpark_refilled(now_ms)

        def read_turn(prefix: bytes) -> bytes | None:
            if self._crew_turns is None:
                return None
            is_partial = prefix[: keys.QUEUE_BYTES] in partial
            return self._crew_turns.get(handlers, prefix) if is_partial else self._turn(prefix)

        sole = [None] if len(limits) else [lanes.sole(queue) for queue, lanes in seen.items()]
        if all(lane is not None and not keys.lane_limited(lane)[1] for lane in sole if lane != b""):
            deal = deal_in_order({lane: self._lanes.count(lane) for lane in sole if lane}, limit)
        else:
            deal = Selector(limits, now_ms, read_turn).select(seen, limit)
        return Selection(read_portions(cursor, self._head, deal.amounts), deal.turns, partial)

    def take(self, selection: Selection) -> None:
        """Removes the selected executions, and stores the turns."""
        lanes = self._remove_portions(selection.portions) if selection.portions else ()
        if self._crew_turns is None:
            return
        for prefix, turn in selection.turns.items():
            handlers = selection.partial.get(prefix[: keys.QUEUE_BYTES])
            if handlers is not None:
                serving = self._crews.serving(self._catalog.queue_name(keys.lane_queue(prefix)))
                self._crew_turns.put(handlers, prefix, turn, serving)
            elif self._turn(prefix) != turn:
                self._writer.put(self._meta, keys.meta_turn(prefix), turn)
                self._turns[prefix] = turn
        self._forget_crew_turns(lanes)

    def _remove_portions(self, portions: Sequence[Portion]) -> Sequence[bytes]:
        """Returns the lane of each."""
        _, amounts, _, lanes, run_keys, _ = zip(*portions, strict=True)
        self._writer.delete_many(self._table, run_keys)
        if rests := [ready_runs.rest_of(key, value, taken) for _, taken, staying, _, key, value in portions if staying]:
            self._writer.put_many(self._table, *zip(*rests, strict=True))
        for queue, _, its in _by_queue(lanes, portions):
            stamps = [value[RUN_READY_MS] for _, _, _, _, _, value in its]
            for stamp, count in sums(stamps, [taken for _, taken, _, _, _, _ in its]).items():
                self._board.remove_ready(keys.lane_queue(queue), int.from_bytes(stamp), count)
        self._count(lanes, [-amount for amount in amounts])
        return lanes

    def _forget_crew_turns(self, lanes: Iterable[bytes]) -> None:
        """Removes the crews' turns where nothing waits any more, after executions have left these lanes."""
        if not self._crew_turns:
            return
        for share in sorted({lane[: keys.SHARE_BYTES] for lane in lanes}):
            if not self._crew_lanes.has_ready(share[: keys.QUEUE_BYTES]):
                self._crew_turns.forget_queue(share[: keys.QUEUE_BYTES])
            elif not self._lanes.siblings(share):
                self._crew_turns.forget(share)

    def remove(self, lane: bytes, execution: int) -> None:
        """Takes one execution out of the middle. Raises ImpossibleState when it is not there."""
        found = ready_runs.find(self._writer.cursor(self._table), self._head + lane, execution)
        if found is None:
            raise ImpossibleState(f"execution {execution} is PENDING but not in the ready queue")
        key, value = found
        ids, stamp = ready_runs.ids_of(key, value), value[RUN_READY_MS]
        at = ids.index(execution)
        self._writer.delete(self._table, key)
        for part in (ids[:at], ids[at + 1 :]):
            for run in ready_runs.pack(self._head + lane, part, stamp):
                self._writer.put(self._table, *run)
        self._board.remove_ready(keys.lane_queue(lane), int.from_bytes(stamp), 1)
        self._count([lane], [-1])
        self._forget_crew_turns([lane])

    def forget_queues(self, names: Iterable[str]) -> None:
        """Forgets empty queues whose names were removed. A name that comes back has another number."""
        # A new dict, since other threads may be walking through this one.
        by_queue = dict(self.by_queue)
        for name in names:
            if name in self._queues:
                self._lanes.forget_queue(self._queues.pop(name))
                del by_queue[name]
        self.by_queue = by_queue

    def remove_turn(self, prefix: bytes) -> None:
        self._writer.delete(self._meta, keys.meta_turn(prefix))
        self._turns.pop(prefix, None)

    def limits_eased(self, slots: Iterable[int]) -> None:
        """The limits at these slots may let something through that they held back."""
        for slot in slots:
            for lanes in self._crew_lanes:
                if lanes.has_parked:
                    lanes.unpark(slot)

    def unpark_refilled(self, now_ms: int) -> None:
        """Brings back, for every crew, the lanes that waited for a time that has come."""
        for lanes in self._crew_lanes:
            lanes.unpark_refilled(now_ms)

    def leasable(self, queue: str, handlers: HandlerSet) -> int:
        """Executions of a queue and these handlers that are ready and that no pause or limit is known to hold back."""
        number = self._unless_paused(queue)
        return self._crew_lanes.seen_by(number, handlers).open_count(number) if number is not None else 0

    def leasable_from_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """0 when something is leasable, else as `refill_ms`."""
        return 0 if self.leasable(queue, handlers) else self.refill_ms(queue, handlers)

    def count(self, lane: bytes) -> int:
        """Executions that are ready in a lane."""
        return self._lanes.count(lane)

    def counts(self, lanes: Iterable[bytes]) -> Iterator[int]:
        return self._lanes.counts(lanes)

    def last_tenant(self, level: bytes) -> bytes:
        """The tenant that was served last at a priority of a queue; empty if none was."""
        turn = self._turn(level)
        return limit_rows.LEVEL_TURN.unpack(turn)[0] if turn else b""

    @property
    def has_full_lane(self) -> bool:
        """Whether there is a lane with very many, see lanes.FULL."""
        return self._lanes.has_full

    def is_shared(self, queue: str) -> bool:
        """Whether a queue ever had jobs of more than one priority or tenant."""
        number = self._queues.get(queue)
        return number is not None and self._catalog.is_shared(keys.unpack_small_id(number))

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """When a rate that holds executions of the queue back lets the next one through; None: none does."""
        number = self._unless_paused(queue)
        return self._crew_lanes.seen_by(number, handlers).refill_ms(number) if number is not None else None

    def _unless_paused(self, queue: str) -> bytes | None:
        return None if queue in self._board.pauses else self._queues.get(queue)

    def _turn(self, prefix: bytes) -> bytes | None:
        try:
            return self._turns[prefix]
        except KeyError:
            if len(self._turns) >= CACHED_TURNS:
                self._turns = {}
            turn = self._turns[prefix] = self._writer.get(self._meta, keys.meta_turn(prefix))
            return turn

    def _count(self, lanes: Sequence[bytes], changes: Sequence[int]) -> dict[bytes, int]:
        """So many executions more, or fewer, are ready in these lanes. Returns the sums by queue."""
        by_queue = {}
        for queue, its_lanes, its_changes in _by_queue(lanes, changes):
            self._crew_lanes.change(queue, zip(its_lanes, its_changes, strict=True))
            change = by_queue[queue] = sum(its_changes)
            name = self._catalog.queue_name(keys.lane_queue(queue))
            self.by_queue[name] = self.by_queue.get(name, 0) + change
            self._queues[name] = queue
        return by_queue


def _by_queue(lanes: Sequence[bytes], items: Sequence[T]) -> Iterable[tuple[bytes, Sequence[bytes], Sequence[T]]]:
    """Each queue with its lanes and their items."""
    if lanes and max(lanes).startswith(queue := min(lanes)[: keys.QUEUE_BYTES]):
        return [(queue, lanes, items)]
    groups: dict[bytes, tuple[list[bytes], list[T]]] = {}
    for lane, item in zip(lanes, items, strict=True):
        its_lanes, its_items = groups.setdefault(lane[: keys.QUEUE_BYTES], ([], []))
        its_lanes.append(lane)
        its_items.append(item)
    return [(queue, *group) for queue, group in groups.items()]


def _stretches(first: int, lanes: Iterable[bytes]) -> Iterator[tuple[bytes, int, int]]:
    """The lane, first id and length of each stretch of executions in one lane."""
    for lane, alike in groupby(lanes):
        count = len(list(alike))
        yield lane, first, count
        first += count


def _runs(ids: Sequence[int]) -> Iterator[Run]:
    """Ascending ids as runs of consecutive ones."""
    first = previous = ids[0]
    for number in ids[1:]:
        if number != previous + 1:
            yield first, previous - first + 1
            first = number
        previous = number
    yield first, previous - first + 1
