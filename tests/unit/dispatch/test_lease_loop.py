"""How workers' credits become leases."""

from dataclasses import replace

import pytest

from raftsched.dispatch.lease_loop import (
    EMPTY_WAIT_S,
    ENOUGH_FOR_ALL,
    LEASE_LIMIT,
    MAX_FREE_CREDIT,
    OTHERS_FIRST_S,
    REFILL_WAIT_S,
    STREAMS_AT_ONCE,
    LeaseLoop,
)
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Leased, Rejected
from tests.unit.dispatch.support import ManualClock, Submitted, Views


def leased(count: int, token: int = 9) -> Leased:
    ids = range(1, count + 1)
    return Leased(7, token, list(ids), list(ids), [0] * count, [1] * count, [1] * count)


class Setup:
    def __init__(self, ready: int = 10_000) -> None:
        self.views = Views(ready_by_queue={"default": ready})
        self.submitted, self.clock = Submitted(), ManualClock()
        self.loop = LeaseLoop(machine=self.views, submit=self.submitted, clock=self.clock)
        self.granted: list[Leased] = []
        self.loop.open(1, 7, ["default"], self.granted.append)

    def another_node_leases_the_refill(self) -> None:
        """Simulates another node leasing the execution that a rate limit admitted. The next is admitted 1 ms later."""
        self.clock.wall += 1
        self.views.refill_by_queue["default"] += 1

    def limits(self) -> list[int]:
        return [command.lease.limit for command in self.submitted.commands]


def test_without_credit_nothing_is_leased() -> None:
    setup = Setup()
    setup.loop.step()
    assert setup.submitted.commands == []


def test_credit_becomes_a_lease_for_its_session_and_queues() -> None:
    setup = Setup()
    setup.loop.credit(1, 10)
    setup.loop.step()
    lease = setup.submitted.commands[0].lease
    assert (lease.session, list(lease.queues), lease.limit) == (7, ["default"], 10)


def test_without_ready_executions_in_its_queues_nothing_is_leased() -> None:
    setup = Setup(ready=0)
    setup.views.ready_by_queue["other"] = 5
    setup.loop.credit(1, 10)
    assert setup.loop.step() is None
    assert setup.submitted.commands == []


def test_credit_is_a_running_total_so_repeating_it_grants_nothing() -> None:
    setup = Setup()
    setup.loop.credit(1, 10)
    setup.loop.step()
    setup.submitted.resolve(leased(10))
    setup.loop.credit(1, 10)
    setup.loop.credit(1, 5)
    setup.loop.step()
    assert setup.limits() == [10]
    setup.loop.credit(1, 14)
    setup.loop.step()
    assert setup.limits() == [10, 4]


def test_withdrawn_credit_is_not_leased_until_it_is_granted_again() -> None:
    setup = Setup()
    setup.loop.credit(1, 10)
    setup.loop.step()
    setup.loop.withdraw(1, 0)
    setup.submitted.resolve(leased(4))
    setup.loop.step()
    assert (setup.limits(), setup.granted) == ([10], [leased(4)])
    setup.loop.credit(1, 5)
    setup.loop.step()
    assert setup.limits() == [10, 1]


def test_credit_that_a_lease_did_not_use_remains() -> None:
    setup = Setup()
    setup.loop.credit(1, 10)
    setup.loop.step()
    setup.submitted.resolve(leased(4))
    setup.loop.step()
    assert setup.limits() == [10, 6]


def test_a_large_credit_is_leased_in_parts_with_one_in_flight() -> None:
    setup = Setup()
    setup.loop.credit(1, 10 * LEASE_LIMIT)
    setup.loop.step()
    setup.loop.step()
    assert setup.limits() == [LEASE_LIMIT]
    setup.submitted.resolve(leased(LEASE_LIMIT))
    setup.loop.step()
    assert setup.limits() == [LEASE_LIMIT, LEASE_LIMIT]


@pytest.mark.parametrize(("size_bytes", "limit"), [(0, LEASE_LIMIT), (974, 180), (256 << 10, 1)])
@pytest.mark.parametrize("field", ["payloads", "kinds"])
def test_a_lease_asks_for_no_more_than_would_fit_at_the_latest_size(field: str, size_bytes: int, limit: int) -> None:
    setup = Setup()
    setup.loop.credit(1, 10 * LEASE_LIMIT)
    setup.loop.limit_payloads(1, 200_000)
    setup.loop.step()
    if field == "payloads":
        setup.submitted.resolve(replace(leased(2), payloads=[bytes(size_bytes)] * 2))
    else:
        setup.submitted.resolve(replace(leased(2), kinds=bytes(2 * size_bytes)))
    setup.loop.step()
    # A small message lifts the limit again.
    setup.submitted.resolve(leased(1))
    setup.loop.step()
    assert setup.limits() == [LEASE_LIMIT, limit, LEASE_LIMIT]


def test_grants_reach_their_stream() -> None:
    setup = Setup()
    setup.loop.credit(1, 3)
    setup.loop.step()
    setup.submitted.resolve(leased(3))
    assert setup.granted == [leased(3)]


