"""The SDK's workers claim their own starts, as Celery's do, while they lose contact with the cluster.

Each worker calls more handlers than it has slots. A handler waits for a slot, claims its start, and then works.
"""

import asyncio
import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftsched import Context
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.session import Session
from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import JobsCreated, Result
from raftsched.store import rows
from tests.sim.actors.sdk_worker import StartWorker, sdk_workers
from tests.sim.checks.final_checks import StateView
from tests.sim.lost_contact import SESSION_TTL_MS, LostContact, healthy_cluster
from tests.sim.simulation import Simulation
from tests.sim.world.timeline import SECOND_US, Violation
from tests.unit.state.support.machines import QUEUE, create_command

FAULTS_S = 20
# Some outages are shorter than this and the session's TTL together, and some are longer.
GRACE_MS = 12_000
_JOBS, _SLOTS, _HANDLER = 80, 4, "task"
_SLOW_US = (SECOND_US, 2 * SECOND_US)
# The replicated clock counts whole milliseconds, and a busy node's clock runs ahead a little (world/cpu.py).
_CLOCK_ERROR_MS = 100

# An execution id and a fencing token.
Lease = tuple[int, int]


@dataclass(slots=True)
class _Pool:
    """The slots of one worker, and the leases whose outcomes have freed one."""

    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_SLOTS))
    ended: list[Lease] = field(default_factory=list)


class _Scenario(LostContact):
    def __init__(self, simulation: Simulation, start_worker: StartWorker, rng: random.Random) -> None:
        super().__init__(simulation, start_worker, rng)
        self.counts: Counter[str] = Counter()
        # What the workers know: the session of each claim, the outcomes that it follows, and who has succeeded.
        self._claims: dict[Lease, tuple[Session, list[Lease]]] = {}
        self._succeeded: set[Lease] = set()
        # What the cluster has stored: each execution's row, and the tokens under which it has become RUNNING.
        self._rows: dict[int, rows.ExecutionRow] = {}
        self._started: defaultdict[int, list[int]] = defaultdict(list)
        # A handler cannot raise a violation, which would only fail its attempt.
        self._violations: list[str] = []

    def play(self) -> None:
        simulation, rng, timeline = self._simulation, self._rng, self._simulation.timeline
        simulation.witness.on_execution_changed = self._changed
        self._create()
        for _ in range(3):
            self._add_worker()
        faults = [self._kill_worker, self._cut_off_worker]
        # A change of leader extends the sessions, which would hide a grace time that is too short.
        if simulation.seed % 2:
            faults += rng.choices([self._cut_off_worker, self._crash_leader, self._isolate_nodes], k=2)
        for fault in faults:
            timeline.after(int(rng.uniform(1, FAULTS_S) * SECOND_US), fault)
        for at_s in range(2, FAULTS_S, 4):
            timeline.after(at_s * SECOND_US, self._move_homes)
        timeline.run_until(timeline.now_us + FAULTS_S * SECOND_US)
        simulation.until(600 * SECOND_US, self._is_over, "all executions finished")
        if self._violations:
            raise Violation(self._violations[0])
        simulation.until(60 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        core = simulation.nodes[0].live
        StateView(core.machine, core.store).check_indexes()
        for execution, row in self._rows.items():
            if row.status != ExecutionState.SUCCEEDED or (execution, row.token) not in self._succeeded:
                raise Violation(f"execution {execution} has ended as {row}")

    def _create(self) -> None:
        create = create_command(_JOBS, due_ms=self._simulation.timeline.true_ms, handler=_HANDLER, max_attempts=5)
        results: list[Result] = []
        self._simulation.nodes[0].live.submit_nowait(command_pb2.Command(create_jobs=create), 1, results.append)
        self._simulation.until(10 * SECOND_US, lambda: results, "the jobs exist")
        assert isinstance(results[0], JobsCreated), results

    def _add_worker(self) -> None:
        self._workers.append(self._start_worker(2 * _SLOTS, [QUEUE], {_HANDLER: partial(self._run, _Pool())}))

    def _move_homes(self) -> None:
        """Makes workers change their home, so that claims can overtake the outcomes on the way to the slow node."""
        network, (slow, *others) = self._simulation.network, self._simulation.nodes
        refusing = self._rng.choice(others)
        for worker in self._workers:
            network.slow_down([(worker.number, slow.number)], _SLOW_US)
            network.refuse(worker.number, refusing.number)
        self._simulation.timeline.after(2 * SECOND_US, network.allow_all)

    def _is_over(self) -> bool:
        return bool(self._violations) or sum(row.status in TERMINAL for row in self._rows.values()) == _JOBS

    async def _run(self, pool: _Pool, context: Context, _payload: bytes) -> None:
        lease, (block, _) = (context.execution_id, context.token), context.location
        assert isinstance(block, HeldLeaseBlock)
        session = block.session
        assert isinstance(session, Session)
        async with pool.slots:
            self._claims[lease] = session, list(pool.ended)
            outcome = await session.own_starts.claim(context, "")
            if not outcome.is_granted:
                # The lease has ended, so the cluster must ignore this success.
                self.counts["refused claims"] += 1
                return
            tokens = self._started[context.execution_id]
            if context.token not in tokens or outcome.had_begun != (tokens[0] != context.token):
                self._violations.append(f"{lease} got had_begun={outcome.had_begun}, after the starts {tokens}")
            self.counts["later starts" if outcome.had_begun else "first starts"] += 1
            await asyncio.sleep(self._rng.choice((0.01, 0.01, 0.5, 2, 2, 4, 12)))
            pool.ended.append(lease)
            if not outcome.had_begun and self._rng.random() < 0.1:
                raise RuntimeError("the first attempt fails")
            self._succeeded.add(lease)

    def _changed(self, _context: ApplyContext, execution: int, value: bytes) -> None:
        old, new = self._rows.get(execution), rows.ExecutionRow.unpack(value)
        self._rows[execution] = new
        if old is None or old.status == new.status:
            return
        if new.status == ExecutionState.RUNNING:
            self._check_start((execution, new.token))
            self._started[execution].append(new.token)
        elif old.status == ExecutionState.RUNNING and new.status == ExecutionState.PENDING:
            self._check_loss((execution, old.token))

    def _check_start(self, lease: Lease) -> None:
        if lease not in self._claims:
            raise Violation(f"{lease} is RUNNING without a claim")
        for execution, token in self._claims[lease][1]:
            row = self._rows[execution]
            if row.token == token and row.status == ExecutionState.RUNNING:
                raise Violation(f"the claim of {lease} is stored without the outcome of {execution, token}")

    def _check_loss(self, lease: Lease) -> None:
        self.counts["lost runs"] += 1
        silent_ms = (self._simulation.timeline.now_s - self._claims[lease][0].renewed_s) * 1000
        if silent_ms < SESSION_TTL_MS + GRACE_MS - _CLOCK_ERROR_MS:
            raise Violation(f"the run of {lease} is lost within its grace time, {silent_ms:.0f} ms after a renewal")


def run_own_starts(seed: int, directory: Path) -> Counter[str]:
    """Returns how often each kind of event has occurred. Raises Violation."""
    with healthy_cluster(seed, directory) as simulation, sdk_workers(simulation, run_grace_ms=GRACE_MS) as start:
        scenario = _Scenario(simulation, start, random.Random(f"own starts {seed}"))
        scenario.play()
        return scenario.counts
