"""Applies Reclaim at levels 1 to 3, which have no expiry index and search for expired rows.

A pass scans four tables in order: executions, ranges of skipped ticks, ended worker sessions, and cancelled jobs
without executions. Its position is stored, so each command continues where the previous one stopped, under any leader.
Each command also expires dedup keys, idempotency keys and audit records.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.retention import RetentionSettings
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.retention import MAX_ROWS, forget_keys, has_old_keys
from raftsched.state.context import ApplyContext
from raftsched.state.results import Reclaimed
from raftsched.state.rules.dependencies.result_readers import ResultReaders
from raftsched.state.rules.executions.gaps import Gaps
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention.ages import (
    UPSTREAM_SKIPS_KEPT_MS,
    Defaults,
    corrected_ms,
    defaults_of,
    end_ms,
    is_closed,
    is_scheduled_upstream,
    skips_since_ms,
)
from raftsched.state.rules.retention.max_executions import CutoffFinder, stored_cutoff
from raftsched.state.rules.retention.removal import remove_closed_jobs, remove_executions
from raftsched.store import keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.replays import is_finished
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys

# While a pass is scanning executions, the other tables get the command's limit divided by this number.
_OTHER_TABLES_DIVISOR = 10
_DEAD_LETTER = int(ExecutionState.DEAD_LETTER)
# The states of dependent jobs. Such a job has no schedule, but may run once for each tick of its upstreams.
_DEPENDENT_STATES = (rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED, rows.JOB_UPSTREAM_FAILED)
# The most consecutive retained executions, such as dead letters, that one check steps over; see `_must_wait`.
_MAX_STEPPED_OVER = 1_000


class _Phase(IntEnum):
    """The tables that a pass scans, in this order."""

    EXECUTIONS = 0
    SKIPPED = 1
    SESSIONS = 2
    JOBS = 3


@dataclass(frozen=True, slots=True)
class _Slice:
    """The outcome of scanning part of a table: the counts of rows, and the key to resume at (None at the end)."""

    scanned: int
    removed: int
    following: bytes | None
    # The last key scanned. Only the scan of executions sets it; b"" if that scan found no rows.
    last: bytes = b""


def apply_reclaim(context: ApplyContext, command: command_pb2.Reclaim) -> Reclaimed:
    """Scans about `limit` rows and removes the expired ones. Raises InvalidField."""
    limit = min(command.limit, MAX_ROWS)
    defaults = defaults_of(command)
    removed = forget_keys(context, command, limit)
    # No history is removed during the repair after a clock rewind, because the repair reads the history to find the
    # ticks that have run.
    left = 0 if context.rewind.phase else limit - removed
    if defaults.age_ms and left > 0:
        work = _remove_old(context, defaults, left)
        removed += work.removed
        left -= work.scanned if work.last else 0
    phase, start = _position(context, meta_keys.META_RECLAIM, _Phase.EXECUTIONS)
    if phase == _Phase.EXECUTIONS and (start or left <= 0) and not context.rewind.phase:
        removed += _scan_other_tables(context, defaults, max(1, limit // _OTHER_TABLES_DIVISOR))
    while left > 0:
        work = _SCANS[phase](context, defaults, start, left)
        removed += work.removed
        left -= work.scanned
        if work.following is not None:
            _save_position(context, meta_keys.META_RECLAIM, phase, work.following)
            return Reclaimed(removed, done=False)
        if phase == _Phase.JOBS:
            context.writer.delete(context.tables.meta, meta_keys.META_RECLAIM)
            return Reclaimed(removed, done=True)
        phase, start = _Phase(phase + 1), b""
    _save_position(context, meta_keys.META_RECLAIM, phase, start)
    return Reclaimed(removed, done=False)


def is_due(context: ApplyContext, settings: RetentionSettings, now_ms: int) -> bool:
    """Whether a pass is in progress, or the oldest row of some table suggests that one is needed."""
    if context.writer.get(context.tables.meta, meta_keys.META_RECLAIM) is not None:
        return True
    if has_old_keys(context, settings, now_ms):
        return True
    defaults = Defaults(settings.age_ms, settings.executions)
    oldest_key, oldest = next(context.executions.scan(), (b"", b""))
    if oldest and corrected_ms(context, oldest_key, keys.unpack_id(oldest[rows.EXECUTION_FIRED_MS])) <= _horizon_ms(
        context, defaults, now_ms
    ):
        return True
    age_ms = _least_age_ms(context, defaults)
    if age_ms and _old_cancelled(context, now_ms - age_ms, b"", 1):
        return True
    cursor = context.writer.cursor(context.tables.skipped)
    if age_ms and cursor.first():
        return rows.SkippedRow.unpack(cursor.value()).last_scheduled_for_ms + age_ms <= now_ms
    cursor = context.writer.cursor(context.tables.sessions)
    return bool(age_ms and cursor.first() and _is_old_session(cursor.value(), now_ms - age_ms))


def _position(context: ApplyContext, meta_key: bytes, first: _Phase) -> tuple[_Phase, bytes]:
    value = context.writer.get(context.tables.meta, meta_key)
    return (_Phase(value[rows.RECLAIM_PHASE]), value[rows.RECLAIM_KEY]) if value is not None else (first, b"")


def _save_position(context: ApplyContext, meta_key: bytes, phase: _Phase, key: bytes) -> None:
    context.writer.put(context.tables.meta, meta_key, bytes((phase,)) + key)


def _scan_other_tables(context: ApplyContext, defaults: Defaults, limit: int) -> int:
    """Scans the tables other than executions in rotation, and returns the number of rows removed.

    These tables cannot wait until the pass reaches them. If any retention is by number, or shorter than the default
    age, the pass also scans recent executions, which may take days or never end.
    """
    phase, start = _position(context, meta_keys.META_RECLAIM_ASIDE, _Phase.SKIPPED)
    work = _SCANS[phase](context, defaults, start, limit)
    if work.following is None:
        phase = _Phase(phase + 1) if phase < _Phase.JOBS else _Phase.SKIPPED
    _save_position(context, meta_keys.META_RECLAIM_ASIDE, phase, work.following or b"")
    return work.removed


def _least_age_ms(context: ApplyContext, defaults: Defaults) -> int:
    """Returns the shortest retention age, of the default and all jobs' settings; 0 if nothing expires by age."""
    return min((age_ms for age_ms in (defaults.age_ms, context.catalog.least_age_ms) if age_ms), default=0)


