"""Decides what follows a failed attempt, a snooze or a lost lease: another attempt, or a dead letter.

These functions handle one execution at a time. batch_failures.py applies the failures of a whole batch.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from raftsched.model import suspicion
from raftsched.model.limits import ERROR_MAX_BYTES, MAX_LOST_LEASES, MAX_LOST_LEASES_IN_ALL
from raftsched.model.retry import (
    OUTCOME_UNKNOWN_CLASS,
    RETURNED_CLASS,
    RUN_TIMEOUT_CLASS,
    backoffs_ms,
    is_retryable,
    jittered_ms,
)
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import (
    at_most_once,
    attempts,
    borrowing,
    completions,
    current_handler,
    healthy_runs,
    retries,
    run_times,
    standings,
)
from raftsched.state.rules.executions.revoke import end_as_revoked
from raftsched.state.rules.executions.transitions import DEAD_LETTER, FAIL, LOSE, SNOOZE
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import keys, rows
from raftsched.store.executions import families, shared_attempts
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import movable_payloads, payloads
from raftsched.v1 import execution_pb2

_STATUS = rows.EXECUTION_STATUS
_AFTER_FAILURE = {int(ExecutionState.FAILED), int(ExecutionState.DEAD_LETTER), int(ExecutionState.PENDING)}
_LOST_TOO_OFTEN = "its workers stopped, or were cut off, while they held it"
_KILLS_WORKERS = (
    "its workers died or froze, the last one while it ran nothing else. The handler may use up the memory, end or"
    " crash the process, or hold the GIL; with process=True it would harm only itself"
)


@dataclass(frozen=True, slots=True)
class Failure:
    """Describes an attempt that failed or was snoozed.

    `classes` are the names of the error's class and its base classes, most specific first. A nonzero `retry_after_ms`
    is the delay until the next attempt, and overrides the job's backoff.
    """

    started_ms: int
    ended_ms: int
    error: str
    permanent: bool = False
    classes: Sequence[str] = ()
    retry_after_ms: int = 0


def failed_already(execution_row: bytes) -> bool:
    """Whether the attempt under the row's fencing token has already been recorded as failed or snoozed."""
    if families.may_be_suspended(execution_row):
        return True
    execution = rows.ExecutionRow.unpack(execution_row)
    return execution.status in _AFTER_FAILURE and 0 < execution.attempt <= execution.failures


def outcome_of(classes: Sequence[str]) -> int:
    timed_out = RUN_TIMEOUT_CLASS in classes
    return execution_pb2.ATTEMPT_OUTCOME_TIMED_OUT if timed_out else execution_pb2.ATTEMPT_OUTCOME_FAILED


def is_last(profile: Profile, failures: int, failure: Failure) -> bool:
    """Whether this failure rules out a retry. `failures` counts the failed attempts, including this one."""
    settings = profile.message
    if failure.permanent or failures >= settings.max_attempts:
        return True
    return bool(settings.non_retryable_errors) and not is_retryable(failure.classes, settings.non_retryable_errors)


def delay_ms(profile: Profile, execution: int, failures: int, failure: Failure) -> int:
    """Returns the delay between this failure and the next attempt."""
    return jittered_ms(delays_ms(profile, failures, failure), execution, failures)


def spared_delay_ms(context: ApplyContext, ended: ExecutionBatch, at: int, failure: Failure) -> int:
    """Returns the backoff that an execution would have had, if an open circuit breaker had not spared its failure."""
    (profile,) = context.catalog.by_id([ended.records["profile"].item(at)])
    return max(1, delay_ms(profile, ended.ids.item(at), ended.records["failures"].item(at) + 1, failure))


def delays_ms(profile: Profile, failures: int, failure: Failure) -> range:
    """Returns the delays among which jitter chooses."""
    if failure.retry_after_ms:
        return range(failure.retry_after_ms, failure.retry_after_ms + 1)
    settings = profile.message
    return backoffs_ms(
        failures,
        initial_ms=settings.initial_backoff_ms,
        max_ms=settings.max_backoff_ms,
        multiplier=settings.multiplier,
        jitter=settings.backoff_jitter,
        backoff=settings.backoff,
    )


