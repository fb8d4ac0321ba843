"""Simulated workers that differ in their handlers, and that poison jobs kill."""

from raftsched.model import levels
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.v1 import worker_pb2
from tests.sim.actors.handlers import FAILING, HANDLERS
from tests.sim.actors.worker import SimWorker
from tests.sim.actors.worker_state import LeasedExecution, Result, Stream
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US

# The first executions of failing handlers kill each worker that runs them.
POISONED = 2
# Workers' numbers on the network begin here.
FIRST_WORKER = 101


class ServiceWorker(SimWorker):
    """Every start is another release. Of three workers one has all handlers, one names the few that it has, and one
    names none, as workers of 0.1.0."""

    def start(self) -> None:
        handlers = sorted(set(HANDLERS))
        kind = (self.number - FIRST_WORKER) % 3
        self._handlers = self._rng.sample(handlers, len(handlers) // 2) if kind else handlers
        self._names_them = kind < 2
        super().start()

    def _send(self, stream: Stream, message: worker_pb2.WorkerMessage) -> None:
        if message.HasField("hello") and self._names_them:
            message.hello.handlers.extend(self._handlers)
        super()._send(stream, message)

    def _begin(self, leased: LeasedExecution) -> None:
        # Level 1 makes no promise for a worker of 0.1.0 that lacks a handler, so there it has all.
        if leased.handler not in self._handlers and (self._names_them or self._has_level_2()):
            self._refuse(leased)
            return
        super()._begin(leased)
        if leased.handler in FAILING and len(self._ledger.poisoned) < POISONED:
            self._ledger.poisoned.add(leased.execution)
        if leased.execution in self._ledger.poisoned:
            self._soon(MILLISECOND_US // 2, self._die)

    def _has_level_2(self) -> bool:
        return any(node.is_up and node.live.engine.machine.level >= levels.LEVEL_2 for node in self._nodes)

    def _refuse(self, leased: LeasedExecution) -> None:
        result = Result(leased, False, self._wall_ms, self._cluster_ms())
        if self._names_them:
            result.snoozes, result.retry_after_ms = True, 1_000
        else:
            result.error_class = HANDLER_MISSING_CLASS
        self._ledger.refused.add((leased.execution, leased.token))
        self._ledger.count("missing handlers")
        self._report_soon(result)

    def _die(self) -> None:
        self.crash()
        self._timeline.after(SECOND_US // 2, lambda: None if self.is_up else self.start())
