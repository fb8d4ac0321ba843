"""The layout of the table `queue_history`, which has each queue's statistics by *bucket* of ten minutes.

    (start of the bucket u64, hash of the queue's name) -> Figures, u64 each
    (start of the bucket u64, a zero byte, batch u64) -> empty

Each node adds the times that it has measured with RecordTimings commands. `batch` identifies such a command, and its
row keeps a duplicate from being counted twice.
"""

import struct
from itertools import repeat
from typing import NamedTuple

from raftsched.model.limits import DAY_MS
from raftsched.store import keys

BUCKET_MS = 600_000
KEPT_MS = DAY_MS
# Enough for 10,000 queues that are busy all day. With more rows, the oldest buckets are removed early.
MAX_ROWS = 1_500_000

_DIGEST_BYTES = 16
_FIGURES = struct.Struct(">8Q")
FIGURES_BYTES = _FIGURES.size


class Figures(NamedTuple):
    """One queue's statistics for one bucket.

    A *wait* lasts from an execution's due time until it is leased, and a *duration* is the run time of an attempt.
    `waits` and `durations` count the measurements in the corresponding sums.
    """

    succeeded: int = 0
    failed: int = 0
    waits: int = 0
    wait_sum_ms: int = 0
    longest_wait_ms: int = 0
    durations: int = 0
    duration_sum_ms: int = 0
    longest_duration_ms: int = 0

    @classmethod
    def unpack(cls, value: bytes | None) -> "Figures":
        return cls(*_FIGURES.unpack(value)) if value else cls()

    def pack(self) -> bytes:
        return _FIGURES.pack(*map(min, self, repeat(keys.MAX_ID)))

    def plus(self, other: "Figures") -> "Figures":
        return Figures(
            self.succeeded + other.succeeded,
            self.failed + other.failed,
            self.waits + other.waits,
            self.wait_sum_ms + other.wait_sum_ms,
            max(self.longest_wait_ms, other.longest_wait_ms),
            self.durations + other.durations,
            self.duration_sum_ms + other.duration_sum_ms,
            max(self.longest_duration_ms, other.longest_duration_ms),
        )


def bucket_of(time_ms: int) -> int:
    """Returns the start of the bucket that contains this time."""
    return time_ms - time_ms % BUCKET_MS


def kept_buckets(now_ms: int) -> range:
    """Returns the starts of the buckets that overlap the last 24 hours."""
    return range(max(0, bucket_of(now_ms) - KEPT_MS), now_ms + 1, BUCKET_MS)


def figures_key(bucket_ms: int, queue: str) -> bytes:
    return keys.pack_id(bucket_ms) + keys.digest_key([queue.encode()])[:_DIGEST_BYTES]


def batch_key(bucket_ms: int, batch: int) -> bytes:
    return keys.pack_id(bucket_ms) + b"\0" + keys.pack_id(batch)


def bucket_in(key: bytes) -> int:
    return keys.unpack_id(key[: keys.ID_BYTES])
