"""Keeps the failed probes of a circuit breaker from holding up their concurrency keys.

A probe returns to the head of its key after its backoff, so a bad job would be the only probe for good. While others
wait for the key, it is therefore *set aside*: its backoff is extended until an attempt under the breaker succeeds,
or the circuit is removed.
"""

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces.circuits import circuit_slots
from raftsched.state.earlier.paces.parts import circuits_of
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import failures, retries
from raftsched.store import keys, rows
from raftsched.store.earlier.circuit_rows import Circuit, SetAside

# The backoff grows by two probe intervals for each execution that is set aside, so half of the probes are new ones.
_STEP_MS, _LONGEST_MS = 30_000, 900_000
# More than the probes that start within the longest backoff.
_MOST_SET_ASIDE = 128
# After a success, this leaves time for the second probe that may be needed to close the breaker.
_RECALL_MS = 1_000


def set_aside(context: ApplyContext, profile: Profile, probe: SetAside, first_began_ms: int) -> int:
    """Sets a spared execution aside if that helps others, and returns its backoff."""
    circuits = circuits_of(context)
    if not context.ready.key_queues.has_waiters(profile.concurrency_key):
        return probe.usual_delay_ms
    for slot in circuit_slots(profile.queue, profile.tenant, profile.handler, profile.namespace):
        if (circuit := circuits.open.get(slot)) and circuit.opened_ms and probe.token > circuit.token:
            others = [one for one in circuit.set_aside if one.execution != probe.execution]
            delay_ms = max(probe.usual_delay_ms, min(_STEP_MS * (len(others) + 1), _LONGEST_MS))
            if not failures.is_too_late(profile, first_began_ms, context.now_ms + delay_ms):
                circuit.set_aside = (*others, probe)[-_MOST_SET_ASIDE:]
                circuits.put(slot, circuit)
                return delay_ms
    return probe.usual_delay_ms


def recall(context: ApplyContext, circuit: Circuit) -> None:
    """Shortens the extended backoffs to the usual ones. The caller stores or removes the circuit."""
    for execution, token, usual_delay_ms in circuit.set_aside:
        if (execution_row := context.executions.get(key := keys.pack_id(execution))) is None:
            continue
        one = rows.ExecutionRow.unpack(execution_row)
        retry_ms = context.now_ms + max(usual_delay_ms, _RECALL_MS)
        if one.status == ExecutionState.SNOOZED and one.token == token and retry_ms < one.changed_ms:
            retries.leave_backoff(context, key, execution_row)
            context.executions.put(key, rows.changed_execution(execution_row, changed_ms=retry_ms), same_state=True)
            context.due.put(keys.due(one.job, retry_ms, execution), rows.DUE_RETRY)
    circuit.set_aside = ()
