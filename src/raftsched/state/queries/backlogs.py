"""Computes the queue statistics that users see, in which a due job that has not fired counts as ready.

In a large backlog, most jobs are deliberately left in the due index until workers catch up. The ready queue alone would
therefore understate the backlog, so this module counts the due index too. It samples a large index, and caches an
expensive count for a while.
"""

from collections.abc import Collection, Iterator, Mapping

import numpy as np

from raftsched.state.queries.cluster import oldest_due_ms
from raftsched.state.queries.jobs import get_profile, lane_of
from raftsched.state.scheduler.queues import Backlog, Queues, QueueStats
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records
from raftsched.store.due import ranges, reading
from raftsched.store.environment import View
from raftsched.store.jobs import job_heads, job_table, profile_rows

# No further shard is read after this many ranges. Jobs with consecutive ids and the same due time share a range, so two
# million such jobs need fewer ranges than this.
MAX_RANGES = 40_000
# The budget for each of the two samples in `_UnfiredEstimate`, in roughly microseconds. A job costs 1, and a range
# costs _ROW_WORK.
SAMPLE_WORK = 15_000
_ROW_WORK = 3
# A count that costs more than COSTLY_WORK is cached, for one millisecond per _WORK_PER_REUSED_MS of its cost. Counting
# thus takes about 2 % of the time.
COSTLY_WORK = 5_000
_WORK_PER_REUSED_MS = 20
# A count may stop before it has read all shards, and extrapolates from those it has read. Adjacent shards contain jobs
# that were created together and are alike, so it visits shards that are far apart.
SHARD_ORDER = [number * 13 % keys.SHARDS for number in range(keys.SHARDS)]


class QueueFigures:
    """The statistics of all queues at one moment.

    `live` has the in-memory statistics of executions. `backlogs` has an entry for each queue with due jobs that have
    not fired.
    """

    def __init__(self, live: Queues, backlogs: Mapping[str, Backlog], now_ms: int) -> None:
        self.live = live
        self.backlogs = backlogs
        self._now_ms = now_ms

    def stats(self, name: str) -> QueueStats:
        stats = self.live.stats(name, self._now_ms)
        if (backlog := self.backlogs.get(name)) is None:
            return stats
        age_ms = max(stats.oldest_ready_age_ms, self._now_ms - backlog.since_ms)
        return stats._replace(ready=max(stats.ready, backlog.waiting), oldest_ready_age_ms=age_ms)

    @property
    def total_ready(self) -> int:
        unfired = (self.stats(name).ready - self.live.stats(name, self._now_ms).ready for name in self.backlogs)
        return self.live.total_ready + sum(unfired)

    def longest_waiting(self) -> list[str]:
        """Returns the names of the queues with waiting work, the longest wait first."""
        since_ms = self.live.ready_since_ms.copy()
        for name, backlog in self.backlogs.items():
            since_ms[name] = min(backlog.since_ms, since_ms.get(name, keys.MAX_MS))
        return sorted(since_ms, key=since_ms.__getitem__)


def queue_figures(view: View, live: Queues, now_ms: int, *, afresh: bool = False, behind_ms: int = 0) -> QueueFigures:
    """Returns the statistics of all queues. `now_ms` is the node's own clock. Thread-safe.

    Unfired jobs are counted only once some job or retry, of any queue, has been due for `behind_ms`. `afresh` bypasses
    the cached count.
    """
    oldest_ms = oldest_due_ms(view)
    if oldest_ms is None or oldest_ms > now_ms - behind_ms:
        return QueueFigures(live, {}, now_ms)
    valid_ms, backlogs = live.latest_count
    if afresh or now_ms not in valid_ms:
        if now_ms - len(valid_ms) in valid_ms:
            # Other threads use the count that has just expired, instead of all counting at once.
            live.latest_count = range(valid_ms.stop, valid_ms.stop + len(valid_ms)), backlogs
        count = _UnfiredEstimate(view, now_ms)
        backlogs = {
            name: Backlog(live.stats(name, now_ms).ready + round(jobs), count.since_ms[name])
            for name, jobs in count.unfired.items()
        }
        reused_ms = count.work // _WORK_PER_REUSED_MS if count.work > COSTLY_WORK else 0
        live.latest_count = range(now_ms, now_ms + reused_ms), backlogs
    return QueueFigures(live, backlogs, now_ms)


