"""Runs a mix on a simulated cluster, and records when its healthy jobs start, and which of them die."""

import asyncio
import math
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby

from raftsched import Context, PermanentError, RetryAfter
from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import get_execution
from raftsched.state.results import Rejected, Result
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER, LIMIT_SCOPE_QUEUE
from tests.sim.actors.sdk_worker import StartWorker
from tests.sim.mixed_fleets.mixes import POLLING_S, Error, Mix, Process
from tests.sim.mixed_fleets.world import HANDLERS, QUEUES, cluster, packed_profile
from tests.sim.simulation import Simulation
from tests.sim.world.timeline import SECOND_US, Violation

# A run ends once each healthy job has started or died, or else this long after the last job or fault.
_PATIENCE_S = 80
# Slow rounds make larger log entries, which are cheaper to simulate.
_ROUND_US = (5_000, 15_000)
_DRAIN_S = 5
_BREAKERS = {"handler": (LIMIT_SCOPE_HANDLER, "*"), "queue": (LIMIT_SCOPE_QUEUE, QUEUES[0])}


@dataclass(slots=True)
class Record:
    """What has become of the healthy jobs, by their positions in `Mix.jobs`. Times count from the mix's beginning."""

    # The start of each job's first attempt that did not fail.
    started_s: dict[int, float] = field(default_factory=dict)
    dead: set[int] = field(default_factory=set)
    ended_s: float = 0


def play(seed: int, mix: Mix, *, has_circuits: bool = True) -> Record:
    """Raises Violation if a check of the witness fails."""
    with cluster(seed, mix.nodes, _ROUND_US) as (simulation, start_worker):
        return _Playback(simulation, start_worker, mix).run(has_circuits=has_circuits)


class _Playback:
    def __init__(self, simulation: Simulation, start_worker: StartWorker, mix: Mix) -> None:
        self._nodes, self._timeline, self._start_worker = simulation.nodes, simulation.timeline, start_worker
        self._mix, self._jobs, self._record = mix, mix.jobs(), Record()
        self._begin_s = self._timeline.now_s + 1
        # The executions of the healthy jobs that have failed, and have neither started again nor died.
        self._failed: dict[int, int] = {}

    @property
    def _now_s(self) -> float:
        return self._timeline.now_s - self._begin_s

    def run(self, *, has_circuits: bool) -> Record:
        mix, record = self._mix, self._record
        if not has_circuits:
            self._put_limit(command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="*", ignore_streaks=True))
        elif mix.breaker:
            scope, name = _BREAKERS[mix.breaker]
            self._put_limit(command_pb2.PutLimit(scope=scope, name=name, circuit_breaker=True))
        for process in mix.workers:
            self._timeline.after(self._until_us(process.begin_s), partial(self._start, process))
        for sent_s, numbers in groupby(range(len(self._jobs)), lambda number: self._jobs[number].sent_s):
            self._timeline.after(self._until_us(sent_s), partial(self._send, [*numbers]))
        healthy = sum(not job.error for job in self._jobs)
        end_s = _PATIENCE_S + max(self._jobs[-1].sent_s, mix.sound_from_s if mix.sound_from_s < math.inf else 0)
        while len(record.started_s) + len(record.dead) < healthy and self._now_s < end_s:
            self._timeline.run_until(self._timeline.now_us + SECOND_US)
            self._find_dead()
        record.ended_s = self._now_s
        return record

    def _until_us(self, time_s: float) -> int:
        return int((time_s - self._now_s) * SECOND_US)

    def _put_limit(self, put: command_pb2.PutLimit) -> None:
        self._nodes[0].live.submit_nowait(command_pb2.Command(put_limit=put), 1, _require_success)

    def _start(self, process: Process) -> None:
        worker = self._start_worker(process.slots, QUEUES[:1], dict.fromkeys(HANDLERS, partial(self._run, process)))
        if process.end_s < math.inf:
            self._timeline.after(self._until_us(process.end_s), partial(worker.drain, _DRAIN_S))

    def _send(self, numbers: list[int]) -> None:
        create = command_pb2.CreateJobs(key_namespace="default", key=str(numbers[0]), fingerprint=bytes(16))
        profiles: dict[bytes, int] = {}
        for number in numbers:
            index = profiles.setdefault(packed_profile(self._jobs[number].workload, number), len(profiles))
            create.jobs.add(profile=index, due_ms=self._timeline.true_ms, payload=b"%d" % number)
        create.profiles.extend(profiles)
        node = self._nodes[numbers[0] % len(self._nodes)]
        node.live.submit_nowait(command_pb2.Command(create_jobs=create), len(numbers), _require_success)

    def _find_dead(self) -> None:
        view = self._nodes[0].live.machine.view()
        for number, execution in [*self._failed.items()]:
            if get_execution(view, execution).row.status == ExecutionState.DEAD_LETTER:
                self._record.dead.add(number)
                del self._failed[number]

    async def _run(self, process: Process, context: Context, payload: bytes) -> None:
        """The handler of all jobs."""
        job, now_s = self._jobs[number := int(payload)], self._now_s
        error: Error = "" if job.error == "polling" and now_s > job.sent_s + POLLING_S else job.error
        run_s = job.run_s
        if process.error:
            error, run_s = process.error, 0.001
        elif any(begin_s <= now_s < end_s for begin_s, end_s in self._mix.outages):
            error, run_s = "retryable", self._mix.refusal_s
        if not job.error and not error:
            self._record.started_s.setdefault(number, now_s)
            self._failed.pop(number, None)
        elif not job.error and number not in self._record.started_s:
            self._failed[number] = context.execution_id
        await asyncio.sleep(run_s)
        if error:
            raise {"retryable": OSError(), "permanent": PermanentError(), "polling": RetryAfter(1)}[error]


def _require_success(result: Result) -> None:
    if isinstance(result, Rejected):
        raise Violation(f"a command has failed: {result}")