def _horizon_ms(context: ApplyContext, defaults: Defaults, now_ms: int) -> int:
    """Returns the latest firing time that an expired execution can have; -1 if no execution ever expires."""
    if defaults.executions or context.catalog.counts_executions:
        return now_ms
    age_ms = _least_age_ms(context, defaults)
    return now_ms - age_ms if age_ms else -1


# --- executions ---


def _remove_old(context: ApplyContext, defaults: Defaults, limit: int) -> _Slice:
    """Scans each execution once when it reaches the default retention age, from a stored position apart from the pass.

    This guarantees progress. If any retention is by number, or shorter than the default age, the pass also scans recent
    executions. It never ends if executions fire faster than it scans them, and would then never return to the old ones.
    """
    value = context.writer.get(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL)
    start = value or keys.NO_EXECUTION
    work = _remove_expired_executions(context, defaults, start, limit, context.now_ms - defaults.age_ms)
    following = work.following or (keys.pack_id(keys.unpack_id(work.last) + 1) if work.last else start)
    if following != start:
        context.writer.put(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL, following)
    return work


def _scan_executions(context: ApplyContext, defaults: Defaults, start: bytes, limit: int) -> _Slice:
    return _remove_expired_executions(context, defaults, start, limit, _horizon_ms(context, defaults, context.now_ms))


def _remove_expired_executions(
    context: ApplyContext, defaults: Defaults, start: bytes, limit: int, horizon_ms: int
) -> _Slice:
    """Scans up to `limit` executions from the key `start` on, and removes those that have expired.

    Ids ascend with firing time, so the scan ends at the first execution that fired after `horizon_ms`. A fired one-off
    job or a cancelled job is removed together with its newest execution.
    """
    execution_keys: list[bytes] = []
    execution_rows: list[bytes] = []
    following = None
    for execution_key, execution_row in context.executions.scan(start):
        fired_ms = keys.unpack_id(execution_row[rows.EXECUTION_FIRED_MS])
        if fired_ms > horizon_ms and corrected_ms(context, execution_key, fired_ms) > horizon_ms:
            break
        if len(execution_keys) == limit:
            following = execution_key
            break
        execution_keys.append(execution_key)
        execution_rows.append(execution_row)
    jobs = dict(
        job_table.get_many(
            context.writer, {execution_row[rows.EXECUTION_JOB]: None for execution_row in execution_rows}
        )
    )
    stored_cutoff = CutoffFinder(context, 2 * limit)
    gone: dict[bytes, bytes] = {}
    gaps, readers = Gaps(context), ResultReaders(context, 2 * limit)
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        job_row = jobs.get(execution_row[rows.EXECUTION_JOB])
        if job_row is None:
            # The job is deleted, and delete.py removes its history.
            continue
        if not is_finished(execution_row) or not _is_expired(
            context, defaults, stored_cutoff, execution_key, execution_row, job_row
        ):
            if stored_cutoff.is_spent:
                # Retention by number must count the job's newest executions, and this command has read as many as it
                # may. The next command resumes here.
                following = execution_key
                break
            continue
        if readers.need(execution_key, execution_row):
            if readers.is_spent:
                following = execution_key
                break
        elif not _must_wait(context, execution_key, execution_row, job_row, gaps, readers):
            gone[execution_key] = execution_row
            gaps.remove(execution_key, execution_row)
    if gone:
        gaps.write()
        remove_executions(context, ExecutionBatch.of_rows(list(gone), list(gone.values())))
        over = {}
        for execution_key, execution_row in gone.items():
            packed_job = execution_row[rows.EXECUTION_JOB]
            job_row = jobs[packed_job]
            if is_closed(job_row) and job_row[rows.JOB_LAST_EXECUTION] == execution_key:
                over[packed_job] = job_row
        remove_closed_jobs(context, over, gone)
    return _Slice(max(1, len(execution_keys)), len(gone), following, execution_keys[-1] if execution_keys else b"")


