"""Applies the rule of streaks to work: it paces a failing handler, and opens circuit breakers.

| Scope, within one namespace | Has a circuit | Which opens after |
|---|---|---|
| a handler | unless its limit says `ignore_streaks` | `handler_streak` failures |
| a handler; one tenant's jobs of it; a tenant; a queue | under a circuit breaker | failures of `breaker_jobs` jobs |

An open breaker also *spares* its failures, which then cost no attempts. It counts different jobs, so that a few bad
jobs end as their retry policies say.

Three kinds of failure begin no pace. The shell handler's jobs are unrelated commands, often on different
hosts. Jobs with `fifo` must not be overtaken. And under the stopped clock of a test, where attempts take no
time, an open circuit would stop all work.
"""

from collections.abc import Container, Sequence
from itertools import compress

import numpy as np

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.retry import CHILD_FAILED_CLASS, LAST_ATTEMPT_CLASS, is_retryable
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.rules.circuits import streaks
from raftsched.state.rules.circuits.streaks import Attempt
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.rules.executions.failures import Failure
from raftsched.state.scheduler import scopes
from raftsched.state.scheduler.limits import handler_slot, owner_of
from raftsched.state.scheduler.scopes import Scope
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import Circuit, source_of

# A heartbeat looks for survivors in this many lease blocks. Each probe has its own, and may take minutes to survive.
_SEARCHED_BLOCKS = 512


def may_be_outage(settings: Profile, failure: Failure) -> bool:
    """Whether an error is neither permanent nor caused by a child job, whether or not attempts are left."""
    if (failure.permanent and LAST_ATTEMPT_CLASS not in failure.classes) or CHILD_FAILED_CLASS in failure.classes:
        return False
    permanent = settings.message.non_retryable_errors
    return not permanent or is_retryable(failure.classes, permanent)


def note_failures(
    context: ApplyContext,
    ended: ExecutionBatch,
    attempts: Sequence[Attempt],
    details: Sequence[Failure],
    is_ejected: Sequence[bool],
) -> list[int]:
    """Counts failures in their circuits, and returns the positions of those that an open breaker spares."""
    circuits, columns = context.limits.circuits, context.catalog.columns(ended["profile"])
    counter, profiles, spared = _FailureCounter(context, columns), columns.settings(), []
    if not all(counts := [*map(may_be_outage, profiles, details)]):
        refund_probes(context, ended.where(~np.array(counts)))
    for at in compress(range(len(ended)), counts):
        were_open = counter.add(at, attempts[at], profiles[at], is_ejected=is_ejected[at])
        if were_open and _is_spared(context, profiles[at], details[at], were_open):
            spared.append(at)
    circuits.put_all(counter.changed)
    context.limits_eased([*filter(circuits.open.__contains__, counter.changed), *circuits.remove(circuits.excess())])
    return spared


def _is_spared(context: ApplyContext, profile: Profile, failure: Failure, were_open: Sequence[Circuit]) -> bool:
    breakers = (circuit for circuit in were_open if circuit.is_breaker)
    return not failure.permanent and any(context.is_spared(profile, breaker.opened_ms) for breaker in breakers)


def spares(context: ApplyContext, execution_row: bytes) -> bool:
    """Whether an open breaker would spare a retryable failure of this execution now."""
    circuits, one = context.limits.circuits, context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    slots = circuits.breakers.intersection(scopes.slots_over(one.queue, one.tenant, one.handler, one.namespace))
    return any(context.is_spared(one, circuits.open[slot].opened_ms) for slot in slots)


