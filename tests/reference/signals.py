"""The reference model's signals of one run: a value for each name, and the values that wait behind it."""

import itertools
from typing import Any

next_arrival = itertools.count().__next__


class Signals(dict[str, Any]):
    """The values by name, in the order of their arrivals."""

    def __init__(self) -> None:
        super().__init__()
        self.arrivals: dict[str, int] = {}
        self.queued: dict[str, list[tuple[bytes, int]]] = {}

    def __delitem__(self, name: str) -> None:
        super().__delitem__(name)
        self.queued.pop(name, None)

    def place(self, name: str, value: Any, arrival: int) -> None:
        self[name], self.arrivals[name] = value, arrival
        for one in sorted(self, key=self.arrivals.__getitem__):
            self[one] = self.pop(one)

    def enqueue(self, name: str, value: bytes) -> None:
        self.queued.setdefault(name, []).append((value, next_arrival()))

    def has_events(self, name: str, round_number: int) -> bool:
        """Whether values are queued that are no mere duplicates."""
        return any(round_number or value != self[name] for value, _ in self.queued.get(name, ()))

    def hand_over(self) -> "Signals":
        """Returns a copy, which takes the queues."""
        other = Signals()
        other.update(self)
        other.arrivals, other.queued, self.queued = dict(self.arrivals), self.queued, {}
        return other
