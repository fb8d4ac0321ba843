"""Decides from the outcomes of attempts when work is paced, and when a circuit breaker opens and closes.

circuits.py explains the terms. A failure counts in these circuits:

* that of its *pair*, the executions of one tenant and handler. Each namespace has tenants of its own here;
* that of its handler, unless the pair has tripped. It trips only on the failures of several tenants, so it catches an
  outage that hits thousands of tenants with one job each, but ignores one tenant's bad jobs;
* those of its queue and its tenant, if their limits have a circuit breaker. These open, but never pace.

The failures of an ejected worker (outlier_detection.py) trip nothing, and neither do those that are usual for
the handler (usual_failures.py). Failures begin no pace for the shell handler, because its jobs are unrelated commands,
often on different hosts. Nor do those of jobs with `fifo`, because a pace would let later jobs overtake them.

Example: 16 slots run jobs of 1 s, and their service goes down. After about 20 quick failures the pair trips, and starts
16 jobs a second as before. Under a breaker it starts a probe every 1 to 15 s, and a failed probe costs no attempt.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from raftsched.model import levels
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces import baselines, keyed_probes, usual_failures
from raftsched.state.earlier.paces.circuits import pair_parts, pair_slot
from raftsched.state.earlier.paces.parts import circuits_of, outliers_of
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.rules.circuits.of_work import may_be_outage
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.rules.executions.failures import Failure
from raftsched.state.scheduler.limits import handler_slot, owner_of, queue_slot, tenant_slot
from raftsched.store import arrays
from raftsched.store.arrays import Mask, Records
from raftsched.store.earlier.circuit_rows import Baseline, Circuit
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.store.queues.limit_rows import EXECUTION, content_at

# The fewest failures that trip a circuit, and the fewest that pace a handler which has never succeeded.
MIN_FAILURES, MIN_FAILURES_WITHOUT_SUCCESS = 10, 100
# A success cancels this many failures, so a score grows only while more than two attempts in three fail.
_SUCCESS_WEIGHT = 2
# It also cancels up to this many of its own earlier failures, and as many as are usual for its handler.
_OWN_FAILURES = 2
# The lowest pace, per 1,000 s.
_MIN_RATE = 100
# The interval between probes is a quarter of the time for which the breaker has been open, within these bounds.
MIN_PROBE_MS, MAX_PROBE_MS = 1_000, 15_000
# Without any success, bad jobs look like an outage. After this long, probes cost attempts again, so such jobs end.
MAX_SPARING_MS = DAY_MS
# This many failed probes, each of an execution that had not run before, confirm an outage. One success may then be
# luck, so the breaker closes only if another follows before as many have failed again.
_CONFIRMING_PROBES = 3
# A breaker that closes unconfirmed has met bad jobs. It then takes this many times as many failures to open it again,
# so that the bad jobs use up their attempts.
_FALSE_ALARM_FACTOR = 4
# Workers and nodes batch their reports for less than this long.
_REPORT_MS = 1_000
_SURVIVAL_FACTOR, _LEAST_SURVIVAL_MS = 4, 3_000


def survival_ms(failing_ms: int) -> int:
    """Returns how long an attempt must run to suggest a recovery, if failures took `failing_ms`."""
    return max(_LEAST_SURVIVAL_MS, _SURVIVAL_FACTOR * failing_ms)


def remove_circuits(context: ApplyContext, slots: list[int]) -> list[int]:
    """Removes circuits, and recalls the probes that they have set aside. Returns the slots, for `limits_eased`."""
    for slot in slots:
        keyed_probes.recall(context, circuits_of(context).by_slot[slot])
    return circuits_of(context).remove(slots)


def on_heartbeat(context: ApplyContext, session: int) -> None:
    """Lets open breakers admit one probe a second for each that survives on this worker, until the next outcome.

    They stay open, because the service may only have begun to hang. If these probes fail, they still cost no attempts.
    """
    limits, circuits, now_ms = context.limits, circuits_of(context), context.now_ms
    if not (limits.breakers and circuits.open and (blocks := lease_blocks.newest(context, session))):
        return
    columns = context.catalog.columns(arrays.ints([profile for block in blocks for profile in block.profiles]))
    counts = arrays.ints([count for block in blocks for count in block.profiles.values()])
    leased_ms = arrays.ints([block.leased_ms for block in blocks for _ in block.profiles])
    for slot, own in circuits.positions_by_slot(columns, circuits.open):
        circuit = circuits.open[slot]
        survives = (circuit.failed_ms < leased_ms[own]) & (leased_ms[own] <= now_ms - survival_ms(circuit.failing_ms))
        if circuit.opened_ms and (rate := 1000 * int(counts[own][survives].sum())) > circuit.rate:
            circuit.content, circuit.at_ms, circuit.rate = content_at(circuit, now_ms), now_ms, rate
            circuits.put(slot, circuit)
            context.limits_eased([slot])


def count_successes(context: ApplyContext, ended: ExecutionBatch) -> None:
    """Updates the handlers' baselines, and lets circuits recover. `ended` has the records of the leases."""
    if context.level < levels.CIRCUITS:
        return
    circuits, columns = circuits_of(context), context.catalog.columns(ended["profile"])
    if circuits.by_slot or True in (ended.records["failures"] != 0).tobytes():
        is_slowed = _recover(context, ended, columns)
        usual_failures.learn(circuits, columns["handler"], ended["failures"], is_slowed)
        if is_slowed.any():
            ended, columns = ended.where(~is_slowed), columns.take((~is_slowed).nonzero()[0])
    if ended:
        baselines.measure(circuits, columns, ended, context.now_ms)


