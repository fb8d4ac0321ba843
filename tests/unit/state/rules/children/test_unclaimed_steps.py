"""A step's completion stands for the next step's claim only if that claim would have been granted."""

from hashlib import sha256
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import KeyNotOwned
from raftsched.model.retry import OUTCOME_UNKNOWN_CLASS, RUN_TIMEOUT_CLASS, SHUTDOWN_CLASS
from raftsched.state.queries.journal import summary_of
from raftsched.state.results import Done, KeyClaimed, NextStepClaimed
from tests.unit.state.support import remains
from tests.unit.state.support.flows import DECLINED, Flow, settle
from tests.unit.state.support.machines import Node

REPLAYS = [{}, {"from_entry": "first"}, {"afresh": True}]


def completes(flow: Flow, name: str = "first", **call: Any) -> str:
    """Claims and completes a step. Returns the seed of the next step's key, or "" if that step needs a claim."""
    flow.node.do(flow.claim(name, uses_own_key=True))
    return asks(flow, name, **call)


def asks(flow: Flow, name: str, **call: Any) -> str:
    result = flow.node.do(flow.completion(name, claims_next=True, **call))
    assert isinstance(result, Done | NextStepClaimed), result
    return result.key_seed if isinstance(result, NextStepClaimed) else ""


def granted(node: Node) -> tuple[Flow, str]:
    """Returns a flow that may begin the step "second" without a claim, and the end of that step's key."""
    flow = Flow(node)
    seed = completes(flow)
    assert seed
    return flow, sha256(f"{seed}second".encode()).hexdigest()[:16]


def unclaimed(flow: Flow, name: str = "second", **call: Any) -> command_pb2.CompleteKey:
    return flow.completion(name, is_unclaimed=True, **call)


def claim(flow: Flow, *, uses_own_key: bool = True) -> KeyClaimed:
    return flow.node.want(KeyClaimed, flow.claim("second", uses_own_key=uses_own_key))


def test_copies_of_completions_and_late_claims_change_nothing(node: Node) -> None:
    flow, _ = granted(node)
    assert asks(flow, "second", is_unclaimed=True)
    node.want(Done, unclaimed(flow, "third", error=DECLINED))
    before = flow.entries()
    for name in ("first", "second", "third"):
        assert not asks(flow, name, is_unclaimed=True)
        node.do(flow.claim(name, uses_own_key=True))
    assert (flow.entries(), flow.outcomes()) == (before, "DONE DONE handled")
    assert remains.check(node.machine, deletes=False) == {}


def test_a_slow_step_gets_its_entry_from_a_late_claim(node: Node) -> None:
    flow, key = granted(node)
    assert claim(flow).step_key.endswith(key)
    assert asks(flow, "second", is_unclaimed=True)
    assert flow.outcomes() == "DONE DONE"


def test_a_grant_is_for_one_step(node: Node) -> None:
    flow, _ = granted(node)
    node.want(Done, unclaimed(flow))
    node.refused(KeyNotOwned, unclaimed(flow, "third"))
    assert flow.outcomes() == "DONE DONE"


def test_a_result_counts_after_its_lease_has_ended_but_grants_nothing(node: Node) -> None:
    flow, _ = granted(node)
    late = unclaimed(flow, claims_next=True)
    flow.lose_lease()
    node.want(Done, late)
    assert claim(flow).result == late.result


@pytest.mark.parametrize("name", ["second", "other"])
def test_a_result_is_too_late_once_another_run_has_gone_on(node: Node, name: str) -> None:
    flow, key = granted(node)
    late = unclaimed(flow)
    flow.lose_lease()
    node.do(flow.claim(name, uses_own_key=True))
    node.refused(KeyNotOwned, late)
    assert claim(flow).step_key.endswith(key)


@pytest.mark.parametrize("how", REPLAYS, ids=str)
def test_a_replay_repeats_the_step_with_its_key_and_only_on_a_worker_that_uses_it(
    node: Node, how: dict[str, Any]
) -> None:
    flow, key = granted(node)
    late = unclaimed(flow)
    flow.die()
    flow.replay(**how)
    node.refused(KeyNotOwned, late)
    assert not claim(flow, uses_own_key=False).claimed
    assert claim(flow).step_key.endswith(key)


@pytest.mark.parametrize("how", REPLAYS, ids=str)
def test_no_completion_grants_a_step_whose_key_a_replay_may_have_renewed(node: Node, how: dict[str, Any]) -> None:
    flow, _ = granted(node)
    flow.die()
    flow.replay(**how)
    assert bool(completes(flow, "new")) == (not how)
    flow.next_round()
    assert completes(flow)


def test_a_worker_without_own_keys_waits_only_while_a_step_may_have_begun(node: Node) -> None:
    flow, _ = granted(node)
    flow.lose_lease()
    assert not claim(flow, uses_own_key=False).claimed
    flow.check(signal="go", timeout_ms=0)
    assert claim(flow, uses_own_key=False).claimed


@pytest.mark.parametrize("cancel", ["requested", "own", "parent's"])
def test_nothing_is_granted_after_a_cancel(node: Node, cancel: str) -> None:
    flow = target = Flow(node)
    if cancel == "parent's":
        target.spawn(1)
        flow = target.next_child()
    elif cancel == "own":
        flow.on_cancel()
    node.start(flow.token, [flow.id])
    node.do(flow.claim("first", uses_own_key=True))
    completion = flow.completion("first", claims_next=True)
    assert isinstance(node.batch(command_pb2.CancelExecution(execution=target.id), completion)[1], Done)


