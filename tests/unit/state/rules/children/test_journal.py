"""The journal makes an outcome final once the handler has gone past it, over retries, replays and the upgrade."""

from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import IllegalTransition, InvalidField, JobStateForbids, KeyNotOwned, NoRetryWaiting
from raftsched.model.limits import DAY_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import family_work
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.journal import list_entries
from raftsched.state.results import (
    Done,
    JobChanged,
    KeyClaimed,
    Rejected,
    Replayed,
    Retried,
    WaitChecked,
)
from raftsched.store import keys
from raftsched.store.executions import families
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE, WAIT_OUTCOME_SUSPEND, WAIT_OUTCOME_TIMED_OUT
from tests.unit.state.support import remains
from tests.unit.state.support.flows import DECLINED, Flow
from tests.unit.state.support.machines import Node
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.updates import update


def test_a_failed_step_runs_again_unless_its_run_has_begun_another_call(node: Node) -> None:
    flow = Flow(node)
    flow.step("card", error=DECLINED)
    flow.retry()
    assert flow.step("card", error=DECLINED)
    assert flow.outcomes() == "FAILED"
    node.do(flow.claim("invoice"))
    assert flow.outcomes() == "handled PENDING"
    flow.amend(unhandled_steps=["card"])
    assert flow.outcomes() == "FAILED PENDING"


@pytest.mark.parametrize("key", ["mail", "0@0/step/mail"])
def test_a_key_that_is_no_step_refuses_the_fields_of_one(node: Node, key: str) -> None:
    flow = Flow(node)
    for command, result in ((flow.claim("mail"), KeyClaimed), (flow.completion("mail", error=DECLINED), Done)):
        command.key = key
        assert node.want(Rejected, command).error.field == "step"
        command.ClearField("step")
        node.want(result, command)


def test_late_copies_of_a_step_that_is_called_again_change_nothing(node: Node) -> None:
    flow = Flow(node)
    sent = []
    for command in (flow.claim("a"), flow.completion("a", error=DECLINED), flow.claim("a", repeat=1)):
        node.do(command)
        sent.append(command)
        before = flow.entries()
        node.batch(*sent)
        assert flow.entries() == before
    assert flow.outcomes() == "handled PENDING"


@pytest.mark.parametrize("is_old", [False, True])
def test_a_result_counts_after_its_lease_unless_another_run_has_the_step(node: Node, is_old: bool) -> None:
    flow = Flow(node)
    flow.is_old = is_old
    node.batch(flow.claim("a"), flow.claim("b"))
    first, second = flow.completion("a"), flow.completion("b")
    flow.lose_lease()
    node.want(Done, first)
    assert node.want(KeyClaimed, flow.claim("a")).result == first.result
    assert flow.step("b")
    node.refused(KeyNotOwned, second)
    flow.finish()
    assert not node.table("dedup")
    assert remains.check(node.machine, deletes=False) == {}


def test_a_step_is_refused_after_a_cancel_with_a_huge_error_and_from_another_namespace(node: Node) -> None:
    flow = Flow(node)
    node.do(flow.claim("a"))
    node.refused(InvalidField, flow.completion("a", error={"details": bytes(20_000)}))
    foreign = flow.completion("a")
    foreign.namespace = "other"
    node.refused(KeyNotOwned, foreign)
    node.do(command_pb2.CancelExecution(execution=flow.id, begun_token=flow.token))
    node.want(Done, flow.completion("a"))
    node.refused(JobStateForbids, flow.claim("b"))


def test_a_lost_result_is_computed_again_only_by_a_replay_from_its_step(node: Node) -> None:
    flow = Flow(node)
    flow.step("mail", error={"message": "too large"}, result_lost=True)
    flow.lose_lease()
    assert not flow.step("mail")
    flow.die()
    for how in ({}, {"keep_journal": True}):
        assert "--from mail" in node.want(Rejected, flow.replay_command(**how)).error.message
    flow.replay(from_entry="mail")
    assert flow.step("mail")


@pytest.mark.parametrize("failure", ["step", "timeout", "child", "quickly replayed child"])
def test_a_dead_letter_keeps_its_outcomes_after_a_replay_has_continued(node: Node, failure: str) -> None:
    flow = Flow(node)
    flow.step("reserve")
    if failure == "timeout":
        flow.check(signal="paid", timeout_ms=0)
    elif "child" in failure:
        flow.see_a_child_fail(strict=True)
    else:
        flow.step("card", error=DECLINED)
    flow.die()
    dead, before = flow.id, [one.outcome for one in flow.entries()]
    node.advance(10)
    flow.replay()
    if failure == "timeout":
        flow.signal("paid")
        flow.check(signal="paid", timeout_ms=100)
    elif "child" in failure:
        if failure == "child":
            flow.check(through_spawn=1, strict=True)
        flow.run_children(1)
        flow.check(through_spawn=1, strict=True)
    else:
        flow.step("card")
    assert set(flow.outcomes().split()) == {"DONE"}
    entries = list_entries(node.machine.view(), dead, limit=100).entries
    assert [one.outcome for one in entries] == before
    assert (bool(entries[0].value), entries[-1].value) == (True, b"")


