"""Reads the ejected workers (scheduler/outliers.py) for health, `why`, the worker list and metrics."""

from typing import NamedTuple

from raftsched.model.phrases import counted, listed
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.queues.outlier_rows import Ejection, HandlerPool, read_ejections

_MAX_NAMED = 3


class EjectedWorker(NamedTuple):
    session: int
    name: str
    # Never empty.
    ejections: dict[HandlerPool, Ejection]

    @property
    def handlers(self) -> list[str]:
        return sorted({pool.handler for pool in self.ejections})

    @property
    def is_confirmed(self) -> bool:
        return any(one.is_confirmed for one in self.ejections.values())

    def describe(self) -> str:
        """Returns a sentence without an initial capital or a full stop."""
        names = self.handlers
        what = listed(names) if len(names) <= _MAX_NAMED else counted(len(names), "handler")
        others = "other workers run without failing" if self.is_confirmed else "the other workers have yet to try"
        is_partial = all(one.gets_first_attempts for one in self.ejections.values())
        work = "first attempts and probes" if is_partial else "probes"
        return f"the worker {self.name} fails jobs of {what} that {others}, so it gets only {work}"


def ejected_workers(view: View, only_session: int = 0) -> list[EjectedWorker]:
    """Returns the workers with lasting ejections, in order of session."""
    found: dict[int, dict[HandlerPool, Ejection]] = {}
    for session, pool, ejection in read_ejections(view, only_session):
        if ejection.is_lasting:
            found.setdefault(session, {})[pool] = ejection
    return [
        EjectedWorker(session, rows.SessionRow.unpack(row).worker, ejections)
        for session, ejections in found.items()
        if (row := view.get(view.tables.sessions, keys.pack_id(session)))
    ]
