"""Forecasts when a disk will be full, from samples of the state's size. node/disk_forecast.py takes the samples.

Growth counts only if it is about even over three consecutive periods, so a single import is no trend. Several lengths
of period are tried, to see a sudden flood as well as a nightly batch. Each part of the state is projected separately,
because its growth ends when its retention sets in.
"""

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from enum import IntEnum
from itertools import pairwise
from typing import NamedTuple

from raftsched.model.limits import DAY_MS, DEDUP_KEEP_DEFAULT_MS, HOUR_MS, MINUTE_MS, SECOND_MS

_PERIODS = 3
_PERIOD_LENGTHS_MS = (7 * DAY_MS, DAY_MS, HOUR_MS, 5 * MINUTE_MS, 20 * SECOND_MS)
# A forecast is *urgent* if it lies at most NOTICE_MS ahead, and at most _REACH times as far as the growth was observed.
NOTICE_MS, _REACH = 14 * DAY_MS, 16
# Nothing is forecast beyond this time.
_HORIZON_MS = 365 * DAY_MS
# A suggested retention uses this fraction of the room.
_MARGIN = 0.8


class Part(IntEnum):
    """The parts of the state that have a retention of their own. JOBS includes executions."""

    JOBS = 0
    REQUEST_IDS = 1
    DEDUP_KEYS = 2
    AUDIT = 3


class Sample(NamedTuple):
    """The bytes of each Part at one time."""

    time_ms: int
    sizes: tuple[int, ...]


class Bound(NamedTuple):
    """What ends a part's growth: its retention age (0 for none), or a size."""

    age_ms: int
    most_bytes: float = math.inf


class KeyLifetimes:
    """Estimates how long the keys that are being added stay, which their writers decide. It is a mean by size."""

    # What a key takes besides its value.
    _KEY_BYTES = 200

    def __init__(self) -> None:
        self._bytes = self._byte_ms = 0.0

    def add(self, count: int, value_bytes: int, keep_ms: int) -> None:
        size_bytes = count * (self._KEY_BYTES + value_bytes)
        self._bytes += size_bytes
        self._byte_ms += size_bytes * min(keep_ms, _HORIZON_MS)

    def mean_ms(self, stored_bytes: int) -> int:
        """Returns the estimate. From now on, the keys so far weigh no more than the `stored_bytes` that remain."""
        if not self._bytes:
            return DEDUP_KEEP_DEFAULT_MS
        mean_ms = self._byte_ms / self._bytes
        self._bytes = min(self._bytes, stored_bytes)
        self._byte_ms = self._bytes * mean_ms
        return round(mean_ms)


class Forecast(NamedTuple):
    bytes_per_day: int = 0
    # The time over which that growth was measured; 0 if there are too few samples.
    observed_ms: int = 0
    # None if the growth ends before the disk is full.
    full_in_ms: int | None = None
    # The retention ages that would fit together; 0 where a change would not help.
    fitting_age_ms: int = 0
    fitting_request_id_age_ms: int = 0
    fitting_audit_age_ms: int = 0

    @property
    def is_urgent(self) -> bool:
        return self.full_in_ms is not None and self.full_in_ms <= min(NOTICE_MS, _REACH * self.observed_ms)


class _Trend(NamedTuple):
    """A part grows by `rate` bytes a millisecond, until it has gained another `left` bytes.

    `lasted_ms` is the age of the oldest data of this growth; None if that data has outlived its retention.
    """

    rate: float = 0.0
    left: float = 0.0
    lasted_ms: float | None = None

    def age_for(self, room: float) -> int:
        """Returns the retention age at which the part gains only `room`; 0 if there is none."""
        if self.lasted_ms is None or room <= 0:
            return 0
        return max(SECOND_MS, int(self.lasted_ms + room / self.rate))


def with_sample(samples: Sequence[Sample], new: Sample) -> list[Sample]:
    """Appends a sample, and thins the others out, so that a gap is up to an eighth of its age. A year takes about 200.

    Samples that a clock correction has left in the future are dropped.
    """
    kept: list[Sample] = []
    for sample in (*(one for one in samples if one.time_ms < new.time_ms), new):
        if len(kept) > 1 and 8 * (sample.time_ms - kept[-2].time_ms) <= new.time_ms - sample.time_ms:
            kept.pop()
        kept.append(sample)
    return kept


