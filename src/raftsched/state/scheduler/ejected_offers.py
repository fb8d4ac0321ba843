"""Says what an ejected worker (worker_circuits.py) may lease: probes, and the work of the pools that it is still in."""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache

from raftsched.model.handler_sets import HandlerSet
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool


def remaining(
    handlers: HandlerSet, ejections: Mapping[HandlerPool, Circuit], queues: Sequence[str]
) -> Iterator[tuple[HandlerSet, list[str]]]:
    """Yields what is left of a worker's handlers, each time with the queues for which that holds."""
    alike: dict[frozenset[str], list[str]] = {}
    for queue in queues:
        alike.setdefault(frozenset([pool.handler for pool in ejections if pool.queue == queue]), []).append(queue)
    for names, own in alike.items():
        yield _without(handlers, names), own


@lru_cache(maxsize=1_024)
def only(handlers: HandlerSet, name: str) -> HandlerSet:
    """Returns the set that selects a probe of one handler."""
    names = [name] if name in handlers else []
    return HandlerSet(names, namespace=handlers.namespace, takes_large=handlers.takes_large)


@lru_cache(maxsize=256)
def _without(handlers: HandlerSet, names: frozenset[str]) -> HandlerSet:
    listed = handlers.names | names if handlers.all_but else handlers.names - names
    return HandlerSet(listed, all_but=handlers.all_but, namespace=handlers.namespace, takes_large=handlers.takes_large)
