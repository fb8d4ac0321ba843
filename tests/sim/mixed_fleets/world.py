"""A cluster with a fleet that a seed has drawn, and the record of every handler that has run on it."""

import asyncio
import math
import random
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from raftsched import Context, StopReason
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Rejected, Result
from raftsched.v1 import limit_pb2
from tests.sim.actors.sdk_worker import SdkWorker, StartWorker, sdk_workers
from tests.sim.checks.final_checks import StateView
from tests.sim.simulation import MEMORY, Settings, Simulation, quiet_logs
from tests.sim.world.node import ROUND_US
from tests.sim.world.timeline import SECOND_US, Violation
from tests.unit.state.support.machines import profile

QUEUES = ("a", "b", "c", "unused")
HANDLERS = tuple(f"h{number}" for number in range(6))
_JOBS_PER_CREATE = 500


@dataclass(frozen=True, slots=True)
class Workload:
    """Jobs with the same settings. Each takes from half to one and a half times `run_s`."""

    run_s: float
    queue: str = QUEUES[0]
    priority: int = 0
    tenant: str = "t0"
    handler: str = HANDLERS[0]
    # The concurrency key, in which "{}" stands for the job's number.
    key: str = ""
    key_limit: int = 1
    run_timeout_ms: int = 0
    max_attempts: int = 3
    # The backoff doubles from 1 s up to this.
    max_backoff_s: int = 60


@dataclass(slots=True, eq=False)
class Host:
    """The machine of one worker. A broken one fails every job within a millisecond."""

    slots: int
    slowdown: int = 1
    is_broken: bool = False


@dataclass(slots=True)
class Run:
    # Jobs are numbered from 0, in the order of sending.
    job: int
    workload: Workload
    host: Host
    attempt: int
    sent_s: float
    started_s: float
    ended_s: float = math.inf


