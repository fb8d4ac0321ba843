"""Reclaim: removes expired rows, a bounded step at a time, walking through one table after another.

Its position stands in the store, so a step goes on where any node's last one ended. Dead letters that were not replayed
stay whatever their age: an operator is told when there are too many.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, RETENTION_AGE_MAX_MS
from raftsched.model.retention import RetentionSettings
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import dedup
from raftsched.state.context import ApplyContext
from raftsched.state.results import Reclaimed
from raftsched.state.rules import audit
from raftsched.state.rules.dependencies.result_readers import ResultReaders, is_finished
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.retention.gaps import Gaps
from raftsched.state.rules.retention.max_executions import CutoffFinder, stored_cutoff
from raftsched.state.rules.retention.removal import remove_closed_jobs, remove_executions
from raftsched.store import keys, rows
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING
from raftsched.store.meta import meta_keys

# Rows one command may look at: more would hold up everything else that waits for its turn.
MAX_ROWS = 5_000
# The part of those rows that goes to the other tables while a pass is at the executions.
_OTHER_TABLES_DIVISOR = 10
_DEAD_LETTER = int(ExecutionState.DEAD_LETTER)
# The states of dependent jobs, some of which run for each tick.
_DEPENDENT_STATES = (rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED, rows.JOB_UPSTREAM_FAILED)
# Dead letters in a row that one look passes.
_MAX_STEPPED_OVER = 1_000
# A follower reads a skip only when another upstream ends for that tick (graphs/left_out.py), so skips stay this long.
UPSTREAM_SKIPS_KEPT_MS = 7 * DAY_MS


class _Phase(IntEnum):
    """The tables that a pass walks through, in this order."""

    EXECUTIONS = 0
    SKIPPED = 1
    SESSIONS = 2
    JOBS = 3


@dataclass(frozen=True, slots=True)
class _Defaults:
    """The retention of jobs that have none of their own; 0: keep all."""

    age_ms: int
    executions: int


@dataclass(frozen=True, slots=True)
class _Step:
    """One command's work: rows looked at and removed, and the key to go on at, None at the end of the table."""

    scanned: int
    removed: int
    following: bytes | None
    # The last key looked at; b"" if there was none, or nobody asks.
    last: bytes = b""