def _recover(context: ApplyContext, ended: ExecutionBatch, columns: ProfileColumns) -> Mask:
    """Counts successes in their circuits. Returns which of them are under a tripped circuit."""
    circuits, tokens, sessions = circuits_of(context), ended["token"], ended["session"]
    is_slowed, is_paced = np.zeros(len(ended), np.bool_), np.zeros(len(ended), np.bool_)
    found = circuits.positions_by_slot(columns, circuits.by_slot)
    eased = [slot for slot, _ in found if slot in circuits.open]
    for slot, own in found:
        circuit = circuits.by_slot[slot]
        if _is_clear(circuit, circuit.session_lead) and sessions[own].tolist().count(circuit.session) < len(own):
            # One worker has failed at what another can do.
            remove_circuits(context, [slot])
            continue
        recent = own[tokens[own] > circuit.token]
        if circuit.rate:
            is_slowed[own] = is_paced[recent] = True
        if len(recent):
            _add_successes(context, slot, ended.records.take(recent))
    if eased:
        baselines.grow(circuits, columns["handler"][is_paced])
        context.limits_eased(eased)
    return is_slowed


def _add_successes(context: ApplyContext, slot: int, records: Records) -> None:
    circuits, count = circuits_of(context), len(records)
    circuit = circuits.by_slot[slot]
    keyed_probes.recall(context, circuit)
    circuit.score -= _SUCCESS_WEIGHT * count + int(np.minimum(arrays.ints(records["failures"]), _OWN_FAILURES).sum())
    if baseline := circuits.baselines.get(owner_of(slot)):
        circuit.score -= usual_failures.of(baseline) * count
    if circuit.opened_ms and circuit.probes >= _CONFIRMING_PROBES and count == 1:
        circuit.is_confirmed = 1
    elif circuit.opened_ms:
        circuit.false_alarms = 0 if circuit.is_confirmed else circuit.false_alarms + 1
        circuit.opened_ms = circuit.is_confirmed = circuit.probe_turn = 0
        if not _took_time(context, records["leased_ms"].item(0)):
            circuit.score = 0
    if circuit.score <= 0:
        circuits.remove([slot])
        return
    circuit.streak = circuit.probes = 0
    if circuit.rate:
        _set_rate(context, slot, circuit)
        circuit.content += count * EXECUTION
    circuits.put(slot, circuit)


def _took_time(context: ApplyContext, leased_ms: int) -> bool:
    """Only an attempt that took time begins a pace. Under the stopped clock of a test, a pace would stop all work."""
    return leased_ms != context.now_ms


