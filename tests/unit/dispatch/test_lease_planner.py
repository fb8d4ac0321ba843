"""How workers' credits become leases."""

import math
from dataclasses import replace

import pytest

from raftsched.dispatch.lease_planner import (
    EMPTY_WAIT_S,
    MAX_FREE_CREDIT,
    REFILL_WAIT_S,
    STREAMS_AT_ONCE,
    LeasePlanner,
)
from raftsched.dispatch.stream_groups import LEASE_LIMIT, PAYLOAD_BYTES_LIMIT
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Leased, LeasedMany, Rejected
from tests.unit.dispatch.support import ManualClock, Submitted, Views


def leased(count: int, token: int = 9) -> Leased:
    ids = range(1, count + 1)
    return Leased(7, token, list(ids), bytes(8 * count), [0] * count, [1] * count, [1] * count)


class Setup:
    def __init__(self, ready: int = 10_000) -> None:
        self.views = Views(ready_by_queue={"default": ready})
        self.submitted, self.clock = Submitted(), ManualClock()
        self.planner = LeasePlanner(machine=self.views, submit=self.submitted, clock=self.clock)
        self.granted: list[Leased] = []
        self.planner.open(1, 7, ["default"], self.granted.append)

    def another_node_leases_the_refill(self) -> None:
        """Simulates another node leasing the execution that a rate limit admitted. The next is admitted 1 ms later."""
        self.clock.wall += 1
        self.views.refill_by_queue["default"] += 1

    def limits(self) -> list[int]:
        return [share.limit for command in self.submitted.commands for share in command.lease_many.shares]

    def poll(self) -> float | None:
        """Proposes a plan, and returns the seconds until the next is due."""
        for proposal in self.planner.plan():
            self.submitted(*proposal)
        return None if self.planner.due_s == math.inf else self.planner.due_s - self.clock.now_s


def test_without_credit_nothing_is_leased() -> None:
    setup = Setup()
    setup.poll()
    assert setup.submitted.commands == []


def test_credit_becomes_a_lease_for_its_session_and_queues() -> None:
    setup = Setup()
    setup.planner.credit(1, 10)
    setup.poll()
    lease = setup.submitted.commands[0].lease_many
    assert (lease.shares[0].session, list(lease.queues), lease.shares[0].limit) == (7, ["default"], 10)