def apply_reclaim(context: ApplyContext, command: command_pb2.Reclaim) -> Reclaimed:
    """Raises InvalidField, having written nothing."""
    for name in ("age_ms", "request_id_age_ms"):
        if not 0 <= getattr(command, name) <= RETENTION_AGE_MAX_MS:
            raise InvalidField("is out of range", field=name)
    limit = min(command.limit, MAX_ROWS)
    defaults = _Defaults(command.age_ms, command.executions)
    removed = dedup.forget_expired(context, limit)
    if command.request_id_age_ms:
        before_ms = context.now_ms - command.request_id_age_ms
        removed += idempotency_keys.forget_old(context, before_ms, max(0, limit - removed))
    removed += ran_ahead.forget_old(context, max(0, limit - removed))
    removed += audit.forget_old(context, command.audit_age_ms, command.audit_records, limit - removed)
    # The sweep after a rewind reads the histories, to find the ticks that have run.
    left = 0 if context.rewind.phase else limit - removed
    if defaults.age_ms and left > 0:
        step = _remove_old(context, defaults, left)
        removed += step.removed
        left -= step.scanned if step.last else 0
    phase, start = _position(context, meta_keys.META_RECLAIM, _Phase.EXECUTIONS)
    if phase == _Phase.EXECUTIONS and (start or left <= 0) and not context.rewind.phase:
        removed += _scan_other_tables(context, defaults, max(1, limit // _OTHER_TABLES_DIVISOR))
    while left > 0:
        step = _SCANS[phase](context, defaults, start, left)
        removed += step.removed
        left -= step.scanned
        if step.following is not None:
            _save_position(context, meta_keys.META_RECLAIM, phase, step.following)
            return Reclaimed(removed, done=False)
        if phase == _Phase.JOBS:
            context.writer.delete(context.tables.meta, meta_keys.META_RECLAIM)
            return Reclaimed(removed, done=True)
        phase, start = _Phase(phase + 1), b""
    _save_position(context, meta_keys.META_RECLAIM, phase, start)
    return Reclaimed(removed, done=False)


def is_due(context: ApplyContext, settings: RetentionSettings, now_ms: int) -> bool:
    """Whether a pass would find something, as far as a look at the oldest of everything tells; or one is under way."""
    if context.writer.get(context.tables.meta, meta_keys.META_RECLAIM) is not None:
        return True
    if audit.has_old(context, settings.audit_age_ms, settings.audit_records):
        return True
    expiry_ms = dedup.next_expiry_ms(context)
    if expiry_ms is not None and expiry_ms < now_ms:
        return True
    if settings.request_id_age_ms:
        oldest_ms = idempotency_keys.oldest_ms(context)
        if oldest_ms is not None and oldest_ms < now_ms - settings.request_id_age_ms:
            return True
    defaults = _Defaults(settings.age_ms, settings.executions)
    oldest_key, oldest = next(context.executions.walk(), (b"", b""))
    if oldest and _corrected_ms(context, oldest_key, keys.unpack_id(oldest[_FIRED])) <= _horizon_ms(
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


def _scan_other_tables(context: ApplyContext, defaults: _Defaults, limit: int) -> int:
    """Goes round and round through the tables other than executions; returns the number of rows removed.

    A pass that looks at young executions, for jobs with rules of their own, takes days, or never ends.
    """
    phase, start = _position(context, meta_keys.META_RECLAIM_ASIDE, _Phase.SKIPPED)
    step = _SCANS[phase](context, defaults, start, limit)
    if step.following is None:
        phase = _Phase(phase + 1) if phase < _Phase.JOBS else _Phase.SKIPPED
    _save_position(context, meta_keys.META_RECLAIM_ASIDE, phase, step.following or b"")
    return step.removed


def _least_age_ms(context: ApplyContext, defaults: _Defaults) -> int:
    """The age below which every job's history is kept; 0: no age matters."""
    return min((age_ms for age_ms in (defaults.age_ms, context.catalog.least_age_ms) if age_ms), default=0)


def _horizon_ms(context: ApplyContext, defaults: _Defaults, now_ms: int) -> int:
    """No execution that fired after this is removed."""
    if defaults.executions or context.catalog.counts_executions:
        return now_ms
    age_ms = _least_age_ms(context, defaults)
    return now_ms - age_ms if age_ms else -1


# --- executions ---


def _remove_old(context: ApplyContext, defaults: _Defaults, limit: int) -> _Step:
    """Looks once at each execution that has come to the age by which most jobs go, wherever the pass is.

    For jobs with rules of their own a pass looks at younger ones too. Where more are fired meanwhile than it looks at,
    it never ends, and nothing would be removed any more.
    """
    value = context.writer.get(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL)
    start = value or keys.NO_EXECUTION
    step = _remove_expired_executions(context, defaults, start, limit, context.now_ms - defaults.age_ms)
    following = step.following or (keys.pack_id(keys.unpack_id(step.last) + 1) if step.last else start)
    if following != start:
        context.writer.put(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL, following)
    return step


def _scan_executions(context: ApplyContext, defaults: _Defaults, start: bytes, limit: int) -> _Step:
    return _remove_expired_executions(context, defaults, start, limit, _horizon_ms(context, defaults, context.now_ms))


def _remove_expired_executions(
    context: ApplyContext, defaults: _Defaults, start: bytes, limit: int, horizon_ms: int
) -> _Step:
    """Ids ascend with the time they were fired, so the walk ends at the first that is too young."""
    execution_keys: list[bytes] = []
    execution_rows: list[bytes] = []
    following = None
    for execution_key, execution_row in context.executions.walk(start):
        fired_ms = keys.unpack_id(execution_row[_FIRED])
        if fired_ms > horizon_ms and _corrected_ms(context, execution_key, fired_ms) > horizon_ms:
            break
        if len(execution_keys) == limit:
            following = execution_key
            break
        execution_keys.append(execution_key)
        execution_rows.append(execution_row)
    jobs = dict(
        context.writer.get_many(
            context.tables.jobs, {execution_row[rows.EXECUTION_JOB]: None for execution_row in execution_rows}
        )
    )
    stored_cutoff = CutoffFinder(context, 2 * limit)
    gone: dict[bytes, bytes] = {}
    gaps, readers = Gaps(context), ResultReaders(context, 2 * limit)
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        job_row = jobs.get(execution_row[rows.EXECUTION_JOB])
        if job_row is None:
            # The job's deletion goes through its history, and removes this as well.
            continue
        if not is_finished(execution_row) or not _is_expired(
            context, defaults, stored_cutoff, execution_key, execution_row, job_row
        ):
            if stored_cutoff.is_spent:
                # How many are kept of this job is found out with the next command.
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
        remove_executions(context, list(gone), list(gone.values()))
        over = {}
        for execution_key, execution_row in gone.items():
            job_key = execution_row[rows.EXECUTION_JOB]
            job_row = jobs[job_key]
            if _is_closed(job_row) and job_row[rows.JOB_LAST_EXECUTION] == execution_key:
                over[job_key] = job_row
        remove_closed_jobs(context, over, gone)
    return _Step(max(1, len(execution_keys)), len(gone), following, execution_keys[-1] if execution_keys else b"")


def _is_expired(
    context: ApplyContext,
    defaults: _Defaults,
    stored_cutoff: CutoffFinder,
    execution_key: bytes,
    execution_row: bytes,
    job_row: bytes,
) -> bool:
    """Whether it is past its job's age, or not among the newest that are kept by number."""
    # The job's current retention counts, not the one that this execution was fired with.
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    age_ms = settings.retention_age_ms or defaults.age_ms
    if age_ms and _end_ms(context, execution_key, execution_row) + age_ms <= context.now_ms:
        return True
    keep = settings.retention_executions or defaults.executions
    if not keep:
        return False
    newest = keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION])
    return keys.unpack_id(execution_key) < stored_cutoff.of(execution_row[rows.EXECUTION_JOB], newest, keep)


def _corrected_ms(context: ApplyContext, execution_key: bytes, time_ms: int) -> int:
    """An execution from a time when the clock was ahead ages from the rewind on, or it would hold up all later ones."""
    rewind = context.rewind
    return min(time_ms, rewind.to_ms) if keys.unpack_id(execution_key) <= rewind.last_execution else time_ms


def _end_ms(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> int:
    """The execution's end as its worker says, but not in the future, nor before its lease or firing."""
    fired_ms, leased_ms, ended_ms = (keys.unpack_id(execution_row[piece]) for piece in (_FIRED, _LEASED, _ENDED))
    if keys.unpack_id(execution_key) <= context.rewind.last_execution:
        times_ms = (fired_ms, leased_ms, ended_ms)
        return max(context.rewind.to_ms if time_ms > context.now_ms else time_ms for time_ms in times_ms)
    return max(fired_ms, leased_ms, min(ended_ms, context.now_ms))


_FIRED, _LEASED, _ENDED = rows.EXECUTION_FIRED_MS, rows.EXECUTION_LEASED_MS, rows.EXECUTION_ENDED_MS


def _is_closed(job_row: bytes) -> bool:
    """Whether nothing more comes of the job: it goes with its last execution."""
    return job_row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_CANCELLED)


def _must_wait(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    job_row: bytes,
    gaps: Gaps,
    readers: ResultReaders,
) -> bool:
    """A job's oldest execution goes first, so that nothing is under way behind a gap.

    Removal passes dead letters, and results that followers need, if the job goes on. A job that runs once, or is
    closed, goes with its newest one, and is to be there as long as any other is, such as a dead letter.
    """
    runs_again = job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE or job_row[rows.JOB_STATE] in _DEPENDENT_STATES
    may_pass = runs_again and not _is_closed(job_row)
    passed = keys.extra(execution_row[rows.EXECUTION_JOB], keys.EXTRA_PASSED)
    before, is_passing = execution_row[rows.EXECUTION_PREVIOUS], False
    for count in range(_MAX_STEPPED_OVER):
        if before == keys.NO_EXECUTION or before in gaps:
            return False
        earlier_row = context.executions.get(before)
        if earlier_row is None:
            return not may_pass and gaps.is_any_left(execution_row[rows.EXECUTION_JOB], before)
        status = earlier_row[rows.EXECUTION_STATUS]
        # Beyond the first execution that stays, the reason of the others does not matter.
        stays = status == _DEAD_LETTER or (is_passing and status in IS_TERMINAL)
        if not may_pass or not (stays or readers.need(before, earlier_row)):
            return True
        is_passing = context.level >= levels.LEVEL_3
        before = earlier_row[rows.EXECUTION_PREVIOUS]
        if not count:
            # This is read only now, since hardly any execution comes after a dead letter.
            before = _saved_position(context, passed, execution_key) or before
    # The next pass looks at the executions behind these.
    context.writer.put(context.tables.extras, passed, execution_key + before)
    return True


def _saved_position(context: ApplyContext, passed: bytes, execution_key: bytes) -> bytes:
    """The key at which the last pass ended its search behind this execution; b"" if it made none."""
    value = context.writer.get(context.tables.extras, passed)
    return value[keys.ID_BYTES :] if value is not None and value.startswith(execution_key) else b""


# --- skipped ranges and sessions ---


def _scan_skipped(context: ApplyContext, defaults: _Defaults, start: bytes, limit: int) -> _Step:
    since: dict[bytes, int | None] = {}
    gone: list[bytes] = []
    scanned = 0
    cursor = context.writer.cursor(context.tables.skipped)
    if cursor.set_range(start) if start else cursor.first():
        for key, value in cursor.iternext():
            if scanned == limit:
                return _delete_skipped(context, scanned, gone, key)
            scanned += 1
            job_key = key[: keys.ID_BYTES]
            if job_key not in since:
                since[job_key] = _skips_since_ms(context, defaults, job_key)
            since_ms = since[job_key]
            if since_ms is None or rows.SkippedRow.unpack(value).last_scheduled_for_ms < since_ms:
                gone.append(key)
    return _delete_skipped(context, scanned, gone, None)


def _delete_skipped(context: ApplyContext, scanned: int, gone: Sequence[bytes], following: bytes | None) -> _Step:
    if gone:
        context.writer.delete_many(context.tables.skipped, gone)
    return _Step(max(1, scanned), len(gone), following)


def _skips_since_ms(context: ApplyContext, defaults: _Defaults, job_key: bytes) -> int | None:
    """Skipped ranges of the job that end before this go; None when it is gone, and all go.

    Where executions are kept by number, ranges are kept as far back as these reach.
    """
    job_row = context.writer.get(context.tables.jobs, job_key)
    if job_row is None:
        return None
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    age_ms = settings.retention_age_ms or defaults.age_ms
    since_ms = context.now_ms - age_ms + 1 if age_ms else 0
    if settings.retention_executions or defaults.executions:
        oldest = context.executions.get(keys.pack_id(stored_cutoff(context, job_key)))
        if oldest is not None:
            since_ms = max(since_ms, keys.unpack_id(oldest[rows.EXECUTION_SCHEDULED_FOR]))
    has_downstreams = context.writer.get(context.tables.edges, keys.edges_of(job_key)) == EDGES_RECURRING
    if has_downstreams and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and context.level >= levels.LEVEL_3:
        since_ms = min(since_ms, context.now_ms - UPSTREAM_SKIPS_KEPT_MS)
    return since_ms


def _scan_sessions(context: ApplyContext, defaults: _Defaults, start: bytes, limit: int) -> _Step:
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
    return _Step(max(1, scanned), len(gone), following)


def _is_old_session(value: bytes, before_ms: int) -> bool:
    row = rows.SessionRow.unpack(value)
    return not row.open and row.ended_ms <= before_ms


# --- jobs that were cancelled, and have no executions to go with ---


def _scan_jobs(context: ApplyContext, defaults: _Defaults, start: bytes, limit: int) -> _Step:
    age_ms = _least_age_ms(context, defaults)
    found = _old_cancelled(context, context.now_ms - age_ms, start, limit + 1) if age_ms else []
    following = found.pop() if len(found) > limit else None
    cancelled_ms = {}
    for key in found:
        _, time_ms, number, _ = keys.unpack_deadline(key)
        cancelled_ms[keys.pack_id(number)] = time_ms
    gone = {}
    for job_key, job_row in context.writer.get_many(context.tables.jobs, cancelled_ms):
        own_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.retention_age_ms or defaults.age_ms
        if own_ms and cancelled_ms[job_key] + own_ms <= context.now_ms:
            gone[job_key] = job_row
    if gone:
        remove_closed_jobs(context, gone, {})
    return _Step(max(1, len(found)), len(gone), following)


def _old_cancelled(context: ApplyContext, before_ms: int, start: bytes, limit: int) -> list[bytes]:
    """Keys of up to `limit` rows in deadlines of jobs that were cancelled until then, from `start` on, oldest first."""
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
