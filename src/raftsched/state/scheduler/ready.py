"""The ready queue: holds the PENDING executions, and is the commands' entry point to the scheduler."""

import struct
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import islice

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.suspicion import BORROWS
from raftsched.state.memory.catalog import Catalog, Profile
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler import key_queues, lanes
from raftsched.state.scheduler.blocks import ReadyBlocks
from raftsched.state.scheduler.buckets import rate_of
from raftsched.state.scheduler.cursors import Cursors
from raftsched.state.scheduler.key_queues import KeyQueues
from raftsched.state.scheduler.lanes import ENTRY_BYTES, KEY_BITS, KEY_MASK, Entries, Runs
from raftsched.state.scheduler.limits import (
    Allowance,
    Limits,
    handler_slot,
    key_slot,
    keys_among,
    queue_slot,
    tenant_slot,
)
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.state.scheduler.selector import Selector
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueue, TenantQueues
from raftsched.state.scheduler.throttles import Throttles, Waiter
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_blocks import LARGE_LANE, LOWEST_RANK
from raftsched.store.writer import Writer

_PACKED_IDS = struct.Struct(">QQQ")


class ReadyQueue:
    """The main ready queue, with `suspicion` 0, or that of the suspects with one grade of suspicion (suspects.py).

    Commands change it on the core thread. A lease calls `select`, and then either `take` or `put_back`.

    Invariant: between commands, the lanes and `key_queues` together have exactly the live records of the stored ready
    blocks with this suspicion. An execution is in both if its concurrency key admits it.
    """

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
        self._writer = writer
        self._catalog = catalog
        self._stats = queues
        self._blocks = blocks
        self.cursors = cursors
        self.accounts = accounts
        self.suspicion = suspicion
        # ApplyContext sets this. It returns the status of each execution, or 0 if that does not exist.
        self.statuses: Callable[[Ints], Ints]
        # And this. Given profiles and the time at which a breaker opened, it returns whose failures cost no attempt.
        self.are_spared: Callable[[Ints, int], Mask]
        # By queue id and rank. Between commands, none is empty.
        self._queues: dict[int, dict[int, TenantQueues]] = {}
        self._throttles = Throttles()
        # The same for the default limit and for the rates of keys. Their times are by the bucket clocks (buckets.py),
        # and only decide when the lease planner proposes.
        self._default_throttles, self._key_throttles = Throttles(), Throttles()
        self._all_throttles = self._throttles, self._default_throttles, self._key_throttles
        self.key_queues = KeyQueues(catalog.handler_name, writer.allow_preemption)
        # The lanes with at least `lanes.FULL` executions.
        self._full: set[tuple[TenantQueue, int]] = set()
        # The number of ready executions by queue name, which may be 0. Other threads must copy it before iterating it.
        self.by_queue: dict[str, int] = {}
        # The ids of those queues. No queue has the id 0.
        self._ids: dict[str, int] = {}
        # The profile ids of the executions that `flush` will remove, and of those that it will then add.
        self._leaving: dict[int, int] = {}
        self._arriving: dict[int, int] = {}
        # The executions whose live records have the flag LARGE_LANE.
        self._large: set[int] = set()

    def _limits(self) -> Limits:
        return self._stats.limits.without_leases() if self.suspicion & BORROWS else self._stats.limits

    # --- adding and removing ---

    def add(self, ids: Ints, profiles: Ints, since_ms: int | None = None) -> None:
        """Adds executions that become ready now, or that have been ready elsewhere since `since_ms`."""
        self._remove_leaving()
        columns = self._catalog.columns(profiles)
        records, queues = self._records_of(ids, columns), sorted({traits.queue for traits in columns.counts})
        handles = []
        positions = dict(arrays.positions_by_value(columns["queue"])) if len(queues) > 1 else {}
        for queue in queues:
            own = records.take(positions[queue]) if positions else records
            handles.append(self._blocks.append(self.suspicion, queue, own, since_ms or self._stats.clock.now_ms))
            self._count(queue, own.size)
            if since_ms is None:
                self._stats.count(Flow.READY, queue, own.size)
        if len(queues) > 1:
            self._enter(records, arrays.ints(handles)[arrays.ints(queues).searchsorted(columns["queue"])])
        elif queues:
            self._enter(records, handles[0])

    def separate_large(self, ids: Ints, profiles: Ints, since_ms: int) -> None:
        """Moves ready executions to lanes that only the workers which accept large payloads lease from.

        That happens only when another worker meets them. Without such workers, a lane keeps the order of all sizes.
        """
        self._leaving.update(zip(ids.tolist(), profiles.tolist(), strict=True))
        self._remove_leaving()
        self._large.update(ids.tolist())
        self.add(ids, profiles, since_ms)

    def _records_of(self, ids: Ints, columns: ProfileColumns) -> Records:
        records = lanes.records_of(ids, columns)
        if self._large:
            flags = arrays.ints([LARGE_LANE * (execution in self._large) for execution in ids.tolist()])
            records["concurrency_limit"] = arrays.ints(records["concurrency_limit"]) | flags
        return records

    def restore(self, records: Records, blocks: Ints) -> None:
        """Adds executions that `ReadyBlocks.load` has read."""
        self._large.update(records["execution"][records["concurrency_limit"] >= LARGE_LANE].tolist())
        self._enter(records, blocks)
        for queue, count in arrays.counts_by_value(arrays.ints(records["queue"])).items():
            self._count(queue, count)

    def add_each(self, profiles: Mapping[int, Profile]) -> None:
        """Adds executions, given by id, at the end of the command."""
        for execution, profile in profiles.items():
            self._arriving[execution] = profile.id

    def remove(self, execution: int, profile: Profile) -> None:
        """Removes an execution from any position of its lane, at the end of the command."""
        if self._arriving.pop(execution, None) is None:
            self._leaving[execution] = profile.id

    def flush(self) -> None:
        """Carries out `add_each` and `remove` as batches. Raises ImpossibleState if one to remove is absent."""
        if self._leaving:
            self._remove_leaving()
        if self._arriving:
            arriving, self._arriving = self._arriving, {}
            self.add(arrays.ints(list(arriving)), arrays.ints(list(arriving.values())))
        if self.key_queues.has_changed:
            self._admit(self._key_capacity)

    def _remove_leaving(self) -> None:
        if not self._leaving:
            return
        leaving, self._leaving = self._leaving, {}
        columns = self._catalog.columns(arrays.ints(list(leaving.values())))
        for queue, rank, entries in self._leave(self._records_of(arrays.ints(list(leaving)), columns)):
            self._release(queue, rank, entries)

    def _leave(self, records: Records) -> Iterator[tuple[int, int, bytes]]:
        """Yields (queue, rank, entries) while it removes the records' executions from their lanes and key queues."""
        keyless, keyed, _ = self._split(records)
        yield from self._leave_lanes(keyless)
        if len(keyed):
            waiters = self.key_queues.remove(keyed)
            self._admit(self._key_capacity)
            for queue, rank, own in key_queues.entries_by_priority(waiters):
                yield queue, rank, own.tobytes()

    def _split(self, records: Records) -> tuple[Records, Records, Mask | None]:
        """Returns the records for the lanes, those for the key queues, and the mask of the latter if there are any."""
        if True not in (has_key := records["concurrency_key"] != 0).tobytes():
            return records, records[:0], None
        return records.compress(~has_key), records.compress(has_key), has_key

    def _enter(self, records: Records, blocks: Ints | int) -> None:
        keyless, keyed, has_key = self._split(records)
        if has_key is not None:
            blocks = np.broadcast_to(blocks, len(records))
            self.key_queues.add(keyed, blocks[has_key])
            self._admit(self._key_capacity)
            blocks = blocks[~has_key]
        self._enter_lanes(keyless, blocks)

    def _enter_lanes(self, records: Records, blocks: Ints | int) -> None:
        limits = self._stats.limits
        for runs in lanes.divide(records, blocks) if len(records) else ():
            priorities = self._queues.setdefault(runs.queue, {})
            if (ready := priorities.get(runs.rank)) is None:
                ready = priorities[runs.rank] = TenantQueues(runs.queue, self._new_group, self._full)
            ready.add(runs)
            if limits.tenant_buckets.empty:
                self._throttle_empty(ready, runs)

    def _leave_lanes(self, records: Records) -> Iterator[tuple[int, int, bytes]]:
        """Yields (queue, rank, entries) while it removes the records' executions from their lanes."""
        for runs in lanes.divide(records, 0) if len(records) else ():
            if (ready := self._queues.get(runs.queue, {}).get(runs.rank)) is None:
                raise ImpossibleState("an execution is PENDING but not in the ready queue")
            entries = b"".join(map(ready.remove, runs.tenants, runs.lane_ids(), runs.entries))
            yield runs.queue, runs.rank, entries

    def _admit(self, capacity: key_queues.Capacity, popped: Records | None = None) -> None:
        """Makes the lanes follow the changed key queues. `popped` has admitted executions that have left them."""
        newest = {} if popped is None else dict(sorted(popped[["concurrency_key", "execution"]].tolist()))
        # The older executions of a borrower's key may wait for the very limit that only the borrower can free.
        overtakes, circuits = bool(self.suspicion & BORROWS), self._stats.limits.circuits
        open_over = cache(circuits.open_over) if circuits.open else None
        before, after = self.key_queues.admit(capacity, newest, open_over, overtakes=overtakes)
        present = before if popped is None else key_queues.except_for(before, popped["execution"])
        if len(entering := key_queues.except_for(after, present["execution"])):
            self._enter_lanes(key_queues.without_keys(entering), arrays.ints(entering["block"]))
        if len(leaving := key_queues.except_for(present, after["execution"])):
            for queue, rank, _ in self._leave_lanes(key_queues.without_keys(leaving)):
                self._drop_if_empty(queue, rank)

    def _key_capacity(self, key: int, queue: int, limit: int, rate: int) -> int:
        """Returns how many executions a key admits between leases. It assumes a full bucket, unless that is empty."""
        limits = self._limits()
        if not rate:
            return limits.key_capacity(key, limit)
        if refill_ms := limits.key_buckets.empty.get(key_slot(key)):
            self._key_throttles.wait(queue, key_slot(key), refill_ms)
            return 0
        return min(limits.key_capacity(key, limit), rate_of(rate).burst)

    def _throttle_empty(self, ready: TenantQueues, runs: Runs) -> None:
        """Throttles the tenants of new executions if their buckets are empty, so that no lease has to."""
        limits = self._stats.limits
        for tenant in set(runs.tenants):
            refill_ms = limits.tenant_buckets.empty.get(slot := tenant_slot(tenant))
            if refill_ms and slot not in limits.slots and not ready.tenants[tenant].is_throttled:
                ready.throttle_tenant(ready.tenants[tenant])
                self._default_throttles.wait(ready.queue, slot, refill_ms, (ready.unthrottle_tenant, tenant))

    def _new_group(self, group: int) -> LaneGroup:
        handler, namespace, _, _ = lanes.unpack_group(group)
        names = self._catalog.handler_name(handler), self._catalog.namespace_named((keys.NAMESPACE, namespace))
        return LaneGroup(
            group << KEY_BITS,
            *names,
            handler_slot(handler),
            lanes.is_large(group),
            handler_id=handler,
            namespace_id=namespace,
            packed_ids=_PACKED_IDS.pack(handler, namespace, lanes.is_fifo(group)),
        )

    def _release(self, queue: int, rank: int, entries: bytes) -> None:
        """Accounts for entries that have left the ready queue."""
        self._blocks.release(queue, entries)
        if self._large:
            self._large.difference_update(np.frombuffer(entries, lanes.ENTRY)["execution"].tolist())
        self._count(queue, -len(entries) // ENTRY_BYTES)
        self._drop_if_empty(queue, rank)
        if queue not in self._queues and not self.by_queue[self._catalog.queue_name(queue)]:
            self._key_throttles.forget(queue)

    def _drop_if_empty(self, queue: int, rank: int) -> None:
        if rank not in (priorities := self._queues.get(queue, {})) or priorities[rank].tenants:
            return
        del priorities[rank]
        self.cursors.forget((self.suspicion, queue, rank))
        if not priorities:
            del self._queues[queue]
            self._throttles.forget(queue)
            self._default_throttles.forget(queue)

    def _count(self, queue: int, by: int) -> None:
        name = self._catalog.queue_name(queue)
        self.by_queue[name], self._ids[name] = self.by_queue.get(name, 0) + by, queue

    def forget_queues(self, names: Sequence[str]) -> None:
        """Drops empty queues whose names the sweep has removed. If a name is used again, it gets a new id."""
        # The dict is replaced rather than changed, since other threads may be iterating it.
        by_queue = dict(self.by_queue)
        for name in names:
            by_queue.pop(name, None)
            self._ids.pop(name, None)
        self.by_queue = by_queue

    # --- leasing ---

    def select(self, queues: Sequence[int], limit: int, handlers: HandlerSet, taker: Taker) -> Selection:
        """Chooses up to `limit` executions that these handlers can run."""
        self.flush()
        selection = Selection(Allowance(self._limits(), self._stats.clock.now_ms))
        Selector(self, selection, queues, handlers, taker).take(limit)
        return selection

    @property
    def newest_tenant(self) -> int:
        return self._catalog.newest_tenant

    def deselect(self, selection: Selection, records: Records) -> None:
        """Returns some executions of a selection to their lanes. The caller has refunded them to the allowance."""
        entries, ids = selection.entries(), arrays.ints(records["execution"])
        blocks = dict(entries.tolist())
        for place, part in [*selection.parts.items()]:
            own = np.frombuffer(part, lanes.ENTRY)
            selection.parts[place] = own.compress(~arrays.is_among(arrays.ints(own["execution"]), ids)).tobytes()
            if not selection.parts[place]:
                del selection.parts[place]
        self._enter(records, arrays.ints([blocks[one] for one in ids.tolist()]))
        self.limits_eased(list(selection.allowance.spent))

    def select_also(self, selection: Selection, record: Records) -> None:
        """Adds one execution from any position of its lane or key queue. The caller has spent the allowance."""
        for queue, rank, entries in self._leave(record):
            selection.add(queue, rank, entries)

    def unpaused_queues(self) -> list[tuple[int, str]]:
        """Returns (id, name) for the queues that have lanes and are not paused, in order."""
        named = ((queue, self._catalog.queue_name(queue)) for queue in sorted(self._queues))
        return [(queue, name) for queue, name in named if name not in self._stats.pauses]

    def open_priorities(self, queue: int, allowance: Allowance) -> Mapping[int, TenantQueues]:
        """Returns a queue's priorities by rank. If its limit is exhausted, throttles the queue and returns none."""
        if queue not in self._queues:
            return {}
        self._throttles.ease_refilled(queue, allowance.now_ms)
        if queue_slot(queue) not in allowance.limited or allowance.left(queue_slot(queue)):
            return self._queues[queue]
        self._throttles.queues.add(queue)
        self.wait(queue, allowance, queue_slot(queue), (self._throttles.queues.discard, queue))
        return {}

    def wait(self, queue: int, allowance: Allowance, slot: int, waiter: Waiter) -> None:
        """Has `waiter` called when the exhausted limit at this slot may have capacity again."""
        if slot in allowance.limited:
            self._throttles.wait(queue, slot, allowance.refill_ms(slot), waiter)
        else:
            self._default_throttles.wait(queue, slot, allowance.default_refill_ms(slot), waiter)

    def read_records(self, ids: Ints) -> Records:
        return self._records_of(ids, self._catalog.columns(self.accounts.read(ids)["profile"]))

    def can_run(self, handlers: HandlerSet, records: Records) -> Mask:
        """Returns which of these executions, all admitted by their keys, a worker with these handlers can run."""
        runnable = []
        for runs in lanes.divide(key_queues.without_keys(records), 0):
            group = self._new_group(runs.group)
            runnable += runs.entries if handlers.takes(group.handler, group.namespace, is_large=group.is_large) else []
        return np.isin(records["execution"], np.frombuffer(b"".join(runnable), lanes.ENTRY)["execution"])

    def readmit(self, popped: Records, allowance: Allowance) -> None:
        """Lets the keys of executions that a lease has popped from their lanes admit what `allowance` has left.

        The caller must review these keys after its last pass, because the allowance ends with the lease.
        """
        self.key_queues.review(popped["concurrency_key"].tolist())
        self._admit(lambda key, _, limit, rate: allowance.key_left(key, limit, rate_of(rate) if rate else None), popped)
        for queue, rank in set(popped[["queue", "rank"]].tolist()):
            self._drop_if_empty(queue, rank)

    def take(self, selection: Selection) -> None:
        """Makes a selection final: removes its executions from the ready queue, and stores the advanced cursors.

        `select` has throttled tenants and lanes on the assumption that all selected executions will be leased. If the
        caller leases fewer, it must undo that by passing the slots in `selection.allowance.spent` to `limits_eased`.
        """
        for (queue, rank), entries in selection.parts.items():
            self._release(queue, rank, entries)
        for (scope, worker_group), moved in selection.cursors.items():
            _, queue, rank = scope
            if rank in self._queues.get(queue, ()):
                serving = partial(self._stats.worker_groups.serving, self._catalog.queue_name(queue))
                self.cursors.move(scope, worker_group, moved, serving)

    def put_back(self, selection: Selection, profiles: Ints) -> None:
        """Undoes `select`. `profiles` is parallel to `selection.ids_by_turn()`."""
        records = self._records_of(selection.ids_by_turn(), self._catalog.columns(profiles))
        self._enter(records, selection.entries()["block"])
        self.limits_eased(list(selection.allowance.spent))
        for charged in reversed(selection.charged):
            self.accounts.restore(*charged)

    def limits_eased(self, slots: Sequence[int]) -> None:
        """Unthrottles what the limits at these slots (limits.py) have blocked. Call it when they may have capacity."""
        for throttles in self._all_throttles:
            throttles.ease(slots)
        if self.key_queues:
            self.key_queues.review(keys_among(slots))

    def unthrottle_refilled(self, now_ms: int) -> None:
        """Unthrottles everything whose rate limit has refilled by `now_ms`."""
        for queue in self._queues:
            self._throttles.ease_refilled(queue, now_ms)

    # --- reading, for the background loops ---

    def leasable(self, queue: str, handlers: HandlerSet) -> int:
        """Returns how many unthrottled ready executions of a queue these handlers can run; 0 during a pause."""
        number = self._ids.get(queue, 0)
        if number not in self._queues or number in self._throttles.queues or queue in self._stats.pauses:
            return 0
        return sum([ready.leasable(handlers) for ready in self._queues[number].values()])

    def highest_priority(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns the highest priority among the executions that `leasable` counts, if there are any."""
        priorities = self._priorities(queue) if self.leasable(queue, handlers) else ()
        return next((LOWEST_RANK - rank for rank, ready in priorities if ready.leasable(handlers)), None)

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns when a rate limit that throttles the queue next refills.

        Returns None without such a limit, during a pause, or if the queue has nothing for these handlers.
        """
        limits, number = self._stats.limits, self._ids.get(queue, 0)
        clocks = zip(self._all_throttles, (0, limits.tenant_buckets.ahead_ms, limits.key_buckets.ahead_ms), strict=True)
        times_ms = [max(1, at_ms - ahead_ms) for one, ahead_ms in clocks if (at_ms := one.refill_ms(number))]
        if queue in self._stats.pauses or not times_ms:
            return None
        has_work = any(len(ready.foreign_groups(handlers)) < len(ready.groups) for _, ready in self._priorities(queue))
        has_work = has_work or any(handler in handlers for handler, _, _ in self._blocked(queue))
        return min(times_ms) if has_work else None

    def leasable_from_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns 0 if something can be leased now, else the result of `refill_ms`."""
        return 0 if self.leasable(queue, handlers) else self.refill_ms(queue, handlers)

    def full_lanes(self) -> set[bytes]:
        """Returns the lanes that have at least `lanes.FULL` ready executions."""
        heads = [self.key_queues.waiters(*place, 1) for place in self.key_queues.full]
        return {lane for head in heads for lane, _ in self._lanes_of(head)} | {
            self._key((queue, LOWEST_RANK - rank, own.tenant), lane)
            for own, lane in self._full
            for queue, priorities in self._queues.items()
            for rank, ready in priorities.items()
            if ready.tenants.get(own.tenant) is own
        }

    @property
    def has_full_lane(self) -> bool:
        """Whether any lane has at least `lanes.FULL` ready executions."""
        return bool(self._full or self.key_queues.full)

    def is_shared(self, queue: str) -> bool:
        """Whether a queue may have had jobs of more than one lane."""
        return queue in self._ids and self._catalog.is_shared(self._ids[queue])

    # --- reading, on any thread. Lanes are named by their keys (store/queues/lane_keys.py). ---

    def count(self, lane: bytes) -> int:
        """Returns the number of ready executions in a lane, or in its key queue if it names a concurrency key.

        A lane without a namespace covers all namespaces.
        """
        queue, rank, tenant, handler, key, last = lane_keys.unpack(lane)
        if key and self.key_queues:
            return self.key_queues.size(rank, key)
        if (ready := self._queues.get(queue, {}).get(rank)) is None or (own := ready.tenants.get(tenant)) is None:
            return 0
        size = 0
        for group in list(ready.groups_by_handler.get(handler_slot(handler), ())):
            _, namespace, limit, _ = lanes.unpack_group(group)
            if last in (0, limit or namespace):
                size += len(own.lanes.get(group << KEY_BITS | key, b""))
        return size // ENTRY_BYTES

    def handlers(self, queue: str, namespace: str = "") -> set[str]:
        """Returns the handlers that have ready executions in a queue.

        With a `namespace`, executions of others count only while they wait for their concurrency keys.
        """
        found = {
            group.handler
            for _, ready in self._priorities(queue)
            for group in ready.groups.copy().values()
            if namespace in ("", group.namespace)
        }
        return found.union(handler for handler, _, _ in self._blocked(queue))

    def by_namespace(self, queue: str) -> Counter[tuple[str, int]]:
        """Counts a queue's ready executions by their handler and the id of their namespace."""
        counts: Counter[tuple[str, int]] = Counter()
        for _, ready in self._priorities(queue):
            for group in ready.groups.copy().values():
                counts[group.handler, group.namespace_id] += group.count
        for handler, namespace, count in self._blocked(queue):
            counts[handler, namespace] += count
        return counts

    def large_groups(self, queue: str) -> list[LaneGroup]:
        """Returns the lane groups that `separate_large` has filled in a queue."""
        priorities = self._priorities(queue) if self._large else ()
        return [group for _, ready in priorities for group in ready.groups.copy().values() if group.is_large]

    def lane_counts(self, queues: Iterable[str]) -> Iterator[tuple[bytes, int]]:
        """Returns the queues' lanes with their counts, as they are at this call. A lane may occur more than once.

        An execution with a concurrency key counts under that key, whether or not it is admitted.
        """
        names = [*queues]
        found = [(path, own, list(map(len, own.values()))) for queue in names for path, own in self._tenants(queue)]
        waiters = self.key_queues.copy()

        def counted() -> Iterator[tuple[bytes, int]]:
            numbers, admitted = [self._ids.get(name, 0) for name in names], Counter[bytes]()
            for everyone, leading in waiters:
                for lane, entries in self._lanes_of(key_queues.without_keys(leading)):
                    admitted[lane] += len(entries) // ENTRY_BYTES
                own = everyone.compress(np.isin(everyone["queue"], numbers))
                yield from ((lane, len(entries) // ENTRY_BYTES) for lane, entries in self._lanes_of(own))
            for path, lane_ids, sizes in found:
                for lane_id, size in zip(lane_ids, sizes, strict=True):
                    lane = self._key(path, lane_id)
                    if (count := size // ENTRY_BYTES - admitted.pop(lane, 0)) > 0:
                        yield lane, count
                    else:
                        admitted[lane] = -count

        return counted()

    def heads(self, queue: str, most: int) -> list[tuple[int, bytes]]:
        """Returns (oldest execution, lane) for up to `most` lanes of a queue, highest priority first.

        As many key queues follow, each with its first execution that is not admitted.
        """
        found = ((lanes.oldest(own[lane]), self._key(path, lane)) for path, own in self._tenants(queue) for lane in own)
        parts = self.key_queues.first_blocked() if self._blocked(queue) else ()
        blocked = (
            one for part in parts for one in self._lanes_of(part.compress(part["queue"] == self._ids.get(queue)))
        )
        return [*islice(found, most), *((lanes.oldest(entries), lane) for lane, entries in islice(blocked, most))]

    def _blocked(self, queue: str) -> list[tuple[str, int, int]]:
        """Returns (handler, id of the namespace, count) for a queue's executions that their keys do not admit."""
        number, blocked = self._ids.get(queue), self.key_queues.blocked.copy().items()
        return [(handler, namespace, count) for (own, handler, namespace), count in blocked if own == number]

    def _lanes_of(self, waiters: Records) -> Iterator[tuple[bytes, bytes]]:
        """Yields (lane, entries) for the executions of key queues."""
        for runs in lanes.divide(key_queues.as_ready(waiters), 0) if len(waiters) else ():
            for tenant, lane, entries in zip(runs.tenants, runs.lane_ids(), runs.entries, strict=True):
                yield self._key((runs.queue, LOWEST_RANK - runs.rank, tenant), lane), entries

    def _priorities(self, queue: str) -> list[tuple[int, TenantQueues]]:
        return sorted(self._queues.get(self._ids.get(queue, 0), {}).copy().items())

    def _tenants(self, queue: str) -> Iterator[tuple[tuple[int, int, int], dict[int, Entries]]]:
        """Yields (queue id, priority, tenant) for each tenant queue, with a copy of its lanes."""
        for rank, ready in self._priorities(queue):
            for tenant, own in ready.tenants.copy().items():
                yield (self._ids.get(queue, 0), LOWEST_RANK - rank, tenant), own.lanes.copy()

    def _key(self, path: tuple[int, int, int], lane: int) -> bytes:
        handler, namespace, limit, _ = lanes.unpack_group(lane >> KEY_BITS)
        last = limit or (namespace if self._catalog.by_namespace else 0)
        return lane_keys.lane(*path, handler, lane & KEY_MASK, last)
