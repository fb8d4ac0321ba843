"""Per-caller limits at one node: calls per second (a token bucket) and open streams.

`guard.py` applies these limits to each call that it authorizes. Their values come from the caller's grant. They are
counted in memory and not replicated.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.model.errors import TooManyRequests
from raftsched.v1.access_pb2 import Grant
from raftsched.v1.audit_pb2 import Caller

# Once this many callers have a bucket, the buckets of idle callers are dropped.
_MAX_BUCKETS = 20_000
# A caller's authentication method and name. The name alone is not unique: a token may be named like a person.
_Key = tuple[int, str]


class Quotas:
    """Counts calls and streams per caller, not per grant, since many people may share a grant.

    A limit of 0 means none.
    """

    def __init__(self) -> None:
        # For each caller, the calls left in its bucket and the time of the last refill. A full bucket allows one
        # second's calls.
        self._buckets: dict[_Key, tuple[float, float]] = {}
        self._streams = Counter[_Key]()

    def count_call(self, caller: Caller, grant: Grant, now_s: float) -> None:
        """Takes one call from the caller's bucket. Raises TooManyRequests if the bucket is empty."""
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
        """Counts a stream while it is open. Raises TooManyRequests if the caller has reached its limit."""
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
