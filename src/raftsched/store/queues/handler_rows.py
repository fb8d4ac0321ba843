"""Rows that say which handlers a worker has. From level 2 on."""

import struct
from dataclasses import dataclass

from raftsched.model.handler_sets import HandlerSet

# session_handlers: session u64 -> until_ms u64, then names, utf-8, between zero bytes. Only open sessions have a row,
# and one without a row takes any handler.
_HEAD = struct.Struct(">Q")


@dataclass(frozen=True, slots=True)
class HandlersRow:
    """The handlers that a worker has named or, until `until_ms` if that is not 0, all but the ones it has refused."""

    handlers: HandlerSet
    until_ms: int = 0

    @classmethod
    def unpack(cls, value: bytes) -> "HandlersRow":
        (until_ms,) = _HEAD.unpack_from(value)
        return cls(HandlerSet(value[_HEAD.size :].decode().split("\0"), all_but=until_ms > 0), until_ms)

    def pack(self) -> bytes:
        return _HEAD.pack(self.until_ms) + "\0".join(sorted(self.handlers.names)).encode()
