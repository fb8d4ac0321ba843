"""Reads the ejected workers (scheduler/worker_circuits.py) for health, `why`, the worker list and metrics."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftsched.model.phrases import counted, listed
from raftsched.store import keys, rows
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
    def is_proven(self) -> bool:
        return all(one.is_proven for one in self.ejections.values())

    def describe(self) -> str:
        """Returns a sentence without an initial capital or a full stop."""
        names = self.handlers
        what = listed(names) if len(names) <= _MAX_NAMED else counted(len(names), "handler")
        blamed = f"fails jobs of {what} that other workers run without failing, so it gets only probes"
        unproven = f"gets only probes of {what}, since its last attempts failed; the jobs may be at fault"
        return f"the worker {self.name} {blamed if self.is_proven else unproven}"


def narrowed(workers: Iterable[EjectedWorker], keeps: Callable[[HandlerPool, Circuit], object]) -> list[EjectedWorker]:
    """Keeps some of the workers' ejections, and drops the workers that have none left."""
    kept = ((one, dict(item for item in one.ejections.items() if keeps(*item))) for one in workers)
    return [one._replace(ejections=own) for one, own in kept if own]


def by_proof(workers: list[EjectedWorker]) -> tuple[list[EjectedWorker], list[EjectedWorker]]:
    """Returns the workers with their proven ejections, and with their other ones. A worker may be in both lists."""
    return narrowed(workers, lambda _, one: one.is_proven), narrowed(workers, lambda _, one: not one.is_proven)


def ejected_workers(view: View, only_session: int = 0) -> list[EjectedWorker]:
    """Returns the ejected workers, in order of session."""
    found: dict[int, dict[HandlerPool, Circuit]] = {}
    for session, pool, ejection in read_of_workers(view, only_session):
        if ejection.opened_ms:
            found.setdefault(session, {})[pool] = ejection
    return [
        EjectedWorker(session, rows.SessionRow.unpack(row).worker, ejections)
        for session, ejections in found.items()
        if (row := view.get(view.tables.sessions, keys.pack_id(session)))
    ]