def snooze(context: ApplyContext, execution_key: bytes, execution_row: bytes, failure: Failure) -> None:
    """Schedules a leased or running execution to run again after `retry_after_ms`.

    The caller has removed the execution from its lease block. A snooze does not count as a failed attempt. But once an
    attempt has failed, `max_elapsed` applies, and a snooze past that limit makes the execution a dead letter. The
    exception is the snooze by which a stopping worker hands back an attempt that it could not finish.
    """
    if execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
        end_as_cancelled(context, execution_key, execution_row, failure)
        return
    profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    _record(context, execution_key, execution_row, execution_pb2.ATTEMPT_OUTCOME_SNOOZED, failure)
    # The retry setting `max_elapsed` counts from `first_began_ms`, which is 0 until an attempt has failed or lost its
    # lease. Until then, `max_elapsed` does not limit snoozing.
    first_began_ms = rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS)
    retry_ms = context.now_ms + failure.retry_after_ms
    execution_row = rows.changed_execution(execution_row, started_ms=failure.started_ms, ended_ms=failure.ended_ms)
    if is_too_late(profile, first_began_ms, retry_ms) and not _was_interrupted(context, execution_key):
        _make_dead_letter(
            context,
            execution_key,
            execution_row,
            profile.namespace,
            first_began_ms,
            too_late_error(profile, _error_of(execution_row)),
        )
        return
    schedule_retry(
        context,
        execution_key,
        execution_row,
        SNOOZE[execution_row[_STATUS]],
        retry_ms,
        first_began_ms,
        _error_of(execution_row),
    )
    if RETURNED_CLASS in failure.classes:
        # Only the owner of the job's shard would fire it. If that node has died, later jobs would overtake it.
        retries.leave_backoff(context, execution_key, context.executions.get(execution_key) or execution_row)
        retries.make_retries_ready(context, [keys.unpack_id(execution_key)])


def pause(context: ApplyContext, execution_key: bytes, execution_row: bytes, failure: Failure) -> None:
    """Like `snooze`, for the pause after a step's failed try, whose error is in the row. The execution becomes FAILED.

    The try was counted when it failed (children/tries.py), so for the metrics the run ends as any other that waits.
    """
    failure = replace(failure, error=_error_of(execution_row))
    if execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
        end_as_cancelled(context, execution_key, execution_row, failure)
        return
    attempts.record(
        context,
        execution_key,
        execution_row,
        execution_pb2.ATTEMPT_OUTCOME_FAILED,
        started_ms=failure.started_ms,
        ended_ms=failure.ended_ms,
        error=failure.error,
        error_class=failure.classes[0],
        counted_as=execution_pb2.ATTEMPT_OUTCOME_SNOOZED,
    )
    execution_row = rows.changed_execution(execution_row, started_ms=failure.started_ms, ended_ms=failure.ended_ms)
    status, retry_ms = FAIL[execution_row[_STATUS]], context.now_ms + failure.retry_after_ms
    schedule_retry(context, execution_key, execution_row, status, retry_ms, 0, failure.error)
    paused = ExecutionBatch.of_rows([execution_key], context.executions.get_all([execution_key]))
    standings.on_unsuccessful(context, paused, will_retry=True)


