"""When the fire loop proposes Fire."""

import pytest

from raftsched.dispatch.fire_loop import (
    BACKLOG_FROM,
    BACKLOG_WAIT_S,
    CLOCK_BEHIND_WAIT_S,
    READY_ENOUGH,
    READY_ENOUGH_SHARED,
    FireLoop,
)
from raftsched.dispatch.pacing import SMALLEST_BATCH, Pacing
from raftsched.dispatch.stream_groups import LEASE_LIMIT
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown
from raftsched.state.results import Fired, Rejected
from tests.unit.dispatch.support import ManualClock, Submitted, Views


def make(views: Views, *served: str) -> tuple[FireLoop, Submitted, ManualClock]:
    submitted, clock = Submitted(), ManualClock()
    loop = FireLoop(
        node_id=1, machine=views, submit=submitted, clock=clock, pacing=Pacing(), served_queues=lambda: served
    )
    return loop, submitted, clock


def test_it_sleeps_until_the_next_row_is_due() -> None:
    loop, submitted, clock = make(Views(due_ms=1_000_250), "default")
    assert loop.poll() == 0.25
    assert submitted.commands == []
    clock.wall += 250
    assert loop.poll() is None
    assert submitted.commands == [command_pb2.Command(fire=command_pb2.Fire(shards=range(32), limit=2_000))]


def test_it_needs_no_call_while_nothing_is_due() -> None:
    loop, submitted, _ = make(Views(), "default")
    assert loop.poll() is None
    assert submitted.commands == []


def test_it_fires_only_its_own_shards() -> None:
    loop, submitted, _ = make(Views(due_ms=0, shard_owners=(2, 1, 1, *(3,) * 29)), "default")
    loop.poll()
    assert list(submitted.commands[0].fire.shards) == [1, 2]


def test_a_node_without_shards_fires_nothing() -> None:
    loop, submitted, _ = make(Views(due_ms=0, shard_owners=(2,) * 32), "default")
    assert loop.poll() is None
    assert submitted.commands == []


def test_one_fire_is_in_flight_at_a_time() -> None:
    views = Views(due_ms=0)
    loop, submitted, _ = make(views, "default")
    loop.poll()
    loop.poll()
    assert len(submitted.commands) == 1
    submitted.resolve(Fired(count=2_000, more=True))
    loop.poll()
    assert len(submitted.commands) == 2


@pytest.mark.parametrize(
    ("served", "more", "waits"), [(["busy"], False, True), (["busy"], True, False), (["busy", "idle"], False, False)]
)
def test_a_trickle_fires_in_batches_only_while_no_worker_needs_it(served: list[str], more: bool, waits: bool) -> None:
    loop, submitted, _ = make(Views(due_ms=0, ready_by_queue={"busy": BACKLOG_FROM}), *served)
    loop.poll()
    submitted.resolve(Fired(count=1, more=more))
    assert loop.poll() == (pytest.approx(BACKLOG_WAIT_S) if waits else None)
    assert len(submitted.commands) == (1 if waits else 2)


def test_a_trickle_stops_waiting_when_the_backlog_is_gone() -> None:
    views = Views(due_ms=0, ready_by_queue={"default": BACKLOG_FROM})
    loop, submitted, _ = make(views, "default")
    loop.poll()
    submitted.resolve(Fired(count=1, more=False))
    assert loop.poll() == pytest.approx(BACKLOG_WAIT_S)
    views.ready_by_queue = {"default": 0}
    loop.poll()
    assert len(submitted.commands) == 2


@pytest.mark.parametrize(
    ("only_retries", "more", "next_ms", "wait_s"),
    [(True, False, 11, 0.039), (False, False, 11, None), (True, True, 11, None), (True, False, 50, None)],
    ids=["retries", "jobs", "more are due", "a lone retry"],
)
def test_close_retries_fire_together(only_retries: bool, more: bool, next_ms: int, wait_s: float | None) -> None:
    views = Views(due_ms=0, now_ms=1_000_010)
    loop, submitted, _ = make(views, "default")
    loop.poll()
    views.due_ms = 1_000_000 + next_ms
    submitted.resolve(Fired(count=1, more=more, only_retries=only_retries))
    views.due_ms = views.now_ms = 1_000_011
    views.applied_index += 1
    assert loop.poll() == pytest.approx(wait_s)
    assert len(submitted.commands) == (1 if wait_s else 2)


def test_a_job_does_not_wait_with_the_retries_before_it() -> None:
    views = Views(due_ms=1_000_000, now_ms=1_000_000)
    loop, submitted, clock = make(views, "default")
    loop.poll()
    submitted.resolve(Fired(count=1, more=False, only_retries=True))
    clock.wall += 10
    assert loop.poll() == pytest.approx(0.04)
    views.job_due_ms, views.applied_index = 1_000_020, views.applied_index + 1
    assert loop.poll() == pytest.approx(0.01)
    clock.wall += 10
    loop.poll()
    assert len(submitted.commands) == 2


