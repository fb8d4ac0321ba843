"""Buffers proposed commands until the leader puts them into a log entry, or a follower forwards them to the leader."""

import math
from collections import Counter, deque
from collections.abc import Set
from enum import IntEnum
from typing import NamedTuple

from raftsched.model.errors import TooManyRequests

# Urgent commands share an entry with this many other operations, such as a lone job's lease and an acknowledgement.
FEW_OPS = 2
# Bulk commands are refused beyond this part of the bounds, which leaves room for heartbeats and single creates.
_BULK_FRACTION = 0.8


class Urgency(IntEnum):
    """A command may overtake less urgent ones, and so must not depend on them. Nodes exchange these values."""

    # It takes turns with the other commands, however many like it are queued.
    BULK = 1
    ORDINARY = 2
    # It gets an entry of its own, ahead of the other commands.
    URGENT = 3


class Queued(NamedTuple):
    command: bytes
    # An estimate of the cost of applying it, such as the number of jobs that it creates.
    ops: int
    urgency: int
    # The node that has forwarded it, or 0 for this node.
    proposer: int
    # The monotonic time at which it was queued, and how many commands were queued before it.
    queued_s: float
    number: int


class CommandQueue:
    """A queue of serialized commands, bounded by operations and by bytes. `Replica` and `Forwarding` both use it.

    Invariant: each call of `take_entries` removes the oldest command, or one that has already waited for a bulk entry.
    So none starves, and only bulk commands wait for more than one bulk entry.

    Invariant: `_ops` and `_bytes` are the sums over `_waiting`. `_other_ops` has the operations that are not urgent,
    by proposer, and no zeros.
    """

    def __init__(self, *, max_ops: int, max_bytes: int) -> None:
        self._max_ops = max_ops
        self._max_bytes = max_bytes
        self._waiting: deque[Queued] = deque()
        self._ops = 0
        self._other_ops: Counter[int] = Counter()
        self._bytes = 0
        self._bulk_count = 0
        # The commands that wait here, or in the leader's log to be applied. On a slow node that takes so long that
        # their proposers send copies, which would make it slower still.
        self._known: set[bytes] = set()
        # The latter by the index of their entry, in ascending order.
        self._appended: deque[tuple[int, list[bytes]]] = deque()
        # The `put_count` at the latest entry with a bulk command. What had been queued by then goes before the next.
        self._owed_count = 0
        # The number of commands ever added.
        self.put_count = 0

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def ops(self) -> int:
        return self._ops

    @property
    def proposers(self) -> Set[int]:
        """The proposers of the commands that are not urgent."""
        return self._other_ops.keys()

    def has_removed_first(self, count: int) -> bool:
        """Whether the first `count` commands that were ever added have all left."""
        return not self._waiting or self._waiting[0].number >= count

    def put(
        self, command: bytes, ops: int, now_s: float, urgency: int = Urgency.ORDINARY, *, proposer: int = 0
    ) -> None:
        """Appends a command, unless it is a copy. Raises TooManyRequests if that would exceed either bound."""
        if command in self._known:
            return
        part = _BULK_FRACTION if urgency == Urgency.BULK and self._bulk_count else 1
        if self._ops + ops > self._max_ops * part or self._bytes + len(command) > self._max_bytes * part:
            raise TooManyRequests()
        self._waiting.append(one := Queued(command, ops, urgency, proposer, now_s, self.put_count))
        self._count(one, 1)
        self.put_count += 1

    def take_entries(self, max_ops: int, max_bytes: int) -> list[list[Queued]]:
        """Removes the commands for the next entries: urgent ones if others would delay them, and then others."""
        overtakes = FEW_OPS < self._other_ops.total() < self._ops
        urgent = [self.take(max_ops, max_bytes, at_least=Urgency.URGENT)] if overtakes else []
        is_owed = (first := self._first_above_bulk()) is not None and first.number < self._owed_count
        others = self.take(max_ops, max_bytes, at_least=Urgency.ORDINARY if is_owed else 0)
        if any(one.urgency == Urgency.BULK for one in others):
            self._owed_count = self.put_count
        return [*urgent, others]

    def take_overdue(self, max_ops: int, max_bytes: int, queued_by_s: float) -> list[list[Queued]]:
        """Like `take_entries`, but takes no bulk commands, and nothing unless another was queued by this time."""
        is_due = (first := self._first_above_bulk()) is not None and first.queued_s <= queued_by_s
        return [self.take(max_ops, max_bytes, at_least=Urgency.ORDINARY)] if is_due else []

    def _first_above_bulk(self) -> Queued | None:
        return next((one for one in self._waiting if one.urgency > Urgency.BULK), None)

    def take(self, max_ops: int, max_bytes: int, *, at_least: int = 0) -> list[Queued]:
        """Removes the oldest commands of at least this urgency that fit into both bounds. The first always fits."""
        taken: list[Queued] = []
        passed: list[Queued] = []
        while self._waiting:
            one = self._waiting[0]
            if one.urgency < at_least:
                passed.append(self._waiting.popleft())
                continue
            max_ops, max_bytes = max_ops - one.ops, max_bytes - len(one.command)
            if taken and (max_ops < 0 or max_bytes < 0):
                break
            taken.append(self._waiting.popleft())
            self._count(one, -1)
        self._waiting.extendleft(reversed(passed))
        return taken

    def note_appended(self, index: int, commands: list[bytes]) -> None:
        """Goes on ignoring copies of commands that the leader has just taken, until `forget_appended`."""
        self._known.update(commands)
        self._appended.append((index, commands))

    def forget_appended(self, last_index: float = math.inf) -> None:
        """Call it for each applied entry, and without an index when the leadership ends."""
        while self._appended and self._appended[0][0] <= last_index:
            self._known.difference_update(self._appended.popleft()[1])

    def drop_forwarded(self) -> None:
        """Call it when the leadership ends. The proposers turn to the next leader, perhaps did so hours ago."""
        for one in self._waiting:
            if one.proposer:
                self._count(one, -1)
        self._waiting = deque(one for one in self._waiting if not one.proposer)

    def drop_older(self, than_s: float) -> int:
        """Drops the commands that were queued before `than_s`, and returns their number."""
        dropped = 0
        while self._waiting and self._waiting[0].queued_s < than_s:
            self._count(self._waiting.popleft(), -1)
            dropped += 1
        return dropped

    def _count(self, one: Queued, sign: int) -> None:
        self._ops += sign * one.ops
        self._bytes += sign * len(one.command)
        self._bulk_count += sign * (one.urgency == Urgency.BULK)
        (self._known.add if sign > 0 else self._known.remove)(one.command)
        if one.urgency < Urgency.URGENT and (left := self._other_ops.pop(one.proposer, 0) + sign * one.ops):
            self._other_ops[one.proposer] = left
