"""Keeps the pause and the statistics of each queue in memory.

Commands update them as they are applied, so the API can read them without a scan of the store and without waiting for
the core thread.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple, Protocol

from raftsched.state.memory.catalog import Catalog
from raftsched.state.memory.profile_columns import Traits
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.queue_meters import Flow, Rates, ReadyAges
from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store import keys, rows
from raftsched.store.environment import Reader
from raftsched.store.meta.rewind_rows import RewindRow
from raftsched.store.queues.queue_rows import QueuePauseRow
from raftsched.store.writer import Writer

_NO_FLOWS = (0,) * len(Flow)
_OUTCOMES = (Flow.SUCCEEDED, Flow.FAILED)


class EntryClock(Protocol):
    """The clock and the latest clock rewind as of the log entry that is being applied.

    The state machine provides them.
    """

    now_ms: int
    rewind: RewindRow


class QueueStats(NamedTuple):
    """A snapshot of one queue. `oldest_ready_age_ms` is accurate to a second, and 0 if nothing is ready."""

    name: str
    ready: int
    running: int
    workers: int
    oldest_ready_age_ms: int
    pause: QueuePauseRow | None


class Backlog(NamedTuple):
    """The backlog of a queue that has due jobs which have not fired yet.

    `waiting` is an estimate of those jobs plus the queue's ready executions. The oldest of those jobs has waited since
    `since_ms`.
    """

    waiting: int
    since_ms: int


class Queues:
    """The pauses and statistics of all queues, by queue name.

    The core thread changes it, and any thread may read it. Other threads must copy a dict before iterating it.

    Invariant: `_ages` and `ready_since_ms` have exactly the queues with ready executions, suspects included, and
    `total_ready` is the sum of the counts in `_ages`.
    """

    def __init__(
        self, writer: Writer, catalog: Catalog, worker_groups: WorkerGroups, limits: Limits, clock: EntryClock
    ) -> None:
        self._writer = writer
        self._catalog = catalog
        self.clock = clock
        self.worker_groups = worker_groups
        self.limits = limits
        # A copy of the table `queue_pauses`. Nothing is leased from a paused queue.
        self.pauses = {
            key.decode(): QueuePauseRow.unpack(value) for key, value in writer.cursor(writer.tables.queue_pauses)
        }
        # By queue: the time at which its oldest ready execution became ready, rounded down to a second.
        self.ready_since_ms: dict[str, int] = {}
        self.total_ready = 0
        # The latest estimate of state/queries/backlogs.py, as a pair: the range of times at which it may be reused, and
        # the backlogs by queue. That module writes this cache, on any thread.
        self.latest_count: tuple[range, Mapping[str, Backlog]] = range(0), {}
        self.total_rates = Rates()
        # The successes and failures in the entry that is being applied, by queue and Flow. At the end of the entry they
        # are added to the stored statistics in the table `queue_history`.
        self.outcomes: dict[str, list[int]] = {}
        self._ages: dict[str, ReadyAges] = {}
        # The queues that became non-empty since the last `take_filled`, as an ordered set.
        self._filled: dict[str, None] = {}
        self._rates: dict[str, Rates] = {}
        # By name: the interned ids of the queues that may have leased executions. `stats` needs them because `limits`
        # counts leased executions by id.
        self._numbers: dict[str, int] = {}
        for _, value in writer.cursor(writer.tables.leases):
            for number in rows.LeaseRow.unpack(value).profiles:
                profile = catalog.profile(keys.pack_small_id(number))
                self._numbers[profile.message.queue] = profile.queue

    # --- reading ---

    def exists(self, reader: Reader, name: str) -> bool:
        """Whether a job, an execution, a limit, a pause or a worker refers to the queue.

        The default queue always exists.
        """
        key = keys.interned(keys.QUEUE, name)
        if not name or len(key) > keys.MAX_KEY_BYTES:
            return False
        is_named = name == "default" or name in self.pauses or name in self.worker_groups.queues
        return is_named or reader.get(reader.tables.interned, key) is not None

    def stats(self, name: str, now_ms: int) -> QueueStats:
        """Returns a queue's figures. They cover fired executions only; state/queries/backlogs.py adds the unfired jobs.

        `now_ms` should come from the node's clock, because the replicated clock stands still while no entry is applied.
        """
        ages, since_ms = self._ages.get(name), self.ready_since_ms.get(name, 0)
        if since_ms > self.clock.now_ms:
            since_ms = self.clock.rewind.to_ms
        return QueueStats(
            name,
            ages.count if ages is not None else 0,
            self.limits.leased_from(self._numbers.get(name, 0)),
            self.worker_groups.count(name),
            max(0, now_ms - since_ms) if since_ms else 0,
            self.pauses.get(name),
        )

    def rates(self, name: str, now_ms: int) -> list[float]:
        """Returns a queue's events per second, indexed by Flow."""
        return self._rates.get(name, Rates()).per_s(now_ms)

    # --- changing ---

    def take_filled(self) -> Collection[str]:
        """Returns the queues that became non-empty since the last call. The lease planner is the only caller."""
        filled, self._filled = self._filled, {}
        return filled

    def pause(self, name: str, row: QueuePauseRow) -> None:
        self.pauses[name] = row
        self._writer.put(self._writer.tables.queue_pauses, name.encode(), row.pack())

    def resume(self, name: str) -> None:
        if self.pauses.pop(name, None) is not None:
            self._writer.delete(self._writer.tables.queue_pauses, name.encode())

    def add_ready(self, queue: int, ready_ms: int, count: int) -> None:
        """Counts executions that have been ready since `ready_ms`, without changing the rates."""
        name = self._catalog.queue_name(queue)
        ages = self._ages.get(name)
        if ages is None:
            ages = self._ages[name] = ReadyAges()
            self._numbers[name] = queue
            self._filled[name] = None
        ages.add(ready_ms, count)
        self.ready_since_ms[name] = ages.oldest_ms
        self.total_ready += count

    def remove_ready_by_age(self, queue: int, counts: Mapping[int, int]) -> None:
        """Counts executions that leave a queue, given as numbers by the time at which they became ready."""
        name = self._catalog.queue_name(queue)
        ages = self._ages[name]
        for ready_ms, count in counts.items():
            ages.remove(ready_ms, count)
            self.total_ready -= count
        if ages.count:
            self.ready_since_ms[name] = ages.oldest_ms
        else:
            del self._ages[name], self.ready_since_ms[name]
            self._filled.pop(name, None)

    def count(self, flow: Flow, queue: int, count: int) -> None:
        name = self._catalog.queue_name(queue)
        if name not in self._rates:
            self._rates[name] = Rates()
        self._rates[name].count(flow, count, self.clock.now_ms)
        self.total_rates.count(flow, count, self.clock.now_ms)
        if flow in _OUTCOMES:
            self.outcomes.setdefault(name, [*_NO_FLOWS])[flow] += count

    def count_block(self, flow: Flow, found: Mapping[Traits, int]) -> None:
        """Adds events to their queues' rates. Executions are counted by *traits*, settings that include the queue."""
        by_queue: defaultdict[int, int] = defaultdict(int)
        for traits, count in found.items():
            by_queue[traits.queue] += count
        for queue, count in by_queue.items():
            self.count(flow, queue, count)

    def forget(self, names: Iterable[str]) -> None:
        """Drops the statistics of queues whose names the sweep has removed. Their pauses stay."""
        for name in names:
            self._rates.pop(name, None)
            self._numbers.pop(name, None)
