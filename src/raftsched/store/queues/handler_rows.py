"""The layout of the table `session_handlers`, which records the handlers that each worker has."""

import struct
from dataclasses import dataclass

from raftsched.model.handler_sets import HandlerSet

# session_handlers: session u64 -> until_ms u64, then the handlers' names, utf-8, separated by zero bytes
# Only open sessions have a row. A session without a row accepts any handler.
_HEAD = struct.Struct(">Q")


@dataclass(frozen=True, slots=True)
class HandlersRow:
    """The handlers of one session.

    If `until_ms` is 0, `handlers` are those that the worker has named. Otherwise the worker has named none, and
    `handlers` means all except those that it has reported as missing. That exception expires at `until_ms`.
    """

    handlers: HandlerSet
    until_ms: int = 0

    @classmethod
    def unpack(cls, value: bytes) -> "HandlersRow":
        (until_ms,) = _HEAD.unpack_from(value)
        return cls(HandlerSet(value[_HEAD.size :].decode().split("\0"), all_but=until_ms > 0), until_ms)

    def pack(self) -> bytes:
        return _HEAD.pack(self.until_ms) + "\0".join(sorted(self.handlers.names)).encode()


@dataclass(frozen=True, slots=True)
class SlotPoolRow:
    """A session's slot pool: the value of META_SESSION_POOL. It has the layout above, with `slots` for `until_ms`."""

    handlers: HandlerSet
    slots: int

    @classmethod
    def unpack(cls, value: bytes) -> "SlotPoolRow":
        return cls(HandlerSet(value[_HEAD.size :].decode().split("\0")), *_HEAD.unpack_from(value))

    def pack(self) -> bytes:
        return _HEAD.pack(self.slots) + "\0".join(sorted(self.handlers.names)).encode()
