"""Commands that were refused, so that a second copy of one is not carried out after its caller was told no.

A proposer repeats its command when the answer is late, so a later entry may hold the same command. A second success is
harmless: commands are made for that. But a command that a name, a state, a policy or a missing calendar refused the
first time may succeed the second.
"""

from raftsched.state.results import CancelNeedsWorker, Rejected, Result
from raftsched.store import keys
from raftsched.store.meta import meta_keys
from raftsched.store.writer import Writer

# Longer than any copy can be on its way: a caller proposes for some seconds, a node may be frozen in between.
REMEMBERED_MS = 600_000
# The old refusals dropped with each new one: more than one, so that their number falls.
FORGOTTEN_AT_ONCE = 2


class Refusals:
    """The commands that were refused in the last ten minutes, by (origin, request)."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._known = {meta_keys.refused_request(row) for row in self._oldest(keys.MAX_ID)}

    def __contains__(self, command: tuple[int, int]) -> bool:
        return command in self._known

    def remember(self, now_ms: int, origin: int, request: int) -> None:
        """The command that node `origin` numbered so has been refused."""
        table = self._writer.tables.meta
        self._writer.put(table, meta_keys.meta_refused(now_ms, origin, request), b"")
        self._known.add((origin, request))
        end = meta_keys.meta_refused(max(0, now_ms - REMEMBERED_MS), 0, 0)
        for row in self._oldest(FORGOTTEN_AT_ONCE):
            if row < end:
                self._writer.delete(table, row)
                self._known.discard(meta_keys.refused_request(row))

    def _oldest(self, limit: int) -> list[bytes]:
        """Up to so many keys of the store, oldest first."""
        found: list[bytes] = []
        cursor = self._writer.cursor(self._writer.tables.meta)
        if cursor.set_range(meta_keys.META_REFUSED):
            for key in cursor.iternext(values=False):
                if not key.startswith(meta_keys.META_REFUSED) or len(found) == limit:
                    break
                found.append(key)
        return found


def is_refusal(result: Result) -> bool:
    """Whether its caller is told that the command was not carried out."""
    return isinstance(result, Rejected | CancelNeedsWorker)
