"""Lists queues with their statistics, reads a queue's history, and counts its work that is not due yet.

A queue exists if a job or limit names it, it is paused, or a worker serves it.
"""

from collections.abc import Iterator
from functools import cache
from heapq import merge, nsmallest
from itertools import groupby, takewhile
from typing import NamedTuple

from raftsched.state.queries.backlogs import QueueFigures
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.pages import Page
from raftsched.state.queries.search.executions import newest_first
from raftsched.state.queries.search.progress import take
from raftsched.state.scheduler.queues import QueueStats
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.due import ranges, reading
from raftsched.store.environment import View
from raftsched.store.id_ranges import consecutive_keys
from raftsched.store.jobs import job_table
from raftsched.store.queues import history_rows
from raftsched.store.queues.history_rows import Figures
from raftsched.v1 import execution_pb2

# The most queue names that one page examines.
MAX_EXAMINED = 10_000

# The budget of one count of retries or future runs, in roughly microseconds. A count thus stops after about 40 ms.
MAX_COUNT_WORK = 40_000
_ROW_WORK = 3


def list_queues(
    view: View, figures: QueueFigures, *, prefix: str, busy: bool, after: str, limit: int
) -> Page[QueueStats, str]:
    """Returns up to `limit` queues whose names begin with `prefix` and follow `after`.

    With `busy`, returns only queues that have ready or running work, or are paused.
    """
    start = max(prefix, after + "\0")
    without_jobs = (name for name in [*figures.live.pauses, *figures.live.worker_groups.queues] if name >= start)
    # Queues that are paused or have workers are listed even without jobs. Only as many of their names are taken as the
    # page can examine, plus one to detect a next page. The number is doubled because a queue that is paused and has
    # workers occurs twice.
    merged = merge(_interned(view, start), nsmallest(2 * (MAX_EXAMINED if busy else limit) + 1, without_jobs))
    items: list[QueueStats] = []
    examined = 0
    for name, _ in groupby(takewhile(lambda name: name.startswith(prefix), merged)):
        if len(items) == limit or examined == MAX_EXAMINED:
            return Page(items, after, examined)
        stats = figures.stats(name)
        if not busy or stats.ready or stats.running or stats.pause:
            items.append(stats)
        after = name
        examined += 1
    return Page(items, None, examined)


def _interned(view: View, start: str) -> Iterator[str]:
    cursor, first = view.cursor(view.tables.interned), keys.interned(keys.QUEUE, start)[: keys.MAX_KEY_BYTES]
    return (key[keys.AFTER_KIND].decode() for key in keys_with_prefix(cursor, bytes((keys.QUEUE,)), first))


def queue_history(view: View, queue: str, now_ms: int) -> dict[int, Figures]:
    """Returns a queue's history: a time series of its statistics, in buckets of fixed length.

    The result is keyed by bucket start, oldest first. It begins no earlier than the oldest bucket that is stored for
    any queue, because nothing is known about the time before. A later bucket in which this queue has no row is all
    zeros.
    """
    view.catch_up()
    table = view.tables.queue_history
    if not (cursor := view.cursor(table)).first():
        return {}
    first_ms = history_rows.bucket_in(cursor.key())
    return {
        bucket_ms: Figures.unpack(view.get(table, history_rows.figures_key(bucket_ms, queue)))
        for bucket_ms in history_rows.kept_buckets(now_ms)
        if bucket_ms >= first_ms
    }


class Count(NamedTuple):
    """A count. If `is_partial`, the budget ran out, and the true number may be larger."""

    number: int
    is_partial: bool


def count_retrying(view: View, queue: str) -> Count:
    """Counts the executions that wait for the end of their backoff."""
    wanted = execution_pb2.ExecutionFilter(queue=queue, states=[execution_pb2.EXECUTION_STATE_FAILED])
    page = take(newest_first(view, wanted, view.state().executions), limit=MAX_COUNT_WORK // 4, max_cost=MAX_COUNT_WORK)
    return Count(len(page.items), page.next is not None)


def count_scheduled(view: View, queue: str, now_ms: int) -> Count:
    """Counts the queue's jobs that have a due time in the future.

    A job that is paused or waits for upstreams has none.
    """
    is_of_queue = cache(lambda profile: get_profile(view, profile).queue == queue)
    number = work = 0
    for due_range in _ranges_ahead(view, now_ms):
        if work >= MAX_COUNT_WORK:
            return Count(number, is_partial=True)
        work += _ROW_WORK
        if due_range.entry_type != rows.DUE_RETRY:
            job_rows = job_table.get_many(view, consecutive_keys(keys.pack_id(due_range.job), due_range.size))
            known = is_of_queue.cache_info().currsize
            number += sum(is_of_queue(job_row[rows.JOB_PROFILE]) for _, job_row in job_rows)
            work += due_range.size + _ROW_WORK * (is_of_queue.cache_info().currsize - known)
    return Count(number, is_partial=False)


def _ranges_ahead(view: View, now_ms: int) -> Iterator[ranges.DueRange]:
    for shard in range(keys.SHARDS):
        yield from reading.each_range(view, shard, ranges.position_at(now_ms + 1))
