"""Implements `CircuitRules` (state/context.py) up to level 6. Below that level, nothing is counted."""

from collections.abc import Iterator, Sequence
from itertools import filterfalse

from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces import failing_handlers, keyed_probes, outlier_detection, probing, stray_failures
from raftsched.state.earlier.paces.circuits import pair_parts
from raftsched.state.earlier.paces.parts import circuits_of
from raftsched.state.rules.executions import failures
from raftsched.state.rules.executions.failures import Failure
from raftsched.state.scheduler.limits import owner_of, tenant_slot
from raftsched.store import arrays, rows
from raftsched.store.earlier.circuit_rows import SetAside
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.id_columns import picked

on_session_end = outlier_detection.on_session_end
take_probe = probing.take_for_ejected


def on_successes(context: ApplyContext, succeeded: ExecutionBatch) -> None:
    outlier_detection.note_successes(context, succeeded)
    failing_handlers.count_successes(context, succeeded)


def on_snoozes(_context: ApplyContext, _snoozed: ExecutionBatch, /) -> None:
    """A snoozed probe has used its token."""


def on_failures(context: ApplyContext, ended: ExecutionBatch, details: Sequence[Failure]) -> Iterator[tuple[int, int]]:
    if not (counted := stray_failures.counted(context, ended)):
        return
    ended, details = ended.take(arrays.ints(counted)), picked(details, counted)
    outlier_detection.note_failures(context, ended, details)
    for at in failing_handlers.count_failures(context, ended, details):
        one = rows.ExecutionRow.unpack(execution_row := ended.row(at))
        probe = SetAside(ended.ids.item(at), one.token, failures.spared_delay_ms(context, ended, at, details[at]))
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        yield counted[at], keyed_probes.set_aside(context, profile, probe, one.first_began_ms)


def least_slot_ms(_context: ApplyContext, _failed: ExecutionBatch, /) -> int:
    return 1


def on_heartbeat(context: ApplyContext, session: int, _previous_ms: int, /) -> None:
    failing_handlers.on_heartbeat(context, session)
    outlier_detection.on_heartbeat(context, session)


def on_limits_changed(context: ApplyContext) -> list[int]:
    unguarded = filterfalse(context.limits.has_breaker, circuits_of(context).open_slots())
    return failing_handlers.remove_circuits(context, [*unguarded])


def on_names_freed(context: ApplyContext, slots: set[int]) -> list[int]:
    circuits = circuits_of(context)
    circuits.remove_baselines(slots)
    return circuits.remove(
        slot
        for slot in circuits.by_slot
        if owner_of(slot) in slots or (slot < 0 and tenant_slot(pair_parts(slot)[0]) in slots)
    )
