"""Applies Reclaim, which enforces retention by removing expired rows in bounded slices.

Retention is a maximum age, a maximum number of executions for each job, or both. The cluster has a default, which a job
may override. Reclaim reads only what is due, from three sources. Each has its own budget, so none can starve another:

* The checks of the expiry index (rules/expiry.py).
* A cursor over execution ids, which ascend with time. It examines each execution once, at the default age. Most
  executions therefore never need a row in the index.
* The data that is ordered by time anyway: dedup keys, sets, idempotency keys, audit records, grants, events, buckets.
"""

# The leader removes old data through commands. All nodes must remove the same rows at the same log index, so retention
# works through commands. The expiry index holds only hints, so that an update or a delete need not correct it.

from bisect import bisect_left
from collections.abc import Callable
from itertools import islice, takewhile

from raftsched.internal.v1 import command_pb2
from raftsched.model.retention import RetentionSettings
from raftsched.state.commands import dedup, grants
from raftsched.state.context import ApplyContext
from raftsched.state.results import Reclaimed
from raftsched.state.rules import audit, expiry, key_sets
from raftsched.state.rules.executions import standings
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.state.rules.requests import generated_ids, idempotency_keys
from raftsched.state.rules.retention import expired_executions, old_events, reindexing
from raftsched.state.rules.retention.ages import Defaults, corrected_fired_ms, corrected_ms, defaults_of, past_ms
from raftsched.state.rules.retention.expired_jobs import JobExaminer
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.table import beyond_gap, count_removed
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys, sweep_rows
from raftsched.store.records import tombstones
from raftsched.store.records.expiry_rows import ANY, CHECK_KEY, WAITER_KEY, Awaited, Check, Timing

# The largest budget, in rows. More would delay the commands behind this one in the log.
MAX_ROWS = 5_000
# A sweep for unused profiles and names reads every job and execution. With up to SWEPT_AT_ONCE of those in the store,
# retention requests a sweep after any removal. With more, it does so each time that it has removed about 1 /
# SWEEP_EVERY of them. The cost of sweeping is then proportional to the removals, and the garbage stays a small
# fraction.
SWEPT_AT_ONCE, SWEEP_EVERY = 4_000, 8


def apply_reclaim(context: ApplyContext, command: command_pb2.Reclaim) -> Reclaimed:
    """Examines about `limit` due rows of each source, and removes the expired ones. Raises InvalidField."""
    defaults, limit = defaults_of(command), max(1, min(command.limit, MAX_ROWS))
    _adopt_max_executions(context, defaults.executions)
    standings.judge_some(context)
    removed = _forget_keys(context, command, limit)
    removed += key_sets.remove_expired(context, limit)
    removed += generated_ids.remove_released(context, limit)
    removed += grants.forget_expired(context, context.now_ms - grants.KEPT_MS, limit)
    removed += old_events.forget_old(context, command.event_age_ms, limit)
    removed += _remove_full_buckets(context, limit)
    _remove_idle_circuits(context, limit)
    tombstones.forget_old(context.writer, context.now_ms, limit)
    # No history is removed during the repair after a clock rewind, because the repair reads the history to find the
    # ticks that have run.
    work = _Slice(context, defaults, limit)
    if not context.rewind.phase:
        before = count_ever_removed(context)
        removed += work.run()
        request_sweep(context, before)
    # Removed jobs leave work in the dependency queue, which may add checks for their downstreams.
    has_more = is_due(context, command, context.now_ms) or (removed > 0 and not context.graph.is_empty)
    due_ms = _due_since_ms(context, defaults.age_ms, context.now_ms)
    lag_ms = 0 if due_ms is None else context.now_ms - due_ms
    return Reclaimed(removed, done=not has_more, lag_ms=lag_ms, examined=work.examined)


def is_due(context: ApplyContext, settings: RetentionSettings | command_pb2.Reclaim, now_ms: int) -> bool:
    """Whether Reclaim has work. It reads only the first row of each source."""
    if settings.executions != expiry.default_max_executions(context) or _has_old_keys(context, settings, now_ms):
        return True
    if standings.has_unjudged(context):
        return True
    if ran_ahead.find_old(context, now_ms, 1) or context.access.removable(now_ms - grants.KEPT_MS):
        return True
    if old_events.has_old(context, settings.event_age_ms, now_ms) or tombstones.has_old(context.writer, now_ms):
        return True
    if generated_ids.due_releases(context, now_ms, 1) or key_sets.has_expired(context, now_ms):
        return True
    if any(buckets.has_full(now_ms) for buckets in context.limits.buckets) or context.limits.circuits.expired(now_ms):
        return True
    return not context.rewind.phase and (
        reindexing.is_in_progress(context) or _due_since_ms(context, settings.age_ms, now_ms) is not None
    )


