"""The executions that a lease has chosen, until `ReadyQueue.take` makes the choice final or `put_back` undoes it."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from raftsched.state.scheduler.cursors import Scope
from raftsched.state.scheduler.lanes import ENTRY
from raftsched.state.scheduler.limits import Allowance
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import Circuit


class Taker(NamedTuple):
    """Whom a selection is for: any open session of the worker pool, and how many executions would wait for a slot."""

    session: int
    prefetch: int = 0
    # For the probe of an ejected worker (probes.py): its circuit, and which executions suit it.
    ejection: Circuit | None = None
    may_probe: Callable[[ExecutionBatch], Mask] | None = None


@dataclass(slots=True)
class Selection:
    """The executions are out of their lanes, and charged to their accounts. Nothing else has changed yet."""

    allowance: Allowance
    # By queue and rank, in lease order: the packed entries, in the order in which they were chosen.
    parts: dict[tuple[int, int], bytes] = field(default_factory=dict)
    # By scope and digest of the worker group: the cursors that have moved.
    cursors: dict[tuple[Scope, bytes], dict[int, int]] = field(default_factory=dict)
    # The keys and the earlier rows of the accounts that were charged, oldest first.
    charged: list[tuple[Ints, Ints]] = field(default_factory=list)

    @property
    def size(self) -> int:
        return sum(map(len, self.parts.values())) // ENTRY.itemsize

    def add(self, queue: int, rank: int, entries: bytes) -> None:
        self.parts[queue, rank] = self.parts.get((queue, rank), b"") + entries

    def entries(self) -> Records:
        return np.frombuffer(b"".join(self.parts.values()), ENTRY)

    def ids_by_turn(self) -> Ints:
        return self.entries()["execution"].astype(np.int64)

    def ids(self) -> Ints:
        """Returns the ids in lease order: by queue, the highest priority first, and the oldest first within each."""
        ids, start = self.ids_by_turn(), 0
        for part in self.parts.values():
            stop = start + len(part) // ENTRY.itemsize
            ids[start:stop].sort()
            start = stop
        return ids