def lose(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes], crashed_with: int
) -> None:
    """Makes the executions of a lost lease PENDING again. The caller has removed their lease block.

    If the worker crashed, `crashed_with` is the number of executions that it had leased; it is 0 for any other loss. A
    crash raises each execution's *suspicion* (model/suspicion.py), so that it later runs with fewer others, and finally
    alone. An execution becomes a dead letter if its worker crashed while running it alone, or if it has lost
    too many leases. Progress or a long run excuses a loss (healthy_runs.py).

    An execution that starts at most once always becomes a dead letter. Release it instead if it has not begun.
    """
    # The profiles of the executions to make ready, by suspicion and then by id.
    ready: dict[int, dict[int, Profile]] = {}
    written, values = [], []
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        lost = rows.number_at(execution_row, rows.EXECUTION_LOST_LEASES) + 1
        counted = rows.changed_execution(execution_row, lost_leases=lost)
        unknown = at_most_once.unknown_outcome_error(context, execution_row) if profile.at_most_once_grace_ms else ""
        attempts.record(
            context,
            execution_key,
            execution_row,
            execution_pb2.ATTEMPT_OUTCOME_LEASE_LOST,
            started_ms=keys.unpack_id(execution_row[rows.EXECUTION_STARTED_MS]),
            ended_ms=context.now_ms,
            error=unknown,
            error_class=unknown and OUTCOME_UNKNOWN_CLASS,
        )
        if execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
            end_as_revoked(context, execution_key, counted, context.now_ms, error=unknown)
            continue
        if unknown:
            began_ms = _first_began_ms(execution_row)
            _make_dead_letter(context, execution_key, counted, profile.namespace, began_ms, unknown)
            continue
        strikes, before = healthy_runs.record_loss(context, execution_key, execution_row)
        is_culprit = crashed_with > 0 and before == suspicion.ALONE
        if is_culprit or strikes >= MAX_LOST_LEASES or lost >= MAX_LOST_LEASES_IN_ALL:
            error = f"lost its lease {lost} times: {_KILLS_WORKERS if is_culprit else _LOST_TOO_OFTEN}"
            _make_dead_letter(context, execution_key, counted, profile.namespace, _first_began_ms(execution_row), error)
            continue
        has_begun = execution_row[_STATUS] == ExecutionState.RUNNING
        first_began_ms = _first_began_ms(execution_row) if profile.message.max_elapsed_ms and has_begun else None
        after = suspicion.after_crash(before, crashed_with) if crashed_with else before
        value = rows.changed_execution(
            counted, status=LOSE[execution_row[_STATUS]], suspicion=after, first_began_ms=first_began_ms
        )
        written.append(execution_key)
        values.append(value)
        ready.setdefault(after, {})[keys.unpack_id(execution_key)] = profile
    if written:
        context.executions.put_many(written, values)
    for after, profiles in ready.items():
        context.ready_for(after).add_each(profiles)
        borrowing.watch(context, sorted(profiles))
    if written:
        current_handler.on_ready_again(context, ExecutionBatch.of_rows(written, values))


def without_late(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> tuple[list[bytes], list[bytes]]:
    """Returns the keys and rows of those executions, picked for a lease, that may still start.

    The others become dead letters: more than the job's `max_elapsed` has passed since the start of their first attempt
    that failed or lost its lease.
    """
    kept_keys, kept = [], []
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        first_began_ms = rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS)
        if not is_too_late(profile, first_began_ms, context.now_ms) or _was_interrupted(context, execution_key):
            kept_keys.append(execution_key)
            kept.append(execution_row)
            continue
        _make_dead_letter(
            context,
            execution_key,
            execution_row,
            profile.namespace,
            first_began_ms,
            too_late_error(profile, _error_of(execution_row)),
        )
    return kept_keys, kept


def _was_interrupted(context: ApplyContext, execution_key: bytes) -> bool:
    """Whether a stopping worker released the latest attempt.

    `max_elapsed` limits when an attempt starts. This attempt started in time, and the next lease only continues it.
    """
    latest = next(shared_attempts.newest_first(context.writer, keys.unpack_id(execution_key)), None)
    return latest is not None and latest.is_interrupted


def end_as_cancelled(context: ApplyContext, execution_key: bytes, execution_row: bytes, failure: Failure) -> None:
    """Ends an unsuccessful execution as CANCELLED, without a retry, because a cancel was requested while it ran."""
    _record(context, execution_key, execution_row, execution_pb2.ATTEMPT_OUTCOME_FAILED, failure)
    execution_row = rows.changed_execution(execution_row, started_ms=failure.started_ms)
    end_as_revoked(context, execution_key, execution_row, failure.ended_ms, error=failure.error)


def cancel_by_report(context: ApplyContext, execution_key: bytes, execution_row: bytes, failure: Failure) -> None:
    """Applies a failure with `cancels`."""
    is_wanted = not execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED
    if failure.retry_after_ms and is_wanted:
        _hand_over(context, execution_key, execution_row, failure)
    else:
        end_as_cancelled(context, execution_key, execution_row, failure)