def forecast(samples: Sequence[Sample], bounds: Mapping[Part, Bound], room: int, *, evicts: bool) -> Forecast:
    """Returns the soonest urgent forecast, or else the one from the longest observation of growth.

    `room` is the bytes that the state may still gain. With `evicts`, a size budget makes JOBS yield to the other parts.
    """
    found = []
    for period_ms in _PERIOD_LENGTHS_MS if samples else ():
        ends = [samples[-1]]
        while len(ends) <= _PERIODS and (earlier := _latest_until(samples, ends[0].time_ms - period_ms)):
            ends.insert(0, earlier)
        if len(ends) > _PERIODS:
            trends = {part: _trend(samples, ends, part, bound) for part, bound in bounds.items()}
            seen = Forecast(int(sum(one.rate for one in trends.values()) * DAY_MS), _PERIODS * period_ms)
            if evicts:
                trends[Part.JOBS] = _Trend()
            found.append(_project(seen, trends, room + evicts * samples[-1].sizes[Part.JOBS]))
    if urgent := [one for one in found if one.is_urgent]:
        return min(urgent, key=lambda one: one.full_in_ms or 0)
    return max(found, key=lambda one: (one.bytes_per_day > 0, one.observed_ms), default=Forecast())


def _latest_until(samples: Sequence[Sample], time_ms: int) -> Sample | None:
    count = bisect_right(samples, time_ms, key=lambda one: one.time_ms)
    return samples[count - 1] if count else None


def _rate(first: Sample, last: Sample, part: Part) -> float:
    return (last.sizes[part] - first.sizes[part]) / (last.time_ms - first.time_ms)


def _trend(samples: Sequence[Sample], ends: Sequence[Sample], part: Part, bound: Bound) -> _Trend:
    """`ends` are the samples that delimit the periods."""
    now = ends[-1]
    rate, least = _rate(ends[0], now, part), min(_rate(*period, part) for period in pairwise(ends))
    if rate <= 0 or least < rate / 2 or _has_stopped(samples, ends, part, rate):
        return _Trend()
    left = max(0, bound.most_bytes - now.sizes[part])
    if (lasted_ms := _lasted_ms(samples, ends, part, bound.age_ms, rate)) is None:
        return _Trend(rate, left)
    return _Trend(rate, min(left, rate * max(0, bound.age_ms - lasted_ms)) if bound.age_ms else left, lasted_ms)


def _has_stopped(samples: Sequence[Sample], ends: Sequence[Sample], part: Part, rate: float) -> bool:
    """Whether the growth pauses now, although the middle period had no such pause. A long import ends like that."""
    gaps = list(pairwise(one for one in samples if ends[1].time_ms <= one.time_ms <= ends[2].time_ms))
    recent = _latest_until(samples, ends[-1].time_ms - max(last.time_ms - first.time_ms for first, last in gaps))
    return _rate(recent or ends[0], ends[-1], part) < rate / 8 <= min(_rate(*gap, part) for gap in gaps)


def _lasted_ms(samples: Sequence[Sample], ends: Sequence[Sample], part: Part, age_ms: int, rate: float) -> float | None:
    """Returns how long the part would have needed, at `rate`, for what it has gained since its growth began.

    Returns None if the growth had lasted for a whole retention age before the latest period. Retention then cannot end
    it, as with dead letters or a backlog.
    """
    last, lasted_ms = ends[-1], 0.0
    stride_ms = max(ends[-1].time_ms - ends[-2].time_ms, age_ms // 16)
    while last is not samples[0]:
        first = _latest_until(samples, last.time_ms - stride_ms) or samples[0]
        share = min(max(_rate(first, last, part) / rate, 0), 1)
        lasted_ms += share * (last.time_ms - first.time_ms)
        if share < 1 / 4:
            break
        if age_ms and last.time_ms <= ends[-2].time_ms - age_ms:
            return None
        last = first
    return lasted_ms


def _project(seen: Forecast, trends: Mapping[Part, _Trend], room: int) -> Forecast:
    def gain(in_ms: int) -> float:
        return sum(min(one.rate * in_ms, one.left) for one in trends.values())

    if gain(_HORIZON_MS) <= room:
        return seen
    seen = seen._replace(full_in_ms=bisect_right(range(_HORIZON_MS), float(room), key=gain))
    # Each part gets an equal share of the room, and leaves what it does not need to the larger parts. No setting of a
    # node shortens dedup keys.
    needs = {part: min(one.rate * _HORIZON_MS, one.left) for part, one in trends.items()}
    shared, ages_ms = room * _MARGIN - needs.pop(Part.DEDUP_KEYS), dict[Part, int]()
    for part in sorted(needs, key=needs.__getitem__):
        share = shared / (len(needs) - len(ages_ms))
        ages_ms[part] = trends[part].age_for(share) if share < needs[part] else 0
        if share < needs[part] and not ages_ms[part]:
            # No retention stops this part, so shortening the others would not be enough.
            return seen
        shared -= min(share, needs[part])
    return seen._replace(
        fitting_age_ms=ages_ms[Part.JOBS],
        fitting_request_id_age_ms=ages_ms[Part.REQUEST_IDS],
        fitting_audit_age_ms=ages_ms[Part.AUDIT],
    )
