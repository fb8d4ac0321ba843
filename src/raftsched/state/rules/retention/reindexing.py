"""Puts everything that is stored into the expiry index, in bounded slices of Reclaim.

That is needed when the clock is set back, and when the default `max_executions` changes. Data that earlier releases
wrote without the index may have an unfinished scan too. The scan reads jobs, skipped ranges and sessions. Executions
with the default retention age need no index rows: Reclaim finds them with its cursor over execution ids, which is reset
to the beginning.
"""

from collections.abc import Callable
from itertools import islice

import lmdb

from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys
from raftsched.store.records.expiry_rows import Check


def begin(context: ApplyContext) -> None:
    """Starts the scan, or starts it again."""
    context.writer.delete(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL)
    if context.state.jobs or context.state.sessions:
        _save(context, 0, keys.pack_id(0))


def is_in_progress(context: ApplyContext) -> bool:
    return context.writer.get(context.tables.meta, meta_keys.META_REINDEXING) is not None


def index_some(context: ApplyContext, limit: int) -> None:
    """Adds the checks for up to `limit` further subjects, if a scan is in progress."""
    position = context.writer.get(context.tables.meta, meta_keys.META_REINDEXING)
    if position is None:
        return
    phase = position[rows.RECLAIM_PHASE]
    found = _PHASES[phase](context, position[rows.RECLAIM_KEY], limit)
    if len(found) == limit:
        _save(context, phase, keys.pack_id(found[-1] + 1))
    elif phase + 1 < len(_PHASES):
        _save(context, phase + 1, keys.pack_id(0))
    else:
        context.writer.delete(context.tables.meta, meta_keys.META_REINDEXING)


def _save(context: ApplyContext, phase: int, start: bytes) -> None:
    context.writer.put(context.tables.meta, meta_keys.META_REINDEXING, bytes((phase,)) + start)


def _index_jobs(context: ApplyContext, start: bytes, limit: int) -> list[int]:
    found, default = list(islice(job_table.scan(context.writer, start), limit)), expiry.default_max_executions(context)
    for packed_job, job_row in found:
        profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
        may_die = job_row[rows.JOB_STATE] in (rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED)
        if may_die or default or profile.retention_executions or profile.retention_age_ms:
            expiry.on_retention_changed(context, packed_job, job_row, of_age=profile.retention_age_ms > 0)
    return [keys.unpack_id(packed_job) for packed_job, _ in found]


def _index_table(context: ApplyContext, table: lmdb._Database, kind: Check, start: bytes, limit: int) -> list[int]:
    """Adds a check for each distinct id with which the table's keys begin."""
    found: list[int] = []
    cursor = context.writer.cursor(table)
    while len(found) < limit and cursor.set_range(keys.pack_id(found[-1] + 1) if found else start):
        found.append(keys.unpack_id(cursor.key()[: keys.ID_BYTES]))
    expiry.check_now(context, kind, found)
    return found


# The phases of the scan. Each function returns the ids that it has read. Jobs come last, because a busy cluster keeps
# adding them.
_PHASES: tuple[Callable[[ApplyContext, bytes, int], list[int]], ...] = (
    lambda context, start, limit: _index_table(context, context.tables.sessions, Check.SESSIONS, start, limit),
    lambda context, start, limit: _index_table(context, context.tables.skipped, Check.JOBS, start, limit),
    _index_jobs,
)
