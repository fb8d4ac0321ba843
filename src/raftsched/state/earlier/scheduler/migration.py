"""Presents the ready queues of levels 1 to 3 and of level 4 as one, and moves a backlog from the first to the second.

Below level 4, all executions are in the earlier queue. From level 4 on nothing enters it, and each Tick moves a bounded
part of it. No queue waits for that: a lease first moves the executions that the earlier scheduler would have given it.
The two schedulers may choose different lanes, so a lease also moves the executions that it would otherwise overtake.
Once nothing is left to move, a plain RoundRobinReadyQueue takes over.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain

import numpy as np

from raftsched.model import levels
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.earlier.round_robin.ready import RoundRobinReadyQueue
from raftsched.state.earlier.scheduler.ready import ReadyLanes
from raftsched.state.memory.catalog import Catalog, Profile
from raftsched.state.scheduler.blocks import ReadyBlocks
from raftsched.state.scheduler.cursors import Cursors
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues import lane_keys
from raftsched.store.writer import Writer


class MigratingReadyQueue(RoundRobinReadyQueue):
    """Invariant: no execution is both here and in `earlier`. The two count their executions in one `by_queue`."""

    def __init__(
        self,
        writer: Writer,
        catalog: Catalog,
        queues: Queues,
        blocks: ReadyBlocks,
        cursors: Cursors,
        accounts: Accounts,
        suspicion: int,
    ) -> None:
        super().__init__(writer, catalog, queues, blocks, cursors, accounts, suspicion)
        self._read = accounts.read
        self.earlier = ReadyLanes(writer, catalog, queues, suspicion)
        self.by_queue = self.earlier.by_queue

    @property
    def has_risen(self) -> bool:
        return self._stats.clock.level >= levels.READY_BLOCKS

    def as_plain(self) -> ReadyQueue:
        """Returns a ReadyQueue that takes over this one's fields. Other threads can finish their reads of this one."""
        shared = self._writer, self._catalog, self._stats, self._blocks, self.cursors, self.accounts
        plain = RoundRobinReadyQueue(*shared, self.suspicion)
        for name in vars(plain):
            setattr(plain, name, getattr(self, name))
        return plain

    def migrate(self, limit: int) -> None:
        """Moves up to `limit` executions."""
        self._adopt(self.earlier.take_first_stored(limit))

    def select(self, queues: Sequence[int], limit: int, handlers: HandlerSet, taker: Taker) -> Selection:
        if self.earlier.has_any:
            chosen = self.earlier.select(queues, limit, self._stats.limits, self._stats.clock.now_ms, handlers)
            self._adopt(self.earlier.take_with_times(chosen))
        while (selection := super().select(queues, limit, handlers, taker)).parts and self.earlier.has_any:
            batch = self._read(selection.ids_by_turn())
            if not (overtaken := self._overtaken_lanes(batch)):
                break
            self.put_back(selection, batch["profile"])
            self._adopt(self.earlier.take_oldest(overtaken))
        return selection

    def _overtaken_lanes(self, chosen: ExecutionBatch) -> dict[bytes, int]:
        """Returns the lanes that have an older execution in `earlier` than a chosen one, with how many to move."""
        by_lane: dict[bytes, list[int]] = {}
        for execution, profile in zip(
            chosen.ids.tolist(), self._catalog.by_id(chosen["profile"].tolist()), strict=True
        ):
            by_lane.setdefault(profile.lane, []).append(execution)
        return {
            lane: min(len(ids), unmoved)
            for lane, ids in by_lane.items()
            if (unmoved := self.earlier.count(lane)) and self.earlier.oldest(lane) < max(ids)
        }

    def _adopt(self, ready_ms: Mapping[int, int]) -> None:
        if not ready_ms:
            return
        batch, since_ms = self._read(arrays.ints(list(ready_ms))), arrays.ints(list(ready_ms.values()))
        # Level 1 did not store when an execution became ready, so its fire time is used instead.
        since_ms, profiles = np.where(since_ms, since_ms, batch["fired_ms"]), batch["profile"]
        for second, positions in arrays.positions_by_value(since_ms // 1_000):
            self.add(batch.ids[positions], profiles[positions], second * 1_000)

    # --- changes that go to one of the two, or to both ---

    def add(self, ids: Ints, profiles: Ints, since_ms: int | None = None) -> None:
        """Below level 4, the executions of each profile must have consecutive ids."""
        if self.has_risen:
            super().add(ids, profiles, since_ms)
            return
        counts, first, ranges = Counter(profiles.tolist()), ids.item(0), []
        for profile, count in zip(self._catalog.by_id([*counts]), counts.values(), strict=True):
            ranges.append((profile.lane, first, count))
            first += count
        self.earlier.add_ranges(ranges)

    def add_each(self, profiles: Mapping[int, Profile]) -> None:
        if self.has_risen:
            super().add_each(profiles)
            return
        by_lane: dict[bytes, list[int]] = {}
        for execution, profile in profiles.items():
            by_lane.setdefault(profile.lane, []).append(execution)
        self.earlier.add(by_lane)

    def remove(self, execution: int, profile: Profile) -> None:
        if self.earlier.has_any and self.earlier.has(profile.lane, execution):
            self.earlier.remove(profile.lane, execution)
        else:
            super().remove(execution, profile)

    def forget_queues(self, names: Sequence[str]) -> None:
        super().forget_queues(names)
        self.earlier.forget_queues(names)
        self.earlier.by_queue = self.by_queue

    def limits_eased(self, slots: Sequence[int]) -> None:
        super().limits_eased(slots)
        self.earlier.limits_eased(slots)

    def unthrottle_refilled(self, now_ms: int) -> None:
        super().unthrottle_refilled(now_ms)
        self.earlier.unthrottle_refilled(now_ms)

    # --- reads that cover both ---

    def leasable(self, queue: str, handlers: HandlerSet) -> int:
        return super().leasable(queue, handlers) + self.earlier.leasable(queue, handlers)

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        own_ms = super().refill_ms(queue, handlers)
        if not self.earlier.has_any:
            return own_ms
        return min(filter(None, (own_ms, self.earlier.refill_ms(queue, handlers))), default=None)

    def full_lanes(self) -> set[bytes]:
        return super().full_lanes() | self.earlier.full_lanes()

    @property
    def has_full_lane(self) -> bool:
        return super().has_full_lane or self.earlier.has_full_lane

    def is_shared(self, queue: str) -> bool:
        return super().is_shared(queue) or self.earlier.is_shared(queue)

    def count(self, lane: bytes) -> int:
        return super().count(lane) + self.earlier.count(lane)

    def handlers(self, queue: str) -> set[str]:
        return super().handlers(queue).union(self.earlier.lanes_by_handler(queue))

    def by_namespace(self, queue: str, handler: str) -> Counter[tuple[int, int]]:
        counts = super().by_namespace(queue, handler)
        for lane in list(self.earlier.lanes_by_handler(queue).get(handler, ())):
            counts[lane_keys.namespace_name(lane)] += self.earlier.count(lane)
        return counts

    def lane_counts(self, queues: Iterable[str]) -> Iterator[tuple[bytes, int]]:
        names = list(queues)
        return chain(super().lane_counts(names), self.earlier.lane_counts(names))


def needs_round_robin(level: int, writer: Writer) -> bool:
    """Whether leases follow the rules of levels 1 to 5. They also do until a backlog of levels 1 to 3 has moved."""
    tables = writer.tables
    return level < levels.FAIR_SHARES or any(map(writer.has_rows, (tables.ready, tables.suspects, tables.mixed_runs)))


def unless_migrated(ready: ReadyQueue) -> ReadyQueue:
    """Returns `ready`, or its plain successor if the earlier queue is empty and will stay so."""
    if isinstance(ready, MigratingReadyQueue) and ready.has_risen and not ready.earlier.has_any:
        return ready.as_plain()
    return ready


def migrating(queues: Iterable[ReadyQueue]) -> list[MigratingReadyQueue]:
    """Returns the queues that have a backlog to move."""
    return [one for one in queues if isinstance(one, MigratingReadyQueue) and one.has_risen and one.earlier.has_any]


def earlier_lanes(queues: Iterable[ReadyQueue]) -> list[ReadyLanes]:
    return [one.earlier for one in queues if isinstance(one, MigratingReadyQueue)]


def lanes_of(ready: ReadyQueue) -> ReadyLanes:
    """Returns the queue that the commands of levels 1 to 3 use."""
    assert isinstance(ready, MigratingReadyQueue)
    return ready.earlier
