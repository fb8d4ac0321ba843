"""Kills a cluster under load, and inspects the tails that this leaves in its logs.

A node's *tail* is the part of its log that its stored state does not include yet. A node writes its state only every
200 ms, so the newest confirmed work exists nowhere else.
"""

import itertools
import json
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import grpc

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.raft.entries import content_of
from raftsched.raft.log import RaftLog
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.jobs import get_job
from raftsched.store.environment import Store
from raftsched.v1 import execution_pb2, job_pb2, worker_pb2
from tests.cluster.harness import Cluster
from tests.cluster.ledger import recorded_job
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import Message, RawWorker
from tests.released.mixed import MixedCluster
from tests.waiting import DEADLINE_S, sleep_while, until

# Every tail must have one command of each set.
_REQUIRED_COMMANDS = ({"create_jobs", "create_each", "create_many"}, {"fire"}, {"lease", "lease_many"}, {"ack"})
_LEASE_SIZE = 4


@dataclass
class Confirmed:
    """What a cluster had confirmed to its clients and workers. A job is named by the key in its payload."""

    # The nodes in the order in which they stopped. The last one was the leader.
    stopped: list[int]
    # The id of each created job.
    jobs: dict[str, int] = field(default_factory=dict)
    # The execution id and the fencing token of each job that succeeded. Its result is its key.
    successes: dict[str, list[int]] = field(default_factory=dict)
    # The log index of the last create.
    index: int = 0


def kill_under_load(cluster: Cluster) -> Confirmed:
    """Creates and runs jobs on three nodes, and stops the nodes one by one, so that their logs differ."""
    leader = cluster.leader()
    first, second = (number for number in cluster.nodes if number != leader)
    confirmed = Confirmed([first, second, leader])
    with ExitStack() as stack:
        workers = {number: stack.enter_context(RawWorker(cluster.node(number))) for number in (second, leader)}
        load = _Load(cluster, workers, confirmed)
        load.run(rounds=3)
        # The rest has to happen before the nodes write their states again.
        cluster.commit_states()
        load.run(rounds=2)
        cluster.nodes[first].freeze()
        load.run(rounds=2)
        load.confirm(*load.create(leader, 1))
        cluster.nodes[second].freeze()
        _, unconfirmed = load.create(leader, 1)
        sleep_while("the leader appends an entry that it cannot commit", 0.1)
        for number in reversed(confirmed.stopped):
            cluster.nodes[number].kill()
        assert unconfirmed.exception() is not None
    return confirmed


class _Load:
    """Clients and workers, which use the protocol directly: the SDK does not report when a success is confirmed.

    A backlog of several priorities and tenants makes each lease depend on the release's scheduling rules.
    """

    def __init__(self, cluster: Cluster, workers: dict[int, RawWorker], confirmed: Confirmed) -> None:
        self._cluster, self._workers, self._confirmed = cluster, workers, confirmed
        self._job_numbers = itertools.count()
        self._round = 0
        for number, worker in workers.items():
            self.confirm(*self.create(number, 20))
            worker.hello(f"worker-{number}", "default")
            worker.credit(_LEASE_SIZE)
        # The lease that each worker acknowledges in the next round.
        self._leases = {worker: worker.lease() for worker in workers.values()}

    def create(self, node: int, count: int) -> tuple[list[str], grpc.Future]:
        """Starts a call that creates jobs, and returns their keys and the call."""
        jobs = {}
        for number in itertools.islice(self._job_numbers, count):
            key = f"job {number}"
            job = jobs[key] = recorded_job(key)
            job.priority, job.tenant = number % 2, f"tenant-{number % 3}"
            job.run_at.FromMilliseconds(now_ms() + number % 5 * 10)
        request = job_pb2.BatchCreateJobsRequest(jobs=jobs.values())
        return list(jobs), self._cluster.node(node).jobs.BatchCreateJobs.future(request, timeout=DEADLINE_S)

    def confirm(self, keys: list[str], call: grpc.Future) -> None:
        response = call.result()
        self._confirmed.jobs.update(zip(keys, response.job_ids, strict=True))
        self._confirmed.index = max(self._confirmed.index, response.index)

    def run(self, *, rounds: int) -> None:
        """In each round, every worker's node gets a create, an ack and a request for a lease, all at once."""
        for _ in range(rounds):
            self._round += 1
            creates = [self.create(number, _LEASE_SIZE + 1) for number in self._workers]
            acknowledged = {worker: self._acknowledge(worker) for worker in self._leases}
            for keys, call in creates:
                self.confirm(keys, call)
            for worker, successes in acknowledged.items():
                assert worker.receive("confirm").confirm == worker_pb2.Confirm(sequence=self._round)
                self._confirmed.successes |= successes
                self._leases[worker] = worker.lease()

    def _acknowledge(self, worker: RawWorker) -> dict[str, list[int]]:
        """Reports the worker's lease as successful, and asks for another one. Returns the reported successes."""
        lease = self._leases[worker]
        keys = [json.loads(payload)["key"] for payload in lease.payloads]
        times_ms = [now_ms()] * len(keys)
        completed = worker_pb2.Completed(
            token=lease.token,
            execution_ids=lease.execution_ids,
            started_ms=times_ms,
            ended_ms=times_ms,
            results=map(str.encode, keys),
        )
        worker.send(Message(ack=worker_pb2.Ack(sequence=self._round, leases=[completed])))
        worker.credit((self._round + 1) * _LEASE_SIZE)
        return {key: [execution, lease.token] for key, execution in zip(keys, lease.execution_ids, strict=True)}


