"""Simulated workers that have different sets of handlers, and that crash when they run a poison job."""

from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.v1 import worker_pb2
from tests.sim.actors.handlers import FAILING, HANDLERS
from tests.sim.actors.worker import SimWorker
from tests.sim.actors.worker_state import LeasedExecution, Result, Stream
from tests.sim.world.timeline import MILLISECOND_US

# The first two executions of failing handlers are poison: they kill every worker that runs them.
POISONED = 2
# The network address of the first worker.
FIRST_WORKER = 101


class ServiceWorker(SimWorker):
    """A worker that draws its handlers again at every start, as if a new version were deployed.

    Of every three workers, the first has all handlers. The second has half of them and declares which. The third has
    half of them and declares none.
    """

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
        if leased.handler not in self._handlers:
            self._refuse(leased)
            return
        super()._begin(leased)
        if leased.handler in FAILING and len(self._ledger.poisoned) < POISONED:
            self._ledger.poisoned.add(leased.execution)
        if leased.execution in self._ledger.poisoned:
            self._soon(MILLISECOND_US // 2, self._exit)

    def _refuse(self, leased: LeasedExecution) -> None:
        result = Result(leased, False, self._wall_ms, self._cluster_ms())
        if self._names_them:
            result.snoozes, result.retry_after_ms = True, 1_000
        else:
            result.error_class = HANDLER_MISSING_CLASS
        self._ledger.refused.add((leased.execution, leased.token))
        self._ledger.count("missing handlers")
        self._report_soon(result)
