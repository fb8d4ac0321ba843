"""Lists queues with their statistics.

A queue exists if a job or limit names it, it is paused, or a worker serves it.
"""

from collections.abc import Iterator
from heapq import merge, nsmallest
from itertools import groupby, takewhile

from raftsched.state.queries.backlogs import QueueFigures
from raftsched.state.queries.pages import Page
from raftsched.state.scheduler.queues import QueueStats
from raftsched.store import keys
from raftsched.store.environment import View

# The most queue names that one page examines.
MAX_EXAMINED = 10_000


def list_queues(
    view: View, figures: QueueFigures, *, prefix: str, busy: bool, after: str, limit: int
) -> Page[QueueStats, str]:
    """Returns up to `limit` queues whose names follow `after`. With `busy`, omits idle queues that are not paused."""
    start = max(prefix, after + "\0")
    without_jobs = (name for name in [*figures.live.pauses, *figures.live.worker_groups.queues] if name >= start)
    # Only as many paused or served queues are taken as the page can examine, plus one to detect a next page. The number
    # is doubled because a name may occur twice: once as paused and once as served.
    merged = merge(_interned(view, start), nsmallest(2 * (MAX_EXAMINED if busy else limit) + 1, without_jobs))
    items: list[QueueStats] = []
    examined = 0
    for name, _ in groupby(takewhile(lambda name: name.startswith(prefix), merged)):
        if len(items) == limit or examined == MAX_EXAMINED:
            return Page(items, after, examined, 0)
        stats = figures.stats(name)
        if not busy or stats.ready or stats.running or stats.pause:
            items.append(stats)
        after = name
        examined += 1
    return Page(items, None, examined, 0)


def _interned(view: View, start: str) -> Iterator[str]:
    cursor = view.cursor(view.tables.interned)
    if cursor.set_range(keys.interned(keys.QUEUE, start)[: keys.MAX_KEY_BYTES]):
        for key in cursor.iternext(values=False):
            if key[keys.KIND] != keys.QUEUE:
                return
            yield key[keys.AFTER_KIND].decode()
