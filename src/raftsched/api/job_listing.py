"""One page of ListJobs, gathered in slices between which the event loop gets its turn: a scan for a rare job must not
delay heartbeats.
"""

import asyncio
from dataclasses import dataclass

from raftsched.state.queries.jobs import JobFilter, JobRecord, interned_id, list_jobs
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.store import keys
from raftsched.store.environment import Store

# Rows that one page may look at, and how many of them in one go: about 2 ms.
PAGE_MAX_EXAMINED = 20_000
SLICE_ROWS = 500


@dataclass(frozen=True, slots=True)
class JobsPage:
    """`next` is the id to go on after, None after the last page. Every item is as of `index` or later."""

    items: list[JobRecord]
    next: int | None
    index: int


async def list_page(store: Store, wanted: JobFilter, *, after_id: int, limit: int) -> JobsPage:
    """Jobs above `after_id` that match. Raises UnknownName for a name in the filter that no job ever used."""
    items: list[JobRecord] = []
    position: int | None = after_id
    index: int | None = None
    examined = size_bytes = 0
    # However little there is room for, a slice gives an item.
    while position is not None and len(items) < limit and examined < PAGE_MAX_EXAMINED and size_bytes < PAGE_MAX_BYTES:
        if examined:
            await asyncio.sleep(0)
        with store.read() as view:
            if index is None:
                index = view.state().applied_index
            page = list_jobs(
                view,
                wanted,
                after_id=position,
                limit=limit - len(items),
                max_examined=SLICE_ROWS,
                max_bytes=PAGE_MAX_BYTES - size_bytes,
            )
        items += page.items
        position = page.next
        examined += page.examined
        size_bytes += page.size_bytes
        if page.examined < SLICE_ROWS:
            # Neither the rows nor the slice came to their end before the page was full of bytes or items.
            break
    if not items and wanted.handler:
        with store.read() as view:
            interned_id(view, keys.HANDLER, wanted.handler, "filter.handler")
    assert index is not None, "the first slice is always read"
    return JobsPage(items, position, index)
