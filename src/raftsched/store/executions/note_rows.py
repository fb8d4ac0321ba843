"""The layout of the progress that handlers report.

    progress: execution u64 -> token u64, sequence u64, attempt u16, time_ms u64, total f64,
        message (u16 length, utf-8), then the value that the handler reported

`token` is the fencing token of the attempt's lease.
"""

import struct
from typing import NamedTuple

from raftsched.store.rows import TEXT_LENGTH, pack_text

_HEAD = struct.Struct(">QQHQd")


class ProgressRow(NamedTuple):
    """An execution's latest progress report, decoded.

    `sequence` orders the reports of one attempt, so that a late report does not overwrite a newer one.
    """

    token: int
    sequence: int
    attempt: int
    time_ms: int
    total: float
    message: str
    value: bytes

    @classmethod
    def unpack(cls, row: bytes) -> "ProgressRow":
        token, sequence, attempt, time_ms, total = _HEAD.unpack_from(row)
        start = _HEAD.size + TEXT_LENGTH.size
        end = start + TEXT_LENGTH.unpack_from(row, _HEAD.size)[0]
        return cls(token, sequence, attempt, time_ms, total, row[start:end].decode(), row[end:])

    def pack(self) -> bytes:
        head = _HEAD.pack(self.token, self.sequence, self.attempt, self.time_ms, self.total)
        return head + pack_text(self.message) + self.value
