"""Counts a circuit's streak, and opens and closes it. The functions change a `Circuit`, and the caller stores it.

Attempts are in a row by their *start*, not by their report. A failure often takes a millisecond and a success a minute,
so successes from before an outage keep arriving during it. Such a success only shortens the streak, and closes nothing.

Bad jobs look like an outage, until the circuit has closed. If the next attempts then all succeed, it was *proven
right*. Otherwise it was a *false alarm*, and opens again only after a longer streak, so that the bad jobs drain.
"""

from typing import NamedTuple

import numpy as np

from raftsched.internal.v1.command_pb2 import CircuitSettings
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.queues.circuit_rows import Circuit, source_of
from raftsched.store.queues.limit_rows import EXECUTION, content_at

# No streak reaches the length that this many false alarms need.
_MOST_FALSE_ALARMS = 16
# A circuit's row lists this many sources at most.
_MOST_SOURCES = 1_000


class Attempt(NamedTuple):
    execution: int
    job: int
    leased_ms: int
    started_ms: int
    source: int


def starts_ms(ended: ExecutionBatch) -> Ints:
    """An attempt that has timed out may lack its start."""
    return np.maximum(ended["started_ms"], ended["leased_ms"])


def attempts_of(ended: ExecutionBatch, columns: ProfileColumns) -> list[Attempt]:
    own = map(np.ndarray.tolist, (ended.ids, ended["job"], ended["leased_ms"], starts_ms(ended)))
    return [*map(Attempt, *own, map(source_of, columns["tenant"].tolist(), columns["concurrency_key"].tolist()))]


def outweighed(settings: CircuitSettings, failed: Ints, succeeded: Ints) -> list[bool]:
    """Returns the failures that the successes of the same log entry make up for. Both are given by their circuits.

    An entry has its successes before its failures. So 2 % of failures in a busy handler would look like a streak.
    """
    left = {one: settings.success_weight * count for one, count in arrays.counts_by_value(succeeded).items()}
    found = []
    for one in failed.tolist():
        left[one] = left.get(one, 0) - 1
        found.append(left[one] >= 0)
    return found


def add_failure(settings: CircuitSettings, circuit: Circuit, attempt: Attempt, now_ms: int) -> None:
    if now_ms >= circuit.wary_until_ms:
        circuit.false_alarms = circuit.trial_successes = 0
    if circuit.trial_successes and not circuit.trial_end_ms:
        circuit.trial_end_ms = attempt.started_ms
    circuit.began_ms = circuit.began_ms if circuit.streak else attempt.started_ms
    circuit.streak += 1
    if attempt.job not in circuit.jobs:
        circuit.jobs = (*circuit.jobs, attempt.job)[-settings.breaker_jobs :]
    add_source(circuit, attempt.source)
    circuit.execution = attempt.execution
    circuit.failing_ms = max(now_ms - attempt.leased_ms, circuit.failing_ms * 3 // 4)
    circuit.expires_ms = now_ms + (settings.proven_idle_ms if circuit.escalated else settings.idle_ms)


def add_source(circuit: Circuit, source: int) -> None:
    if source not in circuit.sources:
        circuit.sources = (*circuit.sources, source)[-_MOST_SOURCES:]


def add_successes(settings: CircuitSettings, circuit: Circuit, started_ms: Ints, now_ms: int) -> bool:
    """Returns whether the circuit must still be stored."""
    is_recent = arrays.largest(started_ms) >= circuit.began_ms
    if circuit.opened_ms and not is_recent:
        return True
    if circuit.opened_ms:
        circuit.false_alarms = min(circuit.false_alarms + 1, _MOST_FALSE_ALARMS)
        circuit.expires_ms = circuit.wary_until_ms = now_ms + settings.false_alarm_ms
        circuit.trial_successes, circuit.trial_end_ms = settings.proving_successes, 0
        # The next opening probes first where this one has found a good job.
        circuit.turn = max(0, circuit.turn - 1)
        close(circuit)
    elif circuit.trial_successes:
        count = int(np.count_nonzero(started_ms < (circuit.trial_end_ms or now_ms + 1)))
        circuit.trial_successes = max(0, circuit.trial_successes - count)
        circuit.false_alarms = circuit.false_alarms if circuit.trial_successes else 0
    circuit.streak = 0 if is_recent else max(0, circuit.streak - settings.success_weight * len(started_ms))
    circuit.jobs = circuit.jobs[-circuit.streak :] if circuit.streak else ()
    circuit.sources = circuit.sources[-circuit.streak :] if circuit.streak else ()
    return bool(circuit.streak or (circuit.false_alarms and now_ms < circuit.wary_until_ms))


def is_long(settings: CircuitSettings, circuit: Circuit, length: int) -> bool:
    """Whether the streak has this length, or a multiple of it after false alarms."""
    is_reached: bool = circuit.streak >= length * settings.false_alarm_factor**circuit.false_alarms
    return is_reached


def probe_every(circuit: Circuit, interval_ms: int, now_ms: int) -> None:
    """Opens the circuit, or changes the interval of an open one."""
    circuit.content, circuit.at_ms = content_at(circuit, now_ms) if circuit.opened_ms else 0, now_ms
    circuit.rate, circuit.opened_ms = -(-EXECUTION // interval_ms), circuit.opened_ms or now_ms


def close(circuit: Circuit) -> None:
    circuit.opened_ms = circuit.rate = circuit.content = circuit.escalated = circuit.proofs = 0


def survival_ms(settings: CircuitSettings, circuit: Circuit) -> int:
    """Returns how long an attempt must run to be a *survivor*: one that has outlasted the failures by far."""
    return max(settings.least_survival_ms, settings.survival_factor * circuit.failing_ms)