def test_each_stage_has_all_attempts_unless_the_run_has_left_its_journal(node: Node) -> None:
    flow = Flow(node)
    for progress in (lambda: flow.step("a"), lambda: flow.spawn(0), flow.check):
        flow.retry()
        progress()
        assert (node.execution(flow.id).attempt, node.execution(flow.id).failures) == (1, 0)
        flow.retry()
        progress()
        assert node.execution(flow.id).failures == 1
    flow.amend(warning="left")
    flow.step("random name")
    assert node.execution(flow.id).failures == 1


def test_a_failure_that_is_reported_twice_after_a_reset_is_not_stale(node: Node) -> None:
    flow = Flow(node)
    flow.retry()
    flow.step("a")
    assert [node.fail(flow.token, [flow.id]) for _ in range(2)] == [[], []]


@pytest.mark.parametrize("is_handled", [False, True])
def test_a_replay_reopens_only_an_unhandled_timeout_and_a_retry_none(node: Node, is_handled: bool) -> None:
    flow = Flow(node)
    flow.check(signal="paid", timeout_ms=0)
    flow.retry()
    assert flow.check(signal="paid", timeout_ms=100) == WAIT_OUTCOME_TIMED_OUT
    if is_handled:
        flow.step("release")
    flow.die()
    flow.replay()
    assert flow.check(signal="paid", timeout_ms=100) == (WAIT_OUTCOME_TIMED_OUT if is_handled else WAIT_OUTCOME_SUSPEND)


@pytest.mark.parametrize("signal", ["raftsched.sleep", "raftsched.sleep/card"])
def test_a_replay_does_not_repeat_a_finished_sleep(node: Node, signal: str) -> None:
    flow = Flow(node)
    flow.suspend(signal=signal, timeout_ms=100)
    node.advance(100)
    flow.lease()
    assert flow.check(signal=signal, timeout_ms=100) == WAIT_OUTCOME_DONE
    flow.die()
    flow.replay()
    assert flow.check(signal=signal, timeout_ms=100) == WAIT_OUTCOME_DONE


@pytest.mark.parametrize("signal", ["raftsched.sleep", "raftsched.sleep/card", "paid/card"])
@pytest.mark.parametrize("by_job", [False, True])
def test_a_retry_ends_only_the_pause_of_a_step(node: Node, signal: str, by_job: bool) -> None:
    flow = Flow(node)
    flow.suspend(signal=signal, timeout_ms=60_000)
    retry = command_pb2.RetryNow(job=1) if by_job else command_pb2.RetryNow(execution=1)
    if signal != "raftsched.sleep/card":
        node.refused(NoRetryWaiting, retry)
        return
    node.want(Retried, retry)
    flow.lease()
    assert flow.check(signal=signal, timeout_ms=60_000) == WAIT_OUTCOME_DONE
    assert flow.check(signal=signal, timeout_ms=60_000, repeat=1) == WAIT_OUTCOME_SUSPEND


def test_a_handler_that_snoozes_after_a_timeout_sees_a_later_signal(node: Node) -> None:
    flow = Flow(node)
    for timeout_ms in (0, 100):
        assert flow.check(signal="paid", timeout_ms=timeout_ms) == WAIT_OUTCOME_TIMED_OUT
        flow.snooze()
        node.advance(1)
        flow.lease()
    flow.signal("paid")
    assert flow.check(signal="paid") == WAIT_OUTCOME_DONE


def test_a_wait_keeps_its_deadline_when_new_code_waits_before_it(node: Node) -> None:
    flow = Flow(node)
    for name, timeout_ms in (("paid", 1_000), ("added", 10)):
        flow.suspend(signal=name, timeout_ms=timeout_ms)
        node.advance(timeout_ms)
        flow.lease()
    assert flow.check(signal="paid", timeout_ms=1_000) == WAIT_OUTCOME_TIMED_OUT


def test_a_wait_for_several_signals_gets_the_one_that_came_first(node: Node) -> None:
    flow, names = Flow(node), {"signal": "paid", "other_signals": ["ü", "cancelled"]}
    flow.suspend(**names)
    flow.signal("cancelled")
    assert flow.state == ExecutionState.PENDING
    flow.signal("paid")
    flow.lease()
    checked = node.want(WaitChecked, flow.wait(**names))
    assert (checked.entry.signal, checked.value) == ("cancelled", b"cancelled")
    node.refused(InvalidField, flow.wait(other_signals=["alone"]))


