"""The commands that a leader proposes on its own initiative, and its assignment of shards to nodes."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.dispatch.leader_duties import (
    ANNOUNCE_AGAIN_S,
    REVIEW_AT_LEAST_EVERY_S,
    REVIEW_EVERY_S,
    TICK_RETRY_S,
    LeaderDuties,
    assign_shards,
    worth_moving,
)
from raftsched.model.errors import TooManyRequests
from raftsched.state.results import Done, Rejected
from tests.unit.dispatch.support import ManualClock, Need, Submitted, Views

LIVE = {1: 0, 2: 0, 3: 0}
SHARED = (1,) * 11 + (2,) * 11 + (3,) * 10

SHARDS = 32
owners_strategy = st.lists(st.integers(0, 5), min_size=SHARDS, max_size=SHARDS)
credits_strategy = st.dictionaries(st.integers(1, 5), st.integers(0, 5_000), min_size=1)


class Setup:
    def __init__(self, views: Views) -> None:
        self.views, self.submitted, self.clock = views, Submitted(), ManualClock()
        self.duties = LeaderDuties(
            node_id=1, machine=views, submit=self.submitted, clock=self.clock, session_grace_ms=10_000
        )

    def lead(self) -> None:
        self.duties.lead(4)
        self.submitted.resolve(Done())
        self.submitted.commands.clear()


def test_a_new_leader_announces_itself_with_the_grace_for_sessions() -> None:
    setup = Setup(Views())
    setup.duties.lead(4)
    started = setup.submitted.commands[0].leader_started
    assert (started.node, started.term, started.session_grace_ms) == (1, 4, 10_000)


def test_nothing_expires_before_the_announcement_is_applied() -> None:
    setup = Setup(Views(deadline_ms=0))
    setup.duties.lead(4)
    assert setup.duties.poll(LIVE) is None
    assert setup.submitted.kinds() == ["leader_started"]
    setup.submitted.resolve(Done())
    setup.duties.poll(LIVE)
    assert "tick" in setup.submitted.kinds()


def test_nothing_expires_until_a_rejected_announcement_is_retried() -> None:
    setup = Setup(Views(deadline_ms=0))
    setup.duties.lead(4)
    setup.submitted.resolve(Rejected(TooManyRequests()))
    assert setup.duties.poll(LIVE) == pytest.approx(ANNOUNCE_AGAIN_S)
    assert setup.submitted.kinds() == ["leader_started"]
    setup.clock.now_s += ANNOUNCE_AGAIN_S
    assert setup.duties.poll(LIVE) is None
    assert setup.submitted.kinds() == ["leader_started"] * 2
    setup.submitted.resolve(Done())
    setup.duties.poll(LIVE)
    assert "tick" in setup.submitted.kinds()


def test_an_earlier_terms_announcement_does_not_count_for_the_new_one() -> None:
    setup = Setup(Views(deadline_ms=0))
    setup.duties.lead(4)
    setup.duties.lead(6)
    setup.submitted.resolve(Done())
    assert setup.duties.poll(LIVE) is None


def test_it_sleeps_until_the_next_deadline() -> None:
    setup = Setup(Views(deadline_ms=1_000_200, shard_owners=SHARED))
    setup.lead()
    assert setup.duties.poll(LIVE) == 0.2
    setup.clock.wall += 200
    setup.duties.poll(LIVE)
    assert setup.submitted.kinds() == ["tick"]


def test_a_deadline_that_a_tick_did_not_end_is_not_tried_in_a_busy_loop() -> None:
    setup = Setup(Views(deadline_ms=0, shard_owners=SHARED))
    setup.lead()
    setup.duties.poll(LIVE)
    setup.submitted.resolve(Done())
    wait_s = setup.duties.poll(LIVE)
    assert wait_s is not None
    assert 0 < wait_s <= TICK_RETRY_S
    assert setup.submitted.kinds() == ["tick"]


def test_shards_of_a_silent_node_are_given_to_the_others() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    setup.duties.poll({1: 0, 2: 0})
    assert set(setup.submitted.commands[0].assign_shards.owners) == {1, 2}


def test_shards_stay_while_nothing_changes() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    assert setup.duties.poll(LIVE) == REVIEW_AT_LEAST_EVERY_S
    assert setup.submitted.commands == []


def test_shards_are_reviewed_again_when_the_loop_is_woken_for_another_reason() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    setup.duties.poll(LIVE)
    setup.clock.now_s += REVIEW_EVERY_S / 2
    setup.duties.poll({1: 0, 2: 0})
    assert setup.submitted.commands == []
    setup.clock.now_s += REVIEW_EVERY_S / 2
    setup.duties.poll({1: 0, 2: 0})
    assert setup.submitted.kinds() == ["assign_shards"]


def test_schedules_that_run_short_of_ticks_are_extended() -> None:
    setup = Setup(Views(shard_owners=SHARED, needs=[Need(5)]))
    setup.lead()
    setup.duties.poll(LIVE)
    assert setup.submitted.kinds() == ["extend_ticks"]


def test_equal_credits_share_evenly() -> None:
    counts = Counter(assign_shards((0,) * SHARDS, {1: 100, 2: 100, 3: 100}))
    assert sorted(counts.values()) == [10, 11, 11]


def test_a_node_without_workers_gets_nothing_while_another_has_some() -> None:
    assert set(assign_shards((1,) * SHARDS, {1: 0, 2: 4_000, 3: 0})) == {2}


def test_without_any_worker_all_live_nodes_share() -> None:
    assert set(assign_shards((0,) * SHARDS, {1: 0, 2: 0, 3: 0})) == {1, 2, 3}


def test_shards_of_a_dead_node_go_to_the_living_and_no_other_shard_moves() -> None:
    before = assign_shards((0,) * SHARDS, {1: 10, 2: 10, 3: 10})
    after = assign_shards(before, {1: 10, 2: 10})
    assert all(new == old for old, new in zip(before, after, strict=True) if old != 3)
    assert set(after) == {1, 2}


def test_with_no_live_node_the_owners_stay() -> None:
    assert assign_shards((3,) * SHARDS, {}) == (3,) * SHARDS


@given(owners_strategy, credits_strategy)
def test_shards_go_to_live_nodes_in_proportion_and_a_second_assignment_moves_nothing(
    owners: list[int], credits_by_node: dict[int, int]
) -> None:
    result = assign_shards(owners, credits_by_node)
    assert set(result) <= set(credits_by_node)
    total = sum(credits_by_node.values())
    counts = Counter(result)
    for node, weight in credits_by_node.items():
        share = SHARDS * weight / total if total else SHARDS / len(credits_by_node)
        assert abs(counts[node] - share) < 1
    assert assign_shards(result, credits_by_node) == result


def test_a_small_shift_of_credits_is_not_worth_a_command_but_a_dead_owner_is() -> None:
    owners = (1,) * 16 + (2,) * 16
    assert not worth_moving(owners, (1,) * 17 + (2,) * 15, {1: 1, 2: 1})
    assert worth_moving(owners, (1,) * 20 + (2,) * 12, {1: 1, 2: 1})
    assert worth_moving(owners, owners, {1: 1})


def test_a_node_that_drains_keeps_none_of_its_few_shards() -> None:
    owners = assign_shards((0,) * SHARDS, {1: 200, 2: 200, 3: 40})
    assert 0 < owners.count(3) < SHARDS // 8
    live = {1: 200, 2: 200, 3: 0}
    assert worth_moving(owners, assign_shards(owners, live), live)
