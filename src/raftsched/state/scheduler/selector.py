"""Chooses the executions of one lease, and takes them out of their lanes. The package's docstring has the steps."""

from collections.abc import Sequence
from functools import partial

import numpy as np

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.scheduler import key_queues
from raftsched.state.scheduler.candidates import Candidates, Window
from raftsched.state.scheduler.contended_keys import KeyedWinners
from raftsched.state.scheduler.contended_limits import LimitedLanes
from raftsched.state.scheduler.cursors import SHARED, Scope
from raftsched.state.scheduler.lanes import ENTRY, Entries
from raftsched.state.scheduler.limits import tenant_slot
from raftsched.state.scheduler.probes import Probes
from raftsched.state.scheduler.reservations import Reservations
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.state.scheduler.shares import ledgers
from raftsched.state.scheduler.shares.rule import WHOLE
from raftsched.state.scheduler.shares.tiers import Division
from raftsched.state.scheduler.source import Source
from raftsched.state.scheduler.tenant_queues import LaneGroup
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.id_columns import picked

# Each pass takes, reserves or gives up something, and most leases need one or two. This bounds the work of the others.
_MOST_PASSES = 32


class Selector:
    """Fills `selection` in *passes*. A further pass gives out the slots whose winners limits or keys have stopped."""

    def __init__(
        self, source: Source, selection: Selection, queues: Sequence[int], handlers: HandlerSet, taker: Taker
    ) -> None:
        self._source, self._accounts = source, source.accounts
        self._selection, self._allowance = selection, selection.allowance
        self._queues, self._handlers, self._taker = queues, handlers, taker
        # How many more executions the lease may take, and how many of those, the last ones, would be prefetched.
        self._left, self._prefetch = 0, taker.prefetch
        self._pool = source.accounts.pools.of_lease(taker.session, handlers)
        self._reservations = None
        if source.accounts.pools.are_several and not source.suspicion:
            self._reservations = Reservations(source, self._allowance, queues, handlers, self._pool)
        # What the earlier passes have taken. The accounts count it as held until the selection is complete.
        self._held: list[tuple[Ints, Ints]] = []
        # The concurrency keys that admit by this lease's allowance.
        self._readmitted: list[int] = []

    def take(self, limit: int) -> None:
        self._left, selection = limit, self._selection
        served: list[tuple[Division, Ints]] = []
        for _ in range(_MOST_PASSES):
            if not self._left or not (windows := self._windows()):
                break
            for division, counts in served:
                self._held.append(division.held(counts))
                self._accounts.hold(*self._held[-1])
            is_contended = self._is_contended(windows, sum(supply := [window.supply for window in windows]))
            before = selection.size
            served = self._pass(windows, arrays.ints(supply), self._division_of_slots(limit) if is_contended else None)
            selection.charged += [division.charge(counts, self._allowance.now_ms) for division, counts in served]
            self._left -= selection.size - before
        for paths, counts in self._held:
            self._accounts.hold(paths, -counts)
        if selection.parts and (self._allowance.circuits.open or self._taker.ejection):
            Probes(self._source, selection, self._queues, self._handlers, self._taker).choose()
        if self._readmitted:
            self._source.key_queues.review(self._readmitted)
        if self._reservations and self._reservations.slots:
            self._source.limits_eased(self._reservations.slots)
        if len(selection.parts) > 1:
            turns = {queue: turn for turn, queue in enumerate(self._queues)}
            order = sorted(selection.parts, key=lambda place: (turns[place[0]], place[1]))
            selection.parts = {place: selection.parts[place] for place in order}

    def _windows(self) -> list[Window]:
        """Returns a window with one tenant for each priority that can give an execution."""
        source, found = self._source, []
        for queue in self._queues:
            priorities = source.open_priorities(queue, self._allowance)
            for rank, ready in sorted(priorities.items()) if priorities else ():
                if ready.open_tenants.size:
                    place = self._place(queue, rank, foreign := ready.foreign_groups(self._handlers))
                    cursors = self._selection.cursors.get(place) or source.cursors.get(*place)
                    wait = partial(source.wait, queue, self._allowance)
                    (window := Window(rank, ready, foreign, cursors, self._allowance, wait)).extend_to(1)
                    if window.tenants:
                        found.append(window)
        return found

    def _place(self, queue: int, rank: int, foreign: set[LaneGroup]) -> tuple[Scope, bytes]:
        """Returns the scope and the worker group of a window's cursors."""
        return (self._source.suspicion, queue, rank), self._handlers.digest if foreign else SHARED

    def _is_contended(self, windows: list[Window], supply: int) -> bool:
        """Whether the slots have to be divided. If they suffice, the pool's ledger may be closed."""
        if not self._accounts.table:
            # A lone lane has no rival, and no account that its executions would have to advance.
            ready = windows[0].ready
            return supply > self._left and not len(windows) == len(ready.tenants) == len(ready.groups) == 1
        if supply > self._left - self._prefetch:
            return True
        if not (self._source.suspicion or self._selection.charged):
            self._accounts.close_if_quiet(ledgers.ledger_of_pool(self._pool), self._allowance.now_ms)
        return False

    def _pass(self, windows: list[Window], supply: Ints, slots: Division | None) -> list[tuple[Division, Ints]]:
        """Takes up to `_left` executions. Returns the divisions that it has made, with each lane's final count."""
        allowance, wanted = self._allowance, self._left
        if slots:
            queues, ranks = np.array([(window.ready.queue, window.rank) for window in windows], np.int64).T
            granted = slots.among_priorities(
                np.zeros(len(ranks), np.int64), queues, ranks, supply, arrays.ints([wanted])
            )
        else:
            granted = np.minimum(supply, wanted)
        cursors = self._extend(windows, granted)
        found = Candidates(windows, allowance)
        limits = LimitedLanes(found, allowance, self._accounts, self._reservations)
        won = np.minimum(limits.supply, wanted)
        if slots:
            unseen = arrays.ints([window.unseen for window in windows]) if cursors else None
            won = slots.among_lanes(found.window_at, found.lanes, limits.supply, granted, unseen)
            if self._prefetch and (useful := self._without_long_prefetch(slots, won, limits.supply)) < wanted:
                self._left, self._prefetch = useful, self._prefetch - (wanted - useful)
                return []
        self._selection.cursors |= cursors
        counts, served = self._pop(found, limits.fit(won), limits)
        served += limits.divisions(counts)
        return [*served, (slots, counts)] if slots else served

    def _extend(self, windows: list[Window], granted: Ints) -> dict[tuple[Scope, bytes], dict[int, int]]:
        """Gives the windows their full size, and returns the cursors that move."""
        allowance, cursors = self._allowance, {}
        for window, count in zip(windows, granted.tolist(), strict=True):
            # A priority without a slot can still get one from a limit that it waits for.
            if count or allowance.limited or allowance.has_default:
                window.extend_for(count, slots=count * max(0, self._left - self._prefetch) // self._left)
            if count and (moved := window.cursors()):
                cursors[self._place(window.ready.queue, window.rank, window.foreign)] = moved
            if count and allowance.weights and not window.is_complete:
                window.include(allowance.heaviest_tenants())
        return cursors

    def _without_long_prefetch(self, slots: Division, won: Ints, supply: Ints) -> int:
        """Returns how many executions to take, so that long ones do not fill a prefetch that quick ones leave.

        They would wait in the worker, and take each slot that a quick execution frees, whatever their share.
        """
        is_quick = ~slots.long_lanes()
        if is_quick.all() or np.count_nonzero(is_quick & (won < supply)):
            return self._left
        return max(self._left - self._prefetch, int(won[is_quick].sum()))

    def _division_of_slots(self, limit: int) -> Division:
        accounts, ledger = self._accounts, arrays.ints([ledgers.ledger_of_pool(self._pool)])
        accounts.prepare_pool(self._pool)
        (held,), (running,) = accounts.held(ledger).tolist()
        slots = accounts.pools.slots(self._pool) + (
            0 if accounts.pools.has_stated_slots(self._taker.session) else limit
        )
        return Division(accounts, ledger, min(WHOLE, WHOLE * max(1, slots - running) // (held - running + self._left)))

    def _pop(self, found: Candidates, counts: Ints, limits: LimitedLanes) -> tuple[Ints, list[tuple[Division, Ints]]]:
        """Moves executions from the lanes to the selection. Returns the counts that keys allow, and their division."""
        (served,), popped = counts.nonzero(), list[Entries]()
        for start, stop in arrays.runs(found.window_at[served]):
            own, ready = served[start:stop], found.windows[found.window_at[served[start]]].ready
            lanes = picked(found.lane_ids, found.id_at[own].tolist())
            queues = picked(found.tenants, found.tenant_at[own].tolist())
            popped += ready.pop_each(queues, lanes, counts[own].tolist())
        entries, owners = np.frombuffer(b"".join(popped), ENTRY), served.repeat(counts[served])
        if self._source.key_queues:
            return self._fit_keys(found, entries, owners, limits)
        self._keep(found, entries, owners, limits)
        return counts, []

    def _keep(self, found: Candidates, entries: Records, owners: Ints, limits: LimitedLanes) -> None:
        """Adds entries to the selection, and subtracts them from their limits. `owners` has the lane of each."""
        for start, stop in arrays.runs(found.window_at[owners]):
            window = found.windows[found.window_at[owners[start]]]
            self._selection.add(window.ready.queue, window.rank, entries[start:stop].tobytes())
        if exhausted := limits.spend(np.bincount(owners, minlength=len(found.lane_ids))):
            # Throttling at once spares a later lease a whole cycle of exhausted tenants.
            for window in found.windows:
                for queue in window.tenants:
                    if tenant_slot(queue.tenant) in exhausted and queue.lanes:
                        window.throttle_tenant(queue)

    def _fit_keys(
        self, found: Candidates, entries: Records, owners: Ints, limits: LimitedLanes
    ) -> tuple[Ints, list[tuple[Division, Ints]]]:
        source, served = self._source, []
        records = source.read_records(arrays.ints(entries["execution"]))
        is_kept = records["concurrency_key"] == 0
        (positions,) = (~is_kept).nonzero()
        winners = KeyedWinners(keyed := records.take(positions), source.key_queues, self._allowance, self._reservations)
        is_kept[positions] = winners.is_taken
        self._keep(found, entries.compress(is_kept), owners[is_kept], limits)
        if winners.contended:
            waiters, division, counts = winners.divide(self._accounts, self._can_run)
            served.append((division, counts))
            for queue, rank, own in key_queues.entries_by_priority(waiters):
                self._selection.add(queue, rank, own.tobytes())
            source.key_queues.remove(key_queues.as_ready(waiters))
            # The lanes that have won these slots pay for them.
            is_kept[positions] |= winners.replaced_by(waiters)
        if len(keyed):
            source.key_queues.remove(keyed.compress(winners.is_taken))
            source.readmit(keyed, self._allowance)
            self._readmitted += keyed["concurrency_key"].tolist()
        return np.bincount(owners[is_kept], minlength=len(found.lane_ids)), served

    def _can_run(self, waiters: Records) -> Mask:
        is_served = arrays.is_among(arrays.ints(waiters["queue"]), arrays.ints(self._queues))
        return is_served & self._source.can_run(self._handlers, waiters)
