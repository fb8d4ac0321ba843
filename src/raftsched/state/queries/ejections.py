"""Reads the ejected workers (scheduler/worker_circuits.py) for health, `why`, the worker list and metrics."""

from itertools import chain
from typing import NamedTuple

from raftsched.model.phrases import counted, listed
from raftsched.store import keys, rows
from raftsched.store.earlier.outlier_rows import lasting_as_circuits
from raftsched.store.environment import View
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool, read_of_workers

_MAX_NAMED = 3


class EjectedWorker(NamedTuple):
    session: int
    name: str
    # Never empty.
    ejections: dict[HandlerPool, Circuit]

    @property
    def handlers(self) -> list[str]:
        return sorted({pool.handler for pool in self.ejections})

    @property
    def is_confirmed(self) -> bool:
        return any(one.is_proven for one in self.ejections.values())

    def describe(self) -> str:
        """Returns a sentence without an initial capital or a full stop."""
        names = self.handlers
        what = listed(names) if len(names) <= _MAX_NAMED else counted(len(names), "handler")
        others = "other workers run without failing" if self.is_confirmed else "the other workers have yet to try"
        return f"the worker {self.name} fails jobs of {what} that {others}, so it gets only probes"


def ejected_workers(view: View, only_session: int = 0) -> list[EjectedWorker]:
    """Returns the ejected workers, in order of session."""
    found: dict[int, dict[HandlerPool, Circuit]] = {}
    for session, pool, ejection in chain(read_of_workers(view, only_session), lasting_as_circuits(view, only_session)):
        if ejection.opened_ms:
            found.setdefault(session, {})[pool] = ejection
    return [
        EjectedWorker(session, rows.SessionRow.unpack(row).worker, ejections)
        for session, ejections in found.items()
        if (row := view.get(view.tables.sessions, keys.pack_id(session)))
    ]