def test_a_command_has_only_the_shares_that_payloads_of_the_latest_size_can_fill() -> None:
    setup = Setup()
    for stream in range(2, 12):
        setup.planner.open(stream, 10 + stream, ["default"], setup.granted.append)
        setup.planner.credit(stream, 100)
    for shares, size_bytes in ((10, PAYLOAD_BYTES_LIMIT // 250), (2, 10), (6, 10)):
        setup.poll()
        assert [share.limit for share in setup.submitted.commands[-1].lease_many.shares] == [100] * shares
        lease = replace(leased(100), payloads=[bytes(size_bytes)] * 100)
        setup.submitted.resolve(LeasedMany({0: lease, 1: lease}))


def test_without_ready_executions_in_its_queues_nothing_is_leased() -> None:
    setup = Setup(ready=0)
    setup.views.ready_by_queue["other"] = 5
    setup.planner.credit(1, 10)
    assert setup.poll() is None
    assert setup.submitted.commands == []


def test_credit_is_a_running_total_so_repeating_it_grants_nothing() -> None:
    setup = Setup()
    setup.planner.credit(1, 10)
    setup.poll()
    setup.submitted.resolve(LeasedMany({0: leased(10)}))
    setup.planner.credit(1, 10)
    setup.planner.credit(1, 5)
    setup.poll()
    assert setup.limits() == [10]
    setup.planner.credit(1, 14)
    setup.poll()
    assert setup.limits() == [10, 4]


def test_withdrawn_credit_is_not_leased_until_it_is_granted_again() -> None:
    setup = Setup()
    setup.planner.credit(1, 10)
    setup.poll()
    setup.planner.credit(1, 0, withdraw=True)
    setup.submitted.resolve(LeasedMany({0: leased(4)}))
    setup.poll()
    assert (setup.limits(), setup.granted) == ([10], [leased(4)])
    setup.planner.credit(1, 5)
    setup.poll()
    assert setup.limits() == [10, 1]


def test_credit_that_a_lease_did_not_use_remains() -> None:
    setup = Setup()
    setup.planner.credit(1, 10)
    setup.poll()
    setup.submitted.resolve(LeasedMany({0: leased(4)}))
    setup.poll()
    assert setup.limits() == [10, 6]


def test_a_large_credit_is_leased_in_parts() -> None:
    setup = Setup()
    setup.planner.credit(1, 10 * LEASE_LIMIT)
    setup.poll()
    assert setup.limits() == [LEASE_LIMIT]
    setup.submitted.resolve(LeasedMany({0: leased(LEASE_LIMIT)}))
    setup.poll()
    assert setup.limits() == [LEASE_LIMIT, LEASE_LIMIT]


def test_grants_reach_their_stream() -> None:
    setup = Setup()
    setup.planner.credit(1, 3)
    setup.poll()
    setup.submitted.resolve(LeasedMany({0: leased(3)}))
    assert setup.granted == [leased(3)]


def test_a_grant_for_a_closed_stream_is_released() -> None:
    setup = Setup()
    setup.planner.credit(1, 2)
    setup.poll()
    setup.planner.close(1)
    setup.submitted.resolve(LeasedMany({0: leased(2, token=77)}))
    assert setup.granted == []
    (block,) = setup.submitted.commands[1].release.blocks
    assert block.token == 77
    assert block.executions == bytes(7) + b"\x01" + bytes(7) + b"\x02"


def test_after_an_empty_grant_it_waits_a_moment_instead_of_spinning() -> None:
    setup = Setup()
    setup.planner.credit(1, 5)
    setup.poll()
    setup.submitted.resolve(LeasedMany({}))
    wait_s = setup.poll()
    assert wait_s is not None
    assert 0 < wait_s <= EMPTY_WAIT_S
    assert setup.limits() == [5]
    setup.clock.now_s += EMPTY_WAIT_S
    setup.poll()
    assert setup.limits() == [5, 5]


def test_a_lost_lease_command_does_not_keep_the_stream_waiting_for_ever() -> None:
    setup = Setup()
    setup.planner.credit(1, 5)
    setup.poll()
    setup.submitted.resolve(Rejected(OutcomeUnknown()))
    setup.clock.now_s += EMPTY_WAIT_S
    setup.poll()
    assert setup.limits() == [5, 5]


def test_a_draining_node_leases_nothing_more() -> None:
    setup = Setup()
    setup.planner.credit(1, 5)
    setup.planner.stop()
    setup.poll()
    assert setup.submitted.commands == []


def test_whatever_credit_a_stream_gives_its_grants_and_its_weight_are_bounded() -> None:
    setup = Setup()
    setup.planner.credit(1, 2**64 - 1)
    assert setup.planner.capacity == MAX_FREE_CREDIT
    setup.poll()
    assert setup.limits() == [LEASE_LIMIT]


def test_the_weight_of_a_node_does_not_grow_with_what_its_workers_have_done() -> None:
    setup = Setup()
    for total in range(10, 1_000, 10):
        setup.planner.credit(1, total)
        setup.poll()
        setup.submitted.resolve(LeasedMany({0: leased(10)}))
    assert setup.planner.capacity == 10


def test_throttled_executions_are_not_asked_for_until_an_entry_is_applied() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.planner.credit(1, 5)
    assert setup.poll() is None
    assert setup.submitted.commands == []
    setup.views.leasable_by_queue = {"default": 1}
    setup.poll()
    assert setup.limits() == [5]


def test_rate_limited_executions_are_asked_for_at_the_refill_time() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall + 250}
    setup.planner.credit(1, 5)
    assert setup.poll() == 0.25
    assert setup.submitted.commands == []
    setup.clock.wall += 250
    setup.poll()
    assert setup.limits() == [5]


def test_a_node_backs_off_after_another_node_wins_a_refill() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall}
    setup.planner.credit(1, 5)
    setup.poll()
    setup.another_node_leases_the_refill()
    setup.submitted.resolve(LeasedMany({}))
    assert setup.poll() == pytest.approx(REFILL_WAIT_S)
    # Executions that become leasable meanwhile do not wait for the backoff.
    setup.views.leasable_by_queue = {"default": 1}
    setup.clock.now_s += EMPTY_WAIT_S
    setup.poll()
    assert setup.limits() == [5, 5]


def test_a_stream_waits_for_the_first_of_its_queues() -> None:
    setup = Setup()
    setup.views.ready_by_queue["fast"] = 3
    setup.views.leasable_by_queue = {"default": 0, "fast": 3}
    setup.views.refill_by_queue = {"default": setup.clock.wall + 250}
    setup.planner.open(2, 7, ["default", "fast"], setup.granted.append)
    setup.planner.credit(2, 4)
    setup.poll()
    assert setup.limits() == [4]


