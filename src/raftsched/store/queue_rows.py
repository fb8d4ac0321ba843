"""Rows of queues: the runs of ready executions, and pauses."""

import struct
from dataclasses import dataclass

# ready, suspects: -> count u32, and from level 2 on the time at which the run became ready u64
RUN_COUNT = slice(0, 4)
RUN_READY_MS = slice(4, None)

# queue_pauses: name utf-8 -> paused_ms u64, length of the caller u16, caller utf-8, note utf-8. From level 2 on.
_PAUSE = struct.Struct(">QH")


@dataclass(frozen=True, slots=True)
class QueuePauseRow:
    """The pause of a queue, decoded."""

    paused_ms: int
    paused_by: str
    note: str

    @classmethod
    def unpack(cls, value: bytes) -> "QueuePauseRow":
        paused_ms, size = _PAUSE.unpack_from(value)
        texts = value[_PAUSE.size :]
        return cls(paused_ms, texts[:size].decode(), texts[size:].decode())

    def pack(self) -> bytes:
        caller = self.paused_by.encode()
        return _PAUSE.pack(self.paused_ms, len(caller)) + caller + self.note.encode()