def _forget_keys(context: ApplyContext, command: command_pb2.Reclaim, limit: int) -> int:
    """Removes about `limit` expired keys and audit records, and returns their number."""
    removed = dedup.forget_expired(context, limit)
    if command.request_id_age_ms:
        before_ms = context.now_ms - command.request_id_age_ms
        removed += idempotency_keys.forget_old(context, before_ms, max(0, limit - removed))
    removed += ran_ahead.forget_old(context, max(0, limit - removed))
    return removed + audit.forget_old(context, command.audit_age_ms, command.audit_records, limit - removed)


def _has_old_keys(context: ApplyContext, settings: RetentionSettings | command_pb2.Reclaim, now_ms: int) -> bool:
    """Whether a key or an audit record has expired."""
    expiry_ms, oldest_ms = dedup.next_expiry_ms(context), idempotency_keys.oldest_ms(context)
    return (
        (expiry_ms is not None and expiry_ms < now_ms)
        or (oldest_ms is not None and 0 < settings.request_id_age_ms < now_ms - oldest_ms)
        or audit.has_old(context, settings.audit_age_ms, settings.audit_records, now_ms)
    )


def _remove_full_buckets(context: ApplyContext, limit: int) -> int:
    slots = [slot for buckets in context.limits.buckets for slot in buckets.remove_full(context.now_ms, limit)]
    context.limits_eased(slots)
    if slots and context.writer.delete(context.tables.meta, sweep_rows.META_AWAITS_BUCKET):
        context.catalog.marks.note_reference_dropped()
    return len(slots)


def _remove_idle_circuits(context: ApplyContext, limit: int) -> None:
    circuits = context.limits.circuits
    context.limits_eased(circuits.remove(circuits.expired(context.now_ms)[:limit]))


def count_ever_removed(context: ApplyContext) -> int:
    """Returns how many jobs and executions the cluster has removed in its life."""
    return count_removed(context.writer) + context.state.jobs - job_table.count(context.writer)


def request_sweep(context: ApplyContext, removed_before: int) -> None:
    """Requests a sweep once in every `period` removals. That number grows with the store; see SWEEP_EVERY."""
    removed = count_ever_removed(context)
    stored = context.state.jobs + context.state.executions - removed
    # The period is a power of two, so that its multiples stay in place while the store's size varies.
    period = 1 if stored <= SWEPT_AT_ONCE else 1 << (stored // SWEEP_EVERY).bit_length()
    if removed // period != removed_before // period:
        context.catalog.marks.note_reference_dropped()


def _adopt_max_executions(context: ApplyContext, default: int) -> None:
    """Stores the default `max_executions` from the leader's settings.

    The commands that end executions read it, to decide whether to add checks to the expiry index.
    """
    if default != expiry.default_max_executions(context):
        context.writer.put(context.tables.meta, meta_keys.META_MAX_EXECUTIONS, keys.pack_id(default))
        if default:
            reindexing.begin(context)


def _first_check(context: ApplyContext, age_ms: int, now_ms: int) -> tuple[int, bytes] | None:
    """Returns the due time and the key of the check that has been due longest; None if none is due."""
    cursor, found = context.writer.cursor(context.tables.expiry), []
    for timing in Timing:
        if cursor.set_range(prefix := bytes((timing,))) and (key := cursor.key()).startswith(prefix):
            _, time_ms, _, _ = CHECK_KEY.unpack(key)
            if timing is Timing.NOW:
                time_ms = min(time_ms, context.now_ms)
            elif timing is Timing.AFTER_DEFAULT_AGE:
                time_ms += age_ms or keys.MAX_MS
            if time_ms <= now_ms:
                found.append((time_ms, key))
    return min(found, default=None)


def _at_default_age(context: ApplyContext, age_ms: int, now_ms: int, limit: int) -> ExecutionBatch:
    """Returns up to `limit` executions from the cursor on, before the first that fired less than `age_ms` ago."""
    executions = context.executions

    def is_young(execution: int) -> bool:
        return bool(corrected_fired_ms(context, executions.read(arrays.ints([execution]))).item() + age_ms > now_ms)

    if not age_ms:
        return ExecutionBatch.joined([])
    ids = executions.ids_from(_cursor(context), limit)
    # Times ascend with ids, so a search avoids reading the young executions. Clock rewinds may disturb that order.
    if len(ids) and is_young(ids.item(-1)):
        ids = ids[: bisect_left(ids, True, hi=len(ids) - 1, key=is_young)]
    found = executions.read(ids)
    young = (corrected_fired_ms(context, found) + age_ms > now_ms).nonzero()[0]
    return found.part(0, young.item(0)) if len(young) else found


def _cursor(context: ApplyContext) -> int:
    """Returns the id from which on the executions have yet to be examined at the default age."""
    return int.from_bytes(context.writer.get(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL) or b"")


def _due_since_ms(context: ApplyContext, age_ms: int, now_ms: int) -> int | None:
    """Returns the time at which the oldest check, or the cursor's next execution, came due. None if none is due."""
    times_ms = [check[0]] if (check := _first_check(context, age_ms, now_ms)) else []
    if age_ms and (oldest := next(context.executions.scan(keys.pack_id(_cursor(context)), needs_tails=False), None)):
        execution_key, execution_row = oldest
        due_ms = corrected_ms(context, execution_key, rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)) + age_ms
        times_ms += [due_ms] if due_ms <= now_ms else []
    return min(times_ms, default=None)