class _FailureCounter:
    """Adds the failures of one batch to the circuits of their scopes, from the narrowest scope to the widest.

    An open circuit counts every failure. A closed one counts only a failure that nothing else explains: neither its
    worker's ejection, nor a narrower open circuit. Nor does it count one that the entry's successes outweigh.
    """

    def __init__(self, context: ApplyContext, failed: ProfileColumns) -> None:
        self._context, self._tenants = context, failed["tenant"].tolist()
        self._kinds = scopes.KINDS if context.limits.breakers else (scopes.OF_HANDLER,)
        self._outweighed = _outweighed(context, self._kinds, failed)
        # The circuits that have counted a failure, by slot. The caller stores them.
        self.changed: dict[int, Circuit] = {}

    def add(self, at: int, attempt: Attempt, profile: Profile, *, is_ejected: bool) -> list[Circuit]:
        """Counts the failure at this position of the batch. Returns those of its circuits that were open before."""
        names = scopes.packed(profile.queue, self._tenants[at], profile.handler, profile.namespace)
        were_open, is_explained = [], is_ejected
        for kind in self._kinds:
            circuit = self.changed.get(slot := ~(names & kind)) or self._context.limits.circuits.by_slot.get(slot)
            was_open = circuit is not None and circuit.opened_ms != 0
            if not was_open and (is_explained or self._outweighed[kind][at]):
                continue
            if circuit := self._count(kind, slot, circuit, attempt, profile):
                is_explained |= circuit.opened_ms != 0
                were_open += [circuit] if was_open else []
        return were_open

    def _count(
        self, kind: int, slot: int, circuit: Circuit | None, attempt: Attempt, profile: Profile
    ) -> Circuit | None:
        """Returns the circuit with the failure added, or None if the scope has neither a pace nor a breaker."""
        context, limits = self._context, self._context.limits
        may_pace = kind == scopes.OF_HANDLER and _may_pace(context, profile, attempt)
        if not ((has_breaker := bool(limits.breakers) and limits.has_breaker(slot)) or may_pace):
            return None
        circuit = self.changed[slot] = circuit or Circuit()
        leased = limits.leased(handler_slot(profile.handler)) + len(self._tenants)
        circuit.most_leased = max(circuit.most_leased if circuit.streak else 0, leased)
        _add_failure(context, circuit, attempt, has_breaker=has_breaker, may_pace=may_pace)
        return circuit


def refund_probes(context: ApplyContext, ended: ExecutionBatch) -> None:
    """Takes attempts that have neither succeeded nor counted as failures. A pace replaces such probes at once.

    Jobs that snooze or wait before they succeed would otherwise stay paced long after an outage. A breaker must go on
    protecting its service and its backlog, whatever the probes report. It only notes their sources as tried, which its
    probes would otherwise go on preferring.
    """
    if not ((circuits := context.limits.circuits).open and ended):
        return
    # A failed try has counted as the probe's failure.
    if not (ended := ended.where(ended.causes & rows.FAILING_STEP == 0)):
        return
    columns = context.catalog.columns(ended["profile"])
    for slot, own in [*circuits.governing(columns.__getitem__)]:
        probes = own[ended["leased_ms"][own] > (circuit := circuits.open[slot]).opened_ms]
        if len(probes) and circuit.is_breaker:
            for source in map(source_of, *(columns[name][probes].tolist() for name in ("tenant", "concurrency_key"))):
                streaks.add_source(circuit, source)
            circuits.put(slot, circuit)
        elif len(probes):
            circuits.add_tokens(slot, len(probes), context.now_ms)
            context.limits_eased([slot])


def _outweighed(context: ApplyContext, kinds: Sequence[int], failed: ProfileColumns) -> dict[int, list[bool]]:
    if not context.succeeded:
        return dict.fromkeys(kinds, [False] * len(failed))
    succeeded = context.catalog.columns(np.concatenate([one["profile"] for one in context.succeeded]))
    ids = {kind: [scopes.ids_of(kind, one.__getitem__) for one in (failed, succeeded)] for kind in kinds}
    return {kind: streaks.outweighed(context.circuit_settings, *both) for kind, both in ids.items()}


def _may_pace(context: ApplyContext, profile: Profile, attempt: Attempt) -> bool:
    is_exempt = profile.source.handler == SHELL_HANDLER or profile.fifo or attempt.leased_ms == context.now_ms
    return not (is_exempt or context.limits.ignores_streaks(profile.handler))


