"""Computes statistics of a throughput run: percentiles, the order of starts and the evenness of the rate.

The functions take NumPy arrays, because a run has millions of executions.
"""

from collections.abc import Sequence
from statistics import median
from typing import Any

import numpy as np
from numpy.typing import NDArray

Numbers = NDArray[Any]

PARTS = 10


def first_starts(executions: Numbers, started_ms: Numbers) -> tuple[Numbers, Numbers]:
    """Returns the distinct execution ids in ascending order, and the time of each execution's first start."""
    order = np.lexsort((started_ms, executions))
    executions, started_ms = executions[order], started_ms[order]
    is_first = np.ones(len(executions), dtype=bool)
    is_first[1:] = executions[1:] != executions[:-1]
    return executions[is_first], started_ms[is_first]


def percentiles(values: Numbers) -> dict[str, float]:
    """Returns the p50, p99 and maximum of the values, without interpolation."""
    if not len(values):
        return {"p50": float("nan"), "p99": float("nan"), "max": float("nan")}
    ordered = np.sort(values)
    at = [max(0, int(np.ceil(share * len(ordered))) - 1) for share in (0.5, 0.99, 1.0)]
    return dict(zip(("p50", "p99", "max"), (round(float(ordered[index]), 2) for index in at), strict=True))


def start_order(executions: Numbers, started_ms: Numbers) -> dict[str, Any]:
    """Measures how far the order of starts differs from the order of firing.

    Executions get ascending ids when they fire, so ideally they start in id order. `displacement` is the distance
    between an execution's positions in the two orders. `overtaken_by_ms` is how long before an execution the first one
    with a higher id started.
    """
    if not len(executions):
        return {"displacement": percentiles(np.empty(0)), "of": 0, "overtaken_by_ms": percentiles(np.empty(0))}
    by_id = np.argsort(executions, kind="stable")
    started = started_ms[by_id]
    place = np.empty(len(started), dtype=np.int64)
    place[np.argsort(started, kind="stable")] = np.arange(len(started))
    displacement = np.abs(place - np.arange(len(started)))
    # For each execution, the earliest start among itself and all executions with higher ids.
    earliest_after = np.minimum.accumulate(started[::-1])[::-1]
    return {
        "displacement": percentiles(displacement),
        "of": len(started),
        "overtaken_by_ms": percentiles(started - earliest_after),
    }


def flatness(curve: Sequence[tuple[float, int]], total: int) -> dict[str, Any]:
    """Returns the rate of each tenth of the completions.

    `curve` has ascending points of (seconds since the start, completions so far).
    """
    if not curve or total < PARTS:
        return {"per_s_by_tenth": [], "slowest_to_median": None, "last_to_median": None}
    seconds = np.array([0.0, *(second for second, _ in curve)])
    counts = np.array([0, *(count for _, count in curve)])
    goals = np.arange(1, PARTS + 1) * (counts[-1] / PARTS)
    at = np.interp(goals, counts, seconds)
    durations = np.diff(np.concatenate(([0.0], at)))
    rates = [float(counts[-1] / PARTS / max(duration, 1e-6)) for duration in durations]
    middle = median(rates)
    return {
        "per_s_by_tenth": [round(rate) for rate in rates],
        "slowest_to_median": round(min(rates) / middle, 2),
        "last_to_median": round(rates[-1] / middle, 2),
    }