def _hand_over(context: ApplyContext, execution_key: bytes, execution_row: bytes, failure: Failure) -> None:
    """Fails an attempt whose worker has sent the retry as another job, which is due after `failure.retry_after_ms`.

    Until then the execution is FAILED, so that it shows like any failure that waits for its retry. retries.py then
    cancels it. The failure counts in no circuit: the worker has its own backoff, which a pace would only disturb.
    """
    context.circuit_rules.on_snoozes(context, ExecutionBatch.of_rows([execution_key], [execution_row]))
    context.queues.count(Flow.FAILED, context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).queue, 1)
    _record(context, execution_key, execution_row, outcome_of(failure.classes), failure)
    failed = rows.changed_execution(
        execution_row,
        failures=rows.number_at(execution_row, rows.EXECUTION_FAILURES) + 1,
        started_ms=failure.started_ms,
        ended_ms=failure.ended_ms,
        add_flags=rows.HANDED_OVER,
    )
    if failed[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
        # The retry has the message. A task that requeues itself for hours would otherwise leave thousands of copies.
        movable_payloads.delete(context.writer, movable_payloads.execution_owner(execution_key))
        payloads.put(context.writer, context.tables.execution_payloads, execution_key, b"")
        failed = rows.changed_execution(failed, payload_bytes=0)
    status, retry_ms = FAIL[execution_row[_STATUS]], context.now_ms + failure.retry_after_ms
    schedule_retry(context, execution_key, failed, status, retry_ms, _first_began_ms(execution_row), failure.error)
    standings.on_unsuccessful(
        context, ExecutionBatch.of_rows([execution_key], context.executions.get_all([execution_key]))
    )


def _record(context: ApplyContext, execution_key: bytes, execution_row: bytes, outcome: int, failure: Failure) -> None:
    attempts.record(
        context,
        execution_key,
        execution_row,
        outcome,
        started_ms=failure.started_ms,
        ended_ms=failure.ended_ms,
        error=failure.error,
        error_class=failure.classes[0] if failure.classes else "",
    )


def _first_began_ms(execution_row: bytes) -> int:
    """Returns the time from which `max_elapsed` counts: the lease time of the first attempt that failed or was lost.

    If the row has no such time yet, the current attempt is that attempt. Call only when it has failed or lost its
    lease.
    """
    known_ms = rows.number_at(execution_row, rows.EXECUTION_FIRST_BEGAN_MS)
    return known_ms or rows.number_at(execution_row, rows.EXECUTION_LEASED_MS)


def _error_of(execution_row: bytes) -> str:
    """Returns the error of an earlier attempt that is stored in the row."""
    return execution_row[rows.EXECUTION_ERROR].decode(errors="replace")


def is_too_late(profile: Profile, first_began_ms: int, begins_ms: int) -> bool:
    """Whether an attempt that starts at `begins_ms` would exceed the job's `max_elapsed`."""
    limit_ms = profile.message.max_elapsed_ms
    return limit_ms > 0 and first_began_ms > 0 and begins_ms > first_began_ms + limit_ms


def too_late_error(profile: Profile, error: str) -> str:
    reason = f"not tried again: max_elapsed of {profile.message.max_elapsed_ms} ms is over"
    text = f"{reason}; the last error was: {error}" if error else reason
    return text.encode()[:ERROR_MAX_BYTES].decode(errors="ignore")


def schedule_retry(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    status: bytes,
    retry_ms: int,
    first_began_ms: int,
    error: str,
) -> None:
    """Writes the execution as waiting until `retry_ms`, and adds it to the due index.

    The attempt ended without crashing its worker, so the execution is no longer a suspect.
    """
    execution_row = run_times.before_backoff(context, execution_row)
    execution_row = rows.changed_execution(
        execution_row,
        status=status,
        suspicion=suspicion.NONE,
        changed_ms=retry_ms,
        first_began_ms=first_began_ms,
        error=error,
    )
    context.executions.put(execution_key, execution_row)
    key = keys.due(keys.unpack_id(execution_row[rows.EXECUTION_JOB]), retry_ms, keys.unpack_id(execution_key))
    context.due.put(key, rows.DUE_RETRY)


def _make_dead_letter(
    context: ApplyContext, execution_key: bytes, execution_row: bytes, namespace: int, first_began_ms: int, error: str
) -> None:
    """Writes the execution as DEAD_LETTER, adds it to the dead-letter index, and reports its completion."""
    status = DEAD_LETTER[execution_row[_STATUS]]
    execution_row = rows.changed_execution(
        execution_row, status=status, changed_ms=context.now_ms, first_began_ms=first_began_ms, error=error
    )
    context.executions.put(execution_key, execution_row)
    list_dead_letter(context, namespace, keys.unpack_id(execution_key))
    completions.one_ended(context, execution_key, execution_row, ExecutionState.DEAD_LETTER)


def list_dead_letter(context: ApplyContext, namespace: int, execution: int) -> None:
    entry = keys.dead_letter(namespace, context.now_ms, execution)
    context.writer.put(context.tables.dead_letters, entry, b"")
    stored_counts.count_dead_letter(context, entry, 1)