def test_nothing_is_granted_after_a_failure_or_beside_an_unhandled_one(node: Node) -> None:
    flow = Flow(node)
    node.do(flow.claim("beside", uses_own_key=True, concurrent=True))
    node.do(flow.claim("without its own key"))
    assert not asks(flow, "without its own key", error=DECLINED)
    assert not asks(flow, "beside")


@pytest.mark.parametrize(("limit", "value"), [("JOURNAL_MAX_ENTRIES", 2), ("JOURNAL_MAX_BYTES", 1)])
def test_nothing_is_granted_near_a_limit(node: Node, monkeypatch: pytest.MonkeyPatch, limit: str, value: int) -> None:
    monkeypatch.setattr(limits, limit, value)
    assert not completes(Flow(node))


def test_a_step_does_not_end_before_its_start_after_a_rewind(node: Node) -> None:
    flow, _ = granted(node)
    node.rewind(limits.DAY_MS)
    node.want(Done, unclaimed(flow))
    assert (entry := flow.entries()[1]).start_time == entry.end_time


@pytest.mark.parametrize("node_level", [levels.UNCLAIMED_STEPS - 1])
def test_the_previous_level_ignores_both_fields(node: Node) -> None:
    flow = Flow(node)
    assert not completes(flow)
    node.refused(KeyNotOwned, unclaimed(flow))


# --- patches ---


def applies(flow: Flow) -> bool:
    """Asks for a new patch, and checks that the journal's summary has foretold the answer."""
    summary = summary_of(flow.node.machine.view(), flow.id)
    is_patched = flow.amend(patch="provider")
    assert is_patched != bool(summary and summary.may_lack_step)
    return is_patched


def run_again(flow: Flow, **failure: Any) -> None:
    flow.node.do(command_pb2.Fail(failures=[{"token": flow.token, "execution": flow.id, **failure}]))
    flow.node.advance(3_000)
    flow.node.renew(flow.session)
    flow.lease()


def test_no_patch_applies_where_a_lost_run_may_have_begun_a_step(node: Node) -> None:
    flow, _ = granted(node)
    flow.lose_lease()
    assert not applies(flow)
    # The old branch may make no call.
    flow.retry()
    assert not applies(flow)
    flow.die()
    flow.replay()
    assert (applies(flow), flow.outcomes()) == (False, "DONE")
    assert completes(flow, "second")
    assert applies(flow)


@pytest.mark.parametrize(
    ("failure", "is_orderly"),
    [
        ({}, True),
        ({"snooze": True, "retry_after_ms": 1}, True),
        ({"snooze": True, "retry_after_ms": 1, "error_classes": [SHUTDOWN_CLASS]}, True),
        ({"error_classes": [RUN_TIMEOUT_CLASS]}, False),
        ({"error_classes": [OUTCOME_UNKNOWN_CLASS]}, False),
        ({"still_runs": True}, False),
    ],
    ids=str,
)
def test_a_patch_applies_after_a_report_unless_the_run_was_cut_off(
    node: Node, failure: dict[str, Any], is_orderly: bool
) -> None:
    flow, _ = granted(node)
    run_again(flow, **failure)
    assert applies(flow) == is_orderly


def test_a_patch_applies_in_the_run_that_has_the_grant_and_in_later_ones(node: Node) -> None:
    flow, _ = granted(node)
    assert applies(flow)
    assert completes(flow, "second")
    flow.lose_lease()
    assert flow.amend(patch="provider")


@pytest.mark.parametrize("call", ["wait", "spawn", "cleanup"])
def test_a_patch_applies_if_the_lost_run_made_another_call(node: Node, call: str) -> None:
    flow, _ = granted(node)
    calls = {"wait": lambda: flow.check(signal="go"), "spawn": lambda: flow.spawn(1), "cleanup": flow.on_cancel}
    calls[call]()
    flow.lose_lease()
    assert applies(flow)


def test_a_patch_applies_after_an_early_return(node: Node) -> None:
    (flow := Flow(node)).spawn(1)
    assert completes(flow)
    node.ack(flow.token, [flow.id])
    flow.run_children(1, fail=True)
    settle(node)
    flow.replay()
    assert applies(flow)


@pytest.mark.parametrize("how", REPLAYS[1:], ids=str)
def test_a_patch_applies_after_a_replay_that_forgets_the_last_step(node: Node, how: dict[str, Any]) -> None:
    flow, _ = granted(node)
    flow.lose_lease()
    flow.die()
    flow.replay(**how)
    assert applies(flow)


def test_a_step_that_runs_again_does_not_hide_the_unclaimed_one(node: Node) -> None:
    flow = Flow(node)
    node.do(flow.claim("earlier", uses_own_key=True))
    assert completes(flow)
    flow.lose_lease()
    assert not completes(flow, "earlier")
    assert not applies(flow)


@pytest.mark.parametrize("is_leased", [True, False])
def test_a_late_result_lets_a_patch_apply_only_in_a_run_that_has_read_it(node: Node, is_leased: bool) -> None:
    flow, _ = granted(node)
    late = unclaimed(flow)
    node.do(command_pb2.CloseSession(session=flow.session))
    flow.session = node.open_session()
    for event in (flow.lease, lambda: node.want(Done, late))[:: 1 if is_leased else -1]:
        event()
    assert applies(flow) != is_leased
