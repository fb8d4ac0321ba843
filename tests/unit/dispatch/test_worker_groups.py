"""The pumps over a real state machine, with workers that differ in their handlers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.dispatch import fire_loop
from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Leased, Rejected
from raftsched.store import keys
from raftsched.v1 import limit_pb2
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.workers import crash_with_all, settings_of


class Pumps:
    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.granted: list[Leased] = []
        node.do(command_pb2.AssignShards(owners=[1] * keys.SHARDS))
        self.lease = LeaseLoop(machine=node.machine, submit=self.submitted, clock=self.clock)
        self.fire = fire_loop.FireLoop(
            node_id=1,
            machine=node.machine,
            submit=self.submitted,
            clock=self.clock,
            served_queues=node.machine.served_queues,
        )

    def connect(self, *handlers: str) -> None:
        session = self.node.open_session()
        self.lease.open(session, session, [QUEUE], self.granted.append, frozenset(handlers))
        self.lease.credit(session, 100)

    def run(self) -> None:
        """Two seconds, in which all that is proposed is applied."""
        for _ in range(40):
            self.clock.now_s += 0.05
            self.node.advance(50)
            self.clock.wall = self.node.now_ms
            self.fire.step()
            self.lease.step()
            while self.submitted.waiting:
                self.submitted.answer(self.node.do(self.submitted.commands[-len(self.submitted.waiting)]))
                self.lease.applied(own=True)

    def handlers(self) -> list[str]:
        return [handler for leased in self.granted for handler in settings_of(self.node, leased, "handler")]

    def leases(self) -> int:
        return self.submitted.kinds().count("lease")


@pytest.fixture
def pumps(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Pumps]:
    node = Node(tmp_path, level=getattr(request, "param", 2))
    yield Pumps(node)
    node.machine.close()


def test_a_backlog_that_nobody_can_run_blocks_nothing_and_is_not_asked_for(
    pumps: Pumps, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fire_loop, "READY_ENOUGH", 20)
    monkeypatch.setattr(fire_loop, "FIRE_LIMIT", 20)
    pumps.node.create(200, handler="nobodys")
    pumps.node.create(handler="mine", due_ms=pumps.node.now_ms + 1_000)
    pumps.connect("mine")
    pumps.run()
    assert (pumps.handlers(), pumps.leases()) == (["mine"], 1)


@pytest.mark.parametrize("pumps", [1], indirect=True)
def test_handlers_of_open_streams_count_as_soon_as_the_level_rises(pumps: Pumps) -> None:
    pumps.connect("mine")
    pumps.node.create(handler="before")
    pumps.run()
    assert "name_handlers" not in pumps.submitted.kinds()
    for handler in ("after", "mine"):
        pumps.node.create(handler=handler)
    pumps.node.fire()
    pumps.node.do(command_pb2.SetLevel(level=2, release="0.2.0"))
    pumps.run()
    assert pumps.handlers() == ["before", "mine"]


def test_handlers_are_named_again_when_the_command_was_lost(pumps: Pumps) -> None:
    for handler in ("other", "mine"):
        pumps.node.create(handler=handler)
    pumps.connect("mine")
    pumps.submitted.answer(Rejected(OutcomeUnknown()))
    pumps.run()
    assert pumps.handlers() == ["mine"]


def test_one_execution_is_not_asked_for_by_every_crew_that_could_run_it(pumps: Pumps) -> None:
    for number in range(10):
        pumps.connect("h", f"own{number}")
    pumps.node.create()
    pumps.run()
    assert pumps.leases() == 1


def test_crews_take_turns_under_a_common_limit(pumps: Pumps) -> None:
    pumps.node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, concurrency=1))
    for handler in "ab":
        pumps.node.create(5, handler=handler)
        pumps.connect(handler)
    for _ in range(4):
        pumps.run()
        pumps.node.ack(pumps.granted[-1].token, pumps.granted[-1].executions)
    assert pumps.handlers() == ["a", "b"] * 2
    assert pumps.leases() <= 4 * 3


def test_suspects_are_asked_for_only_by_workers_that_may_take_more(pumps: Pumps) -> None:
    pumps.node.create(11)
    pumps.node.fire()
    crash_with_all(pumps.node, 2)
    for _ in range(2):
        pumps.connect("h")
    pumps.run()
    assert ([len(leased.executions) for leased in pumps.granted], pumps.leases()) == ([4, 4], 2)


def test_suspects_that_a_rate_holds_back_are_asked_for_when_it_refills(pumps: Pumps) -> None:
    pumps.node.create(2)
    pumps.node.fire()
    crash_with_all(pumps.node, 2)
    pumps.node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, rate=1_000, burst=1))
    pumps.connect("h")
    pumps.run()
    assert ([len(leased.executions) for leased in pumps.granted], pumps.leases()) == ([1, 1], 3)
