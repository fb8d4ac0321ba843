"""Keeps the workers' recent failures and their ejections, and paces the probes of an ejected worker.

A *handler pool* is the workers that serve one queue and have one handler. A worker that is *ejected* from it gets that
work only as *probes*: single executions at growing intervals. rules/executions/outlier_detection.py decides who is
ejected.

If most of a pool fails, its ejections are *partial*. They keep retries and last attempts for the healthy workers. The
failing workers still fill their slots with first attempts from a backlog, about as often as healthy workers would.
Such a lease is a *fill*. Celery workers get none (`Ejection.ends_jobs`).
"""

from collections.abc import Mapping
from typing import Generic, TypeVar

from raftsched.store.queues import outlier_rows
from raftsched.store.queues.outlier_rows import Ejection, HandlerPool, Window
from raftsched.store.writer import Writer

T = TypeVar("T")

# The interval between probes doubles from the first value to the second.
FIRST_PROBE_MS, LONGEST_PROBE_MS = 500, 30_000
# In a trickle of jobs, each job would otherwise be a probe. So a probe also waits for successes of the other workers,
# whose number doubles up to PROBE_SPACING, unless the queue has had a backlog for BACKLOG_MS.
PROBE_SPACING, BACKLOG_MS = 32, 1_500
# The least interval at which a partially ejected worker fills its slots. Each time costs a selection, so the interval
# is also at least _FILL_EACH_MS for each ejected worker of the pool.
FILL_MS, _FILL_EACH_MS = 1_000, 20
_MAX_DOUBLINGS = 16


class Index(Generic[T]):
    """Values by pool and session, and the reverse. Invariant: both have the same `count` values, and no empty dict.

    The order of the dicts differs after a restart, so it must not influence a decision or the order of writes.
    """

    def __init__(self) -> None:
        self.by_pool: dict[HandlerPool, dict[int, T]] = {}
        self.by_session: dict[int, dict[HandlerPool, T]] = {}
        self.count = 0

    def get(self, session: int, pool: HandlerPool) -> T | None:
        return self.by_pool.get(pool, {}).get(session)

    def put(self, session: int, pool: HandlerPool, value: T | None) -> None:
        """Sets a value. None removes it."""
        sessions, pools = self.by_pool.setdefault(pool, {}), self.by_session.setdefault(session, {})
        self.count += (value is not None) - (session in sessions)
        if value is not None:
            sessions[session] = pools[pool] = value
            return
        sessions.pop(session, None)
        pools.pop(pool, None)
        if not sessions:
            del self.by_pool[pool]
        if not pools:
            del self.by_session[session]


class Outliers:
    """A copy of the rows of store/queues/outlier_rows.py. Only the core thread uses it.

    Invariant: all sessions are open, and each ejection's window exists. Both indexes are empty while nothing fails.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        # The windows by tenant, in their stored order.
        self.windows: Index[Mapping[int, Window]] = Index()
        self.ejections: Index[Ejection] = Index()
        for session, pool, windows in outlier_rows.read_windows(writer):
            self.windows.put(session, pool, windows)
        for session, pool, ejection in outlier_rows.read_ejections(writer):
            self.ejections.put(session, pool, ejection)

    def set_windows(self, session: int, pool: HandlerPool, windows: Mapping[int, Window]) -> None:
        self.windows.put(session, pool, windows or None)
        outlier_rows.write_windows(self._writer, session, pool, windows)

    def set_ejection(self, session: int, pool: HandlerPool, ejection: Ejection | None) -> None:
        if ejection != self.ejections.get(session, pool):
            self.ejections.put(session, pool, ejection)
            outlier_rows.write_ejection(self._writer, session, pool, ejection)

    def forget(self, session: int, pool: HandlerPool) -> None:
        """Ends the session's ejection from the pool, if any, and drops its failures there."""
        self.set_ejection(session, pool, None)
        self.set_windows(session, pool, {})

    def note_probe(self, session: int, pool: HandlerPool, now_ms: int) -> None:
        """Records that a probe was due, and sets the time of the next."""
        ejection = self.ejections.by_pool[pool][session]
        probes = ejection.probes + 1
        probe_ms = now_ms + _doubled(FIRST_PROBE_MS, probes, LONGEST_PROBE_MS)
        self.set_ejection(session, pool, ejection._replace(probes=probes, probe_ms=probe_ms, successes_elsewhere=0))

    def note_fill(self, session: int, pool: HandlerPool, now_ms: int, run_ms: int) -> None:
        """Sets when a partially ejected worker may fill its slots again, given the handler's usual run time."""
        ejections = self.ejections.by_pool[pool]
        interval_ms = min(max(FILL_MS, run_ms, _FILL_EACH_MS * len(ejections)), LONGEST_PROBE_MS)
        self.set_ejection(session, pool, ejections[session]._replace(fill_ms=now_ms + interval_ms))


def earliest_lease_ms(ejection: Ejection) -> int:
    return min(ejection.probe_ms, ejection.fill_ms) if ejection.gets_first_attempts else ejection.probe_ms


def next_probe_ms(ejection: Ejection, ready_since_ms: int | None) -> int | None:
    """Returns when the next probe or fill is due, given since when the queue's oldest execution, if any, is ready."""
    times_ms = [] if ready_since_ms is None else [max(earliest_lease_ms(ejection), ready_since_ms + BACKLOG_MS)]
    if ejection.successes_elsewhere >= _doubled(1, ejection.probes, PROBE_SPACING):
        times_ms.append(ejection.probe_ms)
    return min(times_ms, default=None)


def _doubled(first: int, times: int, most: int) -> int:
    return min(first << min(times, _MAX_DOUBLINGS), most)
