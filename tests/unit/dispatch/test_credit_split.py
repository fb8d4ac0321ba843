"""The pooled handler "p" and the other handler "t" share the slot time of one worker, on a real state machine."""

from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.internal.v1.command_pb2 import PutLimit
from raftsched.state.results import Leased
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER
from raftsched.v1.worker_pb2 import SlotPool
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node

SLOTS = 10
# Run times, in rounds.
SHORT, LONG = 2, 30
both_ways = pytest.mark.parametrize(("short", "long"), ["pt", "tp"])


class Job(NamedTuple):
    handler: str
    token: int
    execution: int


class Worker:
    """Starts its executions in order. As on a real node, a round is planned before its results are applied."""

    def __init__(self, node: Node, short: str, processes: int = SLOTS - 1) -> None:
        self.node, self.short, self.slots = node, short, {"p": processes, "t": SLOTS}
        self.clock, self.submitted = ManualClock(wall=node.now_ms), Submitted()
        self.planner = LeasePlanner(machine=node.machine, submit=self.submitted, clock=self.clock)
        self.waiting: list[Job] = []
        self.rounds_left: dict[Job, int] = {}
        self.finished: Counter[str] = Counter()
        session, pool = node.open_session(QUEUE, "other"), SlotPool(handlers=["p"], slots=processes)
        on_pooled, on_other = (partial(self._receive, handler) for handler in "pt")
        self.planner.open(1, session, [QUEUE, "other"], on_other, frozenset("pt"), pool=(pool, on_pooled))

    def _receive(self, handler: str, leased: Leased) -> None:
        self.waiting += [Job(handler, leased.token, one) for one in leased.executions]

    def _running(self) -> Counter[str]:
        return Counter(job.handler for job in self.rounds_left)

    def _run_round(self, prefetch: int) -> Counter[str]:
        self.clock.now_s += 0.01
        ended = [job for job, left in self.rounds_left.items() if left == 1]
        self.rounds_left = {job: left - 1 for job, left in self.rounds_left.items() if left > 1}
        self.finished.update(job.handler for job in ended)
        # Like the SDK, it prefetches only once short jobs have finished.
        prefetch = min(prefetch, self.finished[self.short])
        for_pool = prefetch if self.short == "p" else 0
        pool = self.finished["p"] + self.slots["p"] + for_pool, for_pool
        self.planner.credit(1, self.finished.total() + SLOTS + prefetch, prefetch, slots=SLOTS, pool=pool)
        for proposal in self.planner.plan_slots() + self.planner.plan():
            self.submitted(*proposal)
        for token in {job.token for job in ended}:
            self.node.ack(token, [job.execution for job in ended if job.token == token])
        while self.submitted.commands:
            self.submitted.resolve(self.node.do(self.submitted.commands.pop(0)))
        for job in self.waiting[:]:
            if len(self.rounds_left) < SLOTS and self._running()[job.handler] < self.slots[job.handler]:
                self.waiting.remove(job)
                self.rounds_left[job] = SHORT if job.handler == self.short else LONG
        return self._running()

    def mean_slots(self, rounds: int, prefetch: int = 0) -> dict[str, float]:
        self.node.fire(10_000)
        used = sum((self._run_round(prefetch) for _ in range(rounds)), Counter[str]())
        return {handler: count / rounds for handler, count in used.items()}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield node


@both_ways
@pytest.mark.parametrize(
    ("queue", "priority", "prefetch", "share"),
    [(QUEUE, 9, 0, 9), (QUEUE, 9, 10, 9), (QUEUE, 5, 10, 5), (QUEUE, 0, 0, 1), ("other", 9, 0, 5)],
)
def test_short_jobs_get_their_share_beside_long_ones(
    node: Node, *, short: str, long: str, prefetch: int, queue: str, priority: int, share: int
) -> None:
    worker = Worker(node, short)
    node.create(100, handler=long, priority=5)
    worker.mean_slots(3)
    node.create(500, handler=short, queue=queue, priority=priority)
    worker.mean_slots(2 * LONG, prefetch)
    used = worker.mean_slots(LONG, prefetch)
    assert used == pytest.approx({short: share, long: SLOTS - share}, abs=1 if prefetch else 0.5)


def test_the_share_that_a_small_pool_cannot_use_goes_to_the_other_handlers(node: Node) -> None:
    worker = Worker(node, "p", processes=2)
    node.create(100, handler="p", priority=9)
    node.create(100, handler="t")
    worker.mean_slots(3)
    assert worker.mean_slots(LONG) == pytest.approx({"p": 2, "t": 8}, abs=0.3)


@both_ways
def test_limited_jobs_keep_their_slot_and_leave_the_others(node: Node, short: str, long: str) -> None:
    worker = Worker(node, short)
    node.do(PutLimit(scope=LIMIT_SCOPE_HANDLER, name=short, concurrency=1))
    node.create(100, handler=short, priority=9)
    node.create(100, handler=long)
    worker.mean_slots(LONG)
    used = worker.mean_slots(LONG)
    # A round leases for one part only, so a refill can take two rounds.
    assert used[short] >= SHORT / (SHORT + 2)
    assert used[long] >= (SLOTS - 1) * (LONG - 2) / LONG


@both_ways
def test_a_trickle_of_urgent_jobs_keeps_no_slots_idle(node: Node, short: str, long: str) -> None:
    worker = Worker(node, short)
    node.create(100, handler=long)
    for _ in range(8):
        node.create(1, handler=short, priority=9)
        used = worker.mean_slots(1)
    assert sum(used.values()) == SLOTS
