"""Divides a resource from the queues down to the lanes, and charges the result to the members' accounts."""

import numpy as np

from raftsched.state.scheduler.shares import ledgers, rule
from raftsched.state.scheduler.shares.accounts import PER_MS, Accounts
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.fifo import FifoMerge
from raftsched.state.scheduler.shares.rule import WHOLE, Members
from raftsched.store import arrays
from raftsched.store.arrays import ONE, ZERO, Ints, Mask
from raftsched.store.queues.account_rows import CHARGED_MS, CLOCK, COST, LEDGER, PEAK, SAMPLES, USED, WEIGHT

# The highest priority weighs this many times as much as all lower ones together.
HIGHEST_WEIGHT = 9
# The COST of a handler that has not finished any execution. A prefetch lasts for less than this.
_GUESS = arrays.constant(1_000 * PER_MS)
# A member is ahead of its parent's CLOCK by at most this many of its longest executions for each slot; see `advance`.
_MOST_AHEAD = arrays.constant(2)
_ANY_SHARE = 1 << 62
_ID_BITS = arrays.constant(32)


class _Tier:
    """The members of one tier, with copies of their accounts. All arrays but `clocks` have an item for each member."""

    def __init__(
        self, accounts: Accounts, parent_keys: Ints, clocks: Ints, siblings: tuple[Ints, Ints], ids: Ints
    ) -> None:
        """`siblings` is the result of `runs_of` the members' parents. The caller must set `cost`."""
        (self.starts, self.parent), self.clocks = siblings, clocks
        self.keys = ledgers.hashed(parent_keys)[self.parent] + ids
        self.rows = accounts.table.get(self.keys)
        self.held, self.running = accounts.held(self.keys)
        # How far the member's virtual time is ahead of its parent's clock. An absent account has no weight.
        self.lead = np.maximum(self.rows[:, USED] - clocks[self.parent], ZERO) * np.sign(self.rows[:, WEIGHT])
        self.cost: Ints
        self.weight, self.most_share = arrays.filled(len(ids), 1), arrays.filled(len(ids), _ANY_SHARE)
        # What the member may use before its siblings are due.
        self.head_start = ZERO

    def divide(self, supply: Ints, wanted: Ints, slots_per_lease: int, ties: Ints | None = None) -> Ints:
        """Applies the rule. Of two equal members, that with the lower number in `ties` wins."""
        if len(self.parent) == len(wanted):
            return np.minimum(supply, wanted)
        used, step = self.lead - self.head_start, self.cost // self.weight
        columns = self.weight, self.most_share, supply, self.held, self.running, used - arrays.smallest(used), step
        may_be_long = np.zeros(len(supply), np.bool_)
        if slots_per_lease < WHOLE:
            may_be_long = (self.cost >= _GUESS) & (self.rows[:, SAMPLES] == ZERO)
        members = Members(self.parent, *columns, may_be_long)
        if ties is None:
            return rule.divide(members, self.starts, wanted, slots_per_lease)
        order, counts = rule.ordered(self.parent, ties), np.empty(len(supply), np.int64)
        counts[order] = rule.divide(members.take(order), self.starts, wanted, slots_per_lease)
        return counts

    def advance(self, charges: Ints, longest: Ints, left: Ints) -> Ints:
        """Charges the copied accounts, and returns the parents' new clocks. `left` counts the executions that wait.

        A clock follows the member that is furthest behind. It moves further in two cases:

        * Newcomers begin at the clock, so a steady supply of them would keep it still. When one leaves, its time is
          therefore spread over all members.
        * A member gets the whole slots of its share however far it is ahead, for example of one that a limit holds
          back. The clock is dragged along, so that only recent time counts.
        """
        rows, starts = self.rows, self.starts
        lead: Ints = self.lead + charges // self.weight
        rows[:, USED], rows[:, COST], rows[:, WEIGHT] = self.clocks[self.parent] + lead, self.cost, self.weight
        rows[:, PEAK] = peak = np.maximum(rows[:, PEAK], longest)
        if len(starts) == len(lead):
            return self.clocks + lead
        spread = np.add.reduceat(charges * (left | self.lead == ZERO), starts) // np.add.reduceat(self.weight, starts)
        dragged = self.lead - self.head_start - _MOST_AHEAD * (self.held + ONE) * (peak // self.weight)
        least = np.maximum(spread, np.maximum.reduceat(dragged, starts))
        return self.clocks + arrays.ints(np.maximum(np.minimum.reduceat(lead, starts), least))


class _Priorities(_Tier):
    """The tier whose weights depend on which member is the highest with executions."""

    def divide_by_rank(self, supply: Ints, wanted: Ints, slots_per_lease: int) -> Ints:
        """Divides in steps. If a queue's highest priority runs out, the next one takes its weight for the rest."""
        starts, parent, held = self.starts, self.parent, self.held
        counts, highest, longest = np.zeros_like(supply), starts, np.maximum.reduceat(self.cost, starts)[parent]
        lower, goes_on = arrays.run_lengths(starts, len(supply)) - 1, np.ones(len(starts), np.bool_)
        while np.count_nonzero(goes_on):
            self.weight[highest[goes_on]] = np.maximum(HIGHEST_WEIGHT * lower[goes_on], 1)
            # The highest priority has its nine tenths before the others' tenth, and not after it.
            self.head_start = longest - longest // self.weight
            won = self.divide(supply, wanted, slots_per_lease)
            tenths = won[highest] // HIGHEST_WEIGHT
            goes_on = (won[highest] == supply[highest]) & (lower > 1) & (won[highest] + tenths < wanted)
            if np.count_nonzero(goes_on):
                is_lower = (self.weight == 1) & goes_on[parent]
                won = np.where(is_lower, self.divide(supply * is_lower, tenths * goes_on, slots_per_lease), won)
                supply, wanted = supply - won, wanted - np.add.reduceat(won, starts)
                lower = np.add.reduceat(np.sign(supply), starts) - 1
                highest = np.minimum.reduceat(
                    np.where(supply, arrays.id_range(0, len(supply)), len(supply) - 1), starts
                )
            counts += won
            self.held, self.lead = held + counts, self.lead + won * (self.cost // self.weight)
        # `advance` will charge everything by the final weights, so the difference to the earlier ones is kept.
        self.held, self.lead = held, self.lead - counts * (self.cost // self.weight)
        return counts


class Division:
    """One division of the resources of one or more ledgers: call `among_priorities`, `among_lanes` and `charge`.

    The lanes come second because a lease looks up only those of the priorities that get something.
    """

    def __init__(self, accounts: Accounts, ledger_keys: Ints, slots_per_lease: int = WHOLE) -> None:
        self._accounts = accounts
        self._ledger_keys = ledger_keys
        self._roots = accounts.table.get(ledger_keys)
        self._slots_per_lease = slots_per_lease
        # If there are FIFO lanes, the lowest tier has the members of this merge instead of the lanes.
        self._merge: FifoMerge | None = None

    def among_priorities(self, ledger: Ints, queue: Ints, rank: Ints, supply: Ints, wanted: Ints) -> Ints:
        """Divides what is `wanted` of each ledger. The other arguments, and the result, have an item for each priority.

        `ledger` has positions.
        """
        firsts, _ = by_queue = runs_of(ledger << _ID_BITS | queue)
        accounts, self._ledger, by_ledger = self._accounts, ledger, (arrays.run_starts(ledger[firsts]), ledger[firsts])
        self._queues = queues = _Tier(accounts, self._ledger_keys, self._roots[:, CLOCK], by_ledger, queue[firsts])
        self._priorities = priorities = _Priorities(accounts, queues.keys, queues.rows[:, CLOCK], by_queue, rank)
        queues.cost, priorities.cost = _cost_or(queues.rows, _GUESS), _cost_or(priorities.rows, _GUESS)
        wanted = queues.divide(np.add.reduceat(supply, firsts), wanted, self._slots_per_lease)
        if len(firsts) == len(rank):
            return wanted
        return priorities.divide_by_rank(supply, wanted, self._slots_per_lease)

    def among_lanes(
        self, priority: Ints, lanes: Lanes, supply: Ints, granted: Ints, unseen: Ints | None = None
    ) -> Ints:
        """Divides what each priority was `granted`. `priority` has its position for each lane.

        `unseen` has the number of each priority's tenants that compete too, although their lanes are not given.
        """
        if not np.count_nonzero(lanes.fifo):
            return self._among_members(priority, lanes, supply, granted, unseen)
        self._merge = merge = FifoMerge(runs_of(priority << _ID_BITS | lanes.tenant)[1], lanes)
        won = self._among_members(priority[merge.firsts], merge.members(), merge.sums(supply), granted, unseen)
        return merge.spread(won, supply)

    def _among_members(self, priority: Ints, lanes: Lanes, supply: Ints, granted: Ints, unseen: Ints | None) -> Ints:
        accounts, above = self._accounts, self._priorities
        firsts, _ = by_tenant = runs_of(priority << _ID_BITS | lanes.tenant)
        starts, of_tenant = by_priority = runs_of(priority[firsts])
        # The positions of the priorities that have lanes.
        self._present = present = priority[firsts[starts]]
        self._tenants = tenants = _Tier(
            accounts, above.keys[present], above.rows[present, CLOCK], by_priority, lanes.tenant[firsts]
        )
        ids = ledgers.lane_ids(lanes.handler, lanes.namespace, lanes.fifo)
        self._lanes = tier = _Tier(accounts, tenants.keys, tenants.rows[:, CLOCK], by_tenant, ids)
        self._priority, self._columns = priority, lanes
        handler_keys = ledgers.handler_keys(self._ledger_keys[self._ledger][priority], ids)
        # Thousands of lanes have only a few handlers, so each of those is looked up once.
        self._handler_keys = handlers = arrays.distinct(handler_keys)
        self._handler = handlers.searchsorted(handler_keys)
        self._handler_rows, self._handler_held = accounts.table.get(handlers), accounts.held(handlers)
        tier.cost = _cost_or(tier.rows, _cost_or(self._handler_rows, _GUESS)[self._handler])
        tenants.weight = lanes.weight[firsts]
        if unseen is not None:
            weights = (np.add.reduceat(tenants.weight, starts) + unseen[present])[of_tenant]
            most = WHOLE * (above.held + granted)[priority[firsts]] * tenants.weight // weights
            tenants.most_share = np.where(unseen[priority[firsts]], most, tenants.most_share)
        tenants.cost = _cost_or(tenants.rows, np.minimum.reduceat(tier.cost, firsts))
        # Of two equal tenants, the one with the older execution wins. But a handler without any slot goes first, or a
        # schedule would wait for the whole of a batch that has a tenant for each job.
        ages = lanes.oldest - arrays.smallest(lanes.oldest)
        ties = np.minimum.reduceat(ages + (arrays.largest(ages) + 1) * self._handler_turns(), firsts)
        granted = tenants.divide(np.add.reduceat(supply, firsts), granted[present], self._slots_per_lease, ties)
        return tier.divide(supply, granted, self._slots_per_lease)

    def _handler_turns(self) -> Ints:
        """Ranks the lanes' handlers: those without a slot by the time of their last lease, and then all others.

        Short jobs are often reported together, so even a busy handler may hold nothing at the time of a lease.
        """
        charged_ms = self._handler_rows[:, CHARGED_MS]
        turns = arrays.distinct(charged_ms).searchsorted(charged_ms)
        return np.where(self._handler_held[0] > ZERO, len(turns), turns).take(self._handler)

    def long_lanes(self) -> Mask:
        """Returns the lanes whose executions take longer than a prefetch lasts.

        A lane without any finished execution counts too, if its handler has run for long or others have finished.
        """
        _, running = self._handler_held
        is_doubtful = running + np.count_nonzero(self._roots[:, SAMPLES]) > 0
        found: Mask = self._lanes.cost + is_doubtful[self._handler] > _GUESS
        return found[self._merge.member] if self._merge else found

    def among(self, ledger: Ints, lanes: Lanes, supply: Ints, wanted: Ints) -> Ints:
        """Makes both divisions. `ledger` ascends, and has a position for each lane."""
        firsts, priority = runs_of((ledger << _ID_BITS | lanes.queue) << 8 | lanes.rank)
        columns = ledger[firsts], lanes.queue[firsts], lanes.rank[firsts], np.add.reduceat(supply, firsts)
        return self.among_lanes(priority, lanes, supply, self.among_priorities(*columns, wanted))

    def charge(self, counts: Ints, now_ms: int) -> tuple[Ints, Ints]:
        """Charges the executions that each lane has got in the end. Returns the arguments of `Accounts.restore`."""
        lanes, tenants, priorities, queues = self._lanes, self._tenants, self._priorities, self._queues
        counts = self._merge.sums(counts) if self._merge else counts
        totals = counts * lanes.cost, lanes.cost * np.sign(counts), self._columns.ready - counts
        tenants.rows[:, CLOCK] = lanes.advance(*totals)
        priorities.rows[self._present, CLOCK] = tenants.advance(*(totals := _by_parent(lanes, *totals)))
        of_priorities = np.zeros((len(totals), len(priorities.keys)), np.int64)
        of_priorities[:, self._present] = _by_parent(tenants, *totals)
        queues.rows[:, CLOCK] = priorities.advance(*of_priorities)
        self._roots[:, CLOCK] = queues.advance(*_by_parent(priorities, *of_priorities))
        return self._store(counts.nonzero()[0], now_ms)

    def held(self, counts: Ints) -> tuple[Ints, Ints]:
        """Returns the arguments of `Accounts.hold` for the executions that each lane has got."""
        counts = self._merge.sums(counts) if self._merge else counts
        lanes, ledger = self._columns, self._ledger_keys[self._ledger[self._priority]]
        ids = ledgers.lane_ids(lanes.handler, lanes.namespace, lanes.fifo)
        columns = ledger, lanes.queue, lanes.rank, lanes.tenant, ids
        return ledgers.paths(*(one[counts > 0] for one in columns)), counts[counts > 0]

    def _store(self, served: Ints, now_ms: int) -> tuple[Ints, Ints]:
        """Writes back the accounts of these lanes, and of everything above them."""
        table, priority = self._accounts.table, self._priority[served]
        ledger = self._ledger[priority]
        examples = arrays.last_positions(self._handler[served])
        handlers = self._handler[served[examples]]
        parts = [(self._handler_keys[handlers], self._handler_rows.take(handlers, axis=0), ledger[examples])]
        for all_keys, all_rows, positions in (
            (self._ledger_keys, self._roots, ledger),
            (self._queues.keys, self._queues.rows, self._priorities.parent[priority]),
            (self._priorities.keys, self._priorities.rows, priority),
            (self._tenants.keys, self._tenants.rows, self._lanes.parent[served]),
            (self._lanes.keys, self._lanes.rows, served),
        ):
            own = positions[firsts := arrays.run_starts(positions)]
            parts.append((all_keys[own], all_rows.take(own, axis=0), ledger[firsts]))
        keys, rows, ledger = map(np.concatenate, zip(*parts, strict=True))
        rows[:, LEDGER], rows[:, CHARGED_MS] = self._ledger_keys[ledger], now_ms
        rows[:, WEIGHT] = np.maximum(rows[:, WEIGHT], ONE)
        # The lanes of a handler's small and large payloads have one key. NumPy does not say which write would last.
        order = keys.argsort()
        distinct = np.maximum.reduceat(order, arrays.run_starts(keys[order]))
        positions = self._accounts.open(keys := keys[distinct])
        before = table.rows.take(positions, axis=0)
        table.rows[positions] = rows.take(distinct, axis=0)
        return keys, before


def runs_of(values: Ints) -> tuple[Ints, Ints]:
    """Returns where each run of equal values starts, and the number of each value's run."""
    starts, numbers = arrays.run_starts(values), np.zeros(len(values), np.int64)
    numbers[starts[1:]] = ONE
    return starts, np.add.accumulate(numbers)


def _cost_or(rows: Ints, guess: Ints) -> Ints:
    return np.where(cost := rows[:, COST], cost, guess)


def _by_parent(tier: _Tier, charges: Ints, longest: Ints, left: Ints) -> tuple[Ints, Ints, Ints]:
    if len(starts := tier.starts) == len(charges):
        return charges, longest, left
    return np.add.reduceat(charges, starts), np.maximum.reduceat(longest, starts), np.add.reduceat(left, starts)
