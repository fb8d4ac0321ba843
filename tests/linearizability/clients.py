"""The clients that create, cancel and read jobs, and record every call.

Each client stays with one node and never retries. A partitioned node therefore keeps getting calls, and does not delay
the clients of other nodes.
"""

import itertools
import random
import threading
from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import grpc

from raftsched.v1 import job_pb2
from tests.cluster.api import RETRYABLE, Api, error_of
from tests.cluster.harness import Cluster
from tests.linearizability.history import Call, Kind, Outcome, Stopwatch

READERS_PER_NODE = 2
# The mean time between two calls of one client.
WRITE_GAP_S = 0.08
READ_GAP_S = 0.06
# A node batches concurrent creates only if their deadline is over a second away. These values cover both paths.
WRITE_DEADLINES_S = (0.3, 0.6, 1.5)
READ_DEADLINES_S = (0.2, 0.4, 1.0)
# Clients choose among this many of the latest jobs.
RECENT = 6
# Each cancel of unknown outcome doubles Porcupine's search in its job.
CANCELS_PER_JOB = 3
# No job becomes due during a run, so only the clients change jobs.
DELAY_S = 365 * 86_400

OUTCOMES: dict[int, Outcome] = {job_pb2.JOB_STATE_SCHEDULED: "scheduled", job_pb2.JOB_STATE_CANCELLED: "cancelled"}


class Clients:
    """One writer and several readers for each node."""

    def __init__(self, cluster: Cluster, stopwatch: Stopwatch, seed: int) -> None:
        self.calls: list[Call] = []
        # Errors that no fault explains, by their description.
        self.unexpected_errors: Counter[str] = Counter()
        self._cluster = cluster
        self._stopwatch = stopwatch
        self._seed = seed
        self._stopped = threading.Event()
        self._lock = threading.Lock()
        self._names = (f"j{number}" for number in itertools.count(1))
        self._attempted: deque[str] = deque(maxlen=RECENT)
        self._confirmed: deque[Call] = deque(maxlen=RECENT)
        self._cancels: Counter[str] = Counter()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the clients during the block. An exception of a client is raised at the end."""
        roles = [(self._write, WRITE_GAP_S), *[(self._read, READ_GAP_S)] * READERS_PER_NODE]
        clients = list(itertools.product(self._cluster.nodes, roles))
        with ThreadPoolExecutor(len(clients)) as pool:
            loops = [pool.submit(self._loop, client, node, *role) for client, (node, role) in enumerate(clients)]
            try:
                yield
            finally:
                self._stopped.set()
        for loop in loops:
            loop.result()

    def read_everything(self, node: int) -> list[Call]:
        """Lists all jobs on a node linearizably.

        Returns one read for each job name used, whether or not the job exists.
        """
        with closing(Api([self._cluster.addresses[node]])) as api:
            call_ns = self._stopwatch.now_ns()
            jobs = api.list_jobs()
            return_ns = self._stopwatch.now_ns()
        lacking = {call.job for call in self.calls} - {job.name for job in jobs}
        results = [(job.name, OUTCOMES[job.state], job.id) for job in jobs]
        results += [(name, "absent", 0) for name in sorted(lacking)]
        client = (node - 1) * (1 + READERS_PER_NODE)
        return [Call(client, node, "read", name, call_ns, return_ns, *result) for name, *result in results]

    def _loop(self, client: int, node: int, act: Callable[[int, int, random.Random], None], gap_s: float) -> None:
        rng = random.Random(f"{self._seed} client {client}")
        while not self._stopped.wait(rng.uniform(0, 2 * gap_s)):
            act(client, node, rng)

    def _write(self, client: int, node: int, rng: random.Random) -> None:
        jobs, deadline_s = self._cluster.node(node).jobs, rng.choice(WRITE_DEADLINES_S)
        if rng.random() < 0.4 and (target := self._job_to_cancel(rng)):
            cancel = job_pb2.CancelJobRequest(id=target.id)
            self._record(client, node, "cancel", target.job, lambda: jobs.CancelJob(cancel, timeout=deadline_s))
            return
        with self._lock:
            name = next(self._names)
            self._attempted.append(name)
        job = job_pb2.Job(name=name, handler="never", delay={"seconds": DELAY_S})
        create = job_pb2.CreateJobRequest(job=job, request_id=name)
        self._record(client, node, "create", name, lambda: jobs.CreateJob(create, timeout=deadline_s))

    def _job_to_cancel(self, rng: random.Random) -> Call | None:
        with self._lock:
            known = [call for call in self._confirmed if self._cancels[call.job] < CANCELS_PER_JOB]
            if not known:
                return None
            target = rng.choice(known)
            self._cancels[target.job] += 1
            self._attempted.append(target.job)
            return target

    def _read(self, client: int, node: int, rng: random.Random) -> None:
        with self._lock:
            # Reading other nodes' latest writes exposes a stale node. Reading writes in flight exposes a value that is
            # returned and later rolled back.
            elsewhere = [call.job for call in self._confirmed if call.node != node][-2:]
            names = elsewhere if elsewhere and rng.random() < 0.7 else list(self._attempted)
        if names:
            name, deadline_s = rng.choice(names), rng.choice(READ_DEADLINES_S)
            jobs = self._cluster.node(node).jobs
            get = job_pb2.GetJobRequest(name={"name": name}, read={"linearizable": True})
            self._record(client, node, "read", name, lambda: jobs.GetJob(get, timeout=deadline_s))

    def _record(self, client: int, node: int, kind: Kind, name: str, send: Callable[[], Any]) -> None:
        call_ns = self._stopwatch.now_ns()
        try:
            job = send().job
            # A create's response may be read from the store after another client's cancel, so its state is ignored.
            outcome, job_id = "scheduled" if kind == "create" else OUTCOMES[job.state], job.id
        except grpc.RpcError as error:
            outcome, job_id = self._outcome_of(error, kind), 0
        call = Call(client, node, kind, name, call_ns, self._stopwatch.now_ns(), outcome, job_id)
        with self._lock:
            self.calls.append(call)
            if kind != "read" and job_id:
                self._confirmed.append(call)

    def _outcome_of(self, error: grpc.RpcError, kind: Kind) -> Outcome:
        """Maps an error to an outcome.

        Only JOB_NOT_FOUND reveals the state; after other errors a write may still apply.
        """
        code, reason, _ = error_of(error)
        if reason == "JOB_NOT_FOUND":
            return "absent"
        if reason and code not in RETRYABLE:
            with self._lock:
                self.unexpected_errors[f"a {kind} failed with {reason}"] += 1
        return "unknown"
