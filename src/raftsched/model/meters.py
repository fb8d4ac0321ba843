"""Counters and histograms with bounded label cardinality. One thread writes a meter; any thread may read it."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence

# The label value that replaces names once a meter has reached its limit of label sets.
OTHER = "other"
# A series is dropped after this long without an observation. It is long enough for a daily job to keep its series.
IDLE_MS = 26 * 3_600_000
_PRUNED_EVERY_MS = IDLE_MS // 100

DISK_BOUNDS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.25, 1.0)

Labels = tuple[str, ...]


class Series:
    """The observations of one label set. `buckets` has a count for each bound, and one for larger values."""

    __slots__ = ("_bounds_ms", "bounds", "buckets", "first_ms", "last_ms", "sum")

    def __init__(self, bounds: Sequence[float] = (), last_ms: int = 0) -> None:
        self.bounds, self._bounds_ms = bounds, [bound_s * 1000 for bound_s in bounds]
        self.buckets = [0] * (len(bounds) + 1)
        self.sum = 0.0
        self.first_ms = self.last_ms = last_ms

    def add(self, count: int = 1) -> None:
        self.buckets[-1] += count

    def observe(self, value: float, count: int = 1) -> None:
        self.buckets[bisect_left(self.bounds, value)] += count
        self.sum += value * count

    def observe_sorted_ms(self, values_ms: Sequence[int], total_ms: int) -> None:
        """Observes ascending durations with this sum, in a series of seconds."""
        start, count, bounds_ms = 0, len(values_ms), self._bounds_ms
        while start < count:
            bucket = bisect_left(bounds_ms, values_ms[start])
            stop = bisect_right(values_ms, bounds_ms[bucket], start) if bucket < len(bounds_ms) else count
            self.buckets[bucket] += stop - start
            start = stop
        self.sum += total_ms / 1000


class Meter:
    """A metric with one Series for each label set.

    Once there are `most` label sets, the first `names` labels of any further set are replaced by OTHER. A set that is
    idle for IDLE_MS is dropped, which frees its slot.
    """

    def __init__(self, *, most: int, names: int, bounds: Sequence[float] = ()) -> None:
        self._most = most
        self._names, self._others = names, (OTHER,) * names
        self._bounds = bounds
        self._series: dict[Labels, Series] = {}
        self._pruned_ms = 0

    def of(self, labels: Labels, now_ms: int) -> Series:
        """Returns the series for the labels, creating it if necessary, and records that it is in use."""
        if abs(now_ms - self._pruned_ms) > _PRUNED_EVERY_MS:
            self._series, self._pruned_ms = self.read(now_ms), now_ms
        if (series := self._series.get(labels)) is None:
            if len(self._series) >= self._most:
                labels = self._others + labels[self._names :]
            series = self._series.get(labels) or self._series.setdefault(labels, Series(self._bounds, now_ms))
        series.last_ms = now_ms
        return series

    def read(self, now_ms: int) -> dict[Labels, Series]:
        """Returns the series that are not idle."""
        return {labels: one for labels, one in self._series.copy().items() if abs(now_ms - one.last_ms) < IDLE_MS}


# The type of `Meter.read`. A metrics scrape may pass another function of this type, to adjust the series that it
# reports.
Reader = Callable[[Meter, int], dict[Labels, Series]]