def _add_failure(
    context: ApplyContext, circuit: Circuit, attempt: Attempt, *, has_breaker: bool, may_pace: bool
) -> None:
    settings, now_ms = context.circuit_settings, context.now_ms
    streaks.add_failure(settings, circuit, attempt, now_ms)
    has_many_jobs = len(circuit.jobs) >= settings.breaker_jobs
    if has_breaker and has_many_jobs and (circuit.opened_ms or streaks.is_long(settings, circuit, len(circuit.jobs))):
        # The probes slow down as the outage lasts.
        interval_ms = max((now_ms - (circuit.opened_ms or now_ms)) // 4, settings.handler_probe_ms)
        streaks.probe_every(circuit, min(interval_ms, settings.breaker_probe_ms), now_ms)
        circuit.escalated = 1
    elif may_pace and not circuit.opened_ms and streaks.is_long(settings, circuit, settings.handler_streak):
        streaks.probe_every(circuit, settings.handler_probe_ms, now_ms)


def least_slot_ms(context: ApplyContext, failed: ExecutionBatch) -> Ints | int:
    """Returns the least slot time that each of these failed attempts costs its tenant in the fair shares.

    That is 1 ms, except after a false alarm. The circuit then stays closed for a while, so that the bad jobs drain, and
    each of their failures is charged as the interval between two probes. Failures are so short that each of sixty dead
    tenants would otherwise get a hundred starts for one of a healthy tenant.
    """
    if context.now_ms >= (circuits := context.limits.circuits).wary_until_ms:
        return 1
    found = np.ones(len(failed), np.int64)
    for slot, own in circuits.covering(context.catalog.columns(failed["profile"]).__getitem__, circuits.by_slot):
        if context.now_ms < circuits.by_slot[slot].wary_until_ms and circuits.by_slot[slot].false_alarms:
            found[own] = context.circuit_settings.handler_probe_ms
    return found


def note_successes(context: ApplyContext, succeeded: ExecutionBatch, slots: Container[int]) -> None:
    """Counts successes in those of their circuits that have these slots."""
    circuits, columns = context.limits.circuits, context.catalog.columns(succeeded["profile"])
    started_ms, ended = streaks.starts_ms(succeeded), []
    for slot, own in (found := [*circuits.covering(columns.__getitem__, slots)]):
        if streaks.add_successes(context.circuit_settings, circuits.by_slot[slot], started_ms[own], context.now_ms):
            circuits.put(slot, circuits.by_slot[slot])
        else:
            ended.append(slot)
    circuits.remove(ended)
    context.limits_eased([slot for slot, _ in found if slot in circuits.switched])


def on_heartbeat(context: ApplyContext, session: int, previous_ms: int) -> None:
    """Admits further probes for each attempt of this worker that has become a survivor since its previous heartbeat.

    The circuit stays open, because the service may only have begun to hang.
    """
    circuits, settings = context.limits.circuits, context.circuit_settings
    if not (blocks := lease_blocks.newest(context, session, _SEARCHED_BLOCKS)):
        return
    columns = context.catalog.columns(arrays.ints([profile for block in blocks for profile in block.profiles]))
    counts = arrays.ints([count for block in blocks for count in block.profiles.values()])
    leased_ms = arrays.ints([block.leased_ms for block in blocks for _ in block.profiles])
    for slot, own in [*circuits.covering(columns.__getitem__, circuits.open)]:
        survives_ms = leased_ms[own] + streaks.survival_ms(settings, circuit := circuits.open[slot])
        is_new = (circuit.began_ms <= leased_ms[own]) & (previous_ms < survives_ms) & (survives_ms <= context.now_ms)
        if survivors := int(counts[own][is_new].sum()):
            circuits.add_tokens(slot, survivors * settings.probes_per_survivor, context.now_ms)
            context.limits_eased([slot])


def remove_unwanted(context: ApplyContext) -> list[int]:
    """Removes the circuits that the limits no longer call for, and returns their slots."""
    limits = context.limits

    def is_wanted(slot: int, circuit: Circuit) -> bool:
        is_default = (scope := Scope.of(slot)).kind == scopes.OF_HANDLER and not circuit.is_breaker
        return limits.has_breaker(slot) or (is_default and not limits.ignores_streaks(scope.handler))

    return limits.circuits.remove([slot for slot, one in limits.circuits.by_slot.items() if not is_wanted(slot, one)])


def remove_of_names(context: ApplyContext, slots: set[int]) -> list[int]:
    """Removes the circuits of these handlers, tenants and queues, given by their limits' slots. Returns their slots."""
    circuits = context.limits.circuits
    return circuits.remove([slot for slot in circuits.by_slot if owner_of(slot) in slots])
