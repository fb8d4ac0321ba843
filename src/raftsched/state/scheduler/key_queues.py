"""Makes concurrency keys behave as locks: the executions of a key wait for it in order of id, and only then for a slot.

A *key queue* has the ready executions of one key and priority, whatever their queue, tenant and handler. The first
ones, for which the key has capacity, are *admitted*: they are also in the lanes, like executions without a key. So a
handler gets the same share with a million keys as with none.

An execution under an open circuit (circuits.py) is *stopped*. It keeps no place, like one in a backoff: the key also
admits the waiters behind it that are not stopped, among its first _MOST_ADMITTED. Unless its limit is 1, it also
admits the first waiter under other circuits, which would otherwise have no probe. With a limit of 1, that probe could
close its circuit first, and so reverse an order on which the jobs rely.

Suspects and borrowers have their own ready queues (suspects.py), and so their own parts of a key queue. The parts are
merged to decide what is admitted.
"""

import struct
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice, pairwise, starmap

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.model.sums import add_count
from raftsched.state.scheduler import lanes
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.queues.ready_blocks import LANE_FLAGS, READY

# An execution in a key queue: its entry for a lane, and the other fields of its READY record.
WAITER = np.dtype([*lanes.ENTRY.descr, *(field for field in READY.descr if field[0] != "execution")])
WAITER_BYTES = WAITER.itemsize
# Reads the queue, and the limit and rate of the key, from a WAITER.
_TERMS = struct.Struct(">12xI9xII")
# Reads its queue, handler, namespace and tenant.
_LANE = struct.Struct(">12xIxII12xI")
# A key queue admits no more than one lease can take, which bounds the work of a change.
_MOST_ADMITTED = 4_000
_SHORT_BYTES = 64 * WAITER_BYTES

# Returns how many more executions a key admits, given the key, and the queue, limit and rate of its first execution.
Capacity = Callable[[int, int, int, int], int]
# Given a waiter's queue, handler, namespace and tenant, returns the circuits that stop it. None if no circuit is open.
OpenOver = Callable[[int, int, int, int], tuple[int, ...]] | None


