"""A bounded in-memory log of the calls that this node has refused, or would have refused if roles were enforced.

The guard writes the log, and ListRefusals reads it. Operators use it in OBSERVE mode to find callers that still lack a
grant.
"""

from raftsched.api.calls.errors import MESSAGE_MAX_BYTES, clipped
from raftsched.v1.access_pb2 import Refusal
from raftsched.v1.audit_pb2 import Caller

MAX_ENTRIES = 1_000


class RefusalLog:
    def __init__(self) -> None:
        # One entry for each caller and method, least recently refused first.
        self._entries: dict[tuple[bytes, str], Refusal] = {}

    def note(self, caller: Caller, call: str, message: str, now_ms: int) -> None:
        key = caller.SerializeToString(), call
        entry = self._entries.pop(key) if key in self._entries else Refusal(caller=caller, call=call)
        self._entries[key] = entry
        entry.count += 1
        entry.message = clipped(message, MESSAGE_MAX_BYTES)
        entry.last_time.FromMilliseconds(now_ms)
        if len(self._entries) > MAX_ENTRIES:
            del self._entries[next(iter(self._entries))]

    def newest_first(self) -> list[Refusal]:
        return list(reversed(self._entries.values()))
