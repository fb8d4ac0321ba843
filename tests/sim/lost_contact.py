"""The SDK's workers run jobs that start at most once beside ordinary ones, while they lose contact with the cluster."""

import asyncio
import math
import random
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

from raftsched import Context
from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.results import JobsCreated, Result
from raftsched.store import keys, rows
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.writer import Writer
from tests.sim.actors.sdk_worker import SdkWorker, StartWorker, sdk_workers
from tests.sim.checks.final_checks import StateView
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.timeline import SECOND_US, Violation
from tests.unit.state.support.machines import QUEUE, create_command

FAULTS_S = 90
SESSION_TTL_MS = 10_000
# The handlers' names, with their jobs' grace times. No outage is as long as that of "patient".
GRACES_MS = {"ordinary": 0, "hasty": 15_000, "patient": 180_000}
_JOBS_PER_HANDLER = 20


@dataclass(slots=True)
class Run:
    handler: str
    job: int
    execution: int
    worker: int
    started_s: float
    ended_s: float = math.inf
    is_complete: bool = False


class LostContact(ABC):
    """What the scenarios share in which workers lose contact: the workers and the faults."""

    def __init__(self, simulation: Simulation, start_worker: StartWorker, rng: random.Random) -> None:
        self._simulation, self._start_worker, self._rng = simulation, start_worker, rng
        self._workers: list[SdkWorker] = []
        # The positions of the killed workers.
        self._killed: set[int] = set()

    @abstractmethod
    def _add_worker(self) -> None: ...

    def _cut_for_a_while(self, pairs: list[tuple[int, int]]) -> None:
        directions = pairs + [(b, a) for a, b in pairs]
        network, timeline = self._simulation.network, self._simulation.timeline
        network.cut(directions)
        timeline.after(int(self._rng.uniform(5, 40) * SECOND_US), lambda: network.heal(directions))

    def _cut_off_worker(self) -> None:
        worker = self._rng.choice(self._workers)
        self._cut_for_a_while([(worker.number, node.number) for node in self._simulation.nodes])

    def _isolate_nodes(self) -> None:
        self._cut_for_a_while([(1, 2), (1, 3), (2, 3)])

    def _kill_worker(self) -> None:
        position = self._rng.choice([at for at in range(len(self._workers)) if at not in self._killed])
        self._killed.add(position)
        self._workers[position].kill()
        self._add_worker()

    def _crash_leader(self) -> None:
        if leader := self._simulation.leader():
            leader.crash(loses_power=True)

    def _executions(self) -> dict[int, rows.ExecutionRow]:
        stored = ExecutionReader(Writer(self._simulation.nodes[0].live.store)).scan()
        return {keys.unpack_id(key): rows.ExecutionRow.unpack(value) for key, value in stored}


