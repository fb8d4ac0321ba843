"""Work goes to the least-loaded workers: three nodes plan at the same time, on a real state machine."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.placement import FIRST_ABSENCE_S, PATIENCE_S, Room, least_loaded
from raftsched.internal.v1.command_pb2 import PutLimit
from raftsched.state.results import Leased
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_QUEUE
from raftsched.v1.worker_pb2 import SlotPool
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support.machines import QUEUE, Node

ROUND_S = 0.01


class Fleet:
    """Each worker's stream id is its session. Handlers never finish by themselves."""

    def __init__(self, node: Node) -> None:
        self.node, self.clock, self.submitted = node, ManualClock(wall=node.now_ms), Submitted()
        self.planners = [LeasePlanner(machine=node.machine, submit=self.submitted, clock=self.clock) for _ in range(3)]
        self.frozen: set[int] = set()
        self.leases: list[Leased] = []

    def add(self, home: int, slots: int = 100, *queues: str, handlers: str = "", pool: int = 0, **options: bool) -> int:
        """Each letter of `handlers` is a handler, and the slot pool has "p"."""
        session, planner = self.node.open_session(QUEUE, *queues, ttl_ms=3_600_000), self.planners[home]
        others = [one for one in self.planners if one is not planner and options.get("is_everywhere")]
        pooled = (SlotPool(handlers=["p"], slots=pool), self.leases.append) if pool else None
        for one, credit in ({planner: slots - len(others)} | dict.fromkeys(others, 1)).items():
            one.open(session, session, [QUEUE, *queues], self.leases.append, frozenset(handlers), pool=pooled)
            one.credit(session, credit, slots=None if options.get("is_earlier") else slots, pool=(pool, 0))
        self.run_round()
        return session

    def run_round(self) -> None:
        self.clock.now_s += ROUND_S
        for number, planner in enumerate(self.planners):
            # Real nodes each have their own machine, which notifies its planner of filled queues.
            self.node.machine.queues._filled[QUEUE] = None
            for proposal in () if number in self.frozen else planner.plan_slots() + planner.plan():
                self.submitted(*proposal)
        while self.submitted.commands:
            self.submitted.resolve(self.node.do(self.submitted.commands.pop(0)))

    def send(self, count: int, *, left: int = 0, **settings: Any) -> float:
        self.node.create(count, **settings)
        return self.lease(left)

    def lease(self, left: int = 0) -> float:
        """Fires what is due, and returns how long it takes until only `left` executions are ready."""
        self.node.fire(10_000)
        rounds = 0
        while self.node.machine.total_ready > left:
            self.run_round()
            rounds += 1
            assert rounds < 100
        self.run_round()
        return rounds * ROUND_S

    def fail_latest(self) -> None:
        self.node.fail(self.leases[-1].token, self.leases[-1].executions)
        self.node.advance(60_000)

    def loads(self) -> list[int]:
        return [self.node.machine.occupancy.leased.get(one, 0) for one in sorted(self.node.machine.sessions)]


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield Fleet(node)
        node.check()


@given(st.lists(st.tuples(st.integers(0, 40), st.integers(1, 500)), min_size=1, max_size=6), st.integers(1, 80))
def test_the_division_equals_choosing_one_execution_at_a_time(drawn: list[tuple[int, int]], count: int) -> None:
    rooms = [Room(0, occupied + free, occupied, free) for occupied, free in drawn]
    slots = [(place / one.slots, at) for at, one in enumerate(rooms) for place in range(one.occupied, one.slots)]
    assert least_loaded(rooms, count).tolist() == [at for _, at in sorted(slots)[:count]]


@pytest.mark.parametrize("homes", ["000000", "012012", "000012"])
@pytest.mark.parametrize("options", [{}, {"is_everywhere": True}, {"is_everywhere": True, "is_earlier": True}])
def test_a_burst_is_divided_evenly_in_one_round(fleet: Fleet, homes: str, options: dict[str, Any]) -> None:
    for home in homes:
        fleet.add(int(home), **options)
    assert (fleet.send(60), fleet.loads()) == (ROUND_S, [10] * 6)


@pytest.mark.parametrize(("count", "loads"), [(13, [1, 1, 1, 10]), (26, [2, 2, 2, 20])])
def test_a_small_worker_with_credit_on_all_nodes_gets_its_part_once(fleet: Fleet, count: int, loads: list[int]) -> None:
    for home, slots in ((0, 3), (1, 3), (2, 3), (2, 30)):
        fleet.add(home, slots, is_everywhere=True)
    assert fleet.send(count) <= 2 * ROUND_S
    assert fleet.loads() == loads


def test_all_nodes_break_ties_alike(fleet: Fleet) -> None:
    for home in "000111":
        fleet.add(int(home), 10)
    fleet.add(2)
    assert (fleet.send(19), fleet.loads()) == (ROUND_S, [2, 2, 2, 1, 1, 1, 10])