def test_a_grant_for_a_closed_stream_is_released() -> None:
    setup = Setup()
    setup.loop.credit(1, 2)
    setup.loop.step()
    setup.loop.close(1)
    setup.submitted.resolve(leased(2, token=77))
    assert setup.granted == []
    (block,) = setup.submitted.commands[1].release.blocks
    assert block.token == 77
    assert block.executions == bytes(7) + b"\x01" + bytes(7) + b"\x02"


def test_after_an_empty_grant_it_waits_a_moment_instead_of_spinning() -> None:
    setup = Setup()
    setup.loop.credit(1, 5)
    setup.loop.step()
    setup.submitted.resolve(leased(0))
    wait_s = setup.loop.step()
    assert wait_s is not None
    assert 0 < wait_s <= EMPTY_WAIT_S
    assert setup.limits() == [5]
    setup.clock.now_s += EMPTY_WAIT_S
    setup.loop.step()
    assert setup.limits() == [5, 5]


def test_a_lost_lease_command_does_not_keep_the_stream_waiting_for_ever() -> None:
    setup = Setup()
    setup.loop.credit(1, 5)
    setup.loop.step()
    setup.submitted.resolve(Rejected(OutcomeUnknown()))
    setup.clock.now_s += EMPTY_WAIT_S
    setup.loop.step()
    assert setup.limits() == [5, 5]


def test_a_draining_node_leases_nothing_more() -> None:
    setup = Setup()
    setup.loop.credit(1, 5)
    setup.loop.stop()
    setup.loop.step()
    assert setup.submitted.commands == []


def test_whatever_credit_a_stream_gives_its_grants_and_its_weight_are_bounded() -> None:
    setup = Setup()
    setup.loop.credit(1, 2**64 - 1)
    assert setup.loop.capacity == MAX_FREE_CREDIT
    setup.loop.step()
    assert setup.limits() == [LEASE_LIMIT]


def test_the_weight_of_a_node_does_not_grow_with_what_its_workers_have_done() -> None:
    setup = Setup()
    for total in range(10, 1_000, 10):
        setup.loop.credit(1, total)
        setup.loop.step()
        setup.submitted.resolve(leased(10))
    assert setup.loop.capacity == 10


def test_throttled_executions_are_not_asked_for_until_an_entry_is_applied() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.loop.credit(1, 5)
    assert setup.loop.step() is None
    assert setup.submitted.commands == []
    setup.views.leasable_by_queue = {"default": 1}
    setup.loop.step()
    assert setup.limits() == [5]


def test_rate_limited_executions_are_asked_for_at_the_refill_time() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall + 250}
    setup.loop.credit(1, 5)
    assert setup.loop.step() == 0.25
    assert setup.submitted.commands == []
    setup.clock.wall += 250
    setup.loop.step()
    assert setup.limits() == [5]


def test_a_node_backs_off_after_another_node_wins_a_refill() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall}
    setup.loop.credit(1, 5)
    setup.loop.step()
    setup.another_node_leases_the_refill()
    setup.submitted.resolve(leased(0))
    assert setup.loop.step() == pytest.approx(REFILL_WAIT_S)
    # Executions that become leasable meanwhile do not wait for the backoff.
    setup.views.leasable_by_queue = {"default": 1}
    setup.clock.now_s += EMPTY_WAIT_S
    setup.loop.step()
    assert setup.limits() == [5, 5]


def test_the_refill_backoff_grows_until_a_lease_is_granted() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall}
    setup.loop.credit(1, 5)
    waits = []
    for count in (0, 0, 0, 0, 0, 0, 1, 0):
        setup.loop.step()
        setup.another_node_leases_the_refill()
        setup.submitted.resolve(leased(count))
        waits.append(setup.loop.step() or 0.0)
        setup.clock.now_s += waits[-1]
    assert waits == pytest.approx([0.025, 0.05, 0.1, 0.2, 0.4, 0.4, 0.0, 0.025])


def test_a_node_whose_clock_is_ahead_asks_when_the_replicated_clock_reaches_the_refill() -> None:
    setup = Setup()
    setup.views.leasable_by_queue = {"default": 0}
    setup.views.refill_by_queue = {"default": setup.clock.wall}
    setup.views.now_ms = setup.clock.wall - 40
    setup.loop.credit(1, 5)
    for _ in range(3):
        setup.loop.step()
        setup.submitted.resolve(leased(0))
        assert setup.loop.step() == pytest.approx(0.04)
        setup.clock.now_s += 0.04
    assert setup.limits() == [5, 5, 5]


def test_the_node_that_made_a_few_executions_ready_gets_a_head_start() -> None:
    setup = Setup(ready=0)
    setup.loop.credit(1, 5)
    setup.loop.applied(own=False)
    setup.views.ready_by_queue["default"] = 3
    setup.loop.applied(own=False)
    assert setup.loop.step() == pytest.approx(OTHERS_FIRST_S)
    setup.clock.now_s += OTHERS_FIRST_S / 2
    setup.loop.applied(own=True)
    assert setup.loop.step() == pytest.approx(OTHERS_FIRST_S / 2), "they are still those"
    assert setup.limits() == []
    setup.clock.now_s += OTHERS_FIRST_S
    setup.loop.step()
    assert setup.limits() == [5], "nobody wants them"


