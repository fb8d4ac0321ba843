"""Chooses the *probes* of an open circuit: the few executions that start while the others wait.

The fair shares decide whether such work gets a slot. They would fill it with the oldest execution, which is often a bad
job that keeps the circuit open. So that execution is exchanged for one of these, in turn:

1. The newest, so that new work never waits long for old failures.
2. One of a series that spreads evenly over the tenants, and over the backlog of each.
3. The oldest. Jobs that always need several attempts would otherwise never get to succeed.

The first two turns prefer executions that have failed least, or under a breaker longest ago, and then those whose
previous run, if any, has succeeded. The second also prefers the *sources* that are not in the streak, so that fifty
dead hosts do not hide a healthy one. A source is a tenant with a concurrency key, if any.

Under a breaker, the second turn first picks a lane and a concurrency key, and compares failures only there. The untried
backlog of a dead host would otherwise take every probe from healthy jobs that have failed once. That does not extend to
retries whose failure costs an attempt, as under other circuits, because the jobs in short lanes would use theirs up.

A probe obeys all limits and keys. It may overtake in a FIFO lane, but under a concurrency key with a limit of 1 it
overtakes only executions that have failed, or that this lease cannot take.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from heapq import nlargest, nsmallest

import numpy as np

from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.scheduler import lanes
from raftsched.state.scheduler.buckets import rate_of
from raftsched.state.scheduler.candidates import Window
from raftsched.state.scheduler.cursors import LAST, USED
from raftsched.state.scheduler.key_queues import WAITER_BYTES
from raftsched.state.scheduler.lanes import ENTRY_BYTES, Entries
from raftsched.state.scheduler.limits import key_slot
from raftsched.state.scheduler.scopes import Scope
from raftsched.state.scheduler.selection import Selection, Taker
from raftsched.state.scheduler.source import Source
from raftsched.store import arrays
from raftsched.store.arrays import Records
from raftsched.store.queues.circuit_rows import Circuit, source_of
from raftsched.store.queues.ready_blocks import LANE_FLAGS

_NEWEST, _SPREAD, _OLDEST = _TURNS = range(3)
# These bound a probe's work: the tenants and the keys that it compares in each priority, the executions that it reads
# for each sample, and the executions that a selection exchanges for one circuit.
_MOST_TENANTS, _MOST_KEYS, _SAMPLED, _MOST_EXCHANGED = 1_024, 2_048, 32, 64
# Under a concurrency key with a limit of 1, a probe is one of this many first waiters.
_MOST_BEHIND = 256
# The fraction of the golden ratio, out of _ONE. Its multiples fill a range without leaving large gaps.
_GOLDEN, _ONE = 2_654_435_769, 1 << 32
_LANE = ["queue", "tenant", "handler", "namespace"]
_KEY = ["concurrency_key", "concurrency_limit", "concurrency_rate"]


class Probes:
    """The probes of one selection. The result does not depend on what this replica has throttled."""

    def __init__(
        self, source: Source, selection: Selection, queues: Sequence[int], handlers: HandlerSet, taker: Taker
    ) -> None:
        self._source, self._selection, self._allowance = source, selection, selection.allowance
        self._queues, self._handlers, self._taker = queues, handlers, taker

    def choose(self) -> None:
        """Exchanges the selected executions that are under an open circuit, or that an ejected worker gets."""
        records, circuits = self._source.read_records(self._selection.ids_by_turn()), self._allowance.circuits
        if self._taker.ejection:
            self._exchange(records, Scope(), self._taker.ejection)
            return
        is_done = np.zeros(len(records), np.bool_)
        # The widest circuit has the most to choose from.
        for slot, own in reversed([*circuits.governing(lambda name: arrays.ints(records[name]))]):
            if len(left := own[~is_done[own]][:_MOST_EXCHANGED]):
                self._exchange(records.take(left), Scope.of(slot), circuits.open[slot])
            is_done[own] = True

    def _exchange(self, selected: Records, scope: Scope, circuit: Circuit) -> None:
        source, left, turn = self._source, len(selected), circuit.turn
        for at in range(left):
            self._spend(selected[at : at + 1], -1)
        source.deselect(self._selection, selected)
        if left > 1 and turn % len(_TURNS) == _OLDEST:
            turn += 1
        failed = set(circuit.sources if turn % len(_TURNS) == _SPREAD else ())
        untried, found = self._lanes(scope, turn, failed)
        breaker = circuit if circuit.is_breaker and not self._taker.ejection else None
        # The order of the sample decides among equals. A breaker's must begin with the lane whose turn it is.
        sampled = (found, untried) if breaker else (untried, found)
        sample = [one for own in sampled for one in _sample(own, ENTRY_BYTES, turn)]
        ranked = partial(self._ranked, turn=turn, breaker=breaker)
        candidates, taken = ranked([*sample, *selected["execution"].tolist()], failed), set[int]()
        for at in range(len(candidates)):
            if left and (record := candidates[at : at + 1])["execution"].item() not in taken and self._fits(record):
                if record["concurrency_key"].item():
                    record = next(self._startable(ranked(self._of_key(record, turn), set()), scope), record)
                self._spend(record, 1)
                source.select_also(self._selection, record)
                taken.add(record["execution"].item())
                left -= 1

    def _lanes(self, scope: Scope, turn: int, failed: set[int]) -> tuple[list[Entries], list[Entries]]:
        """Returns entries of the sources beside the `failed` ones, if any, and the scope's lanes, in a fixed order."""
        source, untried, found = self._source, list[Entries](), list[Entries]()
        start = {LAST: turn * _GOLDEN % _ONE * source.newest_tenant // _ONE, USED: 1}
        for queue in [one for one in self._queues if scope.queue in (0, one)]:
            for rank, ready in sorted(source.open_priorities(queue, self._allowance).items()):
                foreign = ready.foreign_groups(self._handlers) | {
                    group
                    for group in ready.groups.values()
                    if scope.handler not in (0, group.handler_id) or scope.namespace not in (0, group.namespace_id)
                }
                wait = partial(source.wait, queue, self._allowance)
                window = Window(rank, ready, foreign, start, self._allowance, wait)
                if scope.tenant:
                    window.include([scope.tenant])
                else:
                    window.extend_to(_MOST_TENANTS)
                for tenant, own in sorted(zip([one.tenant for one in window.tenants], window.lanes, strict=True)):
                    found += (ordered := sorted(own.values()))
                    untried += ordered if failed and source_of(tenant, 0) not in failed else ()
                groups = {(queue, one.handler_id, one.namespace_id) for one in {*ready.groups.values()} - foreign}
                untried += sorted(
                    entry
                    for key, (*group, tenant), entry in source.key_queues.heads(rank, _MOST_KEYS if failed else 0)
                    if tuple(group) in groups and scope.tenant in (0, tenant) and source_of(tenant, key) not in failed
                )
        return untried, found

    def _ranked(self, ids: list[int], failed: set[int], *, turn: int, breaker: Circuit | None) -> Records:
        """Returns the READY records of the executions, the best probe first. Equals keep their order."""
        found = self._source.accounts.read(arrays.ints([*dict.fromkeys(ids)]))
        records = self._source.read_records(found.ids)
        is_unfit = (found.payload_bytes > SMALL_PAYLOAD_MAX_BYTES) & (not self._handlers.takes_large)
        if self._taker.may_probe:
            is_unfit |= ~self._taker.may_probe(found)
        if turn % len(_TURNS) == _OLDEST:
            return records.take(np.lexsort((found.ids, is_unfit)))
        has_failed = np.isin(self._source.statuses(found["previous"]), (0, ExecutionState.SUCCEEDED), invert=True)
        has_failed |= np.array([source_of(*one) in failed for one in records[["tenant", "concurrency_key"]].tolist()])
        if breaker and failed:
            places, firsts = records[[*_LANE, "rank", "concurrency_key"]].tolist(), dict[tuple[int, ...], int]()
            order = arrays.ints([firsts.setdefault(place, at) for at, place in enumerate(places)])
            order[(found["failures"] > 0) & ~self._source.are_spared(found["profile"], breaker.opened_ms)] = len(order)
            return records.take(np.lexsort((found["leased_ms"], order, has_failed, is_unfit)))
        # A breaker's probes fail without being counted. By that count, a bad job could stay ahead for the whole day.
        failures = () if breaker else (found["failures"],)
        return records.take(np.lexsort((has_failed, found["leased_ms"], *failures, is_unfit)))

    def _of_key(self, admitted: Records, turn: int) -> list[int]:
        """Looks behind an execution that its key has admitted. A bad job would otherwise be the key's only probe."""
        waiters = self._source.key_queues.packed(admitted["rank"].item(), admitted["concurrency_key"].item())
        ids = [*_sample([waiters], WAITER_BYTES, turn), admitted["execution"].item()]
        # The jobs of one key may state different limits. Those with a limit of 1 rely on their order.
        if 1 in arrays.ints(self._source.read_records(arrays.ints(ids))["concurrency_limit"]) & ~LANE_FLAGS:
            ids[:-1] = _ids(waiters[: _MOST_BEHIND * WAITER_BYTES], WAITER_BYTES)
        return ids

    def _startable(self, records: Records, scope: Scope) -> Iterator[Records]:
        """Yields each of a key's waiters that is in the scope, and that this lease could take, whatever its lane."""
        is_wanted = np.isin(records["queue"], self._queues) & self._source.can_run(self._handlers, records)
        for field in _LANE:
            if wanted := getattr(scope, field):
                is_wanted &= records[field] == wanted
        return filter(self._fits, (records[at : at + 1] for at in is_wanted.nonzero()[0].tolist()))

    def _fits(self, record: Records) -> bool:
        key, limit, rate = record[_KEY].item()
        if key and self._allowance.key_left(key, limit & ~LANE_FLAGS, rate_of(rate) if rate else None) <= 0:
            return False
        return all(self._allowance.left(slot) > 0 for slot in self._allowance.slots_for(*record[_LANE].item()))

    def _spend(self, record: Records, count: int) -> None:
        key, _, rate = record[_KEY].item()
        for slot in (*self._allowance.slots_for(*record[_LANE].item()), *([key_slot(key)] if key else ())):
            self._allowance.spend(slot, count)
        if rate:
            self._allowance.take_tokens(key, rate_of(rate), count)


def _sample(found: Sequence[Entries], size: int, turn: int) -> list[int]:
    """Returns the ids of candidates, the turn's favourites first. Each entry of the lanes has `size` bytes."""
    if not found:
        return []
    if turn % len(_TURNS) == _OLDEST:
        heads = nsmallest(_SAMPLED, found, key=lanes.oldest)
        return nsmallest(_SAMPLED, (one for own in heads for one in _ids(own[: _SAMPLED * size], size)))
    tails = nlargest(_SAMPLED, found, key=lambda own: own[-size:])
    newest = nlargest(_SAMPLED, (one for own in tails for one in _ids(own[-_SAMPLED * size :], size)))
    spread = []
    for step in range(_SAMPLED):
        lane, within = divmod((turn + step * _SAMPLED) * _GOLDEN % _ONE * len(found), _ONE)
        spread += _ids(found[lane], size, [within * (len(found[lane]) // size) // _ONE])
    return newest + spread if turn % len(_TURNS) == _NEWEST else spread + newest


def _ids(entries: Entries, size: int, positions: Sequence[int] | None = None) -> list[int]:
    """Returns the ids of a lane's entries: all, or those at these positions."""
    chosen = range(len(entries) // size) if positions is None else positions
    return [lanes.oldest(entries[at * size : (at + 1) * size]) for at in chosen]