def test_the_order_of_a_streams_queues_rotates() -> None:
    setup = Setup()
    setup.views.ready_by_queue |= {"busy": 10_000, "mail": 10_000}
    setup.planner.open(2, 8, ["busy", "mail"], setup.granted.append)
    setup.planner.credit(2, 100)
    for _ in range(3):
        setup.poll()
        setup.submitted.resolve(LeasedMany({0: leased(10)}))
    first = [command.lease_many.queues[0] for command in setup.submitted.commands]
    assert first == ["busy", "mail", "busy"]


class CountedName(str):
    """A queue name that counts how often any such name is hashed."""

    __slots__ = ()
    count = 0

    def __hash__(self) -> int:
        CountedName.count += 1
        return super().__hash__()


def test_entries_steps_and_workers_that_leave_cost_the_same_however_many_others_are_connected() -> None:
    looked = []
    for workers in (10, 1_000):
        setup = Setup(ready=0)
        setup.views.ready_by_queue["nobodys"] = 1
        for number in range(workers):
            setup.planner.open(2 + number, 7, [CountedName("default"), CountedName("mail")], setup.granted.append)
            setup.planner.credit(2 + number, 1)
        CountedName.count = 0
        for ready in (0, 1):
            setup.views.ready_by_queue["default"] = ready
            setup.poll()
        # The second share would take a retry that has failed on the first.
        assert setup.limits() == [1, 0]
        setup.planner.close(2)
        looked.append(CountedName.count)
    assert looked[0] == looked[1]


@pytest.mark.parametrize(("ready", "credit"), [(0, 1), (1, 0)])
def test_a_queue_costs_nothing_until_it_has_both_work_and_credit(ready: int, credit: int) -> None:
    setup = Setup(ready=0)
    setup.views.ready_by_queue["mail"] = ready
    setup.planner.open(2, 7, [CountedName("mail")], setup.granted.append)
    setup.planner.credit(2, credit)
    setup.poll()
    CountedName.count = 0
    setup.poll()
    assert (CountedName.count, setup.limits()) == (0, [])
    setup.views.ready_by_queue["mail"] = 1
    if not credit:
        setup.planner.credit(2, 1)
    setup.poll()
    assert setup.limits() == [1]


def fleet(ready: int, credits_and_prefetches: list[tuple[int, int]]) -> Setup:
    """Stream and session n have the nth credit, counted from 2."""
    setup = Setup(ready)
    for number, (credit, prefetch) in enumerate(credits_and_prefetches, 2):
        setup.planner.open(number, number, ["default"], setup.granted.append)
        setup.planner.credit(number, credit, prefetch)
    return setup


@pytest.mark.parametrize(("credit", "served"), [(1, STREAMS_AT_ONCE), (30, LEASE_LIMIT // 30)])
def test_a_round_is_bounded_and_those_left_out_come_next(credit: int, served: int) -> None:
    setup = fleet(100_000, [(credit, 0)] * (served + 5))
    began_s = setup.clock.now_s
    first = setup.planner.plan()
    assert sum(len(one.command.lease_many.shares) for one in first) == served
    for proposal in first:
        proposal.on_result(LeasedMany(dict.fromkeys(range(served), leased(credit))))
    setup.clock.now_s += 0.5
    command = setup.planner.plan()[0].command
    assert command.lease_many.shares[0].session == 2 + served
    assert setup.planner.awaited_since_s == began_s


def test_streams_that_wait_for_a_limit_do_not_count_as_a_delay_of_the_node() -> None:
    setup = fleet(100_000, [(16, 0)] * 500)
    for _ in range(3):
        setup.clock.now_s += 0.5
        (proposal,) = setup.planner.plan()
        proposal.on_result(LeasedMany({0: leased(1)}))
        assert setup.planner.awaited_since_s == setup.clock.now_s


def test_a_stream_keeps_its_prefetch_if_another_node_has_filled_its_slots_first() -> None:
    setup = Setup()
    setup.planner.credit(1, 8, 5)
    setup.poll()
    setup.submitted.resolve(LeasedMany({}))
    setup.clock.now_s += EMPTY_WAIT_S
    setup.poll()
    assert setup.limits() == [8, 8]


def test_a_refused_prefetch_is_asked_for_again_only_after_new_credit() -> None:
    setup = Setup()
    setup.planner.credit(1, 5, 5)
    setup.poll()
    setup.submitted.resolve(LeasedMany({}))
    setup.clock.now_s += EMPTY_WAIT_S
    assert (setup.poll(), setup.limits()) == (None, [5])
    setup.planner.credit(1, 6, 5)
    setup.poll()
    assert setup.limits() == [5, 6]
