"""A node's real core and engine, without threads, on a simulated disk, and instrumented for the witness."""

from collections.abc import Callable
from functools import partial

from raftsched.node.config import NodeConfig
from raftsched.node.core import Core, LoopCallbacks
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.raft.log import RaftLog
from tests.sim.checks.witness import SimMachine, Witness
from tests.sim.world.cpu import Cpu
from tests.sim.world.disk import MAP_BYTES, Disk, SimStore
from tests.sim.world.loop import SimLoop
from tests.sim.world.peers import SimPeers
from tests.sim.world.timeline import Violation

# Kept small, so that entries are read back from the disk.
LOG_CACHE_BYTES = 20_000
# The latency of waking a core.
WAKE_US = 30


class SimEngine(Engine):
    """An engine on a simulated disk, with an instrumented state machine and log."""

    def __init__(
        self, config: NodeConfig, environment: EngineEnvironment, disk: Disk, cpu: Cpu, witness: Witness
    ) -> None:
        self._store_type = partial(SimStore, disk=disk)
        self._machine_type = partial(SimMachine, witness=witness, disk=disk, cpu=cpu)
        self._log_type = partial(LOG_TYPES[-1], map_size=MAP_BYTES, cache_bytes=LOG_CACHE_BYTES)
        super().__init__(config, environment)
        self._watch_truncations()

    def _watch_truncations(self) -> None:
        log, truncate_from = self._log, self._log.truncate_from

        def watched(index: int) -> None:
            # A leader never retracts an entry of its own term, and this log's term is that of the newest leader.
            if index <= log.last_index and log.last_term == log.term:
                raise Violation(f"node {self._config.node_id} drops {index}, of the term of the present leader")
            truncate_from(index)

        log.truncate_from = watched  # type: ignore[method-assign]

    @property
    def has_diverged(self) -> bool:
        """Whether the node has stopped serving because it found its state to be wrong."""
        return self._diverged

    @property
    def log(self) -> RaftLog:
        return self._log


# New engines use the last type. Mutants append a faulty log type here.
LOG_TYPES: list[type[RaftLog]] = [RaftLog]


class SimCore(Core):
    """The real core without its thread: the timeline runs its iterations."""

    def __init__(
        self, config: NodeConfig, peers: SimPeers, loop: SimLoop, loop_side: LoopCallbacks, wake: Callable[[int], None]
    ) -> None:
        """`wake(in_us)` schedules an iteration within that many microseconds."""
        super().__init__(config, peers, loop, loop_side)  # type: ignore[arg-type]  # peers stand in for TCP's
        self._wake_node = wake
        self.is_dead = False

    def post(self, call: Callable[[], None]) -> None:
        if not self.is_dead:
            super().post(call)

    def _wake(self) -> None:
        if not self.is_dead:
            self._wake_node(WAKE_US)

    def call_on_loop(self, call: Callable[[], None]) -> None:
        if not self.is_dead:
            super().call_on_loop(call)

    def open(self, engine: SimEngine) -> None:
        self._take_engine(engine)

    @property
    def engine(self) -> SimEngine:
        assert isinstance(self._engine, SimEngine)
        return self._engine

    def iterate(self) -> float:
        """Runs one iteration, like `Core._iterate` up to `flush`. Returns the seconds until the next one is due."""
        self._wait_s = 0.0
        self._take_calls()
        wait_s = self._engine.poll()
        self._resolve_commit_waiters()
        self._update_health()
        return wait_s if self._inbox.empty() else 0.0

    def flush(self) -> None:
        """Passes an iteration's results to the event loop."""
        self._flush_to_loop()
