"""Writes a line to the leader's log when a circuit opens, and one when it closes."""

import logging
from collections.abc import Hashable

from raftsched.state.machine import Machine
from raftsched.state.queries.circuits import ScopeNames
from raftsched.state.queries.ejections import ejected_workers

logger = logging.getLogger(__name__)

# At most this many lines are logged in a period. One further line then counts the others.
MAX_LINES, PERIOD_S = 20, 10.0


class CircuitLog:
    """Compares the open circuits with those of the previous check, so it misses one that is open only in between.

    `AlertLoop` creates one per term, and on the leader calls `check` about once a second.
    """

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        # The words for each open circuit. They are kept, because its names may be gone once it has closed.
        self._open: dict[Hashable, str] = {}
        # The end of the current period, and the openings and closings in it.
        self._until_s, self._changes = 0.0, 0

    def check(self, now_s: float) -> None:
        if now_s >= self._until_s:
            if self._changes > MAX_LINES:
                logger.warning("circuits have opened or closed %d more times", self._changes - MAX_LINES)
            self._until_s, self._changes = now_s + PERIOD_S, 0
        before, self._open = self._open, self._find()
        changes = [(logging.INFO, "closed", words) for key, words in before.items() if key not in self._open]
        changes += [(logging.WARNING, "open", words) for key, words in self._open.items() if key not in before]
        for level, state, words in changes[: max(0, MAX_LINES - self._changes)]:
            logger.log(level, "circuit %s: %s", state, words)
        self._changes += len(changes)

    def _find(self) -> dict[Hashable, str]:
        view, found = self._machine.view(), dict[Hashable, str]()
        for worker in ejected_workers(view) if self._machine.ejections else ():
            for queue, handler in worker.ejections:
                words = f"the ejection of the worker {worker.name} for the handler {handler} in the queue {queue}"
                found[worker.session, queue, handler] = words
        for one in self._machine.queues.limits.circuits.described().values():
            key, kind = (one.scope, one.is_breaker), "breaker" if one.is_breaker else "pace"
            found[key] = self._open.get(key) or f"the {kind} of the {ScopeNames.read(view, one.scope).describe()}"
        return found