class KeyQueues:
    """The key queues of one ready queue. The core thread changes them, and other threads iterate only over copies.

    After `add`, `remove` or `review`, the caller must call `admit`, and change the lanes as that says. `add` and
    `remove` also review the keys in the `peers`.

    Invariant: between commands, what is admitted follows from the stored state alone, as it does after a restart.
    """

    def __init__(self, handler_name: Callable[[int], str], allow_preemption: Callable[[], None]) -> None:
        self._handler_name = handler_name
        self._allow_preemption = allow_preemption
        # Returns the key queues of the other ready queues. ApplyContext sets it.
        self.peers: Callable[[], Sequence[KeyQueues]] = tuple
        # By rank and key: the packed waiters in order of id. No dict and no key queue is empty.
        self._waiters: dict[int, dict[int, lanes.Entries]] = {}
        # By rank and key: the number of admitted waiters, unless all are admitted.
        self._admitted: dict[int, dict[int, int]] = {}
        # By rank and key, for the key queues that `admit` must visit: the waiters that were admitted before.
        self._changed: dict[int, dict[int, bytes]] = {}
        # By (queue, handler, namespace): the number of waiters that are not admitted. Holds no zeros.
        self.blocked: dict[tuple[int, str, int], int] = {}
        # The (rank, key) of the key queues with at least `lanes.FULL` waiters.
        self.full: set[tuple[int, int]] = set()

    def __bool__(self) -> bool:
        return bool(self._waiters)

    def add(self, records: Records, blocks: Ints | int) -> None:
        """Adds READY records that have keys, with the handles of their ready blocks."""
        self._count_blocked(records, 1)
        for rank, keys, parts in _by_key(records, blocks):
            queues = self._waiters.setdefault(rank, {})
            self._note_with_peers(rank, keys)
            for key, more in zip(keys, parts, strict=True):
                found = lanes.merged(queues[key], more, WAITER) if key in queues else more
                queues[key] = bytearray(found) if len(found) > _SHORT_BYTES and isinstance(found, bytes) else found

    def remove(self, records: Records) -> Records:
        """Removes the executions of READY records, and returns their waiters. Raises ImpossibleState."""
        self._count_blocked(records, -1)
        removed = []
        for rank, keys, parts in _by_key(records, 0):
            if not (queues := self._waiters.get(rank, {})).keys() >= set(keys):
                raise ImpossibleState("an execution is PENDING but not in the ready queue")
            self._note_with_peers(rank, keys)
            for key, unwanted in zip(keys, parts, strict=True):
                queues[key], gone = lanes.without(queues[key], unwanted, WAITER)
                removed.append(gone)
        return _unpack(removed)

    def review(self, keys: Collection[int]) -> None:
        """Notes keys whose capacity may have changed."""
        for rank, queues in self._waiters.items():
            if present := [*filter(queues.__contains__, keys)]:
                self._note(rank, present)

    def _of_peers(self, rank: int) -> list[dict[int, lanes.Entries]]:
        """Returns the peers' key queues of this and higher priorities.

        A lower priority could otherwise keep the key busy, so that no worker would drain for a suspect.
        """
        return [queues for peer in self.peers() for own, queues in peer._waiters.copy().items() if own <= rank]

    def _note_with_peers(self, rank: int, keys: Collection[int]) -> None:
        self._note(rank, keys)
        for peer in self.peers():
            peer.review(keys)

    def _note(self, rank: int, keys: Iterable[int]) -> None:
        changed, queues = self._changed.setdefault(rank, {}), self._waiters[rank]
        self._admitted.setdefault(rank, {})
        for key in keys:
            if key not in changed:
                changed[key] = self._admitted_of(rank, key) if key in queues else b""

    def _admitted_of(self, rank: int, key: int) -> bytes:
        return bytes(self._waiters[rank][key][: self._admitted[rank].get(key, _MOST_ADMITTED) * WAITER_BYTES])

    @property
    def has_changed(self) -> bool:
        return bool(self._changed)

    def admit(
        self, capacity: Capacity, newest_popped: Mapping[int, int], open_over: OpenOver, *, overtakes: bool
    ) -> tuple[Records, Records]:
        """Visits the changed key queues. Returns the waiters that they admitted before, and those that they do now.

        Both may omit waiters that stay admitted, if those are newer than the key's execution in `newest_popped`. With
        `overtakes`, no places are kept for the older waiters of the `peers`.
        """
        before: list[bytes] = []
        after: list[lanes.Entries] = []
        for rank, changed in self._changed.items():
            queues, admitted = self._waiters[rank], self._admitted[rank]
            elsewhere = [] if overtakes else self._of_peers(rank)
            for key, earlier in changed.items():
                self._allow_preemption()
                before.append(earlier)
                admitted.pop(key, None)
                if (size := len(waiters := queues[key]) // WAITER_BYTES) >= lanes.FULL:
                    self.full.add((rank, key))
                elif self.full:
                    self.full.discard((rank, key))
                if not size:
                    del queues[key]
                    continue
                others = [part for peer in elsewhere if (part := peer.get(key))] if elsewhere else ()
                count = _count_admitted(key, waiters, others, capacity, open_over)
                if count < size:
                    admitted[key] = count
                after.append(waiters[: count * WAITER_BYTES])
                if count > 1 and lanes.oldest(waiters) > newest_popped.get(key, 0):
                    before[-1], after[-1] = _without_overlap(earlier, after[-1])
            if not queues:
                del self._waiters[rank], self._admitted[rank]
        self._changed = {}
        found = _unpack(before), _unpack(after)
        self._count_blocked(found[0], 1)
        self._count_blocked(found[1], -1)
        return found

    def _count_blocked(self, records: Records, sign: int) -> None:
        columns = (records[field].tolist() for field in ("queue", "handler", "namespace"))
        for (queue, handler, namespace), count in Counter(zip(*columns, strict=True)).items():
            add_count(self.blocked, (queue, self._handler_name(handler), namespace), sign * count)

    def packed(self, rank: int, key: int) -> lanes.Entries:
        """Returns the waiters of a key queue, without a copy."""
        return self._waiters[rank][key]

    def heads(self, rank: int, most: int) -> Iterator[tuple[int, tuple[int, int, int, int], bytes]]:
        """Yields each key of a rank in any order, or none if there are more than `most`.

        A key comes with the queue, handler, namespace and tenant of its first waiter, and that waiter's entry.
        """
        if len(queues := self._waiters.get(rank, {})) <= most:
            for key, waiters in queues.items():
                yield key, _LANE.unpack_from(waiters), bytes(waiters[: lanes.ENTRY_BYTES])

    def affected(self, are_covered: Callable[[Records], Mask]) -> list[int]:
        """Returns the keys whose admissions may change if the covered waiters are stopped, or are no longer.

        Only waiters of one lane are certain to be stopped together. Others can differ even if all are covered, because
        a further open circuit may stop some of them.
        """
        has_peers = any(self.peers())
        queues = (one for own in self._waiters.values() for one in own.values() if has_peers or len(one) > WAITER_BYTES)
        if not len(waiters := _unpack(one[: _MOST_ADMITTED * WAITER_BYTES] for one in queues)):
            return []
        keys, places = waiters["concurrency_key"], waiters[["rank", "concurrency_key"]]
        lanes_of, covered = waiters[["queue", "handler", "namespace", "tenant"]], keys[are_covered(waiters)]
        mixed = keys[1:][(places[1:] == places[:-1]) & (lanes_of[1:] != lanes_of[:-1])]
        return [*set((covered if has_peers else np.intersect1d(covered, mixed)).tolist())]

    def contested(self, keys: Collection[int]) -> set[int]:
        """Returns those of the keys for which several priorities wait."""
        found: Counter[int] = Counter()
        for queues in self._waiters.values() if len(self._waiters) > 1 else ():
            found.update(filter(queues.__contains__, keys))
        return {key for key, count in found.items() if count > 1}

    def admitted(self, keys: Collection[int]) -> Records:
        """Returns the admitted waiters of these keys, in no particular order."""
        return _unpack([self._admitted_of(rank, k) for rank, own in self._waiters.items() for k in keys if k in own])

    # --- reading, on any thread ---

    def waiters(self, rank: int, key: int, most: int) -> Records:
        """Returns the first waiters of a key queue."""
        return _unpack([self._waiters.get(rank, {}).get(key, b"")[: most * WAITER_BYTES]])

    def first_before_blocked(self, rank: int, key: int) -> int:
        """Returns the first execution of a key queue, here or in a peer, or 0 if all waiters here are admitted."""
        parts = (self._waiters.get(rank, {}), *self._of_peers(rank)) if key in self._admitted.get(rank, ()) else ()
        return min(filter(None, [lanes.oldest(part.get(key, b"")) for part in parts]), default=0)

    def size(self, rank: int, key: int) -> int:
        return len(self._waiters.get(rank, {}).get(key, b"")) // WAITER_BYTES

    def first_blocked(self) -> Iterator[Records]:
        """Yields the first waiter that is not admitted of each key queue that has one, in parts."""
        for rank, admitted in sorted(self._admitted.copy().items()):
            queues, items = self._waiters.get(rank, {}), iter(admitted.copy().items())
            while part := [*islice(items, _MOST_ADMITTED)]:
                yield _unpack([queues.get(key, b"")[n * WAITER_BYTES : (n + 1) * WAITER_BYTES] for key, n in part])

    def copy(self) -> Iterator[tuple[Records, Records]]:
        """Returns all waiters as they are at this call, in parts. Each part comes with its admitted waiters."""
        ranks = [(own.copy(), self._admitted.get(rank, {}).copy()) for rank, own in self._waiters.copy().items()]

        def parts() -> Iterator[tuple[Records, Records]]:
            for queues, admitted in ranks:
                items = iter(queues.items())
                while part := dict(islice(items, _MOST_ADMITTED)):
                    leading = (one[: admitted.get(key, _MOST_ADMITTED) * WAITER_BYTES] for key, one in part.items())
                    yield _unpack(map(bytes, part.values())), _unpack(leading)

        return parts()


def as_ready(waiters: Records) -> Records:
    return _converted(waiters, READY)


def without_keys(waiters: Records) -> Records:
    """Returns the READY records under which admitted waiters are in the lanes."""
    records = as_ready(waiters)
    records["concurrency_limit"] = arrays.ints(records["concurrency_limit"]) & LANE_FLAGS
    records["concurrency_key"] = records["concurrency_rate"] = 0
    return records


def entries_by_priority(waiters: Records) -> Iterator[tuple[int, int, Records]]:
    """Yields (queue, rank, entries for lanes)."""
    entries = waiters[["execution", "block"]].astype(lanes.ENTRY)
    for place, own in arrays.positions_by_value(arrays.ints(waiters["queue"]) << 8 | arrays.ints(waiters["rank"])):
        yield *divmod(place, 1 << 8), entries.take(own)


def except_for(records: Records, ids: Records) -> Records:
    """Returns the records whose executions are not among the `ids`."""
    if not len(records) or not len(ids):
        return records
    return records.compress(~arrays.is_among(arrays.ints(records["execution"]), arrays.ints(ids)))


def _converted(records: Records, dtype: np.dtype[np.void]) -> Records:
    found = np.empty(len(records), dtype)
    for field in READY.names or ():
        found[field] = records[field]
    return found


def _unpack(parts: Iterable[lanes.Entries]) -> Records:
    return np.frombuffer(b"".join(parts), WAITER)


def _by_key(records: Records, blocks: Ints | int) -> Iterator[tuple[int, list[int], list[bytes]]]:
    """Yields each rank of some READY records with its keys, and the packed waiters of each key."""
    waiters = _converted(records, WAITER)
    waiters["block"] = blocks
    places = arrays.ints(waiters["rank"]) << lanes.KEY_BITS | arrays.ints(waiters["concurrency_key"])
    order = np.lexsort((arrays.ints(waiters["execution"]), places))
    packed, starts = waiters.take(order).tobytes(), arrays.run_starts(places[order])
    parts = [packed[start:stop] for start, stop in pairwise([*(starts * WAITER_BYTES).tolist(), len(packed)])]
    ranks, keys = np.divmod(places[order[starts]], 1 << lanes.KEY_BITS)
    for start, stop in arrays.runs(ranks):
        yield ranks.item(start), keys[start:stop].tolist(), parts[start:stop]


def _without_overlap(before: bytes, after: lanes.Entries) -> tuple[bytes, lanes.Entries]:
    """Drops the waiters that both have, if the two differ only at their ends. A high limit admits thousands."""
    start = before.find(after[:WAITER_BYTES])
    size = min(len(before) - start, len(after))
    if start < 0 or start % WAITER_BYTES or not before.startswith(after[:size], start):
        return before, after
    return before[:start] + before[start + size :], after[size:]


def _count_admitted(
    key: int, waiters: lanes.Entries, others: Sequence[lanes.Entries], capacity: Capacity, open_over: OpenOver
) -> int:
    """Returns how many of the waiters have a place. `others` has the other parts of their key queue."""
    queue, limit, rate = _TERMS.unpack_from(waiters)
    if others:
        _, limit, rate = _TERMS.unpack_from(min(waiters, *others))
    size = max(0, min(_MOST_ADMITTED, capacity(key, queue, limit & ~LANE_FLAGS, rate))) * WAITER_BYTES
    if open_over and size and (others or size < len(waiters)):
        lanes_of = _LANE.iter_unpack(_leading([waiters, *others], _MOST_ADMITTED * WAITER_BYTES))
        circuits, is_ordered = starmap(open_over, lanes_of), limit & ~LANE_FLAGS == 1
        size = max(size, _count_past_stopped(circuits, size // WAITER_BYTES, is_ordered=is_ordered) * WAITER_BYTES)
    leading = _leading([waiters, *others], size) if others else bytes(waiters[:size])
    count = _count_alike(leading) if len(leading) > WAITER_BYTES else len(leading) // WAITER_BYTES
    if not (others and count):
        return count
    return int(np.count_nonzero(_unpack([waiters[:size]])["execution"] <= _unpack([leading])["execution"][count - 1]))


def _count_past_stopped(circuits_of_each: Iterable[tuple[int, ...]], places: int, *, is_ordered: bool) -> int:
    """Returns how many leading waiters it takes to fill the places, and to offer each circuit on the way a probe."""
    count, seen = 0, set[tuple[int, ...]]()
    for position, circuits in enumerate(circuits_of_each, 1):
        if not circuits:
            count, places = position, places - 1
            if not places:
                break
        elif not is_ordered and circuits not in seen:
            count = position
            seen.add(circuits)
    return count


def _leading(parts: Sequence[lanes.Entries], size: int) -> bytes:
    """Returns the first `size` bytes of a key queue, given its parts."""
    found = bytes(parts[0][:size])
    for part in parts[1:] if size else ():
        found = bytes(lanes.merged(found, bytes(part[:size]), WAITER)[:size])
    return found


def _count_alike(packed: lanes.Entries) -> int:
    """Counts the leading waiters that state the same limit and rate. A waiter with others must first come to lead."""
    waiters = np.frombuffer(packed, WAITER)
    limits, rates = arrays.ints(waiters["concurrency_limit"]) & ~LANE_FLAGS, waiters["concurrency_rate"]
    return int(((limits != limits[0]) | (rates != rates[0])).argmax()) or len(waiters)
