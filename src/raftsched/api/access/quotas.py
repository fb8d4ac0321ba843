"""Each caller's limits at one node: calls a second, and open streams."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.model.errors import TooManyRequests
from raftsched.v1.access_pb2 import Grant

# The number of callers from which the idle ones are forgotten.
_MOST_KEPT = 20_000


class Quotas:
    """Callers are told apart by a name, since many people may share one grant. A limit of 0 is off."""

    def __init__(self) -> None:
        # The calls that each caller has left, and the time of that count. A bucket holds the calls of one second.
        self._buckets: dict[str, tuple[float, float]] = {}
        self._streams = Counter[str]()

    def count_call(self, name: str, grant: Grant, now_s: float) -> None:
        """Raises TooManyRequests."""
        if not (rate := grant.calls_per_s):
            return
        if len(self._buckets) >= _MOST_KEPT:
            self._buckets = {other: bucket for other, bucket in self._buckets.items() if bucket[1] > now_s - 1}
        left, counted_s = self._buckets.get(name, (rate, now_s))
        left = min(rate, left + (now_s - counted_s) * rate)
        if left < 1:
            raise TooManyRequests(f"{name} may make {rate:,} calls a second at each node.", limit=str(rate))
        self._buckets[name] = left - 1, now_s

    @contextmanager
    def stream(self, name: str, most: int) -> Iterator[None]:
        """Counts an open stream. Raises TooManyRequests."""
        if 0 < most <= self._streams[name]:
            raise TooManyRequests(f"{name} may have {most:,} streams open at each node.", limit=str(most))
        self._streams[name] += 1
        try:
            yield
        finally:
            self._streams[name] -= 1
            if not self._streams[name]:
                del self._streams[name]
