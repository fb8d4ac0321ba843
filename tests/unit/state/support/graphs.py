"""Builds dependency graphs of jobs, and runs them on a test node."""

import random
from collections.abc import Mapping, Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.state.results import JobsCreated
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.writer import Writer
from raftsched.v1 import job_pb2
from tests.unit.state.support.machines import MINUTE_MS, SUCCEEDED, Node, profile

ALL_SUCCESS, ALL_DONE, ANY_SUCCESS, NONE_FAILED, ANY_FAILED = Rule


def random_rules(rng: random.Random, upstreams: Sequence[Sequence[int]]) -> dict[int, Rule]:
    """Draws a rule for each job that has upstreams. Only a job without downstreams may be an error step."""
    inner = {position for positions in upstreams for position in positions}
    return {
        at: rng.choice([rule for rule in Rule if rule != ANY_FAILED or at not in inner])
        for at, positions in enumerate(upstreams)
        if positions
    }


def graph_command(
    upstreams: Sequence[Sequence[int]] = (),
    *,
    rules: Mapping[int, Rule] | None = None,
    outside: Mapping[int, Sequence[int]] | None = None,
    every_ms: int = 0,
    names: Sequence[str] = (),
    due_ms: int | None = None,
    node: Node | None = None,
    attempts: int = 1,
    overlap: int = job_pb2.OVERLAP_POLICY_ALLOW,
    pause_after_failures: int = 0,
) -> command_pb2.CreateJobs:
    """Returns a command with one job for each item of `upstreams`, which lists the positions of that job's upstreams.

    A job without upstreams is due at once, and recurs if `every_ms` is set. `outside[i]` has the ids of existing jobs
    that job `i` also depends on.
    """
    command = command_pb2.CreateJobs(nodes=names)
    if every_ms:
        command.schedules.add(schedule=command_pb2.Schedule(every_ms=every_ms).SerializeToString())
    known: dict[bytes, int] = {}
    for number, positions in enumerate(upstreams):
        ids = (outside or {}).get(number, ())
        depends = bool(positions or ids)
        rule = (rules or {}).get(number, ALL_SUCCESS) if depends else 0
        settings = profile(
            max_attempts=attempts,
            dependency_rule=rule,
            overlap=overlap,
            pause_after_failures=pause_after_failures,
        )
        place = known.setdefault(settings.SerializeToString(deterministic=True), len(known))
        first_ms = due_ms if due_ms is not None else node.now_ms if node is not None else 0
        command.jobs.add(
            profile=place,
            schedule=0 if depends else len(command.schedules),
            due_ms=0 if depends else first_ms,
            upstreams=id_columns.pack_ids(ids),
            upstream_positions=positions,
        )
    command.profiles.extend(known)
    return command


class Graph:
    """A test node with one worker session, and the executions that are leased to that session."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.session = node.open_session(ttl_ms=10_000_000)
        # The fencing token of each leased execution.
        self.held: dict[int, int] = {}

    def create(self, upstreams: Sequence[Sequence[int]], **settings: object) -> list[int]:
        command = graph_command(upstreams, node=self.node, **settings)  # type: ignore[arg-type]
        return list(self.node.want(JobsCreated, command).job_ids)

    def take(self) -> dict[int, list[int]]:
        """Fires and leases everything that is due. Returns all leased executions, by job."""
        self.node.fire()
        leased = self.node.lease(self.session)
        self.held.update(dict.fromkeys(leased.executions, leased.token))
        by_job: dict[int, list[int]] = {}
        for execution in self.held:
            by_job.setdefault(self.node.execution(execution).job, []).append(execution)
        return by_job

    def finish(self, job: int, *, fail: bool = False) -> int:
        """Acknowledges or fails the job's oldest leased or ready execution, and returns its id."""
        execution = self.take()[job][0]
        token = self.held.pop(execution)
        assert not (self.node.fail if fail else self.node.ack)(token, [execution])
        return execution

    def drain(self) -> int:
        """Applies Tick until the dependency work queue is empty, and returns the number of entries that this took."""
        for count in range(10_000):
            if not self.work():
                return count
            self.node.tick()
        raise AssertionError("the dependency work queue does not become empty")

    def work(self) -> int:
        """Returns the length of the dependency work queue."""
        store = self.node.store
        store.write_deferred()
        return len(list(with_prefix(Writer(store), store.tables.waits, keys.NO_JOB)))

    def state(self, job: int) -> int:
        return self.node.job(job).state

    def fired(self, job: int) -> int:
        """Returns the number of executions that the job has had."""
        return len(self.node.executions_of(job))

    def times(self, job: int) -> list[int]:
        """Returns the scheduled times of the job's executions in minutes, oldest first."""
        return [row.scheduled_for_ms // MINUTE_MS for row in reversed(self.node.executions_of(job))]

    def run_all(self) -> None:
        """Runs whatever becomes ready, until nothing does."""
        while True:
            self.drain()
            if not self.take():
                return
            for execution, token in list(self.held.items()):
                if self.node.state_of(execution) != SUCCEEDED:
                    self.node.ack(token, [execution])
            self.held.clear()


BLOCKED, FIRED, UPSTREAM_FAILED = rows.JOB_BLOCKED, rows.JOB_FIRED, rows.JOB_UPSTREAM_FAILED
