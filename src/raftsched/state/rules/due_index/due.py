"""The calls with which rules and commands use the due index (store/due/)."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.store import arrays, id_columns, keys
from raftsched.store.arrays import Ints
from raftsched.store.due.spans import Entries
from raftsched.store.earlier import due_rows
from raftsched.store.earlier.due_rows import Taken as Taken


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


def take_arrays(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[DueBatch, bool]:
    """Removes up to `limit` entries that are due by the replicated clock. Returns them, and whether more are due."""
    taken = context.due.take(shards, context.now_ms, limit)
    next_ms = context.due.next_due_ms(shards)
    return DueBatch.of(taken), next_ms is not None and next_ms <= context.now_ms


def take_named(context: ApplyContext, column: bytes) -> DueBatch:
    """Removes the entries with these packed keys. Ignores keys that are missing or not due."""
    end, due_ms = keys.pack_id(context.now_ms + 1), keys.DUE_MS
    named = [key for key in id_columns.split(column, keys.DUE_BYTES) if key[due_ms] < end]
    return DueBatch.of(context.due.take_named(named))


def put(context: ApplyContext, key: bytes, kind: bytes) -> None:
    context.due.put(key, kind)


def put_jobs(context: ApplyContext, jobs: Sequence[int] | Ints, due_ms: Sequence[int] | Ints, kind: bytes) -> None:
    context.due.put_jobs(jobs, due_ms, kind)


def put_retries_at(context: ApplyContext, jobs: Ints, executions: Ints, due_ms: Ints) -> None:
    context.due.put_retries(jobs, executions, due_ms)


def remove(context: ApplyContext, key: bytes) -> bool:
    return bool(context.due.remove([key]))


def next_due_ms(context: ApplyContext, shards: Sequence[int]) -> int | None:
    return context.due.next_due_ms(shards)


def take(context: ApplyContext, shards: Sequence[int], limit: int) -> tuple[Taken, bool]:
    if context.level < levels.LEVEL_4:
        return due_rows.take(context.writer, shards, context.now_ms, limit)
    (jobs, due_ms, retries), more = take_arrays(context, shards, limit)
    places = [key[keys.DUE_PLACE] for key in map(keys.due, jobs.tolist(), due_ms.tolist())]
    return Taken(arrays.as_keys(jobs), places, [1] * len(jobs), retries.tolist()), more


def remove_named(context: ApplyContext, named: Iterable[bytes]) -> dict[bytes, bytes]:
    if context.level < levels.LEVEL_4:
        return due_rows.remove_named(context.writer, named)
    taken = context.due.take_named(list(named))
    return {key: bytes((kind,)) for key, kind in zip(taken.due_keys(), taken.kinds.tolist(), strict=True)}
