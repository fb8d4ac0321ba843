"""Reads a journal before a run, and keeps the final entries of long ones, so that the next wake reads only the rest.

An entry is *final* if it stays as it is for the rest of its execution and round.
"""

from collections.abc import Awaitable, Callable
from itertools import takewhile
from typing import NamedTuple

from raftsched.client.flows.journal import SPAWN, Journal
from raftsched.v1 import child_pb2
from raftsched.v1.child_pb2 import JournalEntry

# A shorter journal is read as quickly as its end alone.
_MIN_ENTRIES = 50
# The most memory that one worker's cache takes, and what an entry and a page take besides their serialized bytes.
_MAX_BYTES = 32 * 1024 * 1024
_ENTRY_BYTES, _PAGE_BYTES = 500, 1_000

# Returns the pages of the journal from this position on.
ReadPages = Callable[[int], Awaitable[list[child_pb2.GetJournalResponse]]]


class _Kept(NamedTuple):
    start: Journal
    round: int
    size_bytes: int


class JournalCache:
    """Only one thread uses it. It drops the journals that were read longest ago."""

    def __init__(self) -> None:
        self._kept: dict[int, _Kept] = {}
        self._size_bytes = 0

    async def read(self, execution_id: int, read_pages: ReadPages) -> Journal:
        if kept := self._take(execution_id):
            # The cluster may have been restored from a backup, so it must confirm the last entry, with its times.
            pages = await read_pages(len(kept.start.entries) - 1)
            if pages[0].summary.round != kept.round or pages[0].entries[:1] != [kept.start.entries[-1]]:
                kept = None
        if kept is None:
            pages = await read_pages(0)
            kept = _Kept(Journal(), pages[0].summary.round, 0)
        new = [entry for page in pages for entry in page.entries[:]][bool(kept.start.entries) :]
        if len(kept.start.entries) + len(new) < _MIN_ENTRIES:
            return Journal(new)
        if final := [*takewhile(_is_final, new)]:
            # An entry keeps its whole page in memory.
            size_bytes = len(new) * _ENTRY_BYTES + sum(_PAGE_BYTES + page.ByteSize() for page in pages)
            kept = _Kept(Journal(final, after=kept.start), kept.round, kept.size_bytes + size_bytes)
        self._keep(execution_id, kept)
        return Journal(new[len(final) :], after=kept.start)

    def _take(self, execution_id: int) -> _Kept | None:
        if kept := self._kept.pop(execution_id, None):
            self._size_bytes -= kept.size_bytes
        return kept

    def _keep(self, execution_id: int, kept: _Kept) -> None:
        self._take(execution_id)
        if len(kept.start.entries) >= _MIN_ENTRIES and kept.size_bytes <= _MAX_BYTES:
            self._kept[execution_id] = kept
            self._size_bytes += kept.size_bytes
            while self._size_bytes > _MAX_BYTES:
                self._take(next(iter(self._kept)))


def _is_final(entry: JournalEntry) -> bool:
    """A spawn may yet get its results, and a wait that has seen a failure may be opened again (J10)."""
    if entry.outcome != child_pb2.JOURNAL_OUTCOME_DONE:
        return False
    return len(entry.results) == entry.children.total if entry.type == SPAWN else not entry.children.failed