@pytest.mark.parametrize(
    ("strict", "goes_on", "unhandled", "replayed"),
    [(True, False, [], 1), (True, True, [], 0), (False, True, [], 0), (False, True, [1], 1), (None, True, [], 1)],
)
def test_a_replay_leaves_out_a_handled_child(
    node: Node, strict: bool | None, goes_on: bool, unhandled: list[int], replayed: int
) -> None:
    flow = Flow(node)
    flow.see_a_child_fail(strict=strict)
    if goes_on:
        flow.step("fallback")
    flow.amend(unhandled_spawns=unhandled)
    flow.die()
    flow.replay()
    assert flow.unfinished() == replayed
    assert flow.check(through_spawn=1, strict=strict) == (WAIT_OUTCOME_SUSPEND if replayed else WAIT_OUTCOME_DONE)


def test_a_replay_tells_a_handled_child_from_its_sibling_that_failed_later(node: Node) -> None:
    flow = Flow(node)
    flow.spawn(2)
    for fail_fast in (True, False):
        flow.run_children(1, fail=True)
        flow.check(through_spawn=1, fail_fast=fail_fast, strict=True)
    flow.die()
    flow.replay()
    flow.run_children(1)
    flow.check(through_spawn=1, strict=True)
    assert flow.outcomes() == "DONE handled DONE"


@pytest.mark.parametrize("strict", [False, True])
def test_a_handled_child_is_replayed_by_itself_only_if_its_parent_is_not_strict(node: Node, strict: bool) -> None:
    flow = Flow(node)
    replay = flow.see_a_child_fail(strict=strict)
    flow.step("fallback")
    if strict:
        node.refused(IllegalTransition, replay)
    else:
        node.want(Replayed, replay)
        flow.retry()
        assert flow.check(through_spawn=1, strict=strict) == WAIT_OUTCOME_SUSPEND


def test_a_child_is_not_replayed_while_its_strict_parent_may_begin_a_fallback(node: Node) -> None:
    flow = Flow(node)
    replay = flow.see_a_child_fail(strict=True)
    node.refused(IllegalTransition, replay)
    flow.die()
    node.want(Replayed, replay)


def are_superseded(node: Node, dead_letters: list[int]) -> set[bool]:
    return {bool(get_execution(node.machine.view(), one).superseded_reason) for one in dead_letters}


@pytest.mark.parametrize("removal", ["evict", "expire"])
@pytest.mark.parametrize(("strict", "cancels"), [(True, False), (False, True), (False, False)])
def test_a_handled_child_stays_superseded_without_its_parent(
    node: Node, monkeypatch: pytest.MonkeyPatch, removal: str, strict: bool, cancels: bool
) -> None:
    flow = Flow(node)
    flow.spawn(3)
    flow.run_children(3, fail=True)
    flow.check(through_spawn=1, strict=strict)
    if cancels:
        node.do(command_pb2.CancelChildren(execution=flow.id, token=flow.token, spawn=1))
    flow.finish()
    dead_letters = [child.execution_id for child in flow.children()]
    monkeypatch.setattr(family_work, "AT_ONCE", 1)
    monkeypatch.setattr(family_work, "ROWS", 5)
    node.advance(1_000)
    if removal == "expire":
        node.reclaim_all(age_ms=1_000)
    else:
        node.do(command_pb2.Evict(limit=10, executions=10, value_bytes=1 << 20, min_age_ms=1))
    assert get_execution(node.machine.view(), flow.id) is None
    for _ in range(10):
        node.tick()
    assert families.find(node.machine.view(), flow.id) is None
    assert are_superseded(node, dead_letters) == {strict or cancels}
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(dead_letters[0])))
    assert remains.check(node.machine, deletes=False) == {}


def test_the_replay_of_one_child_of_an_ended_parent_leaves_its_siblings_handled(node: Node) -> None:
    flow = Flow(node)
    flow.spawn(2)
    flow.run_children(2, fail=True)
    flow.check(through_spawn=1, strict=True)
    flow.finish()
    first, second = (child.execution_id for child in flow.children())
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(first)))
    flow.run_children(1, fail=True)
    assert are_superseded(node, [second]) == {True}
    assert are_superseded(node, [flow.children()[0].execution_id]) == {False}


def test_only_a_small_spawn_has_its_results_in_the_journal(node: Node) -> None:
    flow = Flow(node)
    flow.spawn(2, "small")
    flow.spawn(33, "large")
    flow.run_children(35)
    flow.check(through_spawn=2)
    small, large, _ = flow.entries()
    assert (small.results, large.results) == (flow.children(spawn=1, with_results=True), [])


