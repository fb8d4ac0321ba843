"""A real state machine with a lease planner for each node, and workers that act in virtual time."""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import HOUR_MS
from raftsched.state.queries.ejections import ejected_workers
from raftsched.state.results import Leased, LimitStored
from raftsched.state.scheduler.circuits import OpenCircuit
from raftsched.store import keys
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node

HANDLERS = frozenset({"mail", "other", "shell.run"})


class Attempt(NamedTuple):
    job: int
    execution: int
    token: int
    number: int
    # The job's payload. A job with the tag "bad" fails on every worker.
    tag: str
    handler: str
    session: int
    started_ms: int


Fails = Callable[[Attempt], bool]


def always(_attempt: Attempt) -> bool:
    return True


def never(_attempt: Attempt) -> bool:
    return False


@dataclass
class Worker:
    session: int
    planner: LeasePlanner
    fails: Fails
    credit: int
    # Each running attempt with its end, or with 0 if it fails.
    running: dict[Attempt, int] = field(default_factory=dict)


class Fleet:
    """A success takes `run_ms`. A failure takes one step, and has the fields in `failure`."""

    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.planners = [LeasePlanner(machine=node.machine, submit=self.submitted, clock=self.clock) for _ in range(3)]
        self.workers: list[Worker] = []
        self.nodes, self.run_ms, self.step_ms = 1, 500, 100
        # Whether an attempt fails on every worker, as in an outage.
        self.fails: Fails = never
        self.failure: dict[str, Any] = {}
        self.started: list[Attempt] = []
        self.succeeded: Counter[str] = Counter()
        # What any step has seen.
        self.ever_open, self.ever_ejected, self.ever_blamed = False, set[int](), set[int]()

    def add(self, fails: Fails = never, *, slots: int = 8, queues: Sequence[str] = (QUEUE,)) -> Worker:
        session = self.node.open_session(*queues, ttl_ms=HOUR_MS, worker=f"w{len(self.workers)}")
        worker = Worker(session, self.planners[session % self.nodes], fails, slots)

        def start(leased: Leased) -> None:
            for at, execution in enumerate(leased.executions):
                tag, now_ms = leased.payloads[at].decode() if leased.payloads else "", self.node.now_ms
                handler = self.node.machine.profile(leased.profiles[at]).handler
                one = Attempt(
                    leased.jobs[at], execution, leased.token, leased.attempts[at], tag, handler, session, now_ms
                )
                worker.running[one] = (
                    0 if tag == "bad" or self.fails(one) or worker.fails(one) else now_ms + self.run_ms
                )
                self.started.append(one)

        worker.planner.open(session, session, queues, start, HANDLERS)
        worker.planner.credit(session, slots)
        self.workers.append(worker)
        return worker

    def add_busy(self) -> Worker:
        """Adds a worker whose only slot is taken for hours."""
        worker, run_ms, self.run_ms = self.add(slots=1), self.run_ms, 10 * HOUR_MS
        self.send(1, "long")
        self.run(0.2)
        self.run_ms = run_ms
        return worker

    def stop(self, worker: Worker) -> None:
        self.workers.remove(worker)
        worker.planner.close(worker.session)
        self.node.do(command_pb2.CloseSession(session=worker.session))

    def put_limit(self, name: str = "*", scope: int = LIMIT_SCOPE_HANDLER, **options: Any) -> None:
        self.node.want(LimitStored, command_pb2.PutLimit(scope=scope, name=name, **options))

    def send(self, count: int, tag: str = "", **settings: Any) -> list[int]:
        """Creates jobs, and fires them, so that their executions are newer than all earlier ones."""
        settings = {"handler": "mail", "payloads": [tag.encode()] * count} | settings
        jobs = self.node.create(count, due_ms=self.node.now_ms, **settings)
        self.node.fire(count)
        return jobs

    def run(self, seconds: float, until: Callable[[], object] = bool) -> int:
        """Returns the number of starts."""
        before = len(self.started)
        for _ in range(round(seconds * 1_000 / self.step_ms)):
            self.skip(self.step_ms)
            self._report()
            for planner in self.planners[: self.nodes]:
                self._apply()
                for proposal in planner.plan_slots() + planner.plan():
                    self.submitted(*proposal)
                self._apply()
            self.ever_open |= bool(self.open)
            if self.ejected:
                self.ever_ejected |= self.ejected
                self.ever_blamed |= self.blamed
            if until():
                break
        return len(self.started) - before

    def skip(self, by_ms: int) -> None:
        self.node.advance(by_ms)
        self.clock.now_s, self.clock.wall = self.clock.now_s + by_ms / 1_000, self.node.now_ms

    def starts(self, tag: str) -> list[Attempt]:
        return [one for one in self.started if one.tag == tag]

    def starts_on(self, worker: Worker) -> list[Attempt]:
        return [one for one in self.started if one.session == worker.session]

    @property
    def open(self) -> list[OpenCircuit]:
        return [*self.node.machine.queues.limits.circuits.described().values()]

    @property
    def ejected(self) -> set[int]:
        return set(self.node.machine.ejections)

    @property
    def blamed(self) -> set[int]:
        return {one.session for one in ejected_workers(self.node.machine.view()) if one.is_proven}

    @property
    def dead(self) -> int:
        return self.node.machine.counters.dead_letters

    def _apply(self) -> None:
        while self.submitted.waiting:
            self.submitted.resolve(self.node.do(self.submitted.commands[-len(self.submitted.waiting)]))

    def _report(self) -> None:
        """Applies one entry with all results, heartbeats and due retries, in the order of a node's round."""
        ack, fail, renew, now_ms = command_pb2.Ack(), command_pb2.Fail(), command_pb2.Renew(), self.node.now_ms
        for worker in self.workers:
            for one in [one for one, end_ms in worker.running.items() if end_ms <= now_ms]:
                worker.credit += 1
                if worker.running.pop(one):
                    times = {"started_ms": keys.pack_id(one.started_ms), "ended_ms": keys.pack_id(now_ms)}
                    ack.blocks.add(token=one.token, executions=keys.pack_id(one.execution), **times)
                    self.succeeded[one.tag] += 1
                else:
                    details = {"started_ms": one.started_ms, "ended_ms": now_ms, "error": "down"} | self.failure
                    fail.failures.add(token=one.token, execution=one.execution, **details)
            worker.planner.credit(worker.session, worker.credit)
            if now_ms % 1_000 < self.step_ms:
                renew.sessions.add(session=worker.session)
                renew.grant_timeout_ms = 100 * HOUR_MS
        due_ms = self.node.machine.next_due_ms(range(keys.SHARDS))
        fire = [command_pb2.Fire(shards=range(keys.SHARDS), limit=4_000)] if due_ms and due_ms <= now_ms else []
        self.node.batch(*[report for report in (ack, fail, renew) if report.ByteSize()], *fire)


def check_restarting_replica(fleet: Fleet, tmp_path: Path, rng: random.Random) -> None:
    with closing((twin := Node(tmp_path / "twin", node_id=2, level=fleet.node.first_level)).machine):
        for entry in fleet.node.entries:
            twin.apply(entry)
            if rng.random() < 0.15:
                twin.drop_memory()
        assert twin.machine.digest == fleet.node.machine.digest