def require_confirmed(cluster: MixedCluster, confirmed: Confirmed) -> None:
    """Asserts that the cluster has the confirmed jobs and successes, and runs the other jobs of the default queue."""
    cluster.wait_level(levels.HIGHEST)
    cluster.start_worker("worker")
    unfinished = confirmed.jobs.keys() - confirmed.successes.keys()
    # The worker's log is much cheaper to poll than the list of all jobs.
    until(lambda: {run.key for run in cluster.runs()} >= unfinished, "the other jobs have run")
    jobs = partial(cluster.api.list_jobs, queue="default")
    until(lambda: {job.state for job in jobs()} == {job_pb2.JOB_STATE_SUCCEEDED}, "all jobs succeed")
    assert {run.key for run in cluster.runs()} == unfinished
    assert {json.loads(job.payload)["key"]: job.id for job in jobs()} == confirmed.jobs
    for key, (execution, token) in confirmed.successes.items():
        found = [(one.id, one.token, one.state) for one in cluster.api.executions(confirmed.jobs[key])]
        assert found == [(execution, token, execution_pb2.EXECUTION_STATE_SUCCEEDED)]
        assert _result(cluster, execution) == key.encode()
    cluster.wait_equal_digests()


def _result(cluster: Cluster, execution: int) -> bytes:
    request = execution_pb2.GetResultRequest(execution_id=execution, read=job_pb2.ReadOptions(linearizable=True))
    return cluster.api.call(lambda node: node.executions.GetResult(request, timeout=DEADLINE_S)).result


@dataclass(frozen=True)
class Tail:
    """The tail of one node's log."""

    indexes: range
    commit_index: int
    commands: set[str]
    # The keys of the confirmed creates and successes that the node's stored state lacks.
    creates: set[str]
    successes: set[str]


def read_tail(data_dir: Path, confirmed: Confirmed) -> Tail:
    """Reads a stopped node's tail. Opening the state adds today's tables to it, so pass a copy of a fixture."""
    store, log = Store(data_dir / "state", any_level=True), RaftLog(data_dir / "log")
    with closing(store), store.read() as view, closing(log):
        indexes = range(view.state().applied_index + 1, log.last_index + 1)
        commands = [command for index in indexes for command in content_of(log.entry(index).command).commands]

        def has_succeeded(execution: int) -> bool:
            record = get_execution(view, execution)
            return record is not None and record.row.status == execution_pb2.EXECUTION_STATE_SUCCEEDED

        return Tail(
            indexes,
            log.commit_index,
            commands={command_pb2.Command.FromString(command).WhichOneof("op") for command in commands},
            creates={key for key, job in confirmed.jobs.items() if get_job(view, job) is None},
            successes={key for key, (execution, _) in confirmed.successes.items() if not has_succeeded(execution)},
        )


def unmet_requirements(directories: Path, confirmed: Confirmed) -> list[str]:
    """Returns the requirements for a fixture that the nodes' data below `directories` does not meet."""
    tails = [read_tail(directories / f"node-{number}", confirmed) for number in confirmed.stopped]
    first, second, leader = tails
    requirements = {
        "every tail has a create, a Fire, a Lease and an Ack": all(
            tail.commands & required for tail in tails for required in _REQUIRED_COMMANDS
        ),
        "the logs differ in length": first.indexes.stop < second.indexes.stop < leader.indexes.stop,
        "some confirmed creates are only in the tails": first.creates & second.creates & leader.creates,
        "some confirmed successes are only in the tails": first.successes & second.successes & leader.successes,
        "a confirmed create lies beyond the followers' commit indexes": second.commit_index < confirmed.index,
    }
    return [requirement for requirement, is_met in requirements.items() if not is_met]