@pytest.mark.parametrize("written_at_level", [4, levels.LOWEST])
@pytest.mark.parametrize(("payload", "afresh"), [(b"17", False), (b"17", True), (b"71", True)])
def test_an_old_flow_continues_or_starts_afresh(
    tmp_path: Path, written_at_level: int, payload: bytes, afresh: bool
) -> None:
    flow = Flow(old := SealedNode(tmp_path, written_at_level), payloads=[b"17"], every_ms=DAY_MS)
    flow.step("fetch")
    flow.spawn(1)
    flow.signal("paid")
    flow.die()
    with old.converted() as node:
        flow.node = node
        node.want(JobChanged, update(node, flow.job, payload=payload))
        dead_letter = flow.id
        flow.replay(afresh=afresh)
        assert counts_of(node.machine.view(), dead_letter).failed == afresh
        assert (flow.step("fetch"), flow.spawn(2).count) == (afresh, 1 + afresh)
        is_outdated = payload != b"17" and node.machine.level >= levels.CHOSEN_REPLAYS
        assert flow.check(signal="paid") == (WAIT_OUTCOME_SUSPEND if is_outdated else WAIT_OUTCOME_DONE)
        assert remains.check(node.machine, deletes=afresh) == {}


@pytest.mark.parametrize("upgrades_during_the_run", [False, True])
def test_a_parent_from_before_journals_continues_with_its_records(
    tmp_path: Path, upgrades_during_the_run: bool
) -> None:
    def end_the_run() -> None:
        flow.spawn(1)
        flow.check(signal="early", timeout_ms=0)
        flow.suspend(signal="paid", timeout_ms=1_000)

    flow = Flow(old := SealedNode(tmp_path, 4))
    flow.step("reserve")
    if not upgrades_during_the_run:
        end_the_run()
    with old.converted() as node:
        flow.node = node
        if upgrades_during_the_run:
            end_the_run()
        assert not flow.entries()
        flow.signal("early")
        node.advance(1_000)
        flow.lease()
        assert not flow.amend(patch="new")
        assert (flow.step("reserve"), flow.spawn(5).count) == (False, 1)
        assert flow.check(signal="early") == flow.check(signal="paid", timeout_ms=1_000) == WAIT_OUTCOME_TIMED_OUT
        assert flow.outcomes() == "DONE DONE handled TIMED_OUT"
        assert Flow(node).amend(patch="new")


def test_a_result_may_have_one_mebibyte(node: Node) -> None:
    flow, limit = Flow(node), 1 << 20
    node.want(KeyClaimed, flow.claim("a"))
    completion = flow.completion("a")
    completion.result = bytes(limit + 1)
    assert f"larger than {limit} bytes" in str(node.want(Rejected, completion).error)
    completion.result = bytes(limit)
    node.want(Done, completion)
    assert node.want(KeyClaimed, flow.claim("a")).result == completion.result


def test_a_plain_key_gets_no_large_result_by_posing_as_a_step(node: Node) -> None:
    flow = Flow(node)
    key = {"namespace": "default", "key": "plain", "token": flow.token}
    node.want(KeyClaimed, command_pb2.ClaimKey(**key, execution=flow.id, keep_ms=DAY_MS))
    for step in (None, {"execution_id": flow.id}):
        refusal = node.want(Rejected, command_pb2.CompleteKey(**key, step=step, result=bytes(70_000)))
        assert isinstance(refusal.error, InvalidField)


def test_a_journal_of_large_results_is_deleted_over_several_entries(node: Node) -> None:
    flow = Flow(node)
    for name in "abcdefghijkl":
        node.want(KeyClaimed, flow.claim(name))
        (completion := flow.completion(name)).result = bytes(1 << 20)
        node.want(Done, completion)
    node.ack(flow.token, [flow.id])

    def rows_left() -> int:
        return len([*families.scan_keys(node.machine.view(), families.key_of(families.JOURNAL, flow.id) + b"e")])

    node.do(command_pb2.DeleteJob(job=flow.job))
    left = [rows_left()]
    for _ in range(10):
        node.tick()
        left.append(rows_left())
    assert left[-1] == 0
    assert any(0 < count < 12 for count in left)


def replay_from(flow: Flow, from_entry: str) -> command_pb2.ReplayDeadLetters:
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
    command, late = replay_from(flow, "card"), flow.completion("undo")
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
    node.want(Replayed, replay_from(flow, "@3"))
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
        assert "must be within" in str(node.want(Rejected, replay_from(flow, from_entry)).error)
    node.want(Replayed, replay_from(flow, "undo"))
