"""Reads the history of handlers: their figures in a period and in the day before it, and the steps of their charts."""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

import numpy as np

from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS
from raftsched.state.queries.run_histograms import SLOWDOWN, Floats, find_slowdowns, quantile_ms, sums_by
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.environment import View
from raftsched.store.queues import handler_history_rows as layout
from raftsched.store.queues.handler_history_rows import BUCKET_MS, Cells

# The periods, longest first. Each starts at a multiple of its value here, where no bucket is cut.
PERIODS_MS = {DAY_MS: HOUR_MS, HOUR_MS: 10 * MINUTE_MS, 10 * MINUTE_MS: MINUTE_MS}
# The default period is the longest that the history exceeds by this factor, so that there is something to compare.
_SPARE_HISTORY = 1.25
# A time that was not measured is NaN.
FIGURES = np.dtype([(name, np.float64) for name in ("attempts", "failed", "run_ms", "wait_ms", "median_ms", "p95_ms")])
SUMMARY = np.dtype([("current", FIGURES), ("before", FIGURES), ("slowdown", SLOWDOWN)])
# Rows are decoded together in these numbers, which takes a few milliseconds at most.
_ROWS_AT_ONCE = 32


class Periods(NamedTuple):
    """The times that are compared: `before_ms` to `start_ms`, and `start_ms` to `end_ms`.

    None of them lies before `first_ms`, the start of the history. So the first period may be short or empty.
    """

    length_ms: int
    first_ms: int
    before_ms: int
    start_ms: int
    end_ms: int


class Survey:
    """Summarizes every handler of a namespace, or of all. It reads in slices, so that no view stays open for long.

    `periods` is final after the first slice. `keys` and `summaries()` have one item for each handler that was read.
    """

    def __init__(self, namespace: str, length_ms: int, now_ms: int) -> None:
        """`length_ms` is one of PERIODS_MS, or 0 for the default."""
        self._prefix = layout.FIGURES + (layout.name_of(namespace, "") if namespace else b"")
        self._length_ms, self._now_ms = length_ms, layout.bucket_of(now_ms)
        self._parts = [np.zeros(0, SUMMARY)]
        self._position = b""
        self.periods = self._periods(self._now_ms)
        self.keys: list[bytes] = []

    def advance(self, view: View, most: int = 512) -> bool:
        """Summarizes up to `most` further handlers, and returns whether more may follow."""
        if not self._position:
            self.periods = self._periods(self._first_ms(view))
        found = [*islice(self._rows(view), most)]
        for start in range(0, len(found), _ROWS_AT_ONCE):
            row_keys, values = zip(*found[start : start + _ROWS_AT_ONCE], strict=True)
            summaries = self._summarize(values)
            # A handler that has expired may still be stored.
            is_known = summaries["current"]["attempts"] + summaries["before"]["attempts"] > 0
            is_known |= ~np.isnan(summaries["current"]["wait_ms"])
            self._parts.append(summaries[is_known])
            self.keys += [key for key, known in zip(row_keys, is_known.tolist(), strict=True) if known]
            self._position = row_keys[-1] + b"\0"
            view.pace.give_way()
        return len(found) == most

    def summaries(self) -> Records:
        return np.concatenate(self._parts)

    def _rows(self, view: View) -> Iterator[tuple[bytes, bytes]]:
        cursor = view.cursor(view.tables.handler_history)
        for key, value in cursor.iternext() if cursor.set_range(self._position or self._prefix) else ():
            if not key.startswith(self._prefix):
                return
            yield key, value

    def _first_ms(self, view: View) -> int:
        first_ms, enough_ms = self._now_ms, self._now_ms - 2 * DAY_MS
        for _, value in self._rows(view):
            if (first_ms := min(first_ms, layout.first_time_in(value))) <= enough_ms:
                return enough_ms - enough_ms % HOUR_MS
            view.pace.give_way()
        return first_ms

    def _periods(self, first_ms: int) -> Periods:
        covered = (one for one in PERIODS_MS if one * _SPARE_HISTORY <= self._now_ms - first_ms)
        length_ms = self._length_ms or next(covered, min(PERIODS_MS))
        start_ms = (self._now_ms - length_ms) // PERIODS_MS[length_ms] * PERIODS_MS[length_ms]
        before_ms = (start_ms - DAY_MS) // HOUR_MS * HOUR_MS
        return Periods(length_ms, first_ms, max(before_ms, first_ms), max(start_ms, first_ms), self._now_ms + BUCKET_MS)

    def _summarize(self, values: Sequence[bytes]) -> Records:
        owners, cells = _decode(values, self.periods)
        period = (cells.time_ms >= self.periods.before_ms).astype(np.int64) + (cells.time_ms >= self.periods.start_ms)
        _, before, current = _figures(sums_by(period * len(values) + owners, 3 * len(values), cells)).reshape(3, -1)
        found = np.zeros(len(values), SUMMARY)
        found["before"], found["current"] = before, current
        found["slowdown"] = find_slowdowns(owners, len(values), cells)
        return found


def step_times_ms(periods: Periods) -> Ints:
    """Returns the start of each step of a chart, from the start of the history. The steps are the stored buckets."""
    every_ms = np.arange(periods.first_ms, periods.end_ms, BUCKET_MS, dtype=np.int64)
    return arrays.distinct(np.maximum(layout.coarsened(every_ms, periods.end_ms), periods.first_ms))


def steps_of(view: View, key: bytes, periods: Periods, times_ms: Ints) -> Records:
    """Returns a handler's FIGURES for each of `step_times_ms`."""
    value = view.get(view.tables.handler_history, key)
    _, cells = _decode([value] if value else [], periods)
    return _figures(sums_by(times_ms.searchsorted(cells.time_ms, side="right") - 1, times_ms.size, cells))


def longest_attempt_ms(view: View, namespace: str, handler: str) -> int:
    """Returns about how long the handler's longest recorded attempt took, or 0."""
    if (value := view.get(view.tables.handler_history, layout.FIGURES + layout.name_of(namespace, handler))) is None:
        return 0
    _, cells = layout.unpack_cells([value[layout.CELLS_AT :]], [layout.time_in(value)])
    return layout.BOUNDS_MS[int(cells.field[cells.field < layout.BINS].max(initial=0))]


def _decode(values: Sequence[bytes], periods: Periods) -> tuple[Ints, Cells]:
    parts = [value[layout.CELLS_AT :] for value in values]
    owners, cells = layout.unpack_cells(parts, [*map(layout.time_in, values)])
    is_kept = (cells.time_ms >= periods.first_ms // HOUR_MS * HOUR_MS) & (cells.time_ms < periods.end_ms)
    # The oldest bucket may have been merged into one that starts before the history does.
    cells = cells._replace(time_ms=np.maximum(cells.time_ms, periods.first_ms))
    return owners[is_kept], cells.where(is_kept)


def _figures(sums: Floats) -> Records:
    found = np.zeros(len(sums), FIGURES)
    for name, field in (("attempts", layout.ATTEMPTS), ("failed", layout.FAILED), ("run_ms", layout.RUN_MS)):
        found[name] = sums[:, field]
    waits, waited_ms = sums[:, layout.WAITS], 1_000 * sums[:, layout.WAIT_S] + sums[:, layout.WAIT_MS]
    found["wait_ms"] = np.where(waits > 0, waited_ms / np.maximum(waits, 1), np.nan)
    found["median_ms"], found["p95_ms"] = quantile_ms(sums, 0.5), quantile_ms(sums, 0.95)
    return found
