"""No way of replaying gets around a choice that the journal needs."""

from copy import copy

import pytest

from raftsched.model import limits
from raftsched.model.errors import IllegalTransition, InvalidField
from raftsched.state.results import Done, JobChanged, KeyClaimed
from tests.unit.state.support.flows import DECLINED, Flow
from tests.unit.state.support.machines import Node
from tests.unit.state.support.parents import CHILDREN
from tests.unit.state.support.updates import update


def test_a_parents_replay_leaves_a_child_whose_result_was_lost(node: Node) -> None:
    parent = Flow(node)
    parent.spawn(2)
    child = copy(parent)
    child.lease(CHILDREN)
    child.job = node.execution(child.id).job
    child.step("mail", error=DECLINED, result_lost=True)
    child.die()
    parent.run_children(1, fail=True)
    parent.check(through_spawn=1, strict=True)
    parent.die()
    parent.replay()
    assert (parent.unfinished(), node.execution(child.id).replayed_as) == (1, 0)
    parent.run_children(1)
    parent.check(through_spawn=1, strict=True)
    assert parent.outcomes() == "DONE FAILED"


def test_a_replay_cannot_begin_after_a_lost_result(node: Node) -> None:
    flow = Flow(node)
    node.want(KeyClaimed, flow.claim("mail", concurrent=True))
    flow.step("beside")
    node.want(Done, flow.completion("mail", error=DECLINED, result_lost=True))
    flow.die()
    node.refused(InvalidField, flow.replay_command(from_entry="beside"))
    flow.replay(afresh=True)
    assert flow.step("mail")


def test_a_flow_that_has_continued_with_a_new_payload_needs_no_second_choice(node: Node) -> None:
    flow = Flow(node, payloads=[b"17"])
    flow.step("charge")
    flow.die()
    node.want(JobChanged, update(node, flow.job, payload=b"71"))
    node.refused(IllegalTransition, flow.replay_command())
    flow.replay(keep_journal=True)
    flow.die()
    flow.replay()
    assert not flow.step("charge")


def test_a_flow_starts_over_a_limited_number_of_times(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STARTS_AFRESH_MAX", 1)
    flow = Flow(node)
    flow.step("charge")
    flow.die()
    flow.replay(afresh=True)
    flow.die()
    node.refused(IllegalTransition, flow.replay_command(afresh=True))
