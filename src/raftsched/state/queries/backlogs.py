"""The figures of queues as callers see them: a due job that has not fired counts like a ready execution.

Fire holds most of a large backlog back, so the due index is counted too. A large index is sampled, and a costly count
is used again for a while.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import takewhile

from raftsched.state.queries.cluster import oldest_due_ms
from raftsched.state.queries.jobs import get_profile
from raftsched.state.scheduler.queues import Backlog, Queues, QueueStats
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.id_ranges import consecutive_keys

# No further shard is begun after so many due rows. Two million neighbours that are due together take fewer.
MAX_ROWS = 40_000
# The work of reading each of the two samples, in about microseconds: 1 for a job, and more for its due row.
SAMPLE_WORK = 15_000
_ROW_WORK = 3
# A count of more work than this is used again, for a millisecond for each so much work: it takes 2 % of the time.
COSTLY_WORK = 5_000
_WORK_PER_REUSED_MS = 20
# Neighbouring shards hold jobs that were created together, so a sample takes them far apart.
SHARD_ORDER = [number * 13 % keys.SHARDS for number in range(keys.SHARDS)]


class QueueFigures:
    """All queues at one moment. `backlogs` holds those with unfired jobs."""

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
        """The queues in which work waits, oldest first."""
        since_ms = self.live.ready_since_ms.copy()
        for name, backlog in self.backlogs.items():
            since_ms[name] = min(backlog.since_ms, since_ms.get(name, keys.MAX_MS))
        return sorted(since_ms, key=since_ms.__getitem__)


def queue_figures(view: View, live: Queues, now_ms: int, *, afresh: bool = False, behind_ms: int = 0) -> QueueFigures:
    """Pass the node's clock. Unfired jobs count only once the oldest has been due for `behind_ms`. Any thread."""
    oldest_ms = oldest_due_ms(view)
    if oldest_ms is None or oldest_ms > now_ms - behind_ms:
        return QueueFigures(live, {}, now_ms)
    valid_ms, backlogs = live.latest_count
    if afresh or now_ms not in valid_ms:
        count = _UnfiredEstimate(view, now_ms)
        backlogs = {
            name: Backlog(live.stats(name, now_ms).ready + round(jobs), count.since_ms[name])
            for name, jobs in count.unfired.items()
        }
        reused_ms = count.work // _WORK_PER_REUSED_MS if count.work > COSTLY_WORK else 0
        live.latest_count = range(now_ms, now_ms + reused_ms), backlogs
    return QueueFigures(live, backlogs, now_ms)


def due_rows(view: View, now_ms: int) -> tuple[list[tuple[bytes, bytes]], int]:
    """The rows that are due, at most MAX_ROWS and the rest of one shard, and the number of shards read."""
    found: list[tuple[bytes, bytes]] = []
    cursor, shards = view.cursor(view.tables.due), 0
    while shards < keys.SHARDS and len(found) < MAX_ROWS:
        end = keys.due_until(SHARD_ORDER[shards], now_ms), b""
        if cursor.set_range(keys.due_shard(SHARD_ORDER[shards])):
            found += takewhile(end.__gt__, cursor.iternext())
        shards += 1
    return found, shards


class _UnfiredEstimate:
    """Counts the due rows, and reads two samples of their jobs."""

    def __init__(self, view: View, now_ms: int) -> None:
        self._view = view
        self.unfired: dict[str, float] = {}
        self.since_ms: dict[str, int] = {}
        found, shards = due_rows(view, now_ms)
        self.work = len(found) // 2
        sizes = [value[rows.DUE_COUNT] if len(value) > 1 else 1 for _, value in found]
        # A few jobs of one queue hardly fill a row, so the full rows of another's backlog do not crowd them out.
        for is_full in (True, False):
            places = [at for at, size in enumerate(sizes) if (size == keys.ADJACENT_IDS) == is_full]
            total = sum(map(sizes.__getitem__, places))
            if sample := places[:: 1 + (total + _ROW_WORK * len(places)) // SAMPLE_WORK]:
                weight = total / sum(map(sizes.__getitem__, sample)) * keys.SHARDS / shards
                self._add([(found[at][0], sizes[at]) for at in sample], weight)

    def _add(self, sample: Sequence[tuple[bytes, int]], weight: float) -> None:
        view = self._view
        jobs: Counter[bytes] = Counter()
        since_ms: dict[bytes, int] = {}
        for key, size in sample:
            self.work += _ROW_WORK + size
            # A deleted job may have left a retry behind.
            if job_rows := view.get_many(view.tables.jobs, consecutive_keys(key[keys.DUE_JOB], size)):
                profiles = [job_row[rows.JOB_PROFILE] for _, job_row in job_rows]
                jobs.update(profiles)
                # A job may have been created for a time long past.
                began_ms = max(keys.due_ms_of(key), rows.number_at(job_rows[0][1], rows.JOB_CREATED_MS))
                since_ms.update({one: min(began_ms, since_ms.get(one, began_ms)) for one in set(profiles)})
        for profile, count in jobs.items():
            self.work += _ROW_WORK
            name = get_profile(view, profile).queue
            self.unfired[name] = self.unfired.get(name, 0) + count * weight
            self.since_ms[name] = min(since_ms[profile], self.since_ms.get(name, keys.MAX_MS))
