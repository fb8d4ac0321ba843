"""Passes what commands have seen to the circuits. It implements `CircuitRules` (state/context.py)."""

from collections.abc import Callable, Iterator, Sequence

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.context import ApplyContext
from raftsched.state.rules.circuits import of_work, of_workers, streaks
from raftsched.state.rules.executions import failures
from raftsched.state.rules.executions.failures import Failure
from raftsched.store import keys
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import HandlerPool


def on_successes(context: ApplyContext, succeeded: ExecutionBatch) -> None:
    context.succeeded.append(succeeded)
    if context.worker_circuits.all.count:
        of_workers.note_successes(context, succeeded)
    if context.limits.circuits.by_slot:
        of_work.note_successes(context, succeeded, context.limits.circuits.by_slot)


def on_stage_done(context: ApplyContext, waiting: ExecutionBatch) -> None:
    """Takes a run that begins a wait after a step's success; see children/tries.py."""
    if context.worker_circuits.all.count:
        of_workers.note_successes(context, waiting)
    if context.limits.circuits.open:
        of_work.note_successes(context, waiting, context.limits.circuits.open)


def on_failed_try(context: ApplyContext, tried: ExecutionBatch, failure: Failure) -> None:
    """Counts a step's try that its worker repeats, so its error is retryable whatever the job's policy says."""
    attempts = streaks.attempts_of(tried, context.catalog.columns(tried["profile"]))
    of_work.note_failures(context, tried, attempts, [failure], of_workers.note_failures(context, tried, attempts))


def on_failures(context: ApplyContext, ended: ExecutionBatch, details: Sequence[Failure]) -> Iterator[tuple[int, int]]:
    attempts = streaks.attempts_of(ended, context.catalog.columns(ended["profile"]))
    is_ejected = of_workers.note_failures(context, ended, attempts)
    for at in of_work.note_failures(context, ended, attempts, details, is_ejected):
        yield at, failures.spared_delay_ms(context, ended, at, details[at])


def on_heartbeat(context: ApplyContext, session: int, previous_ms: int) -> None:
    if context.limits.circuits.open:
        of_work.on_heartbeat(context, session, previous_ms)
    if session in context.worker_circuits.all.by_session:
        of_workers.on_heartbeat(context, session)


def on_session_end(context: ApplyContext, session: int) -> None:
    of_workers.remove(context, [(session, pool) for pool in context.worker_circuits.all.by_session.get(session, ())])


def on_limits_changed(context: ApplyContext) -> list[int]:
    for pool, sessions in sorted(context.worker_circuits.all.by_pool.items()):
        if context.limits.ignores_streaks(context.catalog.find_name(keys.HANDLER, pool.handler)):
            of_workers.remove(context, [(session, pool) for session in sessions])
    return of_work.remove_unwanted(context)


on_snoozes = of_work.refund_probes
on_names_freed = of_work.remove_of_names
least_slot_ms = of_work.least_slot_ms


def take_probe(
    context: ApplyContext,
    session: int,
    pool: HandlerPool,
    queue: int,
    handlers: HandlerSet,
    _fitting: Callable[[ExecutionBatch], int],
    /,
) -> ExecutionBatch | None:
    return of_workers.take_probe(context, session, pool, queue, handlers)
