"""The layouts of concurrency and rate limits."""

import hashlib
import struct
from dataclasses import dataclass, replace
from typing import Protocol

# A token bucket's content is measured in millionths of an execution, so one execution takes this many units. A rate,
# which is stored in executions per 1,000 s, is thus also the number of units added per millisecond.
EXECUTION = 1_000_000

# limits: keys.limit -> concurrency u32 | rate u64 (executions per 1,000 s) | burst u32 | flags u16 | weight u16
#   | content u64 (of the token bucket at at_ms, in millionths of an execution) | at_ms u64 | interned id u32
LIMIT = struct.Struct(">IQIHHQQI")
_IS_DEFAULT, _CIRCUIT_BREAKER, _IGNORE_STREAKS, _INHERITS_CONCURRENCY, _INHERITS_RATE = 1, 2, 4, 8, 16

# buckets: slot u64 -> time at which it is full u144 | time of the next token if it is empty, or 0, u80
#   slot with id 0 -> how far the clock of that scope's buckets is ahead u224. See state/scheduler/buckets.py.
BUCKET_BYTES, BUCKET_REFILL_BITS = 28, 80


def burst_of(rate: int, burst: int) -> int:
    """Returns the burst to store. The default is one second's worth of the rate, and at least 1."""
    return (burst or max(1, rate // 1000)) if rate else 0


@dataclass(frozen=True, slots=True)
class LimitRow:
    """A limit, decoded. A `concurrency` or `rate` of 0 means unlimited.

    `content` is the amount in the rate's token bucket at `at_ms`, in millionths of an execution.
    """

    concurrency: int
    rate: int
    burst: int
    weight: int
    content: int
    at_ms: int
    # The interned id of the queue, tenant or handler.
    id: int
    # Whether this is the tenants' default limit. Its `id` is that of the empty tenant, which is exempt.
    is_default: bool = False
    circuit_breaker: bool = False
    ignore_streaks: bool = False
    # Whether a tenant's `concurrency`, and its `rate` and `burst`, are copies from the default limit.
    inherits_concurrency: bool = False
    inherits_rate: bool = False

    def as_put(self) -> "LimitRow":
        """Returns the limit without what it has inherited."""
        row = replace(self, concurrency=0, inherits_concurrency=False) if self.inherits_concurrency else self
        return replace(row, rate=0, burst=0, inherits_rate=False) if self.inherits_rate else row

    def under(self, default: "LimitRow | None") -> "LimitRow":
        """Returns a tenant's limit with the default's concurrency and rate, where it sets none itself."""
        row = self.as_put()
        if default and default.concurrency and not row.concurrency:
            row = replace(row, concurrency=default.concurrency, inherits_concurrency=True)
        if default and default.rate and not row.rate:
            row = replace(row, rate=default.rate, burst=default.burst, inherits_rate=True)
        return row

    @classmethod
    def unpack(cls, value: bytes) -> "LimitRow":
        concurrency, rate, burst, flags, weight, content, at_ms, number = LIMIT.unpack(value)
        return cls(
            concurrency,
            rate,
            burst,
            weight,
            content,
            at_ms,
            number,
            bool(flags & _IS_DEFAULT),
            bool(flags & _CIRCUIT_BREAKER),
            bool(flags & _IGNORE_STREAKS),
            bool(flags & _INHERITS_CONCURRENCY),
            bool(flags & _INHERITS_RATE),
        )

    def pack(self) -> bytes:
        flags = _IS_DEFAULT * self.is_default | _CIRCUIT_BREAKER * self.circuit_breaker
        flags |= _IGNORE_STREAKS * self.ignore_streaks
        flags |= _INHERITS_CONCURRENCY * self.inherits_concurrency | _INHERITS_RATE * self.inherits_rate
        return LIMIT.pack(
            self.concurrency, self.rate, self.burst, flags, self.weight, self.content, self.at_ms, self.id
        )


def etag_of(row: LimitRow | None) -> str:
    """Returns a digest of the settings with which a limit was put, or "" if there is no limit."""
    if row is None:
        return ""
    return hashlib.blake2b(replace(row.as_put(), content=0, at_ms=0, id=0).pack(), digest_size=8).hexdigest()


class TokenBucket(Protocol):
    @property
    def rate(self) -> int: ...
    @property
    def burst(self) -> int: ...
    @property
    def content(self) -> int: ...
    @property
    def at_ms(self) -> int: ...


def content_at(row: TokenBucket, now_ms: int) -> int:
    """Returns the content of a token bucket at `now_ms`. After a clock rewind, `row.at_ms` may be in the future."""
    return min(row.burst * EXECUTION, row.content + row.rate * max(0, now_ms - row.at_ms))
