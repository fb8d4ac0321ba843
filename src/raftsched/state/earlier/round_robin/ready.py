"""The ready queue of levels 4 and 5. Its stored form is the current one, so level 6 only has to load it again."""

from collections.abc import Sequence
from functools import partial

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.earlier.round_robin.keyed_lanes import ByKey, KeyedTenantQueues
from raftsched.state.earlier.round_robin.turns import Turns, take_by_priority
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.blocks import ReadyBlocks
from raftsched.state.scheduler.cursors import LAST, SHARED, USED, WHOLE_QUEUE, Cursors
from raftsched.state.scheduler.lanes import KEY_BITS, KEY_MASK, Runs
from raftsched.state.scheduler.limits import Allowance, key_slot, queue_slot
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.ready import ReadyQueue
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.tenant_queues import TenantQueues
from raftsched.store.arrays import Records
from raftsched.store.writer import Writer


class RoundRobinReadyQueue(ReadyQueue):
    """All executions are in the lanes. The key queues and the accounts stay empty."""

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
        self._throttled_by_key: ByKey = {}

    def _split(self, records: Records) -> tuple[Records, Records, None]:
        return records, records[:0], None

    def _new_priority(self, queue: int) -> TenantQueues:
        leased = self._limits().leased_by_slot
        return KeyedTenantQueues(queue, self._new_group, self._full, self._throttled_by_key, leased)

    def _throttle_empty(self, ready: TenantQueues, runs: Runs) -> None:
        super()._throttle_empty(ready, runs)
        limits = self._stats.limits
        for tenant, lane in zip(runs.tenants, runs.lane_ids(), strict=True) if limits.key_buckets.empty else ():
            if self._await_token(ready, lane) and ready.tenants[tenant].is_open(lane):
                ready.throttle_lane(ready.tenants[tenant], lane)

    def _await_token(self, ready: TenantQueues, lane: int) -> bool:
        """Returns whether the lane has a rate and an empty bucket, and if so notes the time of the next token."""
        refill_ms = self._stats.limits.key_buckets.empty.get(slot := key_slot(lane & KEY_MASK))
        if refill_ms is None or not ready.groups[lane >> KEY_BITS].rate:
            return False
        self._key_throttles.wait(ready.queue, slot, refill_ms)
        return True

    def select(self, queues: Sequence[int], limit: int, handlers: HandlerSet, _taker: Taker, /) -> Selection:
        """Chooses up to `limit` executions that these handlers can run, from the queues in the given order."""
        self.flush()
        selection = Selection(Allowance(self._limits(), self._stats.clock.now_ms))
        for queue in queues:
            if limit and queue in self._queues:
                limit -= self._select_from(queue, limit, handlers, selection)
        return selection

    def _select_from(self, queue: int, limit: int, handlers: HandlerSet, selection: Selection) -> int:
        allowance, wait = selection.allowance, partial(self.wait, queue, selection.allowance)
        if not (by_rank := self.open_priorities(queue, allowance)):
            return 0
        limit = min(limit, allowance.left(queue_slot(queue)))
        priorities, places = [], []
        of_queue = (self.suspicion, queue, WHOLE_QUEUE), SHARED
        for rank, ready in sorted(by_rank.items()):
            assert isinstance(ready, KeyedTenantQueues)
            if foreign := ready.foreign_groups(handlers):
                of_queue = of_queue[0], handlers.digest
            places.append(((self.suspicion, queue, rank), handlers.digest if foreign else SHARED))
            cursors = self.cursors.get(*places[-1])
            priorities.append(Turns(rank, ready, foreign, cursors, allowance, wait, self._writer.allow_preemption))
        count, moved = take_by_priority(priorities, limit, self.cursors.get(*of_queue), allowance)
        while allowance.key_refills_ms:
            self._key_throttles.wait(queue, *allowance.key_refills_ms.popitem())
        if moved:
            selection.cursors[of_queue] = moved
        for turns, place in zip(priorities, places, strict=True):
            if turns.taken:
                selection.parts[queue, turns.rank] = b"".join(turns.taken)
                selection.cursors[place] = turns.last_lanes | {LAST: turns.last, USED: turns.used}
        return count

    def limits_eased(self, slots: Sequence[int]) -> None:
        super().limits_eased(slots)
        for slot in filter(self._throttled_by_key.__contains__, slots):
            for ready, lane in list(self._throttled_by_key[slot]):
                if not self._await_token(ready, lane):
                    ready.ease_lanes(lane)