def _is_expired(
    context: ApplyContext,
    defaults: Defaults,
    stored_cutoff: CutoffFinder,
    execution_key: bytes,
    execution_row: bytes,
    job_row: bytes,
) -> bool:
    """Whether the execution is older than its job's retention age, or not among the newest N that the job keeps."""
    # The job's current retention counts, not the one that this execution was fired with.
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    age_ms = settings.retention_age_ms or defaults.age_ms
    if age_ms and end_ms(context, execution_key, execution_row) + age_ms <= context.now_ms:
        return True
    keep = settings.retention_executions or defaults.executions
    if not keep:
        return False
    newest = keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION])
    return keys.unpack_id(execution_key) < stored_cutoff.of(execution_row[rows.EXECUTION_JOB], newest, keep)


def _must_wait(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    job_row: bytes,
    gaps: Gaps,
    readers: ResultReaders,
) -> bool:
    """Whether an expired execution must stay because an older execution of its job is still stored.

    A job's executions form a linked list from newest to oldest. They are removed oldest first, because a search for
    unfinished executions follows that list, and must not be cut off from an older one.

    For a recurring or dependent job that is not closed (see `is_closed`), removal may step over retained executions:
    dead letters, and those whose results downstreams still need. That leaves a gap in the list. Any other job allows no
    gap: it is removed with its newest execution, and must exist as long as any older one does.
    """
    runs_again = job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE or job_row[rows.JOB_STATE] in _DEPENDENT_STATES
    may_pass = runs_again and not is_closed(job_row)
    passed = keys.extra(execution_row[rows.EXECUTION_JOB], keys.EXTRA_PASSED)
    before, is_passing = execution_row[rows.EXECUTION_PREVIOUS], False
    for count in range(_MAX_STEPPED_OVER):
        if before == keys.NO_EXECUTION or before in gaps:
            return False
        earlier_row = context.executions.get(before)
        if earlier_row is None:
            return not may_pass and gaps.is_any_left(execution_row[rows.EXECUTION_JOB], before)
        status = earlier_row[rows.EXECUTION_STATUS]
        # The loop follows the job's executions from newer to older, and steps over those that need not delay the
        # removal. A dead letter is one of them. From level 3 on, so is every finished execution that is older than one
        # already stepped over.
        stays = status == _DEAD_LETTER or (is_passing and status in IS_TERMINAL)
        if not may_pass or not (stays or readers.need(before, earlier_row)):
            return True
        is_passing = context.level >= levels.RESULTS_KEPT_FOR_READERS
        before = earlier_row[rows.EXECUTION_PREVIOUS]
        if not count:
            # An earlier retention pass may have saved how far back it got among these older executions. That position
            # is read only after one execution has been stepped over, because most calls return before then.
            before = _saved_position(context, passed, execution_key) or before
    # The job has more older executions than one call may examine. The position reached is saved for the next retention
    # pass, and the expired execution stays until then.
    context.writer.put(context.tables.extras, passed, execution_key + before)
    return True


def _saved_position(context: ApplyContext, passed: bytes, execution_key: bytes) -> bytes:
    """Returns the position that `_must_wait` saved for this execution in an earlier pass; b"" if there is none."""
    value = context.writer.get(context.tables.extras, passed)
    return value[keys.ID_BYTES :] if value is not None and value.startswith(execution_key) else b""


# --- skipped ranges and sessions ---