class _Scenario(LostContact):
    def __init__(self, simulation: Simulation, start_worker: StartWorker, rng: random.Random) -> None:
        super().__init__(simulation, start_worker, rng)
        self.runs: list[Run] = []

    def play(self) -> None:
        simulation, rng, timeline = self._simulation, self._rng, self._simulation.timeline
        recurring = [job for handler in GRACES_MS for job in self._create(handler)]
        for _ in range(3):
            self._add_worker()
        faults = [
            self._cut_off_worker,
            self._cut_off_worker,
            self._kill_worker,
            self._crash_leader,
            self._isolate_nodes,
        ]
        for fault in rng.choices(faults, k=5):
            timeline.after(int(rng.uniform(0, FAULTS_S) * SECOND_US), fault)
        timeline.run_until(timeline.now_us + (FAULTS_S + 45) * SECOND_US)
        simulation.until(600 * SECOND_US, lambda: self._is_idle(recurring), "all executions finished")
        self._check()

    def _create(self, handler: str) -> list[int]:
        """Creates one-offs, and a recurring job that skips overlapping ticks. Returns the id of the latter."""
        now_ms, grace_ms = self._simulation.timeline.true_ms, GRACES_MS[handler]
        settings = {"handler": handler, "at_most_once": grace_ms > 0, "at_most_once_grace_ms": grace_ms}
        once = create_command(_JOBS_PER_HANDLER, key=f"{handler} once", **settings)
        for job in once.jobs:
            job.due_ms = now_ms + self._rng.randrange(0, FAULTS_S, 10) * 1_000
        series = create_command(due_ms=now_ms + 1_000, every_ms=5_000, max_runs=6, key=handler, **settings)
        results: list[Result] = []
        for create in (once, series):
            self._simulation.nodes[0].live.submit_nowait(command_pb2.Command(create_jobs=create), 1, results.append)
        self._simulation.until(10 * SECOND_US, lambda: len(results) == 2, "the jobs exist")
        assert isinstance(results[1], JobsCreated), results
        return list(results[1].job_ids)

    def _add_worker(self) -> None:
        handlers = dict.fromkeys(GRACES_MS, partial(self._run, len(self._workers)))
        self._workers.append(self._start_worker(self._rng.choice((2, 8)), [QUEUE], handlers))

    async def _run(self, worker: int, context: Context, _payload: bytes) -> None:
        timeline = self._simulation.timeline
        self.runs.append(run := Run(context.handler, context.job_id, context.execution_id, worker, timeline.now_s))
        try:
            await asyncio.sleep(self._rng.choice((0.01, 0.01, 2, 8, 30)))
            run.is_complete = True
        finally:
            run.ended_s = timeline.now_s

    def _is_idle(self, recurring: list[int]) -> bool:
        self._simulation.timeline.run_until(self._simulation.timeline.now_us + 5 * SECOND_US)
        found = self._executions().values()
        counts = Counter(row.job for row in found)
        return all(counts[job] == 6 for job in recurring) and all(row.status in TERMINAL for row in found)

    def _check(self) -> None:
        core = self._simulation.nodes[0].live
        StateView(core.machine, core.store).check_indexes()
        for execution, row in self._executions().items():
            own = [run for run in self.runs if run.execution == execution]
            handler = core.machine.profile(row.profile).handler
            if GRACES_MS[handler] and len(own) > 1:
                raise Violation(f"execution {execution} has started twice: {own}")
            if row.status == ExecutionState.SUCCEEDED:
                is_right = any(run.is_complete for run in own)
            else:
                # A worker that was killed during its claim leaves no run.
                was_killed = own[0].worker in self._killed if own else bool(self._killed)
                may_be_lost = handler == "hasty" or (handler == "patient" and was_killed)
                is_right = may_be_lost and row.error.startswith("outcome unknown")
            if not is_right:
                raise Violation(f"execution {execution} of {handler} has ended as {row}, after {own}")
        for earlier, later in pairwise(sorted(self.runs, key=lambda run: (run.job, run.started_s))):
            if earlier.job == later.job and later.started_s < earlier.ended_s:
                raise Violation(f"a job ran beside itself: {earlier}, {later}")


@contextmanager
def healthy_cluster(seed: int, directory: Path, nodes: int = 3) -> Iterator[Simulation]:
    """Yields a simulation whose nodes are ready, and that has neither clients nor workers."""
    settings = Settings(nodes, workers=0, clients=0, session_ttl_ms=SESSION_TTL_MS, log_keep_entries=None)
    with quiet_logs(), closing(Simulation(seed, directory, settings)) as simulation:
        for node in simulation.nodes:
            node.start()
        simulation.until(20 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        yield simulation


def run_lost_contact(seed: int, directory: Path) -> list[Run]:
    """Returns the handlers' runs. Raises Violation."""
    with healthy_cluster(seed, directory) as simulation, sdk_workers(simulation) as start:
        scenario = _Scenario(simulation, start, random.Random(f"lost contact {seed}"))
        scenario.play()
        return scenario.runs
