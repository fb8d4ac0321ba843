"""Counts a queue's work that is not due yet: retries, and jobs' future runs. A count stops after about 40 ms."""

from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.executions import newest_first
from raftsched.state.queries.search.steps import take
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.id_ranges import consecutive_keys
from raftsched.v1 import execution_pb2

# The budget of one count, in roughly microseconds.
MAX_WORK = 40_000
_ROW_WORK = 3


class Count(NamedTuple):
    """A count. If `is_partial`, the budget ran out, and the true number may be larger."""

    number: int
    is_partial: bool


def count_retrying(view: View, queue: str) -> Count:
    """Counts the executions that wait for the end of their backoff."""
    wanted = execution_pb2.ExecutionFilter(queue=queue, states=[execution_pb2.EXECUTION_STATE_FAILED])
    page = take(newest_first(view, wanted, view.state().executions), limit=MAX_WORK // 4, max_cost=MAX_WORK)
    return Count(len(page.items), page.next is not None)


def count_scheduled(view: View, queue: str, now_ms: int) -> Count:
    """Counts the queue's jobs whose next run is in the future."""
    is_of_queue = cache(lambda profile: get_profile(view, profile).queue == queue)
    number = work = 0
    for key, value in _rows_ahead(view, now_ms):
        if work >= MAX_WORK:
            return Count(number, is_partial=True)
        work += _ROW_WORK
        if value[rows.DUE_KIND] != rows.DUE_RETRY:
            size = value[rows.DUE_COUNT] if len(value) > 1 else 1
            job_rows = view.get_many(view.tables.jobs, consecutive_keys(key[keys.DUE_JOB], size))
            known = is_of_queue.cache_info().currsize
            number += sum(is_of_queue(job_row[rows.JOB_PROFILE]) for _, job_row in job_rows)
            work += size + _ROW_WORK * (is_of_queue.cache_info().currsize - known)
    return Count(number, is_partial=False)


def _rows_ahead(view: View, now_ms: int) -> Iterator[tuple[bytes, bytes]]:
    cursor = view.cursor(view.tables.due)
    for shard in range(keys.SHARDS):
        prefix = keys.due_shard(shard)
        for key, value in cursor.iternext() if cursor.set_range(keys.due_until(shard, now_ms)) else ():
            if not key.startswith(prefix):
                break
            yield key, value