class _Slice:
    """One command's work on the checks and the cursor. It collects the executions, and examines them as one batch."""

    def __init__(self, context: ApplyContext, defaults: Defaults, limit: int) -> None:
        self._context, self._defaults, self._limit = context, defaults, limit
        # The remaining budget for checks, in rows.
        self._left = limit
        self._execution_keys: list[bytes] = []
        self._jobs = JobExaminer(context, defaults, limit)
        self._removed_sessions = 0
        # The number of executions in the batch, after `run`.
        self.examined = 0

    def run(self) -> int:
        """Returns the number of rows removed."""
        context, age_ms = self._context, self._defaults.age_ms
        while self._left > 0 and (first := _first_check(context, age_ms, context.now_ms)) is not None:
            _, key = first
            self._take_check(key)
        if self._left > 0:
            reindexing.index_some(context, self._left)
        if found := _at_default_age(context, age_ms, context.now_ms, self._limit):
            following = keys.pack_id(found.ids.item(-1) + 1)
            context.writer.put(context.tables.meta, meta_keys.META_RECLAIMED_UNTIL, following)
        if self._execution_keys:
            checked, _ = context.executions.find(arrays.unpack(b"".join(self._execution_keys)))
            found = ExecutionBatch.joined([found, checked])
            found = found.take(arrays.last_positions(found.ids))
        self.examined, removed = len(found), self._removed_sessions + self._jobs.finish()
        return removed + expired_executions.examine(context, self._defaults, found, self._limit)

    def _take_check(self, key: bytes) -> None:
        """Handles the check's subjects as far as the budget lasts. The others keep their place in the index."""
        context = self._context
        timing, time_ms, kind, _ = CHECK_KEY.unpack(key)
        numbers = id_columns.unpack_ids(context.writer.get_all(context.tables.expiry, [key])[0])
        context.writer.delete(context.tables.expiry, key)
        # Each takes the numbers of one subject, and returns its cost in rows.
        handlers: dict[int, Callable[..., int]] = {
            Check.EXECUTIONS: self._collect_execution,
            Check.JOBS: self._jobs.examine,
            Check.SESSIONS: self._examine_session,
            Check.HISTORIES: self._collect_history,
            Check.WAITERS: self._collect_waiters,
        }
        at, width = 0, Check(kind).width
        while at < len(numbers) and self._left > 0:
            self._left -= handlers[kind](*numbers[at : at + width]) or 1
            at += width
        expiry.add_check(context, timing, time_ms, Check(kind), numbers[at:])

    def _collect_execution(self, execution: int) -> int:
        self._execution_keys.append(keys.pack_id(execution))
        return 1

    def _collect_history(self, execution: int, job: int, oldest: int) -> int:
        context = self._context
        for cost in range(1, self._left + 1):
            execution_key = keys.pack_id(execution)
            if (execution_row := context.executions.get(execution_key)) is None:
                execution = keys.unpack_id(beyond_gap(context.writer, keys.pack_id(job), execution_key))
            else:
                self._execution_keys.append(execution_key)
                execution = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
            if execution < max(1, oldest):
                return cost
        expiry.check_now(context, Check.HISTORIES, (execution, job, oldest))
        return self._left

    def _collect_waiters(self, job: int, awaited: int, number: int, execution: int, last_number: int) -> int:
        writer, table = self._context.writer, self._context.tables.expiry
        cursor, end = writer.cursor(table), WAITER_KEY.pack(awaited, job, last_number, ANY)
        if not cursor.set_range(WAITER_KEY.pack(awaited, job, number, execution)):
            return 0
        found = list(islice(takewhile(lambda key: key < end, cursor.iternext(values=False)), self._left + 1))
        if len(found) > self._left:
            # The next check starts at the first waiter that was not collected. The collected executions may wait again
            # under the same keys, so a check of the whole range might never get past them.
            _, _, number, execution = WAITER_KEY.unpack(found.pop())
            expiry.check_now(self._context, Check.WAITERS, (job, awaited, number, execution, last_number))
        if found:
            writer.delete_adjacent(table, found)
        waiters = [key[-keys.ID_BYTES :] for key in found]
        if awaited == Awaited.PARENT_OF_JOB:
            expiry.check_now(self._context, Check.JOBS, [*map(keys.unpack_id, waiters)])
        else:
            self._execution_keys += waiters
        return len(found)

    def _examine_session(self, session: int) -> int:
        context, key = self._context, keys.pack_id(session)
        value = context.writer.get(context.tables.sessions, key)
        if value is not None and not (row := rows.SessionRow.unpack(value)).open:
            ended_ms = past_ms(context, row.ended_ms)
            if 0 < self._defaults.age_ms <= context.now_ms - ended_ms:
                self._removed_sessions += context.writer.delete(context.tables.sessions, key)
            else:
                expiry.add_check(context, Timing.AFTER_DEFAULT_AGE, ended_ms, Check.SESSIONS, [session])
        return 1
