"""A step keeps its idempotency key, unless a replay forgets its success."""

import re
from typing import Any

import pytest

from raftsched.state.results import Done, KeyClaimed
from tests.unit.state.support import remains
from tests.unit.state.support.flows import DECLINED, Flow
from tests.unit.state.support.machines import Node

LOST = {"error": DECLINED, "result_lost": True}
FORGETTING = [{"afresh": True}, {"from_entry": "@0"}]


def begin(flow: Flow, name: str, repeat: int = 0) -> str:
    claimed = flow.node.want(KeyClaimed, flow.claim(name, repeat=repeat, uses_own_key=True))
    assert claimed.claimed
    return claimed.step_key


def run(flow: Flow, name: str, repeat: int = 0, **outcome: Any) -> str:
    key = begin(flow, name, repeat)
    flow.node.want(Done, flow.completion(name, repeat=repeat, **outcome))
    return key


def test_each_step_of_each_run_has_a_short_key_of_its_own(node: Node) -> None:
    found = [run(flow, name) for flow in (Flow(node), Flow(node)) for name in ("charge", "rückgabe/step/" * 9)]
    assert len(set(found)) == 4
    assert all(re.fullmatch(r"[0-9]+@[0-9]+-[0-9a-f]{16}", key) for key in found)


def test_the_failure_of_a_step_with_its_own_key_is_final_until_the_worker_reopens_it(node: Node) -> None:
    flow = Flow(node)
    run(flow, "charge", error=DECLINED)
    flow.lose_lease()
    assert flow.outcomes() == "handled"
    flow.amend(unhandled_steps=["charge"])
    assert flow.outcomes() == "FAILED"


def test_a_key_stays_through_tries_runs_and_a_plain_replay(node: Node) -> None:
    flow = Flow(node)
    found = {begin(flow, "charge"), run(flow, "charge", error=DECLINED), begin(flow, "charge", 1)}
    flow.lose_lease()
    found.add(run(flow, "charge", 1, error=DECLINED))
    flow.die()
    flow.replay()
    assert found == {run(flow, "charge", 1)}


@pytest.mark.parametrize("first", FORGETTING, ids=str)
@pytest.mark.parametrize("second", FORGETTING, ids=str)
def test_a_replay_renews_only_the_keys_of_forgotten_successes(
    node: Node, first: dict[str, Any], second: dict[str, Any]
) -> None:
    flow = Flow(node)

    def run_all() -> list[str]:
        ended = [run(flow, "done"), run(flow, "failed", error=DECLINED), run(flow, "lost", **LOST)]
        return [*ended, begin(flow, "pending")]

    rounds = [run_all()]
    for how in (first, second):
        flow.die()
        flow.replay(**how)
        # This replay reaches none of the steps.
        run(flow, "other")
        flow.die()
        flow.replay(**how)
        rounds.append(run_all())
    assert [len(set(one_step)) for one_step in zip(*rounds, strict=True)] == [3, 1, 1, 1]
    flow.finish()
    assert remains.check(node.machine, deletes=False) == {}


def test_forgetting_only_the_last_try_renews_the_key_once(node: Node) -> None:
    flow = Flow(node)
    old = run(flow, "charge", error=DECLINED)
    run(flow, "charge", 1)
    found = set()
    for _ in range(2):
        flow.die()
        flow.replay(from_entry="@1")
        found.add(run(flow, "charge", 1, error=DECLINED))
    assert len(found - {old}) == len(found) == 1


@pytest.mark.parametrize("how", FORGETTING, ids=str)
def test_a_step_that_has_begun_with_the_runs_key_keeps_it_until_it_is_renewed(node: Node, how: dict[str, Any]) -> None:
    flow = Flow(node)
    flow.step("done")
    flow.step("failed", error=DECLINED)
    flow.retry()
    assert run(flow, "failed", error=DECLINED) == ""
    flow.die()
    flow.replay(**how)
    assert run(flow, "done")
    assert run(flow, "failed") == ""


def test_a_worker_that_would_use_the_runs_key_cannot_continue_a_step_with_its_own(node: Node) -> None:
    flow = Flow(node)
    key = begin(flow, "charge")
    flow.lose_lease()
    before = flow.entries()
    assert node.want(KeyClaimed, flow.claim("charge"))[:2] == (False, False)
    assert flow.entries() == before
    assert run(flow, "charge") == key
    assert node.want(KeyClaimed, flow.claim("charge")).completed
