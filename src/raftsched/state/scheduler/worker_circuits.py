"""Keeps the circuits of workers. rules/circuits/of_workers.py decides when they open and close.

A *handler pool* is the workers that serve one queue and have one handler. A worker has a circuit for each pool in which
it has failed lately. While that is open, the worker is *ejected* from the pool, and gets its work only as probes.
"""

from collections.abc import Mapping
from typing import Generic, TypeVar

from raftsched.store.queues import circuit_rows
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool
from raftsched.store.writer import Writer

T = TypeVar("T")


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
        is_present = session in self.by_pool.get(pool, ())
        self.count += (value is not None) - is_present
        if value is not None:
            self.by_pool.setdefault(pool, {})[session] = self.by_session.setdefault(session, {})[pool] = value
        elif is_present:
            del self.by_pool[pool][session], self.by_session[session][pool]
            if not self.by_pool[pool]:
                del self.by_pool[pool]
            if not self.by_session[session]:
                del self.by_session[session]


class WorkerCircuits:
    """The stored circuits, with a complete copy in memory. Only the core thread uses it.

    Invariant: all sessions are open. `ejections` has the open circuits of `all`.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self.all: Index[Circuit] = Index()
        self.ejections: Index[Circuit] = Index()
        for session, pool, circuit in circuit_rows.read_of_workers(writer):
            self._keep(session, pool, circuit)

    def _keep(self, session: int, pool: HandlerPool, circuit: Circuit | None) -> None:
        self.all.put(session, pool, circuit)
        self.ejections.put(session, pool, circuit if circuit and circuit.opened_ms else None)

    def put(self, session: int, pool: HandlerPool, circuit: Circuit | None) -> None:
        """Stores a circuit. None removes it."""
        self.put_all({(session, pool): circuit})

    def put_all(self, by_place: Mapping[tuple[int, HandlerPool], Circuit | None]) -> None:
        for (session, pool), circuit in by_place.items():
            self._keep(session, pool, circuit)
        circuit_rows.write_of_workers(self._writer, by_place)
