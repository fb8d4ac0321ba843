"""The fire loop and the lease planner on a real state machine, with workers that have different handlers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.dispatch import fire_loop
from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.pacing import Pacing
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Leased, Rejected
from raftsched.store import keys
from raftsched.v1 import limit_pb2
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.workers import crash_with_all, settings_of


class Loops:
    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.granted: list[Leased] = []
        node.do(command_pb2.AssignShards(owners=[1] * keys.SHARDS))
        self.lease = LeasePlanner(machine=node.machine, submit=self.submitted, clock=self.clock)
        self.fire = fire_loop.FireLoop(
            node_id=1,
            machine=node.machine,
            submit=self.submitted,
            clock=self.clock,
            pacing=Pacing(),
            served_queues=node.machine.served_queues,
        )

    def connect(self, *handlers: str) -> None:
        session = self.node.open_session()
        self.lease.open(session, session, [QUEUE], self.granted.append, frozenset(handlers))
        self.lease.credit(session, 100)

    def run(self) -> None:
        """Runs the loops for two seconds, and applies everything that they propose."""
        for _ in range(40):
            self.clock.now_s += 0.05
            self.node.advance(50)
            self.clock.wall = self.node.now_ms
            self.fire.poll()
            for proposal in self.lease.plan():
                self.submitted(*proposal)
            while self.submitted.waiting:
                self.submitted.resolve(self.node.do(self.submitted.commands[-len(self.submitted.waiting)]))

    def handlers(self) -> list[str]:
        return [handler for leased in self.granted for handler in settings_of(self.node, leased, "handler")]

    def leases(self) -> int:
        return sum(len(one.lease_many.shares) for one in self.submitted.commands)


@pytest.fixture
def loops(tmp_path: Path) -> Iterator[Loops]:
    node = Node(tmp_path)
    yield Loops(node)
    node.machine.close()


def test_a_backlog_that_nobody_can_run_blocks_nothing_and_is_not_asked_for(
    loops: Loops, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fire_loop, "READY_ENOUGH", 20)
    monkeypatch.setattr(fire_loop, "FIRE_LIMIT", 20)
    monkeypatch.setattr(fire_loop, "BURST_FIRE_LIMIT", 20)
    loops.node.create(200, handler="nobodys")
    loops.node.create(handler="mine", due_ms=loops.node.now_ms + 1_000)
    loops.connect("mine")
    loops.run()
    assert (loops.handlers(), loops.leases()) == (["mine"], 1)


def test_handlers_are_named_again_when_the_command_was_lost(loops: Loops) -> None:
    for handler in ("other", "mine"):
        loops.node.create(handler=handler)
    loops.connect("mine")
    loops.submitted.resolve(Rejected(OutcomeUnknown()))
    loops.run()
    assert loops.handlers() == ["mine"]


def test_one_execution_is_not_asked_for_by_every_group_that_could_run_it(loops: Loops) -> None:
    for number in range(10):
        loops.connect("h", f"own{number}")
    loops.node.create()
    loops.run()
    assert loops.leases() == 1


def test_worker_groups_are_served_round_robin_under_a_common_limit(loops: Loops) -> None:
    loops.node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, concurrency=1))
    for handler in "ab":
        loops.node.create(5, handler=handler)
        loops.connect(handler)
    for _ in range(4):
        loops.run()
        loops.node.ack(loops.granted[-1].token, loops.granted[-1].executions)
    assert loops.handlers() == ["a", "b"] * 2
    assert loops.leases() <= 4 * 3


def test_suspects_are_asked_for_only_by_workers_that_may_take_more(loops: Loops) -> None:
    loops.node.create(11)
    loops.node.fire()
    crash_with_all(loops.node, 2)
    for _ in range(2):
        loops.connect("h")
    loops.run()
    assert ([len(leased.executions) for leased in loops.granted], loops.leases()) == ([4, 4], 2)


def test_rate_limited_suspects_are_asked_for_at_the_refill_time(loops: Loops) -> None:
    loops.node.create(2)
    loops.node.fire()
    crash_with_all(loops.node, 2)
    loops.node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, rate=1_000, burst=1))
    loops.connect("h")
    loops.run()
    assert ([len(leased.executions) for leased in loops.granted], loops.leases()) == ([1, 1], 2)


def test_a_stream_whose_session_has_ended_names_its_handlers_only_once(loops: Loops) -> None:
    loops.node.do(command_pb2.CloseSession(session=(session := loops.node.open_session())))
    loops.lease.open(1, session, ["default"], pytest.fail, frozenset({"mine"}), takes_large=True)
    for _ in range(3):
        loops.run()
    assert loops.submitted.kinds().count("name_handlers") == 1
