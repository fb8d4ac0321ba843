"""A replay from an entry forgets the journal's end in bounded work, and leaves a journal that goes on as usual."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import KeyNotOwned
from raftsched.state.results import Rejected, Replayed
from raftsched.store import keys
from raftsched.v1.child_pb2 import WAIT_OUTCOME_SUSPEND
from tests.unit.state.rules.children.test_journal import DECLINED, Flow
from tests.unit.state.support import remains
from tests.unit.state.support.machines import Node


def replay(flow: Flow, from_entry: str) -> command_pb2.ReplayDeadLetters:
    return command_pb2.ReplayDeadLetters(executions=keys.pack_id(flow.id), from_entry=from_entry)


def tried_twice(node: Node) -> Flow:
    flow = Flow(node)
    flow.step("reserve")
    flow.step("card", error=DECLINED)
    flow.check(signal="raftsched.sleep/card", timeout_ms=0)
    flow.step("card", repeat=1, error=DECLINED)
    flow.step("undo")
    flow.die()
    return flow


def test_a_replay_from_a_step_begins_with_its_first_try(node: Node) -> None:
    flow = tried_twice(node)
    command, late = replay(flow, "card"), flow.completion("undo")
    node.want(Replayed, command)
    assert isinstance(node.want(Rejected, late).error, KeyNotOwned)
    flow.lease()
    assert [flow.step(name) for name in ("reserve", "card", "undo")] == [False, True, True]
    node.want(Replayed, command)
    assert [(one.name, one.repeat) for one in flow.entries()] == [("reserve", 0), ("card", 0), ("undo", 0)]
    assert flow.check(signal="raftsched.sleep/card", timeout_ms=1_000) == WAIT_OUTCOME_SUSPEND
    assert remains.check(node.machine, deletes=False) == {}


def test_a_replay_from_a_later_try_keeps_the_earlier_ones(node: Node) -> None:
    flow = tried_twice(node)
    node.want(Replayed, replay(flow, "@3"))
    flow.lease()
    assert flow.step("card", repeat=1)
    assert [(one.position, one.repeat) for one in flow.entries() if one.name == "card"] == [(1, 0), (3, 1)]


@pytest.mark.parametrize(("limit", "value"), [("REPLAY_FROM_MAX_ENTRIES", 2), ("REPLAY_FROM_MAX_BYTES", 1)])
def test_a_replay_reads_only_the_end_of_a_journal(
    node: Node, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(limits, limit, value)
    flow = tried_twice(node)
    for from_entry in ("reserve", "card", "@3", "unknown"):
        assert "must be within" in str(node.want(Rejected, replay(flow, from_entry)).error)
    node.want(Replayed, replay(flow, "undo"))


@pytest.mark.parametrize("node_level", [levels.REPLAYS_FROM_ENTRY - 1])
def test_an_earlier_level_forgets_nothing(node: Node) -> None:
    flow = tried_twice(node)
    node.want(Replayed, replay(flow, "card"))
    flow.lease()
    assert len(flow.entries()) == 5
