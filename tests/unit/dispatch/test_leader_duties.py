"""The commands that a leader proposes on its own initiative."""

import pytest

from raftsched.dispatch.leader_duties import (
    ANNOUNCE_AGAIN_S,
    REVIEW_AT_LEAST_EVERY_S,
    REVIEW_EVERY_S,
    TICK_RETRY_S,
    LeaderDuties,
)
from raftsched.model.errors import TooManyRequests
from raftsched.state.results import Done, Rejected
from tests.unit.dispatch.support import ManualClock, Need, Submitted, Views

LIVE = {1: 0, 2: 0, 3: 0}
SHARED = (1,) * 11 + (2,) * 11 + (3,) * 10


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
    assert setup.duties.step(LIVE) is None
    assert setup.submitted.kinds() == ["leader_started"]
    setup.submitted.resolve(Done())
    setup.duties.step(LIVE)
    assert "tick" in setup.submitted.kinds()


def test_nothing_expires_until_a_rejected_announcement_is_retried() -> None:
    setup = Setup(Views(deadline_ms=0))
    setup.duties.lead(4)
    setup.submitted.resolve(Rejected(TooManyRequests()))
    assert setup.duties.step(LIVE) == pytest.approx(ANNOUNCE_AGAIN_S)
    assert setup.submitted.kinds() == ["leader_started"]
    setup.clock.now_s += ANNOUNCE_AGAIN_S
    assert setup.duties.step(LIVE) is None
    assert setup.submitted.kinds() == ["leader_started"] * 2
    setup.submitted.resolve(Done())
    setup.duties.step(LIVE)
    assert "tick" in setup.submitted.kinds()


def test_an_earlier_terms_announcement_does_not_count_for_the_new_one() -> None:
    setup = Setup(Views(deadline_ms=0))
    setup.duties.lead(4)
    setup.duties.lead(6)
    setup.submitted.resolve(Done())
    assert setup.duties.step(LIVE) is None


def test_it_sleeps_until_the_next_deadline() -> None:
    setup = Setup(Views(deadline_ms=1_000_200, shard_owners=SHARED))
    setup.lead()
    assert setup.duties.step(LIVE) == 0.2
    setup.clock.wall += 200
    setup.duties.step(LIVE)
    assert setup.submitted.kinds() == ["tick"]


def test_a_deadline_that_a_tick_did_not_end_is_not_tried_in_a_busy_loop() -> None:
    setup = Setup(Views(deadline_ms=0, shard_owners=SHARED))
    setup.lead()
    setup.duties.step(LIVE)
    setup.submitted.resolve(Done())
    wait_s = setup.duties.step(LIVE)
    assert wait_s is not None
    assert 0 < wait_s <= TICK_RETRY_S
    assert setup.submitted.kinds() == ["tick"]


def test_shards_of_a_silent_node_are_given_to_the_others() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    setup.duties.step({1: 0, 2: 0})
    assert set(setup.submitted.commands[0].assign_shards.owners) == {1, 2}


def test_shards_stay_while_nothing_changes() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    assert setup.duties.step(LIVE) == REVIEW_AT_LEAST_EVERY_S
    assert setup.submitted.commands == []


def test_shards_are_reviewed_again_when_the_loop_is_woken_for_another_reason() -> None:
    setup = Setup(Views(shard_owners=SHARED))
    setup.lead()
    setup.duties.step(LIVE)
    setup.clock.now_s += REVIEW_EVERY_S / 2
    setup.duties.step({1: 0, 2: 0})
    assert setup.submitted.commands == []
    setup.clock.now_s += REVIEW_EVERY_S / 2
    setup.duties.step({1: 0, 2: 0})
    assert setup.submitted.kinds() == ["assign_shards"]


def test_schedules_that_run_short_of_ticks_are_extended() -> None:
    setup = Setup(Views(shard_owners=SHARED, needs=[Need(5)]))
    setup.lead()
    setup.duties.step(LIVE)
    assert setup.submitted.kinds() == ["extend_ticks"]