def _scan_skipped(context: ApplyContext, defaults: Defaults, start: bytes, limit: int) -> _Slice:
    since: dict[bytes, int | None] = {}
    gone: list[bytes] = []
    scanned = 0
    cursor = context.writer.cursor(context.tables.skipped)
    if cursor.set_range(start) if start else cursor.first():
        for key, value in cursor.iternext():
            if scanned == limit:
                return _delete_skipped(context, scanned, gone, key)
            scanned += 1
            packed_job = key[: keys.ID_BYTES]
            if packed_job not in since:
                since[packed_job] = _skips_since_ms(context, defaults, packed_job)
            since_ms = since[packed_job]
            if since_ms is None or rows.SkippedRow.unpack(value).last_scheduled_for_ms < since_ms:
                gone.append(key)
    return _delete_skipped(context, scanned, gone, None)


def _delete_skipped(context: ApplyContext, scanned: int, gone: Sequence[bytes], following: bytes | None) -> _Slice:
    if gone:
        context.writer.delete_many(context.tables.skipped, gone)
    return _Slice(max(1, scanned), len(gone), following)


def _skips_since_ms(context: ApplyContext, defaults: Defaults, packed_job: bytes) -> int | None:
    """Returns the cutoff for a job's ranges of skipped ticks: ranges that end before it are removed.

    Returns None if the job no longer exists, in which case all its ranges are removed. The cutoff is the start of the
    job's retention age or, if that is later, the scheduled time of the oldest of the N executions that the job keeps.
    From level 3 on, a recurring job with downstreams keeps its ranges for at least UPSTREAM_SKIPS_KEPT_MS.
    """
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        return None
    since_ms = skips_since_ms(context, defaults, job_row, stored_cutoff(context, packed_job))
    if is_scheduled_upstream(context, packed_job, job_row) and context.level >= levels.SKIPS_REACH_DOWNSTREAMS:
        since_ms = min(since_ms, context.now_ms - UPSTREAM_SKIPS_KEPT_MS)
    return since_ms


def _scan_sessions(context: ApplyContext, defaults: Defaults, start: bytes, limit: int) -> _Slice:
    gone: list[bytes] = []
    scanned = 0
    following = None
    cursor = context.writer.cursor(context.tables.sessions)
    if defaults.age_ms and (cursor.set_range(start) if start else cursor.first()):
        for key, value in cursor.iternext():
            if scanned == limit:
                following = key
                break
            scanned += 1
            if _is_old_session(value, context.now_ms - defaults.age_ms):
                gone.append(key)
    if gone:
        context.writer.delete_many(context.tables.sessions, gone)
    return _Slice(max(1, scanned), len(gone), following)


def _is_old_session(value: bytes, before_ms: int) -> bool:
    row = rows.SessionRow.unpack(value)
    return not row.open and row.ended_ms <= before_ms


# --- cancelled jobs without executions ---


def _scan_jobs(context: ApplyContext, defaults: Defaults, start: bytes, limit: int) -> _Slice:
    age_ms = _least_age_ms(context, defaults)
    found = _old_cancelled(context, context.now_ms - age_ms, start, limit + 1) if age_ms else []
    following = found.pop() if len(found) > limit else None
    cancelled_ms = {}
    for key in found:
        _, time_ms, number, _ = keys.unpack_deadline(key)
        cancelled_ms[keys.pack_id(number)] = time_ms
    gone = {}
    for packed_job, job_row in job_table.get_many(context.writer, cancelled_ms):
        own_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.retention_age_ms or defaults.age_ms
        if own_ms and cancelled_ms[packed_job] + own_ms <= context.now_ms:
            gone[packed_job] = job_row
    if gone:
        remove_closed_jobs(context, gone, {})
    return _Slice(max(1, len(found)), len(gone), following)


def _old_cancelled(context: ApplyContext, before_ms: int, start: bytes, limit: int) -> list[bytes]:
    """Returns up to `limit` keys, from `start` on, of the rows that list the jobs cancelled by `before_ms`."""
    found: list[bytes] = []
    cursor = context.writer.cursor(context.tables.deadlines)
    if before_ms >= 0 and cursor.set_range(start or bytes((keys.CANCELLED,))):
        end = keys.deadline(keys.CANCELLED, before_ms + 1, 0)
        for key in cursor.iternext(values=False):
            if key >= end or len(found) == limit:
                break
            found.append(key)
    return found


_SCANS = {
    _Phase.EXECUTIONS: _scan_executions,
    _Phase.SKIPPED: _scan_skipped,
    _Phase.SESSIONS: _scan_sessions,
    _Phase.JOBS: _scan_jobs,
}