@pytest.mark.parametrize("size", [1, 31, 62])
def test_workers_fill_in_proportion_to_their_slots(fleet: Fleet, size: int) -> None:
    for home, slots in ((0, 1), (0, 10), (1, 100), (2, 500)):
        fleet.add(home, slots)
    assert {fleet.send(size) for _ in range(62 // size)} == {ROUND_S}
    assert fleet.loads() == [1, 1, 10, 50]


def test_a_busy_node_makes_few_leases_until_it_has_rested(fleet: Fleet) -> None:
    for _ in range(20):
        fleet.add(0)
    placement = fleet.planners[0]._placement
    placement._tokens, placement._refilled_s = 0, fleet.clock.now_s
    fleet.send(64)
    assert [len(one.executions) for one in fleet.leases] == [16] * 4
    fleet.clock.now_s += 10
    fleet.send(64)
    assert fleet.loads() == [16] * 4 + [4] * 16


def test_a_new_worker_catches_up_first(fleet: Fleet) -> None:
    fleet.add(0)
    fleet.send(30)
    fleet.add(1)
    fleet.send(40)
    assert fleet.loads() == [35, 35]


def test_workers_with_other_queues_and_handlers_count_if_they_can_run_the_work(fleet: Fleet) -> None:
    fleet.add(0, handlers="a")
    fleet.add(0, 100, "other", handlers="a")
    fleet.add(1, handlers="ab")
    fleet.add(2, handlers="b")
    assert (fleet.send(30, handler="a"), fleet.loads()) == (ROUND_S, [10, 10, 10, 0])


def test_what_a_limit_admits_is_divided_too(fleet: Fleet) -> None:
    fleet.node.do(PutLimit(scope=LIMIT_SCOPE_QUEUE, name=QUEUE, concurrency=21))
    for home in range(3):
        fleet.add(home)
    fleet.send(500, left=479)
    for leased in fleet.leases[::-1]:
        assert fleet.loads() == [7, 7, 7]
        fleet.node.ack(leased.token, leased.executions[:1])
        fleet.lease(fleet.node.machine.total_ready - 1)


def test_a_frozen_node_delays_work_once_and_gets_its_part_after_its_return(fleet: Fleet) -> None:
    sessions = [fleet.add(home) for home in range(3)]
    fleet.frozen = {2}
    assert PATIENCE_S <= fleet.send(60) < 2 * PATIENCE_S
    fleet.clock.now_s += FIRST_ABSENCE_S
    assert (fleet.send(20), fleet.loads()) == (ROUND_S, [40, 40, 0])
    fleet.frozen = set()
    fleet.node.advance(1_000)
    fleet.node.renew(sessions[2])
    assert (fleet.send(20), fleet.loads()) == (ROUND_S, [40, 40, 20])


def test_a_rival_that_takes_its_part_slowly_is_not_awaited(fleet: Fleet) -> None:
    fleet.add(0, 300)
    fleet.planners[1].limit_size(fleet.add(1, 500), 1, 1_000)
    assert fleet.send(300) < 2 * PATIENCE_S + 3 * ROUND_S


def test_paused_and_disconnected_workers_delay_nothing(fleet: Fleet) -> None:
    fleet.planners[1].credit(fleet.add(1), 0, withdraw=True, slots=0)
    fleet.planners[0].close(fleet.add(0))
    fleet.add(0)
    assert (fleet.send(60), fleet.loads()) == (ROUND_S, [0, 0, 60])


def test_a_silent_worker_gets_nothing_until_it_responds(fleet: Fleet) -> None:
    fleet.add(0)
    fleet.planners[0].await_response(silent := fleet.add(0), 1.0)
    fleet.send(2)
    fleet.clock.now_s += 1.0
    assert (fleet.send(10), fleet.loads()) == (ROUND_S, [11, 1])
    fleet.planners[0].note_response(silent)
    assert (fleet.send(10), fleet.loads()) == (ROUND_S, [11, 11])


@pytest.mark.parametrize("handlers", ["pt", ""])
def test_pooled_handlers_fill_only_their_pools_and_leave_the_other_slots(fleet: Fleet, handlers: str) -> None:
    for home in (0, 0, 1):
        fleet.add(home, 10, handlers=handlers, pool=4)
    assert (fleet.send(6, handler="p"), fleet.loads()) == (ROUND_S, [2, 2, 2])
    fleet.send(20, handler="p", left=14)
    assert fleet.loads() == [4, 4, 4]
    fleet.send(20, handler="t", left=16)
    assert fleet.loads() == [10, 10, 10]


def test_a_pool_shares_its_workers_credit(fleet: Fleet) -> None:
    fleet.add(0, 5, pool=4)
    fleet.node.create(4, handler="p")
    fleet.send(4, handler="t", left=3)
    assert fleet.loads() == [5]


@pytest.mark.parametrize("home", [0, 1])
@pytest.mark.parametrize("count", [1, 5])
def test_retries_go_to_another_worker_even_if_it_is_busier(fleet: Fleet, home: int, count: int) -> None:
    fleet.add(home)
    fleet.send(20)
    fleet.add(0)
    fleet.send(count)
    fleet.fail_latest()
    assert fleet.lease() <= 2 * ROUND_S
    assert fleet.loads() == [20 + count, 0]


@pytest.mark.parametrize(("slots", "longest_s"), [(20, ROUND_S), (100, 2 * PATIENCE_S + 3 * ROUND_S)])
def test_a_retry_returns_if_the_other_worker_is_full_or_gone(fleet: Fleet, slots: int, longest_s: float) -> None:
    fleet.add(1, slots)
    fleet.send(20)
    fleet.add(0)
    fleet.send(1)
    fleet.fail_latest()
    fleet.frozen = {1}
    assert fleet.lease() <= longest_s
    assert fleet.loads() == [20, 1]


def test_full_rounds_prefer_free_slots_and_then_the_workers_that_have_just_reported(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fleet.planners[0], "plan", partial(fleet.planners[0].plan, limit=10))
    first, busy, quiet, heard = (fleet.add(0, 10) for _ in range(4))
    fleet.planners[0].credit(busy, 10, prefetch=10)
    fleet.node.create(100)
    fleet.node.fire()
    for _ in range(4):
        fleet.run_round()
        for session in (busy, heard):
            fleet.planners[0].note_response(session)
    assert [one.session for one in fleet.leases] == [first, heard, quiet, busy]
