"""The layout of the table `queue_pauses`, which has a row for each paused queue."""

import struct
from dataclasses import dataclass

# queue_pauses: name utf-8 -> paused_ms u64, length of the caller u16, caller utf-8, note utf-8.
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
