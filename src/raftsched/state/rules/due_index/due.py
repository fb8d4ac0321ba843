"""Takes the jobs and retries for a Fire command from the due index."""

from collections.abc import Sequence
from typing import NamedTuple

from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, keys
from raftsched.store.arrays import Ints
from raftsched.store.due.ranges import POSITION, Entries
from raftsched.store.meta.meta_keys import META_FIFO
from raftsched.store.writer import has_at_least


class DueBatch(NamedTuple):
    """What was taken from the index: jobs with their due times, and the executions whose backoff has ended.

    Both are in order of due time and id.
    """

    jobs: Ints
    due_ms: Ints
    retries: Ints

    @classmethod
    def of(cls, taken: Entries) -> "DueBatch":
        is_job = taken.executions == 0
        return cls(taken.jobs[is_job], taken.due_ms[is_job], taken.executions[~is_job])


def shards_to_fire(context: ApplyContext, asked: list[int]) -> list[int]:
    """Returns all shards if any job has a concurrency key or `fifo`, and otherwise those that are `asked` for.

    Such jobs start in the order in which they fire, so a faster node must not fire its shards ahead of others.
    """
    is_partial = 0 < len(asked) < keys.SHARDS
    if is_partial and (
        context.writer.get(context.tables.meta, META_FIFO) is not None
        or has_at_least(context.writer, context.tables.interned, bytes((keys.CONCURRENCY_KEY,)), 1)
    ):
        return [*range(keys.SHARDS)]
    return asked


def take_arrays(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[DueBatch, bool]:
    """Removes up to `limit` entries that are due by the replicated clock. Returns them, and whether more are due."""
    with context.prefetcher.scan("due") as next_keys:
        taken = context.due.take(shards, context.now_ms, limit)
        next_ms = context.due.next_due_ms(shards)
        if (more := next_ms is not None and next_ms <= context.now_ms) and len(taken.jobs):
            last = keys.due(taken.jobs.item(-1), taken.due_ms.item(-1), taken.executions.item(-1))
            next_keys += [keys.due_shard(shard) + last[POSITION] for shard in shards]
    return DueBatch.of(taken), more


def take_named(context: ApplyContext, column: bytes) -> DueBatch:
    """Removes the entries with these packed keys. Ignores keys that are missing or not due."""
    end, due_ms = keys.pack_id(context.now_ms + 1), keys.DUE_MS
    named = [key for key in id_columns.split(column, keys.DUE_BYTES) if key[due_ms] < end]
    return DueBatch.of(context.due.take_named(named))