@contextmanager
def cluster(seed: int, nodes: int, round_us: tuple[int, int] = ROUND_US) -> Iterator[tuple[Simulation, StartWorker]]:
    """Yields a healthy cluster without faults or workers. All checks of the witness apply, such as that of digests."""
    settings = Settings(
        nodes=nodes, workers=0, clients=0, session_ttl_ms=10_000, log_keep_entries=None, round_us=round_us
    )
    with (
        quiet_logs(),
        tempfile.TemporaryDirectory(prefix="raftsched-sim-", dir=MEMORY if MEMORY.is_dir() else None) as directory,
        closing(Simulation(seed, Path(directory), settings)) as simulation,
        sdk_workers(simulation) as start_worker,
    ):
        for node in simulation.nodes:
            node.start()
        simulation.until(10 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        yield simulation, start_worker
        core = simulation.nodes[0].live
        StateView(core.machine, core.store).check_indexes()


class Fleet:
    """A scenario may change `hosts` before it calls `start`. `runs` is in order of start, and omits failures."""

    def __init__(self, simulation: Simulation, start_worker: StartWorker, rng: random.Random) -> None:
        self.rng = rng
        sizes = rng.choice(((1, 2, 4), (1, 4, 8), (2, 8, 16), (1, 16, 100)))
        self.hosts = [Host(rng.choice(sizes)) for _ in range(rng.randint(2, 4))]
        self.hosts.append(Host(500 if rng.random() < 0.15 else sizes[-1]))
        rng.shuffle(self.hosts)
        self.workers: dict[Host, SdkWorker] = {}
        self.runs: list[Run] = []
        # The jobs that were sent and have not begun.
        self.waiting: Counter[Workload] = Counter()
        # While the service that all handlers call is down, they fail like a broken host. `refused` counts those calls.
        self.is_service_down, self.refused = False, 0
        self._sent: list[tuple[Workload, float]] = []
        self._begun: set[int] = set()
        self._simulation, self._start_worker = simulation, start_worker

    @property
    def now_s(self) -> float:
        return self._simulation.timeline.now_s

    @property
    def slots(self) -> int:
        return sum(host.slots for host in self.hosts if not host.is_broken)

    @property
    def dead_letters(self) -> int:
        return self._simulation.nodes[0].live.machine.counters.dead_letters

    def start(self) -> None:
        queues = self.rng.sample(QUEUES, len(QUEUES))
        for host in self.hosts:
            self.workers[host] = self._start_worker(
                host.slots, queues, dict.fromkeys(HANDLERS, partial(self._run, host))
            )
        # No deadline expires in the first 10 s of a leader.
        self.wait(11)

    def wait(self, seconds: float, done: Callable[[], bool] | None = None) -> bool:
        """Lets time pass, or less of it if `done` comes true. Returns whether it has."""
        timeline = self._simulation.timeline
        return timeline.run_until(timeline.now_us + int(seconds * SECOND_US), done)

    def put_limit(self, scope: str, name: str, **values: int) -> None:
        number = limit_pb2.LimitScope.Value(f"LIMIT_SCOPE_{scope.upper()}")
        self._submit(command_pb2.Command(put_limit=command_pb2.PutLimit(scope=number, name=name, **values)), 1)

    def send(self, workload: Workload, count: int) -> None:
        """Creates jobs through any node, and waits for that."""
        for first in range(0, count, _JOBS_PER_CREATE):
            create = command_pb2.CreateJobs(key_namespace="default", key=str(len(self._sent)), fingerprint=bytes(16))
            profiles: dict[bytes, int] = {}
            for _ in range(min(count - first, _JOBS_PER_CREATE)):
                index = profiles.setdefault(packed_profile(workload, job := len(self._sent)), len(profiles))
                create.jobs.add(profile=index, due_ms=self._simulation.timeline.true_ms, payload=b"%d" % job)
                self._sent.append((workload, self.now_s))
                self.waiting[workload] += 1
            create.profiles.extend(profiles)
            self._submit(command_pb2.Command(create_jobs=create), len(create.jobs))

    def mean_slots(self, workload: Workload, since_s: float) -> float:
        """Returns how many slots the workload's handlers have occupied on average."""
        now_s, runs = self.now_s, (run for run in self.runs if run.workload == workload)
        return sum(max(0, min(run.ended_s, now_s) - max(run.started_s, since_s)) for run in runs) / (now_s - since_s)

    def _submit(self, command: command_pb2.Command, ops: int) -> None:
        results: list[Result] = []
        self.rng.choice(self._simulation.nodes).live.submit_nowait(command, ops, results.append)
        if not self.wait(10, lambda: bool(results)) or isinstance(results[0], Rejected):
            raise Violation(f"{command.WhichOneof('op')} has failed: {results}")

    async def _run(self, host: Host, context: Context, payload: bytes) -> None:
        """The handler of all jobs. Like a blocking call in a thread, it ignores its run timeout."""
        if host.is_broken:
            await asyncio.sleep(0.001)
            raise OSError("this host is broken")
        if self.is_service_down:
            self.refused += 1
            await asyncio.sleep(0.001)
            raise ConnectionRefusedError("the service is down")
        workload, sent_s = self._sent[job := int(payload)]
        self.runs.append(run := Run(job, workload, host, context.attempt, sent_s, self.now_s))
        self.waiting[workload] -= job not in self._begun
        self._begun.add(job)
        end_s = self.now_s + workload.run_s * host.slowdown * self.rng.uniform(0.5, 1.5)
        try:
            await asyncio.sleep(end_s - self.now_s)
        except asyncio.CancelledError:
            if context.stop_reason is not StopReason.RUN_TIMEOUT:
                raise
            await asyncio.sleep(end_s - self.now_s)
        finally:
            run.ended_s = self.now_s


def packed_profile(workload: Workload, job: int) -> bytes:
    fields = ("queue", "priority", "tenant", "handler", "run_timeout_ms", "max_attempts")
    settings = {field: getattr(workload, field) for field in fields}
    settings["max_backoff_ms"] = 1_000 * workload.max_backoff_s
    if workload.key:
        settings |= {"concurrency_key": workload.key.format(job), "concurrency_limit": workload.key_limit}
    return profile(**settings).SerializeToString(deterministic=True)
