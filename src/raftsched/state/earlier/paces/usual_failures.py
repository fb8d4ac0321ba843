"""Learns how often a handler's jobs usually fail before they succeed. Those failures are no sign of an outage.

Example: a job polls for a file, and fails five times until the file is there. Once ten such jobs have succeeded, only a
sixth failure counts in the handler's circuits (failing_handlers.py).

The counts cover the handler's whole life. An outage early in that life can still look usual. So without a success, at
most twice as many failures are excused as the handler's jobs have overcome in all.
"""

import numpy as np

from raftsched.state.earlier.paces.circuits import Circuits
from raftsched.state.scheduler.limits import handler_slot
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask
from raftsched.store.earlier.circuit_rows import Baseline

# Failures are usual if at least this many successes needed a retry, and at least this percentage of all successes.
# A handler with fewer retries trips no circuit anyway.
_LEAST_RETRIED, _LEAST_PERCENT = 10, 66


def of(baseline: Baseline) -> int:
    """Returns the rounded mean of the failures before a success, or 0 unless failures are usual."""
    successes = baseline.successes + baseline.slowed_successes
    if baseline.retried < _LEAST_RETRIED or 100 * baseline.retried < _LEAST_PERCENT * successes:
        return 0
    return (baseline.retries + successes // 2) // successes


def excuse(circuits: Circuits, handler: int, attempt: int) -> bool:
    """Returns whether the failure of this attempt is usual, and if so counts it."""
    baseline = circuits.baselines.get(slot := handler_slot(handler))
    if baseline is None or attempt > of(baseline) or baseline.excused >= 2 * baseline.retries:
        return False
    baseline.excused += 1
    circuits.put_baseline(slot, baseline)
    return True


def learn(circuits: Circuits, handlers: Ints, failures: Ints, is_slowed: Mask) -> None:
    """Counts successes, given each one's handler, earlier failures, and whether a circuit has slowed it."""
    (notable,) = (is_slowed | (failures > 0)).nonzero()
    for handler, positions in arrays.positions_by_value(handlers[notable]) if len(notable) else ():
        own = notable[positions]
        baseline = circuits.baselines.get(slot := handler_slot(handler)) or Baseline()
        baseline.slowed_successes += int(np.count_nonzero(is_slowed[own]))
        baseline.retried += int(np.count_nonzero(failures[own]))
        baseline.retries += int(failures[own].sum())
        baseline.excused = 0
        circuits.put_baseline(slot, baseline)
