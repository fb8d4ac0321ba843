"""Each caller's limits at one node: calls a second, and open streams."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.model.errors import TooManyRequests
from raftsched.v1.access_pb2 import Grant
from raftsched.v1.audit_pb2 import Caller

# The number of callers from which the idle ones are forgotten.
_MAX_BUCKETS = 20_000
# A token may have the name of a person, so the proof counts too.
_Key = tuple[int, str]


class Quotas:
    """Callers are told apart by a name, since many people may share one grant. A limit of 0 is off."""

    def __init__(self) -> None:
        # The calls that each caller has left, and the time of that count. A bucket holds the calls of one second.
        self._buckets: dict[_Key, tuple[float, float]] = {}
        self._streams = Counter[_Key]()

    def count_call(self, caller: Caller, grant: Grant, now_s: float) -> None:
        """Raises TooManyRequests."""
        if not (rate := grant.calls_per_s):
            return
        if len(self._buckets) >= _MAX_BUCKETS:
            self._buckets = {other: bucket for other, bucket in self._buckets.items() if bucket[1] > now_s - 1}
        key = caller.proof, caller.name
        left, counted_s = self._buckets.get(key, (rate, now_s))
        left = min(rate, left + (now_s - counted_s) * rate)
        if left < 1:
            raise TooManyRequests(f"{caller.name} may make {rate:,} calls a second at each node.", limit=str(rate))
        self._buckets[key] = left - 1, now_s

    @contextmanager
    def stream(self, caller: Caller, limit: int) -> Iterator[None]:
        """Counts an open stream. Raises TooManyRequests."""
        key = caller.proof, caller.name
        if 0 < limit <= self._streams[key]:
            raise TooManyRequests(f"{caller.name} may have {limit:,} streams open at each node.", limit=str(limit))
        self._streams[key] += 1
        try:
            yield
        finally:
            self._streams[key] -= 1
            if not self._streams[key]:
                del self._streams[key]
