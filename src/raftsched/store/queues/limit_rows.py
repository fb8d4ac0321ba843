"""Rows of limits, and of the turns that priorities and tenants take in a queue."""

import struct
from dataclasses import dataclass

# limits: concurrency u32 | rate u64 (executions in 1,000 s) | burst u32 | weight u32
#   | content u64 (of the bucket at_ms, in millionths of an execution) | at_ms u64 | interned id of the name u32
LIMIT = struct.Struct(">IQIIQQI")

# meta: turns, see meta_keys.meta_cursor
#   of a queue: executions leased since one of a lower priority was u8, the last byte of the priority served then u8
#   of a priority: tenant served last u32, executions of its turn that it has had u32 (0: its turn is over)
#   of a tenant at a priority: the rest of the lane served last, 12 bytes; absent while it has one lane only
QUEUE_CURSOR = struct.Struct(">BB")
TENANT_CURSOR = struct.Struct(">4sI")


def burst_of(rate: int, burst: int) -> int:
    """The burst to store. The default is one second of the rate, but at least 1."""
    return (burst or max(1, rate // 1000)) if rate else 0


@dataclass(frozen=True, slots=True)
class LimitRow:
    """A limit, decoded. 0 for concurrency, rate and burst: none."""

    concurrency: int
    rate: int
    burst: int
    weight: int
    content: int
    at_ms: int
    # The interned id of the queue, tenant or handler.
    id: int

    @classmethod
    def unpack(cls, value: bytes) -> "LimitRow":
        return cls(*LIMIT.unpack(value))

    def pack(self) -> bytes:
        return LIMIT.pack(self.concurrency, self.rate, self.burst, self.weight, self.content, self.at_ms, self.id)
