"""Fails the current attempts of a batch of executions: each then waits for its backoff, or becomes a dead letter."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from raftsched.model import suspicion
from raftsched.model.retry import CIRCUIT_OPEN_CLASS, jittered_ms
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.rules.executions import attempts, completions, failures, run_times, standings
from raftsched.state.rules.executions.failures import Failure
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.id_columns import picked

# Sentinels for the time of the next attempt: there is no retry; the retry would exceed `max_elapsed`.
_NEVER, _TOO_LATE = -1, -2


def fail(context: ApplyContext, ended: ExecutionBatch, errors: Sequence[bytes], details: Sequence[Failure]) -> None:
    """Fails leased or running executions, which the caller has removed from their lease blocks.

    `ended` is in order of id, and already has the attempts' start and end times. `errors` has each one's text, and
    `details` the rest of its failure, without times or text.
    """
    is_cancelled = ended.causes & rows.CANCEL_REQUESTED != 0
    for at in is_cancelled.nonzero()[0].tolist():
        one = rows.ExecutionRow.unpack(execution_row := ended.row(at))
        failure = replace(details[at], started_ms=one.started_ms, ended_ms=one.ended_ms, error=errors[at].decode())
        failures.end_as_cancelled(context, keys.pack_id(ended.ids.item(at)), execution_row, failure)
    if others := (~is_cancelled).nonzero()[0].tolist():
        _fail_or_spare(context, ended.where(~is_cancelled), picked(errors, others), picked(details, others))


def _fail_or_spare(
    context: ApplyContext, ended: ExecutionBatch, errors: Sequence[bytes], details: Sequence[Failure]
) -> None:
    """Records a failure under an open circuit breaker as a snooze for the job's backoff, which costs no attempt."""
    is_charged = np.ones(len(ended), np.bool_)
    for at, delay_ms in context.circuit_rules.on_failures(context, ended, details):
        is_charged[at] = False
        execution, one = ended.ids.item(at), rows.ExecutionRow.unpack(execution_row := ended.row(at))
        snooze = Failure(
            one.started_ms, one.ended_ms, errors[at].decode(), classes=(CIRCUIT_OPEN_CLASS,), retry_after_ms=delay_ms
        )
        failures.snooze(context, keys.pack_id(execution), execution_row, snooze)
    if charged := is_charged.nonzero()[0].tolist():
        _fail(context, ended.where(is_charged), picked(errors, charged), picked(details, charged))


def _fail(context: ApplyContext, ended: ExecutionBatch, errors: Sequence[bytes], details: Sequence[Failure]) -> None:
    began_ms = _first_began_ms(ended)
    retry_ms = _retry_ms(context, ended, details, began_ms)
    is_retried = retry_ms >= 0
    each = zip(
        ended.ids.tolist(), np.where(is_retried, retry_ms, context.now_ms).tolist(), began_ms, errors, strict=True
    )
    tails = {
        execution: rows.EXECUTION_EXTRA.pack(changed_ms, 0, first_ms) + error
        for execution, changed_ms, first_ms, error in each
    }
    failed = ended.changed(failures=ended["failures"] + 1, tails=tails)
    context.queues.count_block(Flow.FAILED, context.catalog.columns(failed["profile"]).counts)
    # An earlier attempt has left a tail, or a count of lost leases.
    first_tries = set(ended.ids[ended["lost_leases"] == 0].tolist()).difference(ended.tails)
    for classes, positions in grouped([tuple(detail.classes) for detail in details], range(len(details))):
        alike = failed if len(positions) == len(failed) else failed.take(arrays.ints(positions))
        attempts.record_failed(context, alike, failures.outcome_of(classes), classes[0] if classes else "", first_tries)
    if retried := failed.where(is_retried):
        # The attempts ended without crashing their workers, so the executions are no longer suspects.
        waiting = retried.changed(status=ExecutionState.FAILED, suspicion=suspicion.NONE)
        context.executions.write(run_times.before_backoffs(context, waiting))
        context.due.put_retries(retried["job"], retried.ids, retry_ms[is_retried])
        standings.on_unsuccessful(context, waiting, will_retry=True)
    if len(retried) < len(failed):
        _make_dead_letters(context, failed.where(~is_retried), retry_ms[~is_retried] == _TOO_LATE)


def _first_began_ms(ended: ExecutionBatch) -> list[int]:
    """Returns the times from which `max_elapsed` counts: when the first attempt that failed or was lost was leased."""
    known = {execution: rows.EXECUTION_EXTRA.unpack_from(tail)[-1] for execution, tail in ended.tails.items()}
    each = zip(ended.ids.tolist(), ended["leased_ms"].tolist(), strict=True)
    return [known.get(execution) or leased_ms for execution, leased_ms in each]


def _retry_ms(
    context: ApplyContext, ended: ExecutionBatch, details: Sequence[Failure], began_ms: Sequence[int]
) -> Ints:
    """Returns the time of each execution's next attempt, or _NEVER or _TOO_LATE."""
    columns, counts = context.catalog.columns(ended["profile"]), ended["failures"] + 1
    profiles, found = columns.settings(), []
    # The possible delays, or None without a retry. Executions that failed together share their `Failure` object.
    known: dict[tuple[int, int, int], range | None] = {}
    for execution, profile, count, detail in zip(ended.ids.tolist(), profiles, counts.tolist(), details, strict=True):
        if (case := (id(profile), count, id(detail))) not in known:
            known[case] = (
                None if failures.is_last(profile, count, detail) else failures.delays_ms(profile, count, detail)
            )
        delays_ms = known[case]
        found.append(context.now_ms + jittered_ms(delays_ms, execution, count) if delays_ms else _NEVER)
    if any(traits.max_elapsed_ms for traits in columns.counts):
        return np.where(list(map(failures.is_too_late, profiles, began_ms, found)), _TOO_LATE, arrays.ints(found))
    return arrays.ints(found)


def _make_dead_letters(context: ApplyContext, failed: ExecutionBatch, is_too_late: Mask) -> None:
    tails = dict(failed.tails)
    for execution_key, execution_row in failed.where(is_too_late).items():
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        error = failures.too_late_error(profile, execution_row[rows.EXECUTION_ERROR].decode())
        tails[keys.unpack_id(execution_key)] = rows.changed_execution(execution_row, error=error)[
            rows.EXECUTION_BYTES :
        ]
    dead = failed.changed(status=ExecutionState.DEAD_LETTER, tails=tails)
    context.executions.write(dead)
    namespaces = context.catalog.columns(dead["profile"])["namespace"]
    for execution, namespace in zip(dead.ids.tolist(), namespaces.tolist(), strict=True):
        failures.list_dead_letter(context, namespace, execution)
    completions.ended(context, dead, ExecutionState.DEAD_LETTER)