@pytest.mark.parametrize(("own", "ready"), [(True, 1), (False, ENOUGH_FOR_ALL)])
def test_own_executions_and_large_backlogs_are_asked_for_at_once(own: bool, ready: int) -> None:
    setup = Setup(ready=0)
    setup.loop.credit(1, 5)
    setup.loop.applied(own=False)
    setup.views.ready_by_queue["default"] = ready
    setup.loop.applied(own=own)
    setup.loop.step()
    assert setup.limits() == [5]


def test_a_few_ready_executions_go_to_the_streams_with_the_most_credit() -> None:
    setup = Setup(ready=12)
    for stream, credit in ((1, 5), (2, 10), (3, 8), (4, 9)):
        if stream > 1:
            setup.loop.open(stream, 7, ["default"], setup.granted.append)
        setup.loop.credit(stream, credit)
    setup.loop.step()
    assert setup.limits() == [10, 9]
    setup.views.ready_by_queue["default"] = 20
    setup.loop.step()
    assert setup.limits() == [10, 9, 8]


def test_a_stream_waits_for_the_first_of_its_queues() -> None:
    setup = Setup()
    setup.views.ready_by_queue["fast"] = 3
    setup.views.leasable_by_queue = {"default": 0, "fast": 3}
    setup.views.refill_by_queue = {"default": setup.clock.wall + 250}
    setup.loop.open(2, 7, ["default", "fast"], setup.granted.append)
    setup.loop.credit(2, 4)
    setup.loop.step()
    assert setup.limits() == [4]


def test_the_order_of_a_streams_queues_rotates() -> None:
    setup = Setup()
    setup.views.ready_by_queue |= {"busy": 10_000, "mail": 10_000}
    setup.loop.open(2, 8, ["busy", "mail"], setup.granted.append)
    setup.loop.credit(2, 100)
    for _ in range(3):
        setup.loop.step()
        setup.submitted.resolve(leased(10))
    first = [command.lease.queues[0] for command in setup.submitted.commands]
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
            setup.loop.open(2 + number, 7, [CountedName("default"), CountedName("mail")], setup.granted.append)
            setup.loop.credit(2 + number, 1)
        CountedName.count = 0
        for ready in (0, 1):
            setup.views.ready_by_queue["default"] = ready
            setup.loop.applied(own=True)
            setup.loop.step()
        assert setup.limits() == [1]
        setup.loop.close(2)
        looked.append(CountedName.count)
    assert looked[0] == looked[1]


def test_leases_for_very_many_workers_are_spread_over_several_steps() -> None:
    setup = Setup()
    for number in range(STREAMS_AT_ONCE + 5):
        setup.loop.open(2 + number, 7, ["default"], setup.granted.append)
        setup.loop.credit(2 + number, 1)
    assert setup.loop.step() == 0.0
    assert len(setup.limits()) == STREAMS_AT_ONCE
    assert setup.loop.step() is None
    assert len(setup.limits()) == STREAMS_AT_ONCE + 5


def test_a_closed_streams_lease_in_flight_no_longer_counts_for_its_queue() -> None:
    setup = Setup(ready=1)
    setup.loop.credit(1, 1)
    setup.loop.step()
    setup.loop.open(2, 8, ["default"], setup.granted.append)
    setup.loop.credit(2, 1)
    assert setup.loop.step() is None
    setup.loop.close(1)
    setup.loop.step()
    assert setup.limits() == [1, 1]
    setup.submitted.resolve(Rejected(OutcomeUnknown()))
    assert setup.loop.step() is None
    assert setup.limits() == [1, 1]


@pytest.mark.parametrize(("ready", "credit"), [(0, 1), (1, 0)])
def test_a_queue_costs_nothing_until_it_has_both_work_and_credit(ready: int, credit: int) -> None:
    setup = Setup(ready=0)
    setup.views.ready_by_queue["mail"] = ready
    setup.loop.open(2, 7, [CountedName("mail")], setup.granted.append)
    setup.loop.credit(2, credit)
    setup.loop.step()
    CountedName.count = 0
    setup.loop.applied(own=True)
    setup.loop.step()
    assert (CountedName.count, setup.limits()) == (0, [])
    setup.views.ready_by_queue["mail"] = 1
    if not credit:
        setup.loop.credit(2, 1)
    setup.loop.step()
    assert setup.limits() == [1]


def test_very_many_streams_are_reviewed_over_several_steps() -> None:
    setup = Setup(ready=0)
    for number in range(2 * STREAMS_AT_ONCE):
        setup.loop.open(2 + number, 7, ["default"], setup.granted.append)
    setup.clock.now_s += 60
    assert setup.loop.step() == 0.0
    setup.loop.close(2 * STREAMS_AT_ONCE)
    assert [setup.loop.step(), setup.loop.step()] == [0.0, None]
