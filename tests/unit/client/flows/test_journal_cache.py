"""A wake reads only what its worker lacks of a long journal, and gets the same entries as a whole read."""

import pytest

from raftsched.client.flows import journal_cache
from raftsched.client.flows.journal import SPAWN, STEP, WAIT, Identity
from raftsched.client.flows.journal_cache import JournalCache
from raftsched.v1.child_pb2 import (
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_PENDING,
    Child,
    GetJournalResponse,
    JournalEntry,
)

PAGE = 40


def steps(count: int, second: int = 0) -> list[JournalEntry]:
    return [
        JournalEntry(type=STEP, name=f"s{at}", outcome=JOURNAL_OUTCOME_DONE, start_time={"seconds": second})
        for at in range(count)
    ]


async def read(cache: JournalCache, entries: list[JournalEntry], execution: int = 1, round: int = 0) -> list[int]:
    """Checks the journal, and returns the positions from which it was read."""
    starts = []

    async def read_pages(start: int) -> list[GetJournalResponse]:
        starts.append(start)
        return [
            GetJournalResponse(entries=entries[at : at + PAGE], summary={"round": round})
            for at in range(start, max(len(entries), start + 1), PAGE)
        ]

    journal = await cache.read(execution, read_pages)
    assert [*journal.entries] == [journal.find(Identity.of(one)) for one in entries] == entries
    return starts


async def test_a_wake_reads_from_the_last_entry_that_it_has() -> None:
    cache = JournalCache()
    assert [await read(cache, steps(count)) for count in (10, 100, 100, 190, 191)] == [[0], [0], [99], [99], [189]]


@pytest.mark.parametrize(
    "changing",
    [
        JournalEntry(type=STEP, name="x", outcome=JOURNAL_OUTCOME_PENDING),
        JournalEntry(type=STEP, name="x", outcome=JOURNAL_OUTCOME_FAILED, handled=True),
        JournalEntry(type=SPAWN, outcome=JOURNAL_OUTCOME_DONE, children={"total": 1}),
        JournalEntry(type=WAIT, outcome=JOURNAL_OUTCOME_DONE, children={"total": 1, "failed": 1}),
    ],
)
async def test_an_entry_that_may_change_is_read_again(changing: JournalEntry) -> None:
    cache, entries = JournalCache(), steps(100)
    entries[60] = changing
    await read(cache, entries)
    entries[60] = JournalEntry(type=SPAWN, outcome=JOURNAL_OUTCOME_DONE, children={"total": 1}, results=[Child()])
    assert [await read(cache, entries), await read(cache, entries)] == [[59], [99]]


@pytest.mark.parametrize(("entries", "round"), [(steps(70), 0), (steps(120, second=1), 0), (steps(120), 1)])
async def test_a_restore_or_a_new_round_is_read_whole(entries: list[JournalEntry], round: int) -> None:
    await read(cache := JournalCache(), steps(100))
    assert await read(cache, entries, round=round) == [99, 0]


async def test_a_full_cache_drops_the_journal_that_was_read_longest_ago(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_cache, "_MAX_BYTES", 250 * journal_cache._ENTRY_BYTES)
    cache = JournalCache()
    starts = [await read(cache, steps(100), execution) for execution in (1, 2, 1, 3, 1, 2)]
    assert starts == [[0], [0], [99], [0], [99], [0]]