def test_retries_do_not_wait_for_a_clock_that_was_set_back() -> None:
    views = Views(due_ms=0, now_ms=1_000_000)
    loop, submitted, clock = make(views, "default")
    loop.poll()
    submitted.resolve(Fired(count=1, more=False, only_retries=True))
    views.now_ms = clock.wall = 500_000
    loop.poll()
    assert len(submitted.commands) == 2


def test_a_lost_fire_does_not_stop_the_loop() -> None:
    loop, submitted, clock = make(Views(due_ms=0), "default")
    loop.poll()
    submitted.resolve(Rejected(OutcomeUnknown()))
    clock.now_s += CLOCK_BEHIND_WAIT_S
    loop.poll()
    assert len(submitted.commands) == 2


def test_a_node_whose_clock_is_ahead_waits_for_the_replicated_clock_without_spinning() -> None:
    loop, submitted, clock = make(Views(due_ms=1_000_000), "default")
    loop.poll()
    submitted.resolve(Fired(count=0, more=False))
    wait_s = loop.poll()
    assert wait_s is not None
    assert 0 < wait_s <= CLOCK_BEHIND_WAIT_S
    assert len(submitted.commands) == 1
    clock.now_s += CLOCK_BEHIND_WAIT_S
    loop.poll()
    assert len(submitted.commands) == 2


def test_a_replicated_clock_ahead_of_this_node_is_followed() -> None:
    loop, submitted, _ = make(Views(due_ms=2_000_000, now_ms=2_000_000), "default")
    loop.poll()
    assert len(submitted.commands) == 1


def test_it_waits_while_workers_have_enough() -> None:
    views = Views(due_ms=0, ready_by_queue={"default": READY_ENOUGH})
    loop, submitted, _ = make(views, "default")
    assert loop.poll() is None
    assert submitted.commands == []
    views.ready_by_queue = {"default": READY_ENOUGH - 1}
    loop.poll()
    assert len(submitted.commands) == 1


def test_a_queue_that_is_full_or_unserved_does_not_hold_up_another() -> None:
    views = Views(due_ms=0, ready_by_queue={"slow": READY_ENOUGH, "unserved": 10 * READY_ENOUGH})
    loop, submitted, _ = make(views, "slow", "fast")
    loop.poll()
    assert len(submitted.commands) == 1


def test_without_any_worker_it_stops_at_a_bounded_backlog() -> None:
    views = Views(due_ms=0, ready_by_queue={"a": READY_ENOUGH // 2})
    loop, submitted, _ = make(views)
    loop.poll()
    submitted.resolve(Fired(count=1, more=True))
    views.ready_by_queue = {"a": READY_ENOUGH // 2, "b": READY_ENOUGH // 2}
    assert loop.poll() is None
    assert len(submitted.commands) == 1


def test_throttled_executions_do_not_keep_others_from_becoming_ready() -> None:
    views = Views(due_ms=0, ready_by_queue={"default": 100 * READY_ENOUGH}, leasable_by_queue={"default": 0})
    loop, submitted, _ = make(views, "default")
    loop.poll()
    assert len(submitted.commands) == 1


def test_a_queue_with_several_lanes_is_fired_beyond_the_usual_backlog() -> None:
    views = Views(due_ms=0, ready_by_queue={"default": 10 * READY_ENOUGH}, shared={"default"})
    loop, submitted, _ = make(views, "default")
    loop.poll()
    assert len(submitted.commands) == 1
    views = Views(due_ms=0, ready_by_queue={"default": READY_ENOUGH_SHARED}, shared={"default"})
    loop, submitted, _ = make(views, "default")
    assert loop.poll() is None
    assert submitted.commands == []


def test_fires_outgrow_leases_while_they_reach_their_limit_and_more_is_due() -> None:
    loop, submitted, _ = make(Views(due_ms=0), "default")
    loop.poll()
    for count, more in ((2_000, True), (5_000, True), (2_500, True), (2_000, False)):
        submitted.resolve(Fired(count, more))
        loop.poll()
    assert [command.fire.limit for command in submitted.commands] == [2_000, 5_000, 5_000, 2_000, 2_000]
    assert submitted.commands[1].fire.limit > LEASE_LIMIT


def test_slow_fires_shrink() -> None:
    loop, submitted, _ = make(Views(due_ms=0), "default")
    loop.poll()
    loop._pacing.entry_s = 10.0
    submitted.resolve(Fired(2_000, more=True))
    loop.poll()
    assert [command.fire.limit for command in submitted.commands] == [2_000, SMALLEST_BATCH]