def unfired_lanes(view: View, queues: Collection[str], now_ms: int) -> Iterator[tuple[bytes, int]]:
    """Yields estimates of the queues' due jobs that have not fired, as pairs of a lane and a count."""
    for profile, jobs in _UnfiredEstimate(view, now_ms).by_profile.items():
        if get_profile(view, profile).queue in queues:
            yield lane_of(view, profile), round(jobs)


def due_ranges(view: View, now_ms: int) -> tuple[Records, int]:
    """Returns the due ranges and the number of shards read. Stops after the shard in which MAX_RANGES is reached."""
    found: list[Records] = []
    while len(found) < keys.SHARDS and sum(map(len, found)) < MAX_RANGES:
        found.append(reading.ranges_until(view, SHARD_ORDER[len(found)], now_ms))
    return np.frombuffer(b"".join(one.tobytes() for one in found), ranges.DUE_RANGE), len(found)


class _UnfiredEstimate:
    """Estimates each queue's number of unfired due jobs (`unfired`) and their oldest due time (`since_ms`)."""

    def __init__(self, view: View, now_ms: int) -> None:
        self._view = view
        self.unfired: dict[str, float] = {}
        # The same jobs as `unfired`, by the key of their profile.
        self.by_profile: dict[bytes, float] = {}
        self.since_ms: dict[str, int] = {}
        found, shards = due_ranges(view, now_ms)
        self.work = len(found) // 2
        sizes = arrays.ints(found["size"])
        # Full and shorter ranges are sampled separately. A queue with few due jobs rarely fills a range, so the many
        # full ranges of another queue's backlog cannot crowd it out of the sample.
        for is_full in (True, False):
            (places,) = ((sizes == keys.ADJACENT_IDS) == is_full).nonzero()
            if total := int(sizes[places].sum()):
                sample = places[:: 1 + (total + _ROW_WORK * len(places)) // SAMPLE_WORK]
                weight = total / int(sizes[sample].sum()) * keys.SHARDS / shards
                self._add(found.take(sample), weight)

    def _add(self, sample: Records, weight: float) -> None:
        entries = ranges.unpack(sample)
        profiles = job_heads.profiles_of(self._view, entries.jobs)
        # The job may be missing, because a deleted job's retry can still be in the due index.
        entries, profiles = entries.at(profiles != 0), profiles[profiles != 0]
        counts = arrays.counts_by_value(profiles)
        self.work += _ROW_WORK * (len(sample) + len(counts)) + len(profiles)
        profile_keys = list(map(keys.pack_small_id, counts))
        for profile, count in zip(profile_keys, counts.values(), strict=True):
            self.by_profile[profile] = self.by_profile.get(profile, 0) + count * weight
        queues = arrays.ints(profile_rows.queues_of(self._view, profile_keys))
        queues = queues[arrays.ints(list(counts)).searchsorted(profiles)]
        each = zip(arrays.counts_by_value(queues).items(), self._since_ms(entries, queues), strict=True)
        for (queue, count), since_ms in each:
            name = profile_rows.interned_value(self._view, keys.QUEUE, queue).decode()
            self.unfired[name] = self.unfired.get(name, 0) + count * weight
            self.since_ms[name] = min(since_ms, self.since_ms.get(name, keys.MAX_MS))

    def _since_ms(self, entries: ranges.Entries, queues: Ints) -> list[int]:
        """Returns when each queue's longest wait began, in order of the queues' ids. `queues` has each entry's.

        A job that was created with a past time waits since its creation.
        """
        order = np.lexsort((entries.jobs, entries.due_ms, queues))
        # Ids ascend with the time of creation, so no job waits longer than one with a lower id that is due earlier.
        # Each queue's ranks lie below those of the previous queue, which restarts the running minimum.
        ranks = (np.sort(entries.jobs).searchsorted(entries.jobs) - queues * len(queues))[order]
        entries = entries.at(order := order[ranks == np.minimum.accumulate(ranks)])
        job_rows = job_table.get_all(self._view, arrays.as_keys(entries.jobs))
        created_ms = arrays.ints([rows.number_at(job_row, rows.JOB_CREATED_MS) for job_row in job_rows])
        found = np.minimum.reduceat(np.maximum(entries.due_ms, created_ms), arrays.run_starts(queues[order]))
        return [*found.tolist()]
