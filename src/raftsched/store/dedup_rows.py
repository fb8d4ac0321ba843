"""The rows of the table `dedup`: the owner and the result of each key. Big-endian, as all rows."""

import struct
from typing import NamedTuple

# expiry_ms u64, keep_ms u64, execution u64, token u64, completed u8, then the result
_ROW = struct.Struct(">QQQQB")


class DedupRow(NamedTuple):
    """A key's claim, decoded. `result` is set once the key is completed."""

    expiry_ms: int
    keep_ms: int
    execution: int
    token: int
    completed: bool
    result: bytes = b""

    @classmethod
    def unpack(cls, value: bytes) -> "DedupRow":
        expiry_ms, keep_ms, execution, token, completed = _ROW.unpack_from(value)
        return cls(expiry_ms, keep_ms, execution, token, bool(completed), value[_ROW.size :])

    def pack(self) -> bytes:
        head = _ROW.pack(self.expiry_ms, self.keep_ms, self.execution, self.token, self.completed)
        return head + self.result
