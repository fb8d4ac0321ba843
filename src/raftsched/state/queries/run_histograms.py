"""Computes quantiles from histograms of run times, and finds the handlers that have become slower.

Every function works on many handlers at once. No command uses the results, so floats are allowed here.
"""

from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from raftsched.store import arrays
from raftsched.store.arrays import Ints
from raftsched.store.queues.handler_history_rows import BINS, BOUNDS_MS, FIELDS, Cells

Floats = NDArray[np.float64]

# A slowdown compares the medians before and after the time `since_ms`. `factor` is 0 if there is no slowdown.
SLOWDOWN = np.dtype(
    [(name, np.float64) for name in ("factor", "since_ms", "before_ms", "after_ms", "earlier", "later")]
)

_MIDDLES_MS = np.sqrt([*(low * (high - 1) for low, high in pairwise(BOUNDS_MS)), BOUNDS_MS[-1] ** 2])
_LOGARITHMS = np.log(np.maximum(_MIDDLES_MS, 1))
# The median must grow by this factor, and by this much. Less is within the noise of a worker's event loop.
_LEAST_FACTOR, _LEAST_GROWTH_MS = 1.99, 20
_FEWEST_RUNS = 3
# Half the statistic of a G-test. Chance reaches it about once in five million comparisons.
_LEAST_EVIDENCE = 13
# A slowdown is over if the buckets with this many latest runs are fast again.
_LATEST_RUNS = 5


def sums_by(groups: Ints, count: int, cells: Cells) -> Floats:
    """Returns the sum of each field, for each of `count` groups. `groups` has the group of each cell."""
    found = np.bincount(groups * FIELDS + cells.field, cells.value, count * FIELDS)
    return found.astype(np.float64, copy=False).reshape(count, FIELDS)


def quantile_ms(sums: Floats, fraction: float) -> Floats:
    """Returns the run time of the nearest rank for each row of `sums_by`, or NaN if the row has no run time."""
    up_to = sums[:, :BINS].cumsum(axis=1)
    runs = up_to[:, -1]
    return np.where(runs > 0, _MIDDLES_MS[(up_to >= fraction * runs[:, None]).argmax(axis=1)], np.nan)


def find_slowdowns(owners: Ints, count: int, cells: Cells) -> arrays.Records:
    """Returns a SLOWDOWN for each of `count` handlers. The cells must be sorted by handler (`owners`) and by time.

    The start of any bucket may be the change point. Two candidates are chosen by the mean logarithm of the run times:
    the one with most evidence, and one that favours a large change, which an older and milder one would hide.
    """
    found = np.zeros(count, SLOWDOWN)
    is_run = cells.field < BINS
    owners, cells = owners[is_run], cells.where(is_run)
    if not owners.size:
        return found
    # From here on, an item is one bucket of one handler.
    starts = arrays.run_starts(cells.time_ms * count + owners)
    owner, time_ms = owners[starts], cells.time_ms[starts]
    earlier, later = _split_sums(owner, np.add.reduceat(cells.value, starts).astype(np.float64))
    earlier_logs, later_logs = _split_sums(owner, np.add.reduceat(cells.value * _LOGARITHMS[cells.field], starts))
    later_mean = later_logs / np.maximum(later, 1)
    growth = later_mean - earlier_logs / np.maximum(earlier, 1)
    is_candidate = (np.minimum(earlier, later) >= _FEWEST_RUNS) & (growth > 0.8 * np.log(_LEAST_FACTOR))
    if not (candidates := is_candidate.nonzero()[0]).size:
        return found
    latest = np.zeros(count, np.int64)
    np.maximum.at(latest, owner[later >= _LATEST_RUNS], (later >= _LATEST_RUNS).nonzero()[0])
    weights = (earlier * later / np.maximum(earlier + later, 1))[candidates]
    for exponent in (1, 0.25):
        by_score = candidates[(growth[candidates] ** 2 * weights**exponent).argsort(kind="stable")]
        best = by_score[arrays.last_positions(owner[by_score])]
        since_ms = np.zeros(count, np.int64)
        since_ms[owner[best]] = time_ms[best]
        sums = sums_by(2 * owners + (cells.time_ms >= since_ms[owners]), 2 * count, cells)
        tested = _tested(sums[2 * owner[best]], sums[2 * owner[best] + 1])
        tested["since_ms"] = time_ms[best]
        lasts = later_mean[np.maximum(latest[owner[best]], best)] >= later_mean[best] - growth[best] / 2
        is_better = lasts & (tested["factor"] > 2 * found["factor"][owner[best]])
        found[owner[best][is_better]] = tested[is_better]
    return found


def _split_sums(owner: Ints, values: Floats) -> tuple[Floats, Floats]:
    """Returns, for each item, the sum of its owner's values before it, and the sum from it on."""
    starts = arrays.run_starts(owner)
    lengths, before = arrays.run_lengths(starts, owner.size), values.cumsum() - values
    before -= before[starts].repeat(lengths)
    return before, np.add.reduceat(values, starts).repeat(lengths) - before


def _tested(before: Floats, after: Floats) -> arrays.Records:
    """Compares pairs of histograms. The test counts the runs on either side of the middle between the two medians."""
    found = np.zeros(len(before), SLOWDOWN)
    before_ms, after_ms = quantile_ms(before, 0.5), quantile_ms(after, 0.5)
    factor = after_ms / np.maximum(before_ms, 1)
    is_slow = (after_ms / np.sqrt(np.maximum(factor, 1)))[:, None] < _MIDDLES_MS
    runs = np.stack([before[:, :BINS].sum(axis=1), after[:, :BINS].sum(axis=1)])
    slow = np.stack([(before[:, :BINS] * is_slow).sum(axis=1), (after[:, :BINS] * is_slow).sum(axis=1)])
    observed = np.stack([slow, runs - slow])
    expected = observed.sum(axis=1, keepdims=True) * runs / runs.sum(axis=0)
    evidence = (observed * np.log(np.maximum(observed, 1) / np.maximum(expected, 1e-300))).sum(axis=(0, 1))
    counts = (factor >= _LEAST_FACTOR) & (after_ms - before_ms >= _LEAST_GROWTH_MS) & (evidence >= _LEAST_EVIDENCE)
    found["factor"], found["before_ms"], found["after_ms"] = factor * counts, before_ms, after_ms
    found["earlier"], found["later"] = runs
    return found