def _is_clear(circuit: Circuit, lead: int) -> bool:
    """Whether the candidate with this lead has nearly all of the circuit's failures: seven in eight."""
    return 4 * lead >= 3 * circuit.failures


def _is_of_one_worker(circuit: Circuit, baseline: Baseline, namespace: int, now_ms: int) -> bool:
    """Whether one worker has nearly all of the failures, while another has just succeeded in this namespace."""
    is_peer = baseline.session != circuit.session and baseline.namespace == namespace
    return is_peer and 0 <= now_ms - baseline.at_ms < _REPORT_MS and _is_clear(circuit, circuit.session_lead)


def _vote(candidate: int, lead: int, voted: int) -> tuple[int, int]:
    return (voted, lead + 1) if voted == candidate or not lead else (candidate, lead - 1)


def _set_rate(context: ApplyContext, slot: int, circuit: Circuit) -> None:
    """Gives a circuit that has tripped the rate for its state. A handler's paced pairs share its baseline."""
    circuits, now_ms = circuits_of(context), context.now_ms
    circuit.content, circuit.at_ms = content_at(circuit, now_ms), now_ms
    if circuit.opened_ms:
        circuit.rate = -(-EXECUTION // min(max((now_ms - circuit.opened_ms) // 4, MIN_PROBE_MS), MAX_PROBE_MS))
    elif slot < 0:
        _, handler = pair_parts(slot)
        pairs = circuits.tripped_pairs.get(handler, 0) + (slot not in circuits.open)
        circuit.rate = max(_MIN_RATE, baselines.rate_of(circuits.baselines[handler_slot(handler)]) // pairs)
    elif baseline := circuits.baselines.get(slot):
        circuit.rate = max(_MIN_RATE, baselines.rate_of(baseline))
    else:
        # The breaker of a queue or tenant has closed.
        circuit.rate = 0


def count_failures(context: ApplyContext, ended: ExecutionBatch, details: Sequence[Failure]) -> list[int]:
    """Counts failures whose leases have ended. Returns the positions of those that an open breaker spares."""
    if context.level < levels.CIRCUITS:
        return []
    columns = context.catalog.columns(ended["profile"])
    counter = _FailureCounter(context, arrays.counts_by_value(columns["handler"]))
    fields = ended["session"], ended["token"], ended["leased_ms"], ended["failures"] + 1, ~ended.has_tail
    leases = map(_Lease, *(column.tolist() for column in fields))
    each = enumerate(zip(details, columns.settings(), columns["tenant"].tolist(), leases, strict=True))
    spared = [
        at
        for at, (failure, settings, tenant, lease) in each
        if may_be_outage(settings, failure)
        and counter.add(settings, tenant, lease)
        and not (failure.permanent or settings.at_most_once_grace_ms)
    ]
    counter.store()
    return spared


class _Lease(NamedTuple):
    session: int
    token: int
    leased_ms: int
    attempt: int
    # Whether the execution had not run before.
    is_first: bool


class _FailureCounter:
    """The circuits that one batch of failures changes. `store` writes each of them once."""

    def __init__(self, context: ApplyContext, ended_by_handler: dict[int, int]) -> None:
        self._context = context
        self._limits, self._circuits = context.limits, circuits_of(context)
        self._ended_by_handler = ended_by_handler
        self._changed: dict[int, Circuit] = {}
        # By handler id: the result of `_handler`.
        self._handlers: dict[int, tuple[Baseline, int]] = {}

    def _handler(self, handler: int) -> tuple[Baseline, int]:
        """Returns a handler's baseline, and how many failures in a row it may show without an outage.

        That happens because failures are reported in batches, and often sooner than the successes that began with them.
        If failures are usual, it also happens by chance.
        """
        if handler not in self._handlers:
            leased = self._limits.leased(handler_slot(handler))
            baseline = baselines.at_failure(self._circuits, handler, leased + self._ended_by_handler[handler])
            slack = max(leased // 2, baselines.successes_in(baseline, _REPORT_MS // 4))
            self._handlers[handler] = baseline, slack + MIN_FAILURES * usual_failures.of(baseline)
        return self._handlers[handler]

    def add(self, settings: Profile, tenant: int, lease: _Lease) -> bool:
        """Counts one failure, and returns whether it is spared."""
        session, token, leased_ms, attempt, is_first = lease
        now_ms, handler, tripped = self._context.now_ms, settings.handler, self._circuits.open
        slots = [of_handler := handler_slot(handler), of_pair := pair_slot(tenant, handler, settings.namespace)]
        if self._limits.breakers:
            slots += filter(self._limits.has_breaker, (queue_slot(settings.queue), tenant_slot(tenant)))
        pool = HandlerPool(settings.source.queue, settings.source.handler)
        ejection = outliers_of(self._context).ejections.get(session, pool)
        # If most of a pool fails, that is an outage until another worker succeeds.
        is_ejected = ejection is not None and (ejection.others_succeed or not ejection.is_partial)
        is_usual = attempt < settings.message.max_attempts and usual_failures.excuse(self._circuits, handler, attempt)
        is_spared, voter = False, (settings.namespace << 32 | tenant) % (1 << 63)
        for slot in slots:
            circuit = self._changed.get(slot) or self._circuits.by_slot.get(slot) or Circuit()
            if circuit.opened_ms:
                is_spared |= now_ms - circuit.opened_ms < MAX_SPARING_MS
                circuit.probe_turn += token > circuit.token
                circuit.probes += is_first and token > circuit.token
            elif is_ejected or is_usual or (slot == of_handler and of_pair in tripped):
                continue
            self._changed[slot] = circuit
            circuit.streak_ms, circuit.failed_ms = circuit.streak_ms if circuit.streak else now_ms, now_ms
            circuit.failing_ms = max(now_ms - leased_ms, circuit.failing_ms * 3 // 4)
            circuit.streak += 1
            circuit.failures += 1
            circuit.session, circuit.session_lead = _vote(circuit.session, circuit.session_lead, session)
            circuit.tenant, circuit.tenant_lead = _vote(circuit.tenant, circuit.tenant_lead, voter)
            baseline, slack = self._handler(handler)
            # The bound lets a few successes end a pace, however long the outage was.
            circuit.score = min(circuit.score + 1, MIN_FAILURES + slack)
            is_of_one_tenant = slot == of_handler and _is_clear(circuit, circuit.tenant_lead)
            may_trip = circuit.score >= MIN_FAILURES and not circuit.opened_ms and not is_of_one_tenant
            if may_trip and not _is_of_one_worker(circuit, baseline, settings.namespace, now_ms):
                may_pace = slot in (of_handler, of_pair) and _took_time(self._context, leased_ms)
                may_pace &= pool.handler != SHELL_HANDLER and not settings.fifo
                self._trip_if_due(slot, circuit, baseline, slack, may_pace=may_pace)
        return is_spared

    def _trip_if_due(self, slot: int, circuit: Circuit, baseline: Baseline, slack: int, *, may_pace: bool) -> None:
        context, now_ms = self._context, self._context.now_ms
        if baseline.successes and now_ms - circuit.streak_ms > _REPORT_MS + 2 * baseline.run_ms:
            # Any success would have been reported by now.
            slack = 0
        needed = MIN_FAILURES + slack
        may_pace &= baseline.successes > 0 or circuit.failures >= MIN_FAILURES_WITHOUT_SUCCESS
        if self._limits.has_breaker(slot) and circuit.streak >= needed * _FALSE_ALARM_FACTOR**circuit.false_alarms:
            circuit.opened_ms = now_ms
        elif circuit.rate or not may_pace or circuit.score < needed:
            return
        _set_rate(context, slot, circuit)
        circuit.token, circuit.content = context.token, 0
        self._circuits.put(slot, circuit)

    def store(self) -> None:
        for slot, circuit in self._changed.items():
            if circuit.rate:
                _set_rate(self._context, slot, circuit)
            self._circuits.put(slot, circuit)
        tripped = [slot for slot, circuit in self._changed.items() if circuit.rate]
        self._context.limits_eased(tripped + remove_circuits(self._context, self._circuits.excess()))
