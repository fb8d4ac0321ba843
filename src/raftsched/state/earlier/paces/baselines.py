"""Measures each handler's *baseline*: the rate of its successes during the time in which it had work.

Idle time is left out. A handler that runs once a minute for 100 ms has a baseline of 10 a second, so a pace never
delays work that arrives as it did before. Such a trickle shows only what one slot can do, so the baseline rises if a
batch occupies many more slots when the failures begin.
"""

import numpy as np

from raftsched.state.earlier.paces.circuits import Circuits
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.state.scheduler.limits import handler_slot
from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.earlier.circuit_rows import Baseline
from raftsched.store.executions.batch import ExecutionBatch

# A baseline covers this much busy time, or this many run times if that is longer.
_WINDOW_MS, _WINDOW_RUNS = 10_000, 4
# With fewer successes, a handler's rate is also estimated: each of its slots is assumed to finish a job a second, or
# as many as the latest success suggests if that is less.
_MEASURED_SUCCESSES = 10
# A baseline is at least this part of the occupied slots' rate at the mean run time, which counts as at least a
# second. The margin leaves the measured rate in force for a handler that had these slots before.
_LEAST_PERCENT = 50
# The mean run time covers about this many reports.
_MEAN_REPORTS = 32
# This many successes under a pace raise the baseline by one a second.
_SUCCESSES_PER_STEP = 20


def rate_of(baseline: Baseline) -> int:
    """Returns the executions per 1,000 s."""
    measured = baseline.work * 1000 // max(1, baseline.busy_ms)
    if baseline.successes >= _MEASURED_SUCCESSES:
        of_slots = baseline.most_leased * 1_000_000 // max(1000, baseline.mean_run_ms)
        return max(measured, of_slots * _LEAST_PERCENT // 100)
    return max(measured, baseline.most_leased * 1_000_000 // max(1000, baseline.run_ms))


def successes_in(baseline: Baseline, period_ms: int) -> int:
    return baseline.work * period_ms // max(period_ms, baseline.busy_ms) // 1000


def at_failure(circuits: Circuits, handler: int, leased: int) -> Baseline:
    """Returns the baseline of a handler that has failed while `leased` of its executions were leased."""
    baseline = circuits.baselines.get(slot := handler_slot(handler)) or Baseline()
    is_measured = baseline.successes >= _MEASURED_SUCCESSES
    if is_measured and (slot in circuits.open or handler in circuits.tripped_pairs):
        # Slow failures would otherwise raise their own pace.
        return baseline
    is_onset = is_measured and slot not in circuits.by_slot
    if is_onset or leased > baseline.most_leased:
        baseline.most_leased = leased
        circuits.put_baseline(slot, baseline)
    return baseline


def measure(circuits: Circuits, profiles: ProfileColumns, ended: ExecutionBatch, now_ms: int) -> None:
    """Counts one or more successes that no circuit has slowed."""
    order = arrays.stable_order(handlers := profiles["handler"])
    starts = arrays.run_starts(handlers[order])
    firsts, counts = order[starts], arrays.run_lengths(starts, order.size)
    earliest_ms = np.minimum.reduceat(ended["leased_ms"][order], starts)
    columns = handlers[firsts], counts, earliest_ms, ended.records["session"][firsts], profiles["namespace"][firsts]
    changed = {}
    for handler, count, leased_ms, session, namespace in zip(*map(np.ndarray.tolist, columns), strict=True):
        slot = handler_slot(handler)
        changed[slot] = circuits.baselines.get(slot) or Baseline()
        changed[slot].session, changed[slot].namespace = session, namespace
        _add(changed[slot], count, leased_ms, now_ms)
    circuits.put_baselines(changed)


def _add(baseline: Baseline, count: int, leased_ms: int, now_ms: int) -> None:
    # After a clock rewind, both earlier times may be in the future.
    run_ms = max(0, now_ms - leased_ms)
    work, busy_ms = baseline.work + 1000 * count, baseline.busy_ms + min(run_ms, abs(now_ms - baseline.at_ms))
    if busy_ms > (window_ms := max(_WINDOW_MS, _WINDOW_RUNS * run_ms)):
        work, busy_ms = work * window_ms // busy_ms, window_ms
    baseline.work, baseline.busy_ms, baseline.successes = work, busy_ms, baseline.successes + count
    baseline.at_ms, baseline.run_ms = now_ms, run_ms
    reports = min(baseline.successes - count + 1, _MEAN_REPORTS)
    baseline.mean_run_ms += (run_ms - baseline.mean_run_ms) // reports


def grow(circuits: Circuits, handlers: Ints) -> None:
    """Counts successes under a pace, which say nothing about the handler's speed.

    They raise its baseline slowly, so that a handler for which most attempts always fail outgrows a low one.
    """
    for handler, count in arrays.counts_by_value(handlers).items():
        baseline = circuits.baselines.get(slot := handler_slot(handler)) or Baseline()
        rate = rate_of(baseline) + count * 1000 // _SUCCESSES_PER_STEP
        baseline.busy_ms = max(1000, baseline.busy_ms)
        baseline.work = rate * baseline.busy_ms // 1000
        circuits.put_baseline(slot, baseline)
