"""Keeps the workers' recent failures and their ejections, and paces the probes of an ejected worker.

A *handler pool* is the workers that serve one queue and have one handler. A worker that is *ejected* from it gets that
work only as *probes*: single executions at growing intervals. outlier_detection.py decides who is
ejected.

If most of a pool fails, its ejections are *partial*. They keep retries and last attempts for the healthy workers. The
failing workers still fill their slots with first attempts from a backlog, about as often as healthy workers would.
Such a lease is a *fill*. Celery workers get none (`Ejection.ends_jobs`).
"""

from collections.abc import Mapping

from raftsched.state.scheduler.worker_circuits import Index
from raftsched.store.earlier import outlier_rows
from raftsched.store.earlier.outlier_rows import Ejection, Window
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.store.writer import Writer

# The interval between probes doubles from the first value to the second.
FIRST_PROBE_MS, LONGEST_PROBE_MS = 500, 30_000
# The least interval at which a partially ejected worker fills its slots. Each time costs a selection, so the interval
# is also at least _FILL_EACH_MS for each ejected worker of the pool.
FILL_MS, _FILL_EACH_MS = 1_000, 20
_MAX_DOUBLINGS = 16


class Outliers:
    """A copy of the rows of store/earlier/outlier_rows.py. Only the core thread uses it.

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


def _doubled(first: int, times: int, most: int) -> int:
    return min(first << min(times, _MAX_DOUBLINGS), most)
