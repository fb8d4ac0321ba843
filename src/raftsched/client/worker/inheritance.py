"""Passes a worker's connection settings and namespace to the processes that import its application again.

A handler process would otherwise miss what was set after the import, such as `--node`, `--namespace` and the TLS
options. So would any other child that `multiprocessing` spawns, as for a handler's own pool. A fork needs nothing.
"""

import contextlib
import multiprocessing
import pickle
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from raftsched.client.tasks.connection import Connection


@dataclass(frozen=True)
class Inheritance:
    """The settings of one worker, and the marks by which a child recognizes its copy of that worker's App."""

    # The module and the attribute in which the command line has found the App; None for a worker that a program runs.
    location: tuple[str, str] | None
    handlers: frozenset[str]
    # The namespace that the App's constructor was given. It tells apart Apps that have the same handlers.
    declared_namespace: str
    namespace: str
    pickled_connection: bytes

    @cached_property
    def connection(self) -> Connection:
        """Reads the TLS files, so only a send asks. Files that are being rotated then fail no other handler."""
        connection: Connection = pickle.loads(self.pickled_connection)
        return connection

    def is_for(self, app: object, handlers: Iterable[str], declared_namespace: str) -> bool:
        if self.location is not None and getattr(sys.modules.get(self.location[0]), self.location[1], None) is app:
            return True
        return declared_namespace == self.declared_namespace and not self.handlers.isdisjoint(handlers)


# What this process has inherited. It is empty unless a worker, or one of its descendants, has spawned this process.
inherited: list[Inheritance] = []


class _Carrier:
    """Adds to `inherited` in the process that unpickles it, and travels on to the children of that process."""

    def __init__(self, current: Callable[[], Inheritance]) -> None:
        self._current = current

    def __reduce__(self) -> tuple[Any, ...]:
        return _receive, (self._current(),)


def _receive(inheritance: Inheritance) -> _Carrier:
    inherited.append(inheritance)
    return _Carrier(lambda: inheritance)


@contextlib.contextmanager
def passing_on(current: Callable[[], Inheritance]) -> Iterator[None]:
    """Gives the result of `current` to each process that is spawned meanwhile."""
    # Every Process copies this dictionary from its parent, and is pickled with it. Unlike the environment, it shows
    # the token to no other program.
    config: dict[str, object] = vars(multiprocessing.current_process())["_config"]
    carrier = _Carrier(current)
    config[key := f"raftsched.{id(carrier)}"] = carrier
    try:
        yield
    finally:
        del config[key]
