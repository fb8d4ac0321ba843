"""Remembers rejected commands, so that a duplicate is not carried out after its caller has received the error.

A node proposes a command again when its result is late, so a later entry may contain the same command. Applying a
successful command twice is harmless, because commands are idempotent. But a command that was rejected, for example
because a name was taken or a calendar was missing, might succeed the second time.
"""

from raftsched.state.results import CancelNeedsWorker, CreatedEach, Rejected, Result, SchedulesChanged
from raftsched.store.cursors import first_keys
from raftsched.store.meta import meta_keys
from raftsched.store.writer import Writer

# Longer than any duplicate can be in flight: a node retries for some seconds, and may be frozen in between.
REMEMBERED_MS = 600_000
# The most expired records that are dropped for each new record. It is more than one, so that expired records do not
# pile up.
FORGOTTEN_AT_ONCE = 2


class Refusals:
    """The commands that were rejected in at least the last ten minutes, by (origin node, request number).

    The machine changes it on the core thread. Invariant: `_known` mirrors the META_REFUSED rows of the table `meta`.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._known = {meta_keys.refused_request(row) for row in self._oldest()}

    def __contains__(self, command: tuple[int, int]) -> bool:
        return command in self._known

    def remember(self, now_ms: int, origin: int, request: int) -> None:
        """Records that command number `request` of node `origin` was rejected, and drops a few expired records."""
        table = self._writer.tables.meta
        self._writer.put(table, meta_keys.meta_refused(now_ms, origin, request), b"")
        self._known.add((origin, request))
        end = meta_keys.meta_refused(max(0, now_ms - REMEMBERED_MS), 0, 0)
        for row in self._oldest(FORGOTTEN_AT_ONCE):
            if row < end:
                self._writer.delete(table, row)
                self._known.discard(meta_keys.refused_request(row))

    def _oldest(self, limit: int | None = None) -> list[bytes]:
        """Returns the keys of up to `limit` stored records, oldest first."""
        return first_keys(self._writer.cursor(self._writer.tables.meta), meta_keys.META_REFUSED, limit)


_REFUSALS = Rejected, CancelNeedsWorker


def is_refusal(result: Result) -> bool:
    """Whether this result informs the caller that the command, or a part of it, was not carried out."""
    if isinstance(result, CreatedEach):
        return Rejected in map(type, result.results)
    if isinstance(result, SchedulesChanged):
        return any(one.error for one in result.outcomes)
    return isinstance(result, _REFUSALS)
